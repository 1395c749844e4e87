//! The specs of zones and routes up to register rules 5. They decide how old blocks execute: a spec that does not parse
//! as one of them needs later rules. So the accepted JSON must never change. The matching `Definition` types describe
//! the fields.

use super::declared::{RecordSpec, RouteDefinition, Shift, ZoneDefinition};
use super::outage::Health;
use crate::base::ids::CloudId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The fields that a zone had up to version 5 of the register rules. [`ZoneDefinition`] has all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ZoneSpec {
    pub down_after_ms: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub name_servers: Vec<String>,
    pub port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<RecordSpec>,
    pub return_after_ms: u64,
    pub ttl_ms: u64,
}

impl Default for ZoneSpec {
    fn default() -> Self {
        ZoneDefinition::default().into()
    }
}

impl From<ZoneDefinition> for ZoneSpec {
    fn from(zone: ZoneDefinition) -> Self {
        let ZoneDefinition { down_after_ms, name_servers, port, records, return_after_ms, ttl_ms, .. } = zone;
        Self { down_after_ms, name_servers, port, records, return_after_ms, ttl_ms }
    }
}

/// The fields that a route had up to version 5 of the register rules. [`RouteDefinition`] has all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RouteSpec {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub countries: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen: Option<BTreeMap<String, Health>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<CloudId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<Shift>,
}

impl From<RouteDefinition> for RouteSpec {
    fn from(RouteDefinition { countries, frozen, pin, service, shift, .. }: RouteDefinition) -> Self {
        Self { countries, frozen, pin, service, shift }
    }
}
