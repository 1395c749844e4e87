//! What the demo's visitors observe. A service that has lost a replica is not healthy, although it may still serve every one of them.

use crate::Visitors;
use crate::prelude::*;

pub fn figures(Visitors { window, recently_served, recently_failed, served, failed }: Visitors) -> Html {
    let recent = recently_served + recently_failed;
    let tone = match (recently_served, recently_failed) {
        (0, 0) => Tone::Muted,
        (_, 0) => Tone::Ok,
        (0, _) => Tone::Bad,
        _ => Tone::Warn,
    };
    let share = if recent == 0 { "–".to_owned() } else { percent(recently_served as f64 / recent as f64) };
    let hint = format!("{} of {} in the last {} s", number(recently_served), number(recent), window.as_secs());
    let tiles = [
        stat("Visitors served now", share, html! { span.dot.(tone.class()) { (hint) } }),
        stat("Visits served", number(served), format!("{} failed since the start", number(failed))),
    ];
    html! { div #visitors { (stats(tiles)) } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn visitors_are_shown_as_served_only_as_far_as_that_was_observed() {
        for (recently_served, recently_failed, share, tone) in
            [(40, 0, "100%", Tone::Ok), (30, 10, "75%", Tone::Warn), (0, 5, "0%", Tone::Bad), (0, 0, "–", Tone::Muted)]
        {
            let window = Duration::from_secs(10);
            let html =
                figures(Visitors { window, recently_served, recently_failed, served: 900, failed: 12 }).into_string();
            for part in [format!(">{share}<"), format!("dot {}", tone.class()), "12 failed".to_owned()] {
                assert!(html.contains(&part), "{part} is not in {html}");
            }
        }
    }
}
