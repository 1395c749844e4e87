//! Parses durations such as `500ms`, `1.5s`, `1m30s` and `2 h`. A number without a unit means seconds, for compatibility. It prints a
//! warning, because many people would read 500 as milliseconds.

use serde::{Deserialize, Deserializer};
use std::time::Duration;
use tercet_api::kinds::units::note_on_bare_duration;

pub use tercet_api::kinds::units::parse_duration as parse;

/// Parses a duration that a user typed. Rejects one below `shortest`, and says on stderr how a bare number was read.
pub fn parse_at_least(text: &str, shortest: Duration) -> Result<Duration, String> {
    let duration = parse(text)?;
    if duration < shortest {
        return Err(format!("use at least {shortest:?}"));
    }
    explain_bare(text);
    Ok(duration)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    let duration = parse(&text).map_err(serde::de::Error::custom)?;
    explain_bare(&text);
    Ok(duration)
}

fn explain_bare(text: &str) {
    if let Some(note) = note_on_bare_duration(text) {
        crate::tell!("{note}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_or_are_seconds() {
        let millis = |text| parse(text).map(|duration| duration.as_millis());
        for (text, expected) in [
            ("500ms", 500),
            ("2", 2000),
            ("5m", 300_000),
            ("1.5s", 1500),
            ("0.25h", 900_000),
            ("3 s", 3000),
            ("30d", 2_592_000_000),
            ("1m30s", 90_000),
            ("1h 30m", 5_400_000),
            (" 1s500ms ", 1500),
        ] {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
        for text in [
            "5 weeks",
            "",
            "99999999999999999999",
            "99999999999999999h",
            "1.5",
            "1m30",
            "30s1m",
            "1s1s",
            "-1s",
            "s",
            ".s",
            "1..5s",
            "1,5s",
        ] {
            assert!(parse(text).is_err(), "{text}: {:?}", parse(text));
        }
    }
}
