//! The declared kinds of traffic steering: zones, endpoints and routes. All tenants share one DNS namespace, so
//! only cluster administrators may change them, except for routes in a zone that is granted to a tenant (`grants.rs`).

use super::compat::{RouteSpec, ZoneSpec};
use super::outage::Health;
use super::{ENDPOINT, POLICIES_SINCE, ROUTE, SINCE, STATEFUL_SINCE, ZONE, validate};
use crate::base::address::{Probe, Range};
use crate::base::declared::{
    Declared, Edit, MAX_NAME_BYTES, Needs, ObjectId, Objects, Others, Writers, has_any_field, since_unless,
};
use crate::base::ids::{CloudId, TenantId};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::time::DAY_MS;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const MAX_ENDPOINT_BYTES: usize = 100;
const MAX_NEAR: usize = 256;
const MAX_GRANTS: usize = 256;

/// A zone of the DNS that nodes answer for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ZoneDefinition {
    /// How long two clouds must see an endpoint or a cloud fail before it is dropped from DNS answers.
    pub down_after_ms: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub name_servers: Vec<String>,
    /// The port on which nodes answer DNS queries, at their client address; 0 if only external name servers serve the
    /// zone.
    pub port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<RecordSpec>,
    /// How long an endpoint or a cloud must be healthy before it returns to DNS answers after its first outage.
    pub return_after_ms: u64,
    pub ttl_ms: u64,
    /// The tenants whose administrators may route hosts in this zone to their own services.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tenants: BTreeSet<TenantId>,
}

/// A static DNS record, which failover does not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordSpec {
    /// The record's name, with or without its zone; `@` for the zone itself. A final dot makes it absolute.
    #[serde(deserialize_with = "owner")]
    pub name: String,
    pub r#type: String,
    pub value: String,
}

/// One address at which a host is served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EndpointSpec {
    /// The endpoint's IP address, or another host's name, which is answered as a CNAME.
    #[serde(deserialize_with = "host")]
    pub address: String,
    pub cloud: CloudId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    /// Set if the clouds created the endpoint for a replica of the route's service. It names the replica's device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    #[serde(deserialize_with = "host")]
    pub host: String,
    /// The address ranges of clients that reach this endpoint faster than the host's other endpoints.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub near: BTreeSet<Range>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
    #[serde(default = "EndpointSpec::usual_weight")]
    pub weight: u16,
}

/// The spec of a `route` object: the DNS routing settings of the host that has its name. No controller changes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RouteDefinition {
    /// If any countries are listed, DNS answers contain only endpoints in them, even if all of those fail.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub countries: BTreeSet<String>,
    /// Set by `tercet route freeze`: the health that each endpoint had then, which DNS answers use instead of outages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen: Option<BTreeMap<String, Health>>,
    /// A cloud to which DNS sends all of the host's traffic, even while that cloud is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<CloudId>,
    /// A service whose replicas each become an endpoint of the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<Shift>,
    /// The policy by which the host's endpoints share the traffic.
    #[serde(skip_serializing_if = "Policy::is_static")]
    pub policy: Policy,
    /// Whether the host leads only to the replica that holds the role of `service`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub primary: bool,
}

/// How a host's endpoints share its traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Policy {
    /// The endpoints share the traffic by their declared weights.
    #[default]
    Static,
    /// The clouds reduce the weights of slow and loaded endpoints.
    Adaptive,
}

/// Sends a percentage of a host's traffic to one cloud while that cloud is healthy, and the rest to the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shift {
    pub percent: u8,
    pub to: CloudId,
}

impl Default for ZoneDefinition {
    fn default() -> Self {
        let (name_servers, records, tenants) = Default::default();
        Self { down_after_ms: 3_000, name_servers, port: 53, records, return_after_ms: 300_000, tenants, ttl_ms: 5_000 }
    }
}

impl Policy {
    fn is_static(&self) -> bool {
        *self == Self::Static
    }
}

impl RecordSpec {
    pub fn name_in(&self, zone: &str) -> String {
        match self.name.trim_end_matches('.') {
            "@" | "" => zone.to_owned(),
            name if self.name.ends_with('.') => name.to_owned(),
            name if zones_around(name).any(|around| around == zone) => name.to_owned(),
            name => format!("{name}.{zone}"),
        }
    }
}

impl EndpointSpec {
    pub fn usual_weight() -> u16 {
        100
    }

    /// Whether the endpoint is answered as a CNAME, because its address is a host name.
    pub(super) fn is_alias(&self) -> bool {
        self.address.parse::<IpAddr>().is_err()
    }
}

