//! Outages: the health of a cloud or an endpoint, as two clouds observed it. Failover waits for nothing else. Failback is slow, and
//! slower after each return, so a flapping endpoint stays out of the answers.

use super::{OUTAGE, SINCE};
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use crate::base::ids::CloudId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of consecutive failed probes that is needed to declare a cloud or an endpoint down.
pub const TRIES: u32 = 3;
/// A cloud or an endpoint that is `Down` becomes `Returning` after it has passed its probes for this many times the
/// zone's `down_after`.
const BACK: u64 = 3;
/// The wait before a recovered cloud or endpoint is `Up` again doubles with each of its recent recoveries, at most this
/// many times (16 times the first wait).
const MAX_DOUBLINGS: usize = 4;
/// How long an endpoint must report being busy, or no longer busy, before its share of traffic changes. Resolvers
/// follow late, so traffic would otherwise oscillate.
const BUSY_MS: u64 = 60_000;
/// How long a service's replica that has recovered from its first outage waits, as `Returning`, before it is `Up`
/// again. Each further outage quadruples that wait.
const REPLICA_RETURN_MS: u64 = 10_000;

/// The health of a cloud or an endpoint, ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    #[default]
    Up,
    /// The endpoint reports that it is nearly full or degraded, so its weight in DNS answers is halved.
    Busy,
    /// The endpoint or cloud answers again after an outage, but gets traffic only if nothing else is up.
    Returning,
    Down,
}

/// The health of a cloud or an endpoint that is not up. A healthy one has no such object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutageSpec {
    pub health: Health,
}

/// The cloud or endpoint that an outage concerns. Its text form is the name of the outage object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Cloud(CloudId),
    Endpoint(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    pub down_after_ms: u64,
    pub return_after_ms: u64,
}

/// The result of one cloud's latest probes of an endpoint or of another cloud.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probed {
    /// The number of consecutive failed probes. `failing_ms` is the time since the first of them.
    pub failures: u32,
    pub failing_ms: u64,
    pub is_busy: bool,
}

impl Health {
    pub fn as_str(self) -> &'static str {
        ["up", "busy", "returning", "down"][self as usize]
    }

    /// Returns the health that a cloud should propose for an endpoint or another cloud, and for how many milliseconds
    /// the probes must give that result first. `returns` is the number of its recent recoveries from an outage.
    pub fn next(self, probed: Probed, timing: Timing, returns: usize) -> (Self, u64) {
        match self {
            _ if probed.failures >= TRIES => {
                (if probed.failing_ms >= timing.down_after_ms { Self::Down } else { self }, 0)
            }
            Self::Down if probed.failures > 0 => (self, 0),
            Self::Down => (Self::Returning, BACK * timing.down_after_ms),
            Self::Returning if mutant!(ReturnsAtOnce) => (Self::Up, 0),
            Self::Returning => (Self::Up, timing.return_after_ms << returns.min(MAX_DOUBLINGS)),
            Self::Up | Self::Busy => (if probed.is_busy { Self::Busy } else { Self::Up }, BUSY_MS),
        }
    }

    /// Like [`Health::next`], but a service's replica returns to DNS sooner after an outage. A container that restarts
    /// once is routine, and the other replicas carry its traffic meanwhile, so only one that keeps failing waits as
    /// long as other endpoints do.
    pub fn next_of_replica(self, probed: Probed, timing: Timing, returns: usize) -> (Self, u64) {
        match (self, self.next(probed, timing, returns)) {
            (Self::Returning, (Self::Up, wait_ms)) => {
                (Self::Up, wait_ms.min(REPLICA_RETURN_MS << (2 * returns.min(MAX_DOUBLINGS))))
            }
            (_, next) => next,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cloud(cloud) => write!(f, "{cloud}"),
            Self::Endpoint(name) => write!(f, "endpoint.{name}"),
        }
    }
}

impl Declared for OutageSpec {
    const KIND: &'static str = OUTAGE;
    const SINCE: u32 = SINCE;

    fn needs(&self, _: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { writers: Writers::Clouds, ..Needs::default() })
    }
}
