//! DNS routing: the endpoints that each host resolves to.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::services::Range;
use tercet_core::traffic::{Policy, RouteDefinition, Share, Traffic};

/// The header that names a cloud which the other two see as down. Every response carries it during the outage.
pub const DEGRADED_HEADER: &str = "tercet-degraded";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HostRoutes {
    pub hosts: Vec<HostRoute>,
    /// The height of the latest block that changed any DNS answer. Nodes at the same height give the same
    /// answers.
    pub height: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HostRoute {
    pub host: String,
    pub zone: String,
    /// The port on which nodes serve DNS for this host; 0 if they do not.
    pub port: u16,
    /// The spec of the host's route object.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub route: RouteDefinition,
    /// Each with `endpoint`, `cloud`, `address`, `country`, `health`, `permille` and `leftOut`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub shares: Vec<Share>,
}

/// Each host's endpoints with their shares, and the weights that the adaptive policy has set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct WeightedRoutes {
    #[serde(flatten, deserialize_with = "crate::tolerant::flattened")]
    pub routes: HostRoutes,
    /// The hosts with the adaptive policy, each with those of its endpoints whose weight is reduced.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub adaptive: BTreeMap<String, Vec<ReducedWeight>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReducedWeight {
    pub endpoint: String,
    /// How often the clouds have halved its declared weight.
    pub halvings: u8,
    /// The reason for the latest step, with the figures of the cloud that proposed it. Only administrators and the route's tenant
    /// get it.
    pub why: Option<String>,
}

impl WeightedRoutes {
    /// Adds the weights, without their reasons.
    pub fn of(traffic: &Traffic, routes: HostRoutes) -> Self {
        let weight = |share: &Share| {
            let halvings = traffic.halvings(&share.endpoint);
            (halvings > 0).then(|| ReducedWeight { endpoint: share.endpoint.clone(), halvings, why: None })
        };
        let hosts = routes.hosts.iter().filter(|host| traffic.adaptive_hosts().contains(&host.host));
        let adaptive = hosts.map(|host| (host.host.clone(), host.shares.iter().filter_map(weight).collect())).collect();
        Self { routes, adaptive }
    }
}

impl HostRoutes {
    /// Of one host in any spelling, or of all.
    pub fn of(traffic: &Traffic, height: u64, host: Option<&str>, from: Option<Range>) -> Self {
        let is_wanted = |name: &str| host.is_none_or(|host| host.trim_end_matches('.').eq_ignore_ascii_case(name));
        let hosts = traffic.hosts().into_iter().filter(|(host, _)| is_wanted(host)).map(|(host, zone)| HostRoute {
            host: host.into(),
            zone: zone.into(),
            port: traffic.zones[zone].port,
            route: route_of(traffic, host),
            shares: traffic.shares(host, from),
        });
        Self { hosts: hosts.collect(), height }
    }
}

/// The route of a host, whose fields `Traffic` keeps in separate tables.
fn route_of(traffic: &Traffic, host: &str) -> RouteDefinition {
    let spec = traffic.routes.get(host).cloned().unwrap_or_default();

    let mut route = RouteDefinition::default();
    route.countries = spec.countries;
    route.frozen = spec.frozen;
    route.pin = spec.pin;
    route.service = spec.service;
    route.shift = spec.shift;
    route.policy = if traffic.adaptive_hosts().contains(host) { Policy::Adaptive } else { Policy::Static };
    route.primary = traffic.primary_hosts().contains(host);
    route
}
