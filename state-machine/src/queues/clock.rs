//! Queue time: logged time plus confirmed downtime. Delays, TTLs, retry backoff and `max_wait` are deadlines in queue time.
//!
//! Logged time stands still while a cloud has no leader. To measure such a gap, the leader logs each cloud's wall clock now and
//! then. A gap counts only as far as two clouds' clocks have both advanced beyond queue time since their previous readings, so one
//! clock that steps or lies expires nothing. Every rounding is downwards: a deadline can be late, never early.

use super::MAX_TIME_MS;
use super::line::{Held, Stage};
use super::work::Work;
use crate::base::genesis::CLOUDS;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::{Millis, WallMillis};
use serde::{Deserialize, Serialize};

/// A gap in logged time that is shorter than this is ignored as measurement noise.
const MIN_GAP_MS: u64 = 100;
/// The most messages that one command rewrites in order to count a gap. If it would take more, the gap is not counted.
pub(super) const MAX_POSTPONED: usize = 131_072;

/// The queue clock. Its single row exists once [`Step::Upgrade`](super::Step::Upgrade) has been applied.
pub(super) const CLOCK: Table<Clock> = Table::new(Prefix::QueueClock);

impl Record for Clock {}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Clock {
    /// Queue time minus logged time.
    pub downtime_ms: u64,
    /// Each cloud's wall clock minus queue time, at the last comparison.
    origins: [Option<i128>; CLOUDS],
    /// The queue time at which the next gap is assumed to have occurred: the first leader change since the last
    /// comparison, or else that comparison. A deadline that was set later is not affected by the gap.
    pub gap_at: Millis,
    /// Whether the leader has changed since the last comparison.
    pub is_interrupted: bool,
}

/// Wall clocks by position in the genesis; `None` for a cloud that did not answer.
pub type Readings = [Option<WallMillis>; CLOUDS];

impl Clock {
    /// Converts logged time to queue time.
    pub fn time(&self, logged: Millis) -> Millis {
        Millis(logged.0.saturating_add(self.downtime_ms))
    }

    pub fn note_new_leader(&mut self, logged: Millis) {
        if !self.is_interrupted {
            (self.gap_at, self.is_interrupted) = (self.time(logged), true);
        }
    }

    /// The uncounted downtime according to one cloud's wall clock; `None` if there is no earlier reading of that clock.
    pub fn gap_by(&self, cloud: usize, wall: WallMillis, logged: Millis) -> Option<u64> {
        let gap = i128::from(wall.0) - i128::from(self.time(logged).0) - self.origins[cloud]?;
        // A longer gap would change nothing, because no deadline is more than `MAX_TIME_MS` away.
        let gap = gap.clamp(0, MAX_TIME_MS.into()) as u64;
        Some(if gap < MIN_GAP_MS { 0 } else { gap })
    }

    /// The longest gap that two clocks confirm; `None` if fewer than two can be compared.
    pub fn confirmed_gap(&self, readings: &Readings, logged: Millis) -> Option<u64> {
        let mut gaps = Vec::from_iter((0..CLOUDS).filter_map(|cloud| self.gap_by(cloud, readings[cloud]?, logged)));
        gaps.sort_unstable();
        gaps.into_iter().nth_back(1)
    }

    /// Stores readings that were taken between the logged times `asked` and `logged`. After a comparison they replace all earlier
    /// ones. Without one the earlier readings stay, so that the gap can still be confirmed later.
    pub fn record(&mut self, readings: &Readings, (asked, logged): (Millis, Millis), was_compared: bool) {
        if was_compared || self.origins == [None; CLOUDS] {
            (self.origins, self.gap_at, self.is_interrupted) = ([None; CLOUDS], self.time(logged), false);
        }
        let asked = i128::from(self.time(asked.min(logged)).0);
        for (origin, reading) in self.origins.iter_mut().zip(readings) {
            *origin = origin.or(reading.map(|wall| i128::from(wall.0) - asked));
        }
    }
}

impl Held {
    /// Whether the message has a deadline that downtime at `gap_at` must not bring closer: it entered its stage after
    /// the gap, or has a lease or a quorum timeout running.
    pub fn is_exempt_from(&self, gap_at: Millis) -> bool {
        self.since >= gap_at || matches!(self.stage, Stage::Voting | Stage::InFlight)
    }
}

impl Work<'_, '_> {
    /// Moves deadlines forward together with queue time: leases and quorum timeouts, which run on the monotonic clock, and all
    /// deadlines of a message that entered its stage after the gap.
    pub(super) fn postpone(&mut self, seq: u64, gap_at: Millis, gap_ms: u64) {
        let later = |time: Millis| Millis(time.0.saturating_add(gap_ms));
        let mut held = self.line.remove(seq);
        if held.since >= gap_at {
            (held.not_before, held.expires) = (later(held.not_before), held.expires.map(later));
        }
        (held.since, held.until) = (later(held.since), held.until.map(later));
        self.keep(held);
    }
}
