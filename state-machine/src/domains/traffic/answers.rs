//! Computes each endpoint's share of a host's traffic. Endpoints are filtered in this order: data residency, a pin, health, proximity,
//! latency. Only residency and a weight of 0 can leave a host without answers: if all endpoints are down, all are answered.
//! The exception is a route to a primary, which has one endpoint or none.

use super::challenges::ChallengeSpec;
use super::compat::{RouteSpec, ZoneSpec};
use super::declared::{EndpointSpec, Policy, RouteDefinition, Shift, ZoneDefinition, zones_around};
use super::grants::tenant_of;
use super::outage::{Health, OutageSpec, Subject, Timing};
use super::weights::{self, Adjustment, MAX_HALVINGS, Measured, Samples, WeightSpec};
use super::{CHALLENGE, ENDPOINT, OUTAGE, ROUTE, WEIGHT, ZONE};
use crate::base::address::Range;
use crate::base::declared::{ObjectId, read_spec, set};
use crate::base::ids::{CloudId, TenantId};
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const TOO_SLOW: &str = "it is far slower than the others";

/// The objects of the register from which DNS answers are computed.
#[derive(Debug, Clone, Default)]
pub struct Traffic {
    pub zones: BTreeMap<String, ZoneSpec>,
    pub endpoints: BTreeMap<String, EndpointSpec>,
    pub routes: BTreeMap<String, RouteSpec>,
    pub outages: BTreeMap<String, Health>,
    /// An index of endpoints by host, as pairs of host name and endpoint name.
    served: BTreeSet<(String, String)>,
    /// The hosts with the adaptive policy, under which the clouds reduce the weights of slow and loaded endpoints.
    adaptive: BTreeSet<String>,
    /// The hosts that lead only to the replica that holds their service's role.
    primary: BTreeSet<String>,
    /// The reductions that the clouds made to the weights of slow or loaded endpoints, by endpoint name.
    weights: BTreeMap<String, WeightSpec>,
    /// For each zone, the tenants that may route its hosts to their own services.
    grants: BTreeMap<String, BTreeSet<TenantId>>,
    challenges: BTreeMap<String, ChallengeSpec>,
}

/// One endpoint of a host, with its share of the host's traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    pub endpoint: String,
    pub cloud: CloudId,
    pub address: String,
    pub country: Option<String>,
    pub health: Health,
    /// The endpoint's share of the host's DNS answers, in permille.
    pub permille: u32,
    /// The reason why the endpoint gets no traffic, if it gets none.
    pub left_out: Option<String>,
}

impl Traffic {
    /// The kinds of objects that determine which DNS endpoints are healthy.
    pub const KINDS: [&str; 4] = [ZONE, ENDPOINT, ROUTE, OUTAGE];
    /// Every kind of object from which DNS answers are computed. [`Self::put`] ignores all others.
    pub const ALL_KINDS: &[&str] = &[ZONE, ENDPOINT, ROUTE, OUTAGE, WEIGHT, CHALLENGE];

    /// Inserts or replaces an object that DNS answers depend on, or removes it if `spec` is `None`. Objects of other
    /// kinds are ignored.
    pub fn put(&mut self, id: &ObjectId, spec: Option<&[u8]>) -> Result<(), String> {
        let name = id.name.clone();
        match id.kind.as_str() {
            ZONE => {
                let zone = read_spec::<ZoneDefinition>(spec)?;
                set(&mut self.grants, name.clone(), zone.as_ref().map(|zone| zone.tenants.clone()));
                set(&mut self.zones, name, zone.map(ZoneSpec::from));
            }
            ROUTE => {
                let route = read_spec::<RouteDefinition>(spec)?;
                self.adaptive.remove(&name);
                self.adaptive.extend(route.as_ref().filter(|it| it.policy == Policy::Adaptive).map(|_| name.clone()));
                self.primary.remove(&name);
                self.primary.extend(route.as_ref().filter(|it| it.primary).map(|_| name.clone()));
                set(&mut self.routes, name, route.map(RouteSpec::from));
            }
            WEIGHT => set(&mut self.weights, name, read_spec(spec)?),
            CHALLENGE => set(&mut self.challenges, name, read_spec(spec)?),
            OUTAGE => set(&mut self.outages, name, read_spec::<OutageSpec>(spec)?.map(|outage| outage.health)),
            ENDPOINT => {
                let endpoint = read_spec::<EndpointSpec>(spec)?;
                if let Some(before) = self.endpoints.get(&name) {
                    self.served.remove(&(before.host.clone(), name.clone()));
                }
                self.served.extend(endpoint.as_ref().map(|endpoint| (endpoint.host.clone(), name.clone())));
                set(&mut self.endpoints, name, endpoint);
            }
            _ => {}
        }
        Ok(())
    }

    /// Each host name that has an endpoint or a route, with the DNS zone that contains it.
    pub fn hosts(&self) -> BTreeMap<&str, &str> {
        let hosts = self.served.iter().map(|(host, _)| host).chain(self.routes.keys());
        hosts.filter_map(|host| Some((host.as_str(), self.zone_of(host)?))).collect()
    }

