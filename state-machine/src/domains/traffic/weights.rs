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

/// An endpoint whose weight is halved this many times is left out of DNS answers, unless it is its host's last
/// endpoint.
pub const MAX_HALVINGS: u8 = 4;
/// An endpoint's latency and load are the medians of at most this many recent probes, and of at least `MIN_SAMPLES`.
const MAX_SAMPLES: usize = 9;
const MIN_SAMPLES: usize = 3;
/// Added to every endpoint's latency before the latencies are compared, so that a small difference, such as 1 ms
/// against 5 ms, changes no DNS weight.
const LATENCY_OFFSET_MS: u64 = 20;
/// An endpoint's reduced DNS weight doubles once its latency is below this percentage of the latency at which the
/// weight was due for its last halving.
const RECOVERED_PERCENT: u64 = 70;
/// From this load on, in permille, an endpoint's DNS weight may be halved to move traffic to other endpoints.
const HIGH_LOAD: u64 = 800;
/// The load, in permille, that no endpoint may be predicted to reach when its own DNS weight doubles, or when a slow
/// endpoint's weight is halved.
const SAFE_LOAD: u64 = 700;
/// An overloaded endpoint sheds traffic only to endpoints whose load stays this many permille below its own.
const LOAD_MARGIN: u64 = 100;
/// How long a cloud waits before it proposes to change an endpoint's DNS weight because of load. Load follows a weight
/// only once clients have resolved the host again, and many ignore the TTL for a minute.
const LOAD_WAIT_MS: u64 = 60_000;
/// A cloud proposes to halve a slow endpoint's DNS weight only after this many times the zone's `down_after`.
const SLOW_WAIT_FACTOR: u64 = 3;
/// The wait before an endpoint's DNS weight doubles grows fourfold with each earlier doubling that had to be taken
/// back. At most this many such reversals count.
const MAX_REVERSALS: usize = 3;

/// The spec of a weight object: how often the clouds have halved the DNS weight of the endpoint with the object's name.
/// An endpoint at its full weight has no such object.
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
    /// Records a successful health probe of an endpoint. An endpoint that reports no load counts as idle.
    pub fn add(&mut self, latency_ms: u32, load_permille: Option<u32>) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back((latency_ms, load_permille.unwrap_or(0)));
    }

    /// The median latency and load of an endpoint's recent probes; `None` while there are too few probes.
    pub(super) fn medians(&self) -> Option<(u64, u64)> {
        let median = |mut values: Vec<u32>| u64::from(*values.select_nth_unstable(self.0.len() / 2).1);
        (self.0.len() >= MIN_SAMPLES).then(|| {
            let (latencies, loads) = self.0.iter().copied().unzip();
            (median(latencies), median(loads))
        })
    }
}

/// A halving or doubling of an endpoint's DNS weight that one cloud wants to propose.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adjustment {
    pub endpoint: String,
    /// The endpoint's new weight object. `None` restores the full weight.
    pub weight: Option<WeightSpec>,
    /// The reason for changing the endpoint's weight, with this cloud's measurements, for the weight object's history.
    /// The text names no other endpoint.
    pub why: String,
    cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Slow,
    Loaded,
    /// The endpoint's weight doubles because another endpoint of its host is overloaded, and this one has spare
    /// capacity.
    Relieves,
    Recovered,
}

impl Adjustment {
    /// How long a cloud must want this change of an endpoint's weight before it proposes the change. `recent` holds the
    /// endpoint's successive numbers of halvings over the last day, oldest first: each doubling that had to be taken
    /// back quadruples the wait for the next doubling.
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

/// An endpoint with its measured latency and load. The endpoint is in its host's DNS answers, or is left out only
/// because it is slow.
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

    /// Whether high load may halve this endpoint's weight again. The last halving removes the endpoint from DNS
    /// answers, and only high latency may cause that.
    fn can_shed(&self) -> bool {
        self.halvings + 1 < MAX_HALVINGS
    }
}

/// The measured endpoints of one host name, whose DNS weights are adjusted relative to each other.
struct Host<'a> {
    all: &'a [Measured],
    fastest_ms: u64,
}

pub(super) fn adjustments(all: &[Measured]) -> Vec<Adjustment> {
    let fastest = all.iter().filter(|it| it.share_permille > 0).map(|it| it.latency_ms).min();
    let Some(host) = fastest.map(|fastest_ms| Host { all, fastest_ms }) else { return Vec::new() };
    let halved = host.halved();
    // The endpoints to halve were checked for overload as a group, so all get the same cause, and thus the same wait
    // before the halving is proposed.
    let halving = if halved.iter().all(|it| host.is_slow(it)) { Cause::Slow } else { Cause::Loaded };
    let cause = |one: &Measured| if halved.contains(&one) { Some(halving) } else { host.doubling(one) };
    all.iter().filter_map(|one| Some(host.step(one, cause(one)?))).collect()
}

impl<'a> Host<'a> {
    fn serving(&self) -> impl Iterator<Item = &'a Measured> + use<'a> {
        self.all.iter().filter(|it| it.share_permille > 0)
    }

    /// An endpoint's latency as a percentage of the latency that would justify its current DNS weight: the fastest
    /// endpoint's latency, doubled for each halving. Weights thus follow the inverse of latency, in powers of two.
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

    /// The endpoints whose DNS weights should be halved now. Halvings that are safe one by one can together overload
    /// another endpoint, so each is checked together with those already chosen. Candidates are sorted by slowness only
    /// in powers of two, so that clouds that measure slightly different latencies choose the same endpoints.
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

    /// Adds an endpoint to the list of those whose DNS weight is to be halved, or returns `None` if the host's other
    /// endpoints have no capacity for the traffic that it sheds.
    ///
    /// That traffic raises the load of all other endpoints by the same factor. An endpoint that this would overload is
    /// halved too, which leaves the traffic to those with capacity. Otherwise two nearly full endpoints would block
    /// each other's halving forever, while a third is idle.
    fn halved_with(&self, before: &[&'a Measured], one: &'a Measured, cause: Cause) -> Option<Vec<&'a Measured>> {
        let most_load = if cause == Cause::Slow { SAFE_LOAD - 1 } else { one.load - LOAD_MARGIN };
        let mut halved = [before, &[one]].concat();
        loop {
            let kept = 1_000_u64.saturating_sub(halved.iter().map(|it| it.lost_permille()).sum()).max(1);
            let (overloaded, takers): (Vec<&Measured>, Vec<_>) =
                self.serving().filter(|it| !halved.contains(it)).partition(|it| it.load * 1_000 / kept > most_load);
            if overloaded.is_empty() {
                // If halving this endpoint's weight forces further halvings, allow them only if some of the traffic
                // goes to an endpoint at full weight that will not be halved next.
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
