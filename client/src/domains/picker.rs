//! Client-side load balancing: picks an endpoint for each request, and learns from latencies and failures. It does no I/O:
//! the caller passes in the time, and randomness comes from a seed. `tercet bench routing` compares the policies.
//!
//! ```
//! use std::time::Instant;
//! use tercet::picker::{Endpoint, Picker, Policy};
//!
//! let mut picker = Picker::new(Policy::TwoChoices, 7);
//! picker.set_endpoints([Endpoint::new("aws.shop.example"), Endpoint::new("gcp.shop.example")]);
//! let pick = picker.pick(Instant::now()).expect("there are endpoints");
//! println!("asking {}", pick.name());
//! picker.succeeded(pick, Instant::now());
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time in which a latency peak decays to 1/e while faster answers arrive.
const MEMORY: Duration = Duration::from_secs(10);
/// The time in which an idle endpoint's latency estimate decays to 1/e. It is long, because each retry of a slow
/// endpoint slows a real request.
const IDLE_MEMORY: Duration = Duration::from_secs(30);
/// The second choice wins only if it is cheaper by this factor, so the weights decide between similar endpoints.
const MARGIN: f64 = 1.25;
/// The latency assumed for an endpoint until its first answer, and the maximum that failures can raise it to.
const WORST_MS: f64 = 60_000.0;
/// The latency that a load of 1 is worth in [`Policy::LeastLatencyPlusLoad`].
const FULL_LOAD_MS: f64 = 100.0;
/// This many consecutive failures eject an endpoint.
const MAX_FAILURES: u32 = 5;
/// The duration of an endpoint's first ejection. Each further one is twice as long.
const EJECTION: Duration = Duration::from_secs(30);
/// The longest ejection. An endpoint that has been back for this long starts again from the shortest.
const MAX_EJECTION: Duration = Duration::from_secs(300);
/// The largest share of endpoints that may be ejected. If more fail, the fault may be the caller's, and the rest could
/// not carry the load.
const MAX_EJECTED_PERCENT: usize = 50;

/// How a [`Picker`] chooses among endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// Draws two endpoints by weight, and takes the cheaper by latency (a peak-EWMA) and this client's requests in
    /// flight.
    #[default]
    TwoChoices,
    /// Takes the endpoint with the least sum of the latency and load from [`Picker::set_health`], ignoring weights.
    /// Clients with the same figures all pick the same endpoint.
    LeastLatencyPlusLoad,
}

/// A destination for requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The caller's name for the endpoint, such as its address.
    pub name: String,
    /// The endpoint's share of requests among equally fast endpoints. With 0 it gets none.
    pub weight: u32,
    /// The endpoint's country, which [`Picker::only_in`] compares without regard to case.
    pub country: Option<String>,
}

impl Endpoint {
    /// An endpoint with weight 1 and no country.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), weight: 1, country: None }
    }
}

/// A request in flight. Dropping it records nothing, so report a timeout with [`Picker::failed`].
#[derive(Debug)]
#[must_use]
pub struct Pick {
    name: Arc<str>,
    begun: Instant,
}

impl Pick {
    /// The name of the chosen endpoint.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// A load balancer. Report the outcome of each [`Pick`] to it, so that it learns.
#[derive(Debug)]
pub struct Picker {
    policy: Policy,
    chance: Chance,
    countries: Option<Vec<String>>,
    /// All endpoints, sorted by name.
    places: Vec<Place>,
    /// The indexes of the endpoints that can be picked, each with the cumulative weight up to and including its own.
    open: Vec<(usize, u64)>,
    /// When the next ejection ends.
    next_return: Option<Instant>,
}

impl Picker {
    /// Creates a picker. Give each process its own seed, or all make the same draws.
    pub fn new(policy: Policy, seed: u64) -> Self {
        Self { policy, chance: Chance(seed), countries: None, places: Vec::new(), open: Vec::new(), next_return: None }
    }

    /// Restricts picks to endpoints known to be in one of these countries, even if none of them answers.
    #[must_use]
    pub fn only_in(mut self, countries: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.countries = Some(countries.into_iter().map(Into::into).collect());
        self.rebuild_open();
        self
    }

