//! Clock skew detection. A node reads its clock at some point between the request and the response, so the midpoint of the two is off
//! by at most half the round trip.

use serde::Serialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tercet_core::time::WallMillis;

/// Clock skew below this limit is not reported, because it does not mislead a reader of timestamps.
const TOLERANCE_MS: u64 = 1_000;
/// The fewest clocks among which a wrong one can be identified.
const CLOCKS_MIN: usize = 3;

/// The offset of a clock from a reference clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Clock {
    /// How far the clock is ahead of the reference. It is negative if the clock is behind.
    pub ahead_ms: i64,
    /// The uncertainty of the measured offset.
    pub error_ms: u64,
}

impl Clock {
    /// The offset of this machine's clock from itself.
    pub const OWN: Self = Self { ahead_ms: 0, error_ms: 0 };

    /// Estimates a node's offset from this machine's clock, given the time that the node reported, the time of the
    /// request, and the round-trip time.
    pub fn read(said: &str, asked: SystemTime, took: Duration) -> Option<Self> {
        let said = i64::try_from(WallMillis::from_rfc3339(said)?.0).ok()?;
        let middle = (asked + took / 2).duration_since(UNIX_EPOCH).ok()?.as_millis();
        Some(Self { ahead_ms: said - i64::try_from(middle).ok()?, error_ms: took.as_millis() as u64 / 2 + 1 })
    }

    /// Returns this clock's offset from `other`. Both must have the same reference.
    fn beside(self, other: Self) -> Self {
        Self { ahead_ms: self.ahead_ms - other.ahead_ms, error_ms: self.error_ms + other.error_ms }
    }

    /// Whether the offset exceeds the tolerance, even after allowing for the measurement's error.
    pub fn is_wrong(self) -> bool {
        self.ahead_ms.unsigned_abs() > self.error_ms + TOLERANCE_MS
    }
}

/// Makes all offsets relative to the median clock, which is right if most clocks are. With too few clocks, all offsets
/// become `None`.
pub fn compare(clocks: &mut [Option<Clock>]) {
    let mut known: Vec<Clock> = clocks.iter().flatten().copied().collect();
    known.sort_by_key(|clock| clock.ahead_ms);
    let middle = known.get(known.len() / 2).copied().filter(|_| known.len() >= CLOCKS_MIN);
    for clock in clocks {
        *clock = clock.zip(middle).map(|(clock, middle)| clock.beside(middle));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_that_differs_from_most_is_wrong_also_if_it_is_this_machines() {
        let wrong = |ahead: [i64; 4]| {
            let mut clocks = ahead.map(|ahead_ms| Some(Clock { ahead_ms, error_ms: 20 }));
            compare(&mut clocks);
            clocks.map(|clock| clock.unwrap().is_wrong())
        };
        assert_eq!(wrong([0, 7, -900, 40]), [false; 4]);
        assert_eq!(wrong([0, 7, -90_000, 40]), [false, false, true, false]);
        assert_eq!(wrong([0, 60_007, 60_000, 60_040]), [true, false, false, false]);
    }

    #[test]
    fn a_slow_answer_accuses_no_clock() {
        let mut clocks = [Some(Clock::OWN), Some(Clock { ahead_ms: 1_900, error_ms: 2_000 }), Some(Clock::OWN)];
        compare(&mut clocks);
        assert!(!clocks[1].unwrap().is_wrong());
    }

    #[test]
    fn two_clocks_accuse_nobody() {
        let mut clocks = [Some(Clock::OWN), Some(Clock { ahead_ms: 90_000, error_ms: 1 }), None];
        compare(&mut clocks);
        assert_eq!(clocks, [None; 3]);
    }

    #[test]
    fn a_time_is_compared_with_the_middle_of_question_and_answer() {
        let asked = UNIX_EPOCH + Duration::from_millis(1_700_000_000_000);
        let clock = Clock::read("2023-11-14T22:13:20.250Z", asked, Duration::from_millis(100));
        assert_eq!(clock, Some(Clock { ahead_ms: 200, error_ms: 51 }));
        assert_eq!(Clock::read("yesterday", asked, Duration::ZERO), None);
    }
}
