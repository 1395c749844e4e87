//! Where people are sent who ask for a host.

use serde::{Deserialize, Serialize};
use tercet_core::services::Range;
use tercet_core::traffic::{RouteSpec, Share, Traffic};

/// Names a cloud that the other two see as down, in every answer while that is so.
pub const DEGRADED_HEADER: &str = "tercet-degraded";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HostRoutes {
    pub hosts: Vec<HostRoute>,
    /// The latest link that changed any answer: with the same one, all nodes answer alike.
    pub height: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HostRoute {
    pub host: String,
    pub zone: String,
    /// Where nodes answer for it; 0 if they do not.
    pub port: u16,
    /// What people said of it by hand.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub route: RouteSpec,
    /// Each with `endpoint`, `cloud`, `address`, `country`, `health`, `permille` and `leftOut`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub shares: Vec<Share>,
}

impl HostRoutes {
    /// Of one host in any spelling, or of all.
    pub fn of(traffic: &Traffic, height: u64, host: Option<&str>, from: Option<Range>) -> Self {
        let is_wanted = |name: &str| host.is_none_or(|host| host.trim_end_matches('.').eq_ignore_ascii_case(name));
        let hosts = traffic.hosts().into_iter().filter(|(host, _)| is_wanted(host)).map(|(host, zone)| HostRoute {
            host: host.into(),
            zone: zone.into(),
            port: traffic.zones[zone].port,
            route: traffic.routes.get(host).cloned().unwrap_or_default(),
            shares: traffic.shares(host, from),
        });
        Self { hosts: hosts.collect(), height }
    }
}