    /// Replaces the list of endpoints. A name that stays listed keeps its statistics. Of two endpoints with one name,
    /// the last counts.
    pub fn set_endpoints(&mut self, endpoints: impl IntoIterator<Item = Endpoint>) {
        let mut known: BTreeMap<_, _> = self.places.drain(..).map(|place| (place.name.clone(), place)).collect();
        let named: BTreeMap<_, _> = endpoints.into_iter().map(|one| (one.name, (one.weight, one.country))).collect();
        for (name, (weight, country)) in named {
            let place = known.remove(name.as_str()).unwrap_or_else(|| Place { name: name.into(), ..Place::default() });
            self.places.push(Place { weight, country, ..place });
        }
        self.rebuild_open();
    }

    /// Records the latency and the load (0 to 1) from an endpoint's `/health`. Only [`Policy::LeastLatencyPlusLoad`]
    /// uses them.
    pub fn set_health(&mut self, name: &str, latency: Duration, load: f64) {
        if let Some(place) = self.place(name) {
            place.health_ms = millis(latency) + load * FULL_LOAD_MS;
        }
    }

    /// Picks an endpoint for one request; `None` if no endpoint with a weight is in an allowed country.
    pub fn pick(&mut self, now: Instant) -> Option<Pick> {
        if self.next_return.is_some_and(|at| at <= now) {
            self.places.iter_mut().for_each(|place| place.is_ejected &= place.returns > Some(now));
            self.rebuild_open();
        }
        let place = match self.policy {
            Policy::TwoChoices => self.better_of_two(now)?,
            Policy::LeastLatencyPlusLoad => {
                self.open.iter().map(|(at, _)| &self.places[*at]).min_by(|a, b| a.health_ms.total_cmp(&b.health_ms))?
            }
        };
        Some(Pick { name: place.name.clone(), begun: now })
    }

    /// Records that the request succeeded at `now`.
    pub fn succeeded(&mut self, pick: Pick, now: Instant) {
        if let Some(place) = self.place(&pick.name) {
            place.failures = 0;
            place.learn(millis(now - pick.begun), now);
        }
    }

    /// Records a failure that is the endpoint's fault: no connection, a timeout or a server error.
    pub fn failed(&mut self, pick: Pick, now: Instant) {
        let Some(place) = self.place(&pick.name) else { return };
        // A failure at least doubles the latency estimate, so that an endpoint that fails at once does not look fast.
        place.learn(millis(now - pick.begun).max(2.0 * place.latency_ms).clamp(1.0, WORST_MS), now);
        // Requests sent before the last ejection ended do not count towards the next one.
        place.failures += u32::from(place.returns <= Some(pick.begun));
        if place.failures >= MAX_FAILURES {
            place.eject(now);
            self.rebuild_open();
        }
    }

    fn better_of_two(&mut self, now: Instant) -> Option<&Place> {
        let total = self.open.last()?.1;
        let holder = |lot| self.open[self.open.partition_point(|(_, end)| *end <= lot)];
        let (first, end) = holder(self.chance.below(total));
        let first = &self.places[first];
        let weight = u64::from(first.weight);
        if weight == total {
            return Some(first);
        }
        // Draw the second endpoint without the first. Otherwise the worst of three would still get a ninth of all
        // requests.
        let lot = self.chance.below(total - weight);
        let second = &self.places[holder(if lot < end - weight { lot } else { lot + weight }).0];
        let mean_weight = total as f64 / self.open.len() as f64;
        Some(if second.cost(mean_weight, now) * MARGIN < first.cost(mean_weight, now) { second } else { first })
    }

    /// Rebuilds the list of endpoints that can be picked, so that a pick need not scan all endpoints.
    fn rebuild_open(&mut self) {
        let allowed = self.places.iter().enumerate().filter(|(_, place)| place.is_allowed(self.countries.as_deref()));
        let mut ejected: Vec<_> = allowed.clone().filter(|(_, place)| place.is_ejected).collect();
        ejected.sort_by_key(|(_, place)| place.returns);
        ejected.truncate(allowed.clone().count() * MAX_EJECTED_PERCENT / 100);
        self.next_return = self.places.iter().filter(|place| place.is_ejected).filter_map(|place| place.returns).min();
        self.open.clear();
        let mut sum = 0;
        for (at, place) in allowed.filter(|(at, _)| ejected.iter().all(|(out, _)| out != at)) {
            sum += u64::from(place.weight);
            self.open.push((at, sum));
        }
    }