    pub fn zone_of<'a>(&self, host: &'a str) -> Option<&'a str> {
        zones_around(host).find(|zone| self.zones.contains_key(*zone))
    }

    pub fn endpoints_of(&self, host: &str) -> impl Iterator<Item = (&String, &EndpointSpec)> {
        let served = self.served.range((host.to_owned(), String::new())..).take_while(move |(of, _)| of == host);
        served.filter_map(|(_, name)| self.endpoints.get_key_value(name))
    }

    /// The tenant that owns a host's route: the tenant of the route's service, as long as the host's zone lists it in
    /// `tenants`.
    pub fn owner(&self, host: &str) -> Option<&TenantId> {
        let tenant = tenant_of(self.routes.get(host)?.service.as_ref()?)?;
        self.grants.get(self.zone_of(host)?)?.get(&tenant)
    }

    /// The ACME challenges, by the names of their objects.
    pub fn challenges(&self) -> &BTreeMap<String, ChallengeSpec> {
        &self.challenges
    }

    /// The hosts whose route has the adaptive policy, which reduces the weights of slow and loaded endpoints.
    pub fn adaptive_hosts(&self) -> &BTreeSet<String> {
        &self.adaptive
    }

    /// The hosts that lead only to the replica that holds their service's role.
    pub fn primary_hosts(&self) -> &BTreeSet<String> {
        &self.primary
    }

    /// How often the clouds have halved an endpoint's weight. It is 0 unless its host has the adaptive policy.
    pub fn halvings(&self, endpoint: &str) -> u8 {
        let is_adaptive =
            |_: &&WeightSpec| self.endpoints.get(endpoint).is_some_and(|it| self.adaptive.contains(&it.host));
        self.weights.get(endpoint).filter(is_adaptive).map_or(0, |weight| weight.halvings.min(MAX_HALVINGS))
    }

    /// Returns the changes to endpoint weights that a cloud should propose for a host, given its latency and load
    /// samples of each endpoint. There are none while `tercet route freeze` holds the host.
    pub fn adjustments(&self, host: &str, samples: &BTreeMap<String, Samples>) -> Vec<Adjustment> {
        if !self.adaptive.contains(host) || self.routes.get(host).is_some_and(|route| route.frozen.is_some()) {
            return Vec::new();
        }
        let measure = |Share { endpoint, permille, .. }: Share| {
            let (latency_ms, load) = samples.get(&endpoint)?.medians()?;
            let halvings = self.halvings(&endpoint);
            Some(Measured { endpoint, halvings, share_permille: permille.into(), latency_ms, load })
        };
        let is_eligible = |share: &Share| share.left_out.as_deref().is_none_or(|why| why == TOO_SLOW);
        weights::adjustments(&Vec::from_iter(
            self.shares(host, None).into_iter().filter(is_eligible).filter_map(measure),
        ))
    }

    pub fn health(&self, subject: &Subject) -> Health {
        self.outages.get(&subject.to_string()).copied().unwrap_or_default()
    }

    /// Returns the failover timing of an endpoint or a cloud. An endpoint uses its zone's; a cloud uses the fastest
    /// failover and the slowest failback of all zones. Returns `None` if no zone applies, so that no probing is needed.
    pub fn timing(&self, subject: &Subject) -> Option<Timing> {
        let zones: Vec<&ZoneSpec> = match subject {
            Subject::Cloud(_) => self.zones.values().collect(),
            Subject::Endpoint(name) => vec![&self.zones[self.zone_of(&self.endpoints.get(name)?.host)?]],
        };
        Some(Timing {
            down_after_ms: zones.iter().map(|zone| zone.down_after_ms).min()?,
            return_after_ms: zones.iter().map(|zone| zone.return_after_ms).max()?,
        })
    }

    /// Returns every endpoint of a host with its share of the traffic, for clients in the address range `from`, or for
    /// any client.
    pub fn shares(&self, host: &str, from: Option<Range>) -> Vec<Share> {
        let route = self.routes.get(host).cloned().unwrap_or_default();
        let mut shares: Vec<Share> = self.endpoints_of(host).map(|(name, it)| self.admit(&route, name, it)).collect();
        if let Some(pin) = &route.pin {
            keep_best(&mut shares, |share| share.cloud != *pin, |_| format!("the host is pinned to {pin}"));
        }
        keep_best(
            &mut shares,
            |share| share.health.max(Health::Busy),
            |share| format!("it is {}", share.health.as_str()),
        );
        match &route.shift {
            Some(Shift { percent: percent @ (0 | 100), to }) => {
                let why = |_: &Share| format!("{percent} % are shifted to {to}");
                keep_best(&mut shares, |share| (share.cloud == *to) == (*percent == 0), why);
            }
            Some(_) => {}
            None => {
                let around: Vec<Range> = from.iter().flat_map(|from| from.and_wider()).collect();
                let nearness =
                    |it: &Share| around.iter().rposition(|range| self.endpoints[&it.endpoint].near.contains(range));
                keep_nearest(&mut shares, nearness);
                keep_fast(&mut shares, |share| self.halvings(&share.endpoint) < MAX_HALVINGS);
            }
        }
        self.divide(&mut shares, route.shift.as_ref());
        shares
    }

    fn admit(&self, route: &RouteSpec, name: &str, endpoint: &EndpointSpec) -> Share {
        let EndpointSpec { address, cloud, country, weight, .. } = endpoint.clone();
        let of_cloud = if mutant!(DeadCloudsStay) { Health::Up } else { self.health(&Subject::Cloud(cloud.clone())) };
        // A replica's own outages delay its return, so it does not also wait for its cloud's `return_after`.
        let is_own_return = of_cloud == Health::Returning && endpoint.device.is_some();
        let of_cloud = if is_own_return { Health::Up } else { of_cloud };
        let seen = of_cloud.max(self.health(&Subject::Endpoint(name.into())));
        let health = route.frozen.as_ref().and_then(|frozen| frozen.get(name)).copied().unwrap_or(seen);
        let is_there = |wanted: &String| country.as_ref().is_some_and(|country| iso_code(country) == iso_code(wanted));
        let left_out = match route.countries.is_empty() || route.countries.iter().any(is_there) {
            _ if self.primary.contains(&endpoint.host) && name != primary_endpoint(&endpoint.host) => {
                Some("the route leads to the primary alone".into())
            }
            true => (weight == 0).then(|| "its weight is 0".into()),
            false => Some("it is in none of the route's countries".into()),
        };
        Share { endpoint: name.into(), cloud, address, country, health, permille: 0, left_out }
    }

    fn divide(&self, shares: &mut [Share], shift: Option<&Shift>) {
        let weight = |it: &Share| {
            let doublings = MAX_HALVINGS - self.halvings(&it.endpoint) + u8::from(it.health != Health::Busy);
            u64::from(self.endpoints[&it.endpoint].weight) << doublings
        };
        let (shifted, others): (Vec<_>, Vec<_>) = shares
            .iter_mut()
            .filter(|share| share.left_out.is_none())
            .partition(|share| shift.is_some_and(|shift| shift.to == share.cloud));
        let part =
            shift.filter(|_| !shifted.is_empty() && !others.is_empty()).map(|it| u64::from(it.percent.min(100)) * 10);
        for (group, permille) in [(shifted, part.unwrap_or(1000)), (others, 1000 - part.unwrap_or(0))] {
            let sum: u64 = group.iter().map(|share| weight(share)).sum();
            for share in group {
                share.permille = (permille * weight(share) / sum).max(1) as u32;
            }
        }
    }
}

