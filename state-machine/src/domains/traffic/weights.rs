//! Adaptive weights: the rule that moves a host's traffic away from slow and loaded endpoints.
//!
//! Clouds measure different figures, yet two must propose the same bytes. So a cloud only ever proposes to halve or to double an
//! endpoint's weight, and the weight comes to rest where the median cloud wants it. Three things keep traffic from oscillating: a dead
//! band between the thresholds for halving and doubling, a prediction of the load that a step would cause, and a backoff for doubling.

use super::outage::Timing;
use super::{POLICIES_SINCE, WEIGHT};
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::VecDeque;

/// An endpoint whose weight is halved this many times is left out of the answers, unless it is the last one.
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
/// The wait before a step that load causes. Load follows a weight only once clients have resolved the host again, and
/// many ignore the TTL for a minute.
const LOAD_WAIT_MS: u64 = 60_000;
/// Halving for latency waits this many times the zone's `down_after`.
const SLOW_WAIT_FACTOR: u64 = 3;
/// The wait before a doubling grows fourfold with each reversal, for up to this many reversals.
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
    /// Records a successful probe. An endpoint that reports no load counts as idle.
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
    /// The endpoint's new weight object. `None` restores the full weight.
    pub weight: Option<WeightSpec>,
    /// The reason with this cloud's measurements, for the object's history. It names no other endpoint.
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
#[derive(PartialEq)]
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

    /// The share of traffic that the endpoint gives up when its weight is halved.
    fn lost_permille(&self) -> u64 {
        if self.halvings + 1 == MAX_HALVINGS { self.share_permille } else { self.share_permille / 2 }
    }

    /// Whether load may halve this weight again. The last halving removes the endpoint from the answers, and only
    /// latency may cause it.
    fn can_shed(&self) -> bool {
        self.halvings + 1 < MAX_HALVINGS
    }
}

/// The endpoints of one host.
struct Host<'a> {
    all: &'a [Measured],
    fastest_ms: u64,
}

pub(super) fn adjustments(all: &[Measured]) -> Vec<Adjustment> {
    let fastest = all.iter().filter(|it| it.share_permille > 0).map(|it| it.latency_ms).min();
    let Some(host) = fastest.map(|fastest_ms| Host { all, fastest_ms }) else { return Vec::new() };
    let halved = host.halved();
    // The halvings were judged together, so they share one wait.
    let halving = if halved.iter().all(|it| host.is_slow(it)) { Cause::Slow } else { Cause::Loaded };
    let cause = |one: &Measured| if halved.contains(&one) { Some(halving) } else { host.doubling(one) };
    all.iter().filter_map(|one| Some(host.step(one, cause(one)?))).collect()
}

impl<'a> Host<'a> {
    fn serving(&self) -> impl Iterator<Item = &'a Measured> + use<'a> {
        self.all.iter().filter(|it| it.share_permille > 0)
    }

    /// An endpoint's latency in percent of the one that its weight stands for. A weight aims at the inverse of the latency, relative
    /// to the fastest endpoint and rounded to a power of two.
    fn slowness_percent(&self, one: &Measured) -> u64 {
        100 * (one.latency_ms + LATENCY_OFFSET_MS) / ((self.fastest_ms + LATENCY_OFFSET_MS) << one.halvings)
    }

    fn is_slow(&self, one: &Measured) -> bool {
        one.halvings < MAX_HALVINGS && self.slowness_percent(one) >= 200
    }

    fn doubling(&self, one: &Measured) -> Option<Cause> {
        match one.can_double() {
            true if self.serving().any(Measured::is_loaded) => Some(Cause::Relieves),
            true if self.slowness_percent(one) < RECOVERED_PERCENT => Some(Cause::Recovered),
            _ => None,
        }
    }

    /// The endpoints to halve now. Steps that are safe one by one can overload an endpoint together, so each is judged with those
    /// before it. The order is coarse, so that clouds with slightly different latencies choose the same steps.
    fn halved(&self) -> Vec<&'a Measured> {
        let mut candidates = Vec::from_iter(self.all.iter().filter(|it| self.doubling(it).is_none()));
        candidates.sort_by_key(|it| Reverse((self.slowness_percent(it) / 100).checked_ilog2()));
        let may_shed = !self.all.iter().any(Measured::can_double);
        let mut halved = Vec::new();
        for one in candidates {
            if halved.contains(&one) {
                continue;
            }
            let causes =
                [(Cause::Slow, self.is_slow(one)), (Cause::Loaded, may_shed && one.is_loaded() && one.can_shed())];
            let mut causes = causes.into_iter().filter(|(_, applies)| *applies);
            if let Some(more) = causes.find_map(|(cause, _)| self.halved_with(&halved, one, cause)) {
                halved = more;
            }
        }
        halved
    }

    /// Adds an endpoint to those that are halved, or gives `None` if the others have no room for its traffic.
    ///
    /// Its traffic goes to all others alike. One that this would overload is halved too, which leaves the traffic to those with room.
    /// Otherwise two nearly full endpoints would block each other's steps for ever, beside an idle one.
    fn halved_with(&self, before: &[&'a Measured], one: &'a Measured, cause: Cause) -> Option<Vec<&'a Measured>> {
        let most_load = if cause == Cause::Slow { SAFE_LOAD - 1 } else { one.load - LOAD_MARGIN };
        let mut halved = [before, &[one]].concat();
        loop {
            let kept = 1_000_u64.saturating_sub(halved.iter().map(|it| it.lost_permille()).sum()).max(1);
            let (overloaded, takers): (Vec<&Measured>, Vec<_>) =
                self.serving().filter(|it| !halved.contains(it)).partition(|it| it.load * 1_000 / kept > most_load);
            if overloaded.is_empty() {
                // Halve the other endpoints only if the traffic goes to an endpoint that will not be halved next.
                let is_alone = halved.len() == before.len() + 1;
                let keeps = |it: &&Measured| it.halvings == 0 && (cause == Cause::Loaded || !self.is_slow(it));
                return takers.iter().any(|it| is_alone || keeps(it)).then_some(halved);
            }
            if overloaded.iter().any(|it| self.doubling(it).is_some() || !(it.can_shed() || self.is_slow(it))) {
                return None;
            }
            halved.extend(overloaded);
        }
    }

    fn step(&self, one: &Measured, cause: Cause) -> Adjustment {
        let latency = format!("{} ms, against {} ms of the fastest endpoint", one.latency_ms, self.fastest_ms);
        let load = one.load / 10;
        let (halvings, why) = match cause {
            Cause::Relieves => (one.halvings - 1, "takes traffic from a loaded endpoint".to_owned()),
            Cause::Recovered => (one.halvings - 1, format!("recovering: {latency}")),
            Cause::Loaded if one.is_loaded() => (one.halvings + 1, format!("loaded: {load} %")),
            _ if self.is_slow(one) => (one.halvings + 1, format!("slow: {latency}")),
            _ => (one.halvings + 1, format!("loaded: {load} %, with no room for the traffic that others shed")),
        };
        let weight = (halvings > 0).then_some(WeightSpec { halvings });
        Adjustment { endpoint: one.endpoint.clone(), weight, why, cause }
    }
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
