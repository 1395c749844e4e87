//! Numbers and durations as text.

pub use tercet::terminal::{grouped as number, plural};

/// "99.5%". A fraction that is not exactly 0 or 1 is never rounded to either.
pub fn percent(fraction: f64) -> String {
    let is_exact = fraction == 0.0 || fraction == 1.0;
    let mut texts = (1..=4).map(|digits| format!("{:.digits$}", fraction * 100.0));
    let text = texts.find(|text| is_exact || text.parse::<f64>().is_ok_and(|shown| shown != 0.0 && shown != 100.0));
    match text {
        Some(text) => format!("{}%", text.trim_end_matches('0').trim_end_matches('.')),
        None if fraction < 0.5 => "<0.0001%".to_owned(),
        None => ">99.9999%".to_owned(),
    }
}

/// A duration in its largest unit: "3 min".
pub fn span(ms: u64) -> String {
    match ms {
        ..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{} s", ms / 1_000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} days", number(ms / 86_400_000)),
    }
}

/// "3 min ago" or "in 3 min".
pub fn relative(unix_ms: u64, now_ms: u64) -> String {
    match unix_ms.abs_diff(now_ms) {
        ..1_000 => "now".to_owned(),
        ms if unix_ms < now_ms => format!("{} ago", span(ms)),
        ms => format!("in {}", span(ms)),
    }
}

/// The start of a payload, for a row of a list.
pub fn preview(payload: &str) -> String {
    const MAX_CHARS: usize = 160;
    payload.char_indices().nth(MAX_CHARS).map_or_else(|| payload.to_owned(), |(end, _)| format!("{}…", &payload[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_by_thousands() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(number), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn almost_all_is_not_shown_as_all() {
        let shown = [0.0, 1.0, 0.5, 0.995, 0.99999, 0.00002, 1.0 - 1e-9].map(percent);
        assert_eq!(shown, ["0%", "100%", "50%", "99.5%", "99.999%", "0.002%", ">99.9999%"]);
    }
}