impl Declared for ZoneDefinition {
    const KIND: &'static str = ZONE;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        since_unless::<ZoneSpec>(spec, POLICIES_SINCE)
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        self.name_servers.iter().chain([&id.name]).try_for_each(|name| check_host(name))?;
        if [self.ttl_ms, self.down_after_ms, self.return_after_ms].iter().any(|ms| !(1_000..=DAY_MS).contains(ms)) {
            return Err("ttl, down_after and return_after must be between one second and one day".into());
        }
        if self.tenants.len() > MAX_GRANTS {
            return Err(format!("a zone may be granted to at most {MAX_GRANTS} tenants; use several zones"));
        }
        let objects = self.tenants.iter().map(|tenant| ObjectId::new("tenant", tenant.as_str())).collect();
        Ok(Needs { objects, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        validate::zones(edits, objects)
    }
}

impl Declared for EndpointSpec {
    const KIND: &'static str = ENDPOINT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if id.name.len() > MAX_ENDPOINT_BYTES || id.name.is_empty() || !id.name.bytes().all(is_plain) {
            return Err(format!("its name must be 1 to {MAX_ENDPOINT_BYTES} lower-case letters, digits and '-'"));
        }
        if self.host.len() > MAX_NAME_BYTES || self.near.len() > MAX_NEAR {
            return Err(format!("`host` may have at most {MAX_NAME_BYTES} bytes, and `near` {MAX_NEAR} ranges"));
        }
        check_host(&self.host)?;
        if self.address.parse::<IpAddr>().is_err() {
            check_host(&self.address)
                .map_err(|_| format!("{:?} is neither an IP address nor a host name", self.address))?;
        }
        self.country.iter().try_for_each(|country| check_country(country))?;
        let writers = if self.device.is_some() { Writers::Clouds } else { Writers::Administrators };
        Ok(Needs { cloud: Some(self.cloud.clone()), writers, ..Needs::default() })
    }

    fn follows(&self, id: &ObjectId, others: Others<'_>) -> Answer {
        if zone_of(id, &self.host, others)? == self.host && self.address.parse::<IpAddr>().is_err() {
            let detail = format!("{id}: a zone's apex cannot have a CNAME; give the endpoint an IP address");
            return refuse(Code::InvalidRequest, detail);
        }
        Ok(())
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        validate::endpoints(edits, objects)
    }
}

impl Declared for RouteDefinition {
    const KIND: &'static str = ROUTE;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["primary"]) { STATEFUL_SINCE } else { since_unless::<RouteSpec>(spec, POLICIES_SINCE) }
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        check_host(&id.name)?;
        self.countries.iter().try_for_each(|country| check_country(country))?;
        if self.shift.as_ref().is_some_and(|shift| shift.percent > 100 || self.pin.is_some()) {
            return Err("set either `pin` or a `shift` of 0 to 100 percent".into());
        }
        if self.primary && (self.service.is_none() || self.pin.is_some() || self.shift.is_some()) {
            return Err(
                "a route with `primary` needs a `service`, and follows its role instead of `pin` or `shift`".into()
            );
        }
        let cloud = self.pin.clone().or_else(|| self.shift.clone().map(|shift| shift.to));
        let objects = self.service.iter().map(|service| ObjectId::new("service", service)).collect();
        Ok(Needs { cloud, objects, ..Needs::default() })
    }

    fn follows(&self, id: &ObjectId, others: Others<'_>) -> Answer {
        zone_of(id, &id.name, others).map(drop)
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        validate::routes(edits, objects)
    }
}

/// The names of the zones that a host could be in, the longest first.
pub(super) fn zones_around(host: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1))
}

/// Whether a DNS name is `parent`, or a subdomain of it.
pub(super) fn is_within(name: &str, parent: &str) -> bool {
    zones_around(name).any(|around| around == parent)
}

fn zone_of<'a>(id: &ObjectId, host: &'a str, others: Others<'_>) -> Answer<&'a str> {
    for zone in zones_around(host) {
        if others.get(&ObjectId::new(ZONE, zone))?.is_some() {
            return Ok(zone);
        }
    }
    let detail = format!("{id}: {host} is in no declared zone; write the full host name, and declare its [[zone]]");
    refuse(Code::MissingReference, detail)
}

fn host<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(owner(from)?.trim_end_matches('.').to_owned())
}

/// Deserializes a DNS name in lower case. It keeps the final dot, which marks an absolute name.
fn owner<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    if !name.is_ascii() {
        return Err(D::Error::custom(format!(
            "{name:?} is not ASCII; write an international name in Punycode (xn--...)"
        )));
    }
    Ok(name.trim().to_ascii_lowercase())
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-'
}

pub(super) fn check_host(name: &str) -> Result<(), String> {
    let is_label =
        |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_plain) && !label.starts_with('-');
    // Refuse a host name whose last label is a number: it is a mistyped IP address.
    let is_number = name.rsplit('.').next().is_some_and(|last| last.parse::<u64>().is_ok());
    if name.len() <= 253 && name.split('.').all(is_label) && !is_number {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid DNS name; write it in lower case without a final dot, like shop.example"))
}

fn check_country(code: &str) -> Result<(), String> {
    if code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Ok(());
    }
    Err(format!("{code:?} is not a country code; write two letters, like DE"))
}
