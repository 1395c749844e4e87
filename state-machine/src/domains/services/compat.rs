//! The specs of devices, services and tiers up to register rules 5. They decide how old blocks execute: a spec that
//! does not parse as one of them needs later rules. So the accepted JSON must never change. The matching `Definition`
//! types describe the fields, and have the logic.

use super::container::HealthCheck;
use super::declared::{DeclaredFacts, DeviceDefinition};
use super::device::{Evidence, Label};
use super::level::Level;
use super::service::{ServiceDefinition, role, small};
use super::tier::Standard;
use crate::base::address::Probe;
use crate::base::ids::CloudId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The fields that a device's spec had up to register rules 5. [`DeviceDefinition`] has all current fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeviceSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    pub cloud: CloudId,
    #[serde(default)]
    pub cost_milli: u64,
    #[serde(default)]
    pub declared: DeclaredFacts,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
}

impl DeviceDefinition {
    /// The part of the device's spec that existed up to register rules 5.
    pub fn spec(&self) -> DeviceSpec {
        let Self { address, agent, cloud, cost_milli, declared, drained, .. } = self.clone();
        DeviceSpec { address, agent, cloud, cost_milli, declared, drained }
    }
}

impl DeviceSpec {
    /// The same device as a definition, with the later fields unset.
    pub(super) fn widen(&self) -> DeviceDefinition {
        let Self { address, agent, cloud, cost_milli, declared, drained } = self.clone();
        let (memory_bytes, cpu_milli, abandon_volumes) = (None, None, false);
        DeviceDefinition {
            address,
            agent,
            cloud,
            cost_milli,
            declared,
            drained,
            memory_bytes,
            cpu_milli,
            abandon_volumes,
            abandon_services: BTreeSet::new(),
        }
    }
}

/// The fields that a service had up to version 5 of the register rules. [`ServiceDefinition`] has all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServiceSpec {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub compliance_requirements: BTreeSet<Label>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
    #[serde(default, deserialize_with = "role", skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    #[serde(deserialize_with = "small")]
    pub tier: String,
}

impl ServiceDefinition {
    /// The part of the service's spec that existed up to register rules 5.
    pub fn spec(&self) -> ServiceSpec {
        let Self { command, compliance_requirements, env, image, network, probe, role, tier, .. } = self.clone();
        let probe = if let Some(HealthCheck::Http(probe)) = probe { Some(probe) } else { None };
        ServiceSpec { command, compliance_requirements, env, image, network, probe, role, tier }
    }
}

/// The fields that a custom tier had up to version 5 of the register rules. [`TierDefinition`](super::TierDefinition) has all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TierSpec {
    pub like: Standard,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p95_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime_ppm: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errors_ppm: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Evidence>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_milli: Option<u32>,
}