/// The name of the one endpoint of a route to a primary. It stays the same, so that one change replaces the address.
pub fn primary_endpoint(host: &str) -> String {
    format!("primary-{:.16}", sha256(host.as_bytes()).to_string())
}

/// Keeps in a DNS answer the endpoints nearest to the client, separately for each address family, because an IPv4-only
/// client cannot use a near IPv6 endpoint. A CNAME serves both families.
fn keep_nearest(shares: &mut [Share], nearness: impl Fn(&Share) -> Option<usize>) {
    let mut nearest = BTreeMap::<Option<bool>, Option<usize>>::new();
    for share in shares.iter().filter(|share| share.left_out.is_none()) {
        let best = nearest.entry(family(share)).or_default();
        *best = nearness(share).max(*best);
    }
    let of_all = nearest.values().copied().max().flatten();
    let has_alias = nearest.get(&None) == Some(&of_all);
    for share in shares.iter_mut().filter(|share| share.left_out.is_none()) {
        let best = if has_alias || family(share).is_none() { of_all } else { nearest[&family(share)] };
        if nearness(share) < best {
            share.left_out = Some("another one is nearer".into());
        }
    }
}

/// Leaves a slow endpoint out of DNS answers only if a fast one of its address family remains.
fn keep_fast(shares: &mut [Share], is_fast: impl Fn(&Share) -> bool) {
    let served: BTreeSet<_> = shares.iter().filter(|it| it.left_out.is_none() && is_fast(it)).map(family).collect();
    for share in shares.iter_mut().filter(|share| share.left_out.is_none()) {
        if !is_fast(share) && served.contains(&family(share)) {
            share.left_out = Some(TOO_SLOW.into());
        }
    }
}

/// Whether an endpoint's address is IPv4; `None` if it is a host name.
fn family(share: &Share) -> Option<bool> {
    share.address.parse::<IpAddr>().ok().map(|address| address.is_ipv4())
}

/// Converts a country code to upper case, and `UK` to `GB`, which is the United Kingdom's code in ISO 3166.
fn iso_code(country: &str) -> String {
    if country.eq_ignore_ascii_case("UK") { "GB".into() } else { country.to_ascii_uppercase() }
}

/// Keeps in a DNS answer only the endpoints for which `rank` is lowest, and records why the others are left out.
fn keep_best<R: Ord>(shares: &mut [Share], rank: impl Fn(&Share) -> R, why: impl Fn(&Share) -> String) {
    let best = shares.iter().filter(|share| share.left_out.is_none()).map(&rank).min();
    for share in shares.iter_mut().filter(|share| share.left_out.is_none() && Some(rank(share)) > best) {
        share.left_out = Some(why(share));
    }
}
