//! Response types for services: placement, replica states and SLA compliance. Services are declared through the objects API.

use crate::alerts::Alert;
use crate::objects::ChangeRequest;
#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::services::{
    CloudLoss, Constraints, Device, DeviceId, Evidence, Judgement, Promise, ReplicaStatus, ServiceDefinition, Tier,
};
use tercet_core::time::WallMillis;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// `TENANT/NAME`.
    pub name: String,
    /// The SLA targets of its tier.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub guarantees: Tier,
    /// Its current placement; empty before the first one.
    pub devices: Vec<ServiceReplica>,
    /// Replicas that are starting on the devices it is moving to.
    pub joining: Vec<ServiceReplica>,
    /// Whether more than half of its replicas are known to run.
    pub has_quorum: bool,
    /// Its diversity level and score, unmet requirements, and the replicas that remain after each failure.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub judgement: Judgement,
    pub alerts: Vec<Alert>,
}

/// A service with its whole definition and the status of each replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ServiceDetails {
    #[serde(flatten, deserialize_with = "crate::tolerant::flattened")]
    pub summary: Service,
    /// The spec of the service object.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub definition: ServiceDefinition,
    /// By device: the replica's `version`, `phase`, `restarts`, `exitCode`, `oomKilled` and `error`, and in `prepared` the result of
    /// fetching the next version. A device that is dead or has not reported is left out.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub replicas: BTreeMap<DeviceId, ReplicaStatus>,
    /// For each `cloud` that has a replica: how many are `remaining` if it fails.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub cloud_losses: Vec<CloudLoss>,
    /// Each requirement of its tier that its placement does not meet, as text. Unlike `judgement.missing`, it includes clouds.
    #[serde(default)]
    pub unmet: Vec<String>,
    /// The requirements that only its dead or failing replicas meet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet_now: Vec<String>,
    /// The device whose replica holds the service's role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub primary: Option<DeviceId>,
    /// The paths of the image's `VOLUME`s that are deleted with each container, as the devices report them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ServiceList {
    pub services: Vec<ServiceDetails>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}

impl ServiceDetails {
    pub fn new(summary: Service, definition: ServiceDefinition) -> Self {
        let (replicas, cloud_losses, unmet, anonymous_volumes) = Default::default();
        Self {
            summary,
            definition,
            replicas,
            cloud_losses,
            unmet,
            unmet_now: Vec::new(),
            primary: None,
            anonymous_volumes,
        }
    }
}

impl ServiceList {
    pub fn new(services: Vec<ServiceDetails>, next: Option<String>) -> Self {
        Self { services, next }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ServiceReplica {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub device: DeviceId,
    /// `runs`, `starts`, `does not run: WHY`, `dead` or `nobody reports`.
    pub state: String,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub facts: Device,
    /// Its hardware is attested under a test root, which proves nothing about the hardware.
    pub test_root: bool,
}

impl ServiceReplica {
    /// Whether its device is dead, or its container fails.
    pub fn is_down(&self) -> bool {
        crate::rollouts::is_down(&self.state)
    }
}

/// A service's measurements and its SLA targets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Compliance {
    pub name: String,
    /// Whether its placement meets its tier and no target was missed over 30 days.
    pub compliant: bool,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub guarantees: Tier,
    pub windows: Vec<ComplianceWindow>,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub judgement: Judgement,
    pub test_root: bool,
    /// Each change of its diversity score, oldest first.
    pub diversity: Vec<DiversityScore>,
    /// The change of the score over the last 30 days, in thousandths.
    pub trend: i64,
}

/// Figures are absent where nothing was counted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ComplianceWindow {
    /// `5m`, `1h`, `6h` or `30d`.
    pub window: String,
    pub probes: u64,
    pub good: u64,
    pub p95_ms: Option<u16>,
    pub uptime_ppm: Option<u64>,
    pub errors_ppm: Option<u64>,
    /// The missed targets: any of `latency`, `uptime` and `errors`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub broken: Vec<Promise>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct DiversityScore {
    /// Unix time in milliseconds.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub since: WallMillis,
    /// In permille.
    pub score: u32,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProvisionRequest {
    /// A signed change that declares the service, unless it is declared already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declare: Option<ChangeRequest>,
}

/// The result of provisioning. Its fields use snake case, as comparable APIs do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Provisioned {
    /// Whether a placement that meets its tier is in effect.
    pub success: bool,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub allocated_devices: Vec<DeviceId>,
    /// From 0 to 1.
    pub diversity_score: f64,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub guarantees: Tier,
    pub pricing_multiplier: f64,
    /// `verified` or `declared`, if its tier needs any facts.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub rests_on: Option<Evidence>,
    pub test_root: bool,
    /// The reason, if `success` is false.
    pub reason: Option<String>,
}

/// The result of provisioning, with the effect of losing each cloud.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ProvisionDetails {
    #[serde(flatten, deserialize_with = "crate::tolerant::flattened")]
    pub summary: Provisioned,
    /// For each `cloud` that has a replica: how many are `remaining` if it fails.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub cloud_losses: Vec<CloudLoss>,
}

impl ProvisionDetails {
    pub fn new(summary: Provisioned, cloud_losses: Vec<CloudLoss>) -> Self {
        Self { summary, cloud_losses }
    }
}

/// A page of tiers, with the constraints of custom tiers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TierList {
    #[serde(flatten, deserialize_with = "crate::tolerant::flattened")]
    pub page: Tiers,
    /// By tier, if it has any: `minDistinct` and `maxDevices` for `network`, `vendor`, `powerRegion`, `country` and `cloud`, and
    /// `minConfidencePermille`.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub constraints: BTreeMap<String, Constraints>,
}

impl TierList {
    pub fn new(page: Tiers, constraints: BTreeMap<String, Constraints>) -> Self {
        Self { page, constraints }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Tiers {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub tiers: BTreeMap<String, Tier>,
    pub next: Option<String>,
}