    fn place(&mut self, name: &str) -> Option<&mut Place> {
        let at = self.places.binary_search_by(|place| (*place.name).cmp(name)).ok()?;
        Some(&mut self.places[at])
    }
}

/// An endpoint with its latency and failure statistics.
#[derive(Debug, Default)]
struct Place {
    /// Each [`Pick`] holds a clone, so the reference count gives the requests in flight, and stays right when one is
    /// cancelled.
    name: Arc<str>,
    weight: u32,
    country: Option<String>,
    latency_ms: f64,
    measured: Option<Instant>,
    health_ms: f64,
    failures: u32,
    /// Whether the endpoint is ejected. It is still picked while too many others are ejected too.
    is_ejected: bool,
    /// The duration of the endpoint's last ejection. `returns` is its end.
    ejection: Duration,
    returns: Option<Instant>,
}

impl Place {
    fn is_allowed(&self, countries: Option<&[String]>) -> bool {
        let is_own = |country: &String| self.country.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(country));
        self.weight > 0 && countries.is_none_or(|countries| countries.iter().any(is_own))
    }

    fn cost(&self, mean_weight: f64, now: Instant) -> f64 {
        let in_flight = Arc::strong_count(&self.name) - 1;
        // An idle endpoint's cost decays until one request measures it again. An endpoint that hangs has requests in
        // flight, so its cost does not decay.
        if in_flight == 0 {
            return self.latency_ms * self.remembered(IDLE_MEMORY, now);
        }
        let latency_ms = if self.measured.is_some() { self.latency_ms } else { WORST_MS };
        // Use the square root, because an endpoint serves requests concurrently: a second one does not double the
        // latency.
        latency_ms * (1.0 + in_flight as f64 * mean_weight / f64::from(self.weight)).sqrt()
    }

    /// Updates the latency estimate: a slower answer raises it at once, and faster answers lower it gradually.
    fn learn(&mut self, took_ms: f64, now: Instant) {
        self.latency_ms = took_ms + (self.latency_ms - took_ms).max(0.0) * self.remembered(MEMORY, now);
        self.measured = Some(now);
    }

    fn remembered(&self, memory: Duration, now: Instant) -> f64 {
        self.measured.map_or(0.0, |at| (-(now - at).div_duration_f64(memory)).exp())
    }

