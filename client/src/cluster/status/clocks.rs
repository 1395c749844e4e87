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
    pub(super) fn beside(self, other: Self) -> Self {
        Self { ahead_ms: self.ahead_ms - other.ahead_ms, error_ms: self.error_ms + other.error_ms }
    }

    /// Whether the offset exceeds the tolerance, even after allowing for the measurement's error.
    pub fn is_wrong(self) -> bool {
        self.ahead_ms.unsigned_abs() > self.error_ms + TOLERANCE_MS
    }
}

pub fn median(clocks: impl IntoIterator<Item = Clock>) -> Option<Clock> {
    let mut clocks = Vec::from_iter(clocks);
    clocks.sort_by_key(|clock| clock.ahead_ms);
    clocks.get(clocks.len() / 2).copied()
}

/// The median of this machine's clock and one clock of each cloud, so that a cloud with many nodes cannot move it. `None` with too few.
pub fn reference(clouds: impl IntoIterator<Item = Clock>) -> Option<Clock> {
    let clocks = Vec::from_iter(clouds.into_iter().chain([Clock::OWN]));
    if clocks.len() < CLOCKS_MIN { None } else { median(clocks) }
}

#[cfg(test)]
mod tests {
    use super::super::compare_clocks;
    use super::super::tests::{asked, node};
    use super::*;

    /// Whether each clock is wrong, with this machine's first.
    fn wrong(clouds: &[&[i64]], error_ms: u64) -> Option<Vec<bool>> {
        let node = node("gcp-1");
        let with_clock = |&ahead_ms: &i64| {
            let mut asked = asked(&node, Err(String::new()), false);
            asked.clock = Some(Clock { ahead_ms, error_ms });
            asked
        };
        let mut clouds = Vec::from_iter(clouds.iter().map(|nodes| Vec::from_iter(nodes.iter().map(with_clock))));
        let own = compare_clocks(&mut clouds);
        [own].into_iter().chain(clouds.iter().flatten().map(|it| it.clock)).map(|it| Some(it?.is_wrong())).collect()
    }

    #[test]
    fn the_clock_that_differs_from_most_is_wrong_also_if_it_is_this_machines() {
        assert_eq!(wrong(&[&[7], &[-900], &[40]], 20).unwrap(), [false; 4]);
        assert_eq!(wrong(&[&[7], &[-90_000], &[40]], 20).unwrap(), [false, false, true, false]);
        assert_eq!(wrong(&[&[60_007], &[60_000], &[60_040]], 20).unwrap(), [true, false, false, false]);
    }

    #[test]
    fn a_cloud_with_most_nodes_does_not_set_the_time() {
        assert_eq!(wrong(&[&[90_000; 3], &[7], &[40]], 20).unwrap(), [false, true, true, true, false, false]);
    }

    #[test]
    fn a_slow_answer_accuses_no_clock() {
        assert_eq!(wrong(&[&[1_900], &[0]], 2_000).unwrap(), [false; 3]);
    }

    #[test]
    fn two_clocks_accuse_nobody() {
        assert_eq!(wrong(&[&[90_000], &[]], 1), None);
    }

    #[test]
    fn a_time_is_compared_with_the_middle_of_question_and_answer() {
        let asked = UNIX_EPOCH + Duration::from_millis(1_700_000_000_000);
        let clock = Clock::read("2023-11-14T22:13:20.250Z", asked, Duration::from_millis(100));
        assert_eq!(clock, Some(Clock { ahead_ms: 200, error_ms: 51 }));
        assert_eq!(Clock::read("yesterday", asked, Duration::ZERO), None);
    }
}
