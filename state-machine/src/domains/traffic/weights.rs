//! Adaptive weights: the rule that moves a host's traffic away from slow and loaded endpoints.
//!
//! Clouds measure different figures, yet two must propose the same bytes. So a cloud only ever proposes to halve or to double one
//! endpoint's weight, and the weight comes to rest where the median cloud wants it. Three things keep traffic from oscillating: a dead
//! band between the thresholds for halving and doubling, a prediction of the load that a step would cause, and a backoff for doubling.

use super::outage::Timing;
use super::{POLICIES_SINCE, WEIGHT};
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// An endpoint that is halved this often is left out of the answers, unless it is the last one.
pub const MAX_HALVINGS: u8 = 4;
/// A reading is the median of at most this many probes, and of at least `MIN_SAMPLES`.
const MAX_SAMPLES: usize = 9;
const MIN_SAMPLES: usize = 3;
/// Added to every latency before they are compared, so that 1 ms against 5 ms moves nothing.
const LATENCY_OFFSET_MS: u64 = 20;
/// A weight doubles once the latency is below this share of the latency that halves it.
const RECOVERED_PERCENT: u64 = 70;
/// From this load on, an endpoint sheds traffic. Loads are in permille.
const HIGH_LOAD: u64 = 800;
/// No step for latency, and no doubling, may take an endpoint to this load.
const SAFE_LOAD: u64 = 700;
/// An endpoint sheds traffic only to endpoints whose load stays this much below its own.
const LOAD_MARGIN: u64 = 100;
/// Load follows a weight only once clients have resolved the host again, and many ignore the TTL for a minute.
const LOAD_WAIT_MS: u64 = 60_000;
/// Halving for latency waits this many times the zone's `down_after`.
const SLOW_WAIT_FACTOR: u64 = 3;
/// The wait before a doubling grows fourfold with each of this many reversals.
const MAX_REVERSALS: usize = 3;

/// How far the clouds have reduced the weight of the endpoint of the same name. An endpoint at its full weight has no such object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WeightSpec {
    pub halvings: u8,
}

/// One cloud's latest successful probes of one endpoint.
#[derive(Debug, Clone, Default)]
pub struct Samples(VecDeque<(u32, u32)>);

impl Samples {
    /// An endpoint that reports no load counts as idle.
    pub fn add(&mut self, latency_ms: u32, load_permille: Option<u32>) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back((latency_ms, load_permille.unwrap_or(0)));
    }

    /// The median latency and load; `None` while there are too few samples.
    pub(super) fn medians(&self) -> Option<(u64, u64)> {
        let median = |mut values: Vec<u32>| u64::from(*values.select_nth_unstable(self.0.len() / 2).1);
        (self.0.len() >= MIN_SAMPLES).then(|| {
            let (latencies, loads) = self.0.iter().copied().unzip();
            (median(latencies), median(loads))
        })
    }
}

/// A step that one cloud wants an endpoint's weight to take.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adjustment {
    pub endpoint: String,
    /// `None` restores the full weight.
    pub weight: Option<WeightSpec>,
    /// This cloud's figures, for the history. They name no other endpoint.
    pub why: String,
    cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Slow,
    Loaded,
    /// Another endpoint is loaded, and this one has room.
    Relieves,
    Recovered,
}

impl Adjustment {
    /// How long a cloud must want this step before it proposes it. `recent` holds the endpoint's halvings of the last day, oldest
    /// first: each doubling that had to be taken back quadruples the wait for the next one.
    pub fn wait_ms(&self, timing: Timing, recent: &[u8]) -> u64 {
        let reversals = recent.windows(3).filter(|it| it[0] > it[1] && it[1] < it[2]).count();
        let backoff = 2 * reversals.min(MAX_REVERSALS);
        match self.cause {
            Cause::Slow => SLOW_WAIT_FACTOR * timing.down_after_ms,
            Cause::Loaded => LOAD_WAIT_MS,
            Cause::Relieves => LOAD_WAIT_MS << backoff,
            Cause::Recovered => timing.return_after_ms << backoff,
        }
    }
}

/// A measured endpoint that is in the answers, or is left out only for its latency.
pub(super) struct Measured {
    pub endpoint: String,
    pub halvings: u8,
    pub share_permille: u64,
    pub latency_ms: u64,
    pub load: u64,
}

impl Measured {
    fn is_loaded(&self) -> bool {
        self.load >= HIGH_LOAD
    }

    fn can_double(&self) -> bool {
        let load = if self.share_permille == 0 { self.load } else { self.load * 2_000 / (1_000 + self.share_permille) };
        self.halvings > 0 && load < SAFE_LOAD
    }

    /// The load of another endpoint once this one is halved.
    fn pushes(&self, other: &Self) -> u64 {
        let lost = if self.halvings + 1 == MAX_HALVINGS { self.share_permille } else { self.share_permille / 2 };
        other.load * 1_000 / 1_000_u64.saturating_sub(lost).max(1)
    }
}

pub(super) fn adjustments(all: &[Measured]) -> Vec<Adjustment> {
    let fastest = all.iter().filter(|it| it.share_permille > 0).map(|it| it.latency_ms).min();
    fastest.map_or_else(Vec::new, |fastest| all.iter().filter_map(|one| adjust(one, all, fastest)).collect())
}

/// A weight aims at the inverse of the endpoint's latency, relative to the fastest endpoint and rounded to a power of two.
fn adjust(one: &Measured, all: &[Measured], fastest_ms: u64) -> Option<Adjustment> {
    let others = || all.iter().filter(|other| other.endpoint != one.endpoint);
    let serving = || others().filter(|other| other.share_permille > 0);
    let cost = one.latency_ms + LATENCY_OFFSET_MS;
    let expected = (fastest_ms + LATENCY_OFFSET_MS) << one.halvings;
    let pushed = serving().map(|other| one.pushes(other)).max();
    let cause = if one.can_double() && serving().any(Measured::is_loaded) {
        Cause::Relieves
    } else if one.can_double() && cost * 100 < expected * RECOVERED_PERCENT {
        Cause::Recovered
    } else if one.halvings < MAX_HALVINGS && cost >= 2 * expected && pushed? < SAFE_LOAD {
        Cause::Slow
    } else if one.halvings + 1 < MAX_HALVINGS
        && one.is_loaded()
        && pushed? + LOAD_MARGIN <= one.load
        && !others().any(Measured::can_double)
    {
        Cause::Loaded
    } else {
        return None;
    };
    let latency = format!("{} ms, against {fastest_ms} ms of the fastest endpoint", one.latency_ms);
    let (halvings, why) = match cause {
        Cause::Slow => (one.halvings + 1, format!("slow: {latency}")),
        Cause::Loaded => (one.halvings + 1, format!("loaded: {} %", one.load / 10)),
        Cause::Relieves => (one.halvings - 1, "takes traffic from a loaded endpoint".to_owned()),
        Cause::Recovered => (one.halvings - 1, format!("recovering: {latency}")),
    };
    let weight = (halvings > 0).then_some(WeightSpec { halvings });
    Some(Adjustment { endpoint: one.endpoint.clone(), weight, why, cause })
}

impl Declared for WeightSpec {
    const KIND: &'static str = WEIGHT;
    const SINCE: u32 = POLICIES_SINCE;

    fn needs(&self, _: &ObjectId) -> Result<Needs, String> {
        if !(1..=MAX_HALVINGS).contains(&self.halvings) {
            return Err(format!("halvings must be 1 to {MAX_HALVINGS}"));
        }
        Ok(Needs { writers: Writers::Clouds, ..Needs::default() })
    }
}
