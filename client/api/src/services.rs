//! Services: where they run, how they do, and what they are promised. They are declared as objects.

use crate::alerts::Alert;
use crate::objects::ChangeRequest;
#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::services::{Device, DeviceId, Evidence, Judgement, Promise, ServiceSpec, Tier};
use tercet_core::time::WallMillis;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// `TENANT/NAME`.
    pub name: String,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub service: ServiceSpec,
    /// What its tier promises.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub guarantees: Tier,
    /// Its placement in force; empty before the first one.
    pub devices: Vec<ServiceReplica>,
    /// Where it starts, to take over.
    pub joining: Vec<ServiceReplica>,
    /// Whether more than half of its replicas are known to run.
    pub has_quorum: bool,
    /// Its level, what it misses, its score, and what each failure leaves of it.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub judgement: Judgement,
    pub alerts: Vec<Alert>,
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
    /// Its hardware is attested under a root for tests, which proves none.
    pub test_root: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Services {
    pub services: Vec<Service>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}

/// What was measured of a service, beside what it is promised.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Compliance {
    pub name: String,
    /// Its devices keep their rule, and no promise is broken over 30 days.
    pub compliant: bool,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub guarantees: Tier,
    pub windows: Vec<ComplianceWindow>,
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub judgement: Judgement,
    pub test_root: bool,
    /// Each change of its score, the latest last.
    pub diversity: Vec<DiversityScore>,
    /// By how many permille that changed in the last 30 days.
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
    /// Of `latency`, `uptime` and `errors`.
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

/// Its fields are spelled as users of other systems know them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Provisioned {
    /// A placement that keeps its tier is in force.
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
    /// Why not, without success.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Tiers {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub tiers: BTreeMap<String, Tier>,
    pub next: Option<String>,
}