    fn eject(&mut self, now: Instant) {
        let is_again = self.returns.is_some_and(|at| now - at < MAX_EJECTION);
        self.ejection = if is_again { MAX_EJECTION.min(2 * self.ejection) } else { EJECTION };
        (self.is_ejected, self.returns, self.failures) = (true, Some(now + self.ejection), 0);
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// A seeded pseudo-random number generator (SplitMix64). Not for secrets.
#[derive(Debug, Clone)]
pub struct Chance(pub u64);

impl Chance {
    /// Draws a number from `0..end`, or returns 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((u128::from(bits ^ (bits >> 31)) * u128::from(end)) >> 64) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A picker and its time. Each endpoint's name is one letter.
    struct Caller {
        picker: Picker,
        now: Instant,
    }

    impl Caller {
        fn of(policy: Policy, names: &str) -> Self {
            let mut picker = Picker::new(policy, 7);
            picker.set_endpoints(names.chars().map(Endpoint::new));
            Self { picker, now: Instant::now() }
        }

        /// Who is asked, one request after the other. An answer takes 10 ms, a slow one 30, a failure 1.
        fn ask(&mut self, requests: usize, slow: &str, failing: &str) -> String {
            let mut asked = String::new();
            for _ in 0..requests {
                let pick = self.picker.pick(self.now).unwrap();
                asked += pick.name();
                if failing.contains(pick.name()) {
                    self.now += MS;
                    self.picker.failed(pick, self.now);
                } else {
                    self.now += MS * if slow.contains(pick.name()) { 30 } else { 10 };
                    self.picker.succeeded(pick, self.now);
                }
            }
            asked
        }

        /// Lets `a` fail, which the plain policy takes whenever it may, and waits for it.
        fn seconds_ejected(&mut self) -> u64 {
            assert_eq!(self.ask(5, "", "a"), "aaaaa");
            let begun = self.now;
            while self.picker.pick(self.now).unwrap().name() != "a" {
                self.now += 1_000 * MS;
            }
            (self.now - begun).as_secs()
        }
    }

    #[test]
    fn endpoints_that_are_alike_share_by_weight() {
        let mut caller = Caller::of(Policy::TwoChoices, "");
        let weighted = |(name, weight)| Endpoint { weight, ..Endpoint::new(name) };
        caller.picker.set_endpoints([("a", 20), ("b", 0), ("c", 80)].map(weighted));
        let asked = caller.ask(10_000, "", "");
        assert!((1_850..2_150).contains(&asked.matches('a').count()) && !asked.contains('b'));
    }

    #[test]
    fn a_slow_endpoint_is_left_at_once_and_gets_its_share_again_when_it_is_well() {
        let mut caller = Caller::of(Policy::TwoChoices, "abc");
        caller.ask(100, "", "");
        assert_eq!(caller.ask(500, "a", "").matches('a').count(), 1);
        caller.ask(10_000, "", "");
        assert!(caller.ask(900, "", "").matches('a').count() > 250);
    }

    #[test]
    fn an_endpoint_that_hangs_gets_no_more_until_its_request_is_dropped() {
        let mut caller = Caller::of(Policy::TwoChoices, "ab");
        caller.ask(100, "", "");
        let hanging = caller.picker.pick(caller.now).unwrap();
        let name = hanging.name().to_owned();
        assert!(!caller.ask(10_000, "", "").contains(&name));
        drop(hanging);
        assert!(caller.ask(10, "", "").contains(&name));
    }

    #[test]
    fn endpoints_that_fail_at_once_attract_nothing_even_if_they_are_most() {
        let asked = Caller::of(Policy::TwoChoices, "abc").ask(10_000, "", "ab");
        assert!(asked.matches('c').count() > 9_900, "{}", asked.matches('c').count());
    }

    #[test]
    fn ejections_grow_to_a_limit_and_are_forgiven() {
        let mut caller = Caller::of(Policy::LeastLatencyPlusLoad, "ab");
        assert_eq!([(); 6].map(|()| caller.seconds_ejected()), [30, 60, 120, 240, 300, 300]);
        caller.now += MAX_EJECTION;
        assert_eq!(caller.seconds_ejected(), 30);
    }

    #[test]
    fn at_most_half_are_ejected_also_when_the_list_shrinks() {
        let mut caller = Caller::of(Policy::LeastLatencyPlusLoad, "abcd");
        assert_eq!(caller.ask(20, "", "abcd"), "aaaaabbbbbcccccccccc");
        caller.picker.set_endpoints([Endpoint::new("a")]);
        assert_eq!(caller.ask(1, "", ""), "a");
    }

    #[test]
    fn no_request_leaves_the_allowed_countries_whatever_fails() {
        let mut caller = Caller::of(Policy::TwoChoices, "c");
        caller.picker = caller.picker.only_in(["de"]);
        assert!(caller.picker.pick(caller.now).is_none());
        let located = |name, country: &str| Endpoint { country: Some(country.into()), ..Endpoint::new(name) };
        caller.picker.set_endpoints([located("a", "DE"), located("b", "US"), Endpoint::new("c")]);
        assert_eq!(caller.ask(50, "", "a"), "a".repeat(50));
    }

    #[test]
    fn a_new_list_keeps_what_was_learnt() {
        let mut caller = Caller::of(Policy::TwoChoices, "bc");
        caller.ask(100, "b", "");
        let late = caller.picker.pick(caller.now).unwrap();
        caller.picker.set_endpoints(["b", "a"].map(Endpoint::new));
        caller.picker.failed(late, caller.now);
        assert_eq!(caller.ask(50, "", ""), "a".repeat(50));
    }

    #[test]
    fn the_plain_policy_sends_everything_to_the_least_latency_plus_load() {
        let mut caller = Caller::of(Policy::LeastLatencyPlusLoad, "ab");
        caller.picker.set_health("a", 10 * MS, 0.9);
        caller.picker.set_health("b", 40 * MS, 0.1);
        assert_eq!(caller.ask(5, "b", ""), "bbbbb");
    }
}
