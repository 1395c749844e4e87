//! The summary of a cluster, and its services and devices ordered by urgency. Each answer covers only what the caller may see.
//!
//! Fields use snake case, as comparable monitoring APIs do.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::alerts::Severity;
use tercet_core::services::Device;

/// The default and the largest number of rows in a page of services or devices.
pub const DEFAULT_ROWS: usize = 50;
pub const MAX_ROWS: usize = 500;
/// The most groups in one distribution. Smaller ones are summed up under [`OTHER`].
pub const MAX_GROUPS: usize = 32;
pub const OTHER: &str = "other";
/// The group of the devices for which a fact is not known.
pub const UNKNOWN: &str = "unknown";

/// The state of the cluster, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Dashboard {
    /// The cloud that answered.
    pub cloud: String,
    /// When services, devices and agreed alerts were read, as Unix time in milliseconds. It is at most 5 s ago.
    pub measured_at: u64,
    pub system_health: SystemHealth,
    pub alert_summary: AlertSummary,
    pub diversity_metrics: DiversityMetrics,
    pub services: ServiceCounts,
    pub devices: DeviceCounts,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SystemHealth {
    pub status: SystemStatus,
    /// Why the status is not `healthy`, the most serious reason first.
    pub reasons: Vec<String>,
    pub clouds: BTreeMap<String, CloudHealth>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SystemStatus {
    #[default]
    Healthy,
    /// A cloud, a device or a replica is lost, a service lacks devices, or an alert of medium or high severity is active.
    Degraded,
    /// A service is down, a cloud is convicted, this node may be behind, or another critical alert is active.
    Critical,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CloudHealth {
    Up,
    /// The cloud that answers has no connection to it.
    Unreachable,
    /// The other two clouds agree that it is down.
    Down,
    /// Evidence proves that it signed contradictory statements.
    Convicted,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct AlertSummary {
    /// All alerts that `GET /v1/alerts` lists.
    pub total_active: u64,
    /// Those that are neither acknowledged nor silenced.
    pub unacknowledged: u64,
    /// All active alerts, by `low`, `medium`, `high` and `critical`.
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub by_severity: BTreeMap<Severity, u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DiversityMetrics {
    /// The mean diversity score of the placed services, from 0 to 1. It is 0 while none is placed.
    pub diversity_score: f64,
    pub placed_services: u64,
    /// Placed services whose devices do not meet their tier.
    pub below_tier: u64,
    /// The number of devices in each network, such as `AS14618`.
    pub network_distribution: BTreeMap<String, u64>,
    pub vendor_distribution: BTreeMap<String, u64>,
    pub power_region_distribution: BTreeMap<String, u64>,
    pub cloud_distribution: BTreeMap<String, u64>,
}

/// The number of services in each [`ServiceHealth`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ServiceCounts {
    pub total: u64,
    pub down: u64,
    pub unplaced: u64,
    pub degraded: u64,
    pub starting: u64,
    pub healthy: u64,
    pub unmonitored: u64,
    /// How many services of any state are [serving](ServiceRow::serving).
    #[serde(default)]
    pub serving: u64,
}

/// The number of devices in each [`DeviceHealth`]. An account counts only the devices of its tenants' services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeviceCounts {
    pub total: u64,
    pub dead: u64,
    pub failing: u64,
    pub alive: u64,
    pub unmonitored: u64,
}

/// The most urgent state comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServiceHealth {
    /// Every replica is dead or fails, or none starts and a route to its primary has no address.
    Down,
    /// It has no devices yet.
    Unplaced,
    /// A replica is dead or fails, or the devices do not meet the tier.
    Degraded,
    Starting,
    /// Every replica passes its health check.
    Healthy,
    /// It has no image, or one of its devices has no agent, so not every replica is observed.
    #[default]
    Unmonitored,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

/// The most urgent state comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeviceHealth {
    /// Its agent sends no heartbeats.
    Dead,
    /// Its agent reports that it cannot run containers.
    Failing,
    Alive,
    /// It has no agent.
    Unmonitored,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

/// A page of services: those that need attention first, then by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ServiceRows {
    pub services: Vec<ServiceRow>,
    /// How many services match the search, on all pages.
    pub matching: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ServiceRow {
    /// `TENANT/NAME`.
    pub name: String,
    pub tier: String,
    pub image: Option<String>,
    pub health: ServiceHealth,
    /// Whether a replica runs, and each route to its primary has an address.
    #[serde(default)]
    pub serving: bool,
    /// The state of the replica on each of its devices: `runs`, `starts`, `does not run: WHY`, `dead` or `nobody reports`.
    pub replicas: BTreeMap<String, String>,
    /// In permille. Absent while it has no devices.
    pub diversity_permille: Option<u32>,
    /// Each requirement of its tier that its devices do not meet.
    pub unmet: Vec<String>,
    /// The severity and the text of its most severe alert.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub alert_severity: Option<Severity>,
    pub alert: Option<String>,
}

/// A page of devices: dead ones first, then by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeviceRows {
    pub devices: Vec<DeviceRow>,
    /// How many devices match the search, on all pages.
    pub matching: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeviceRow {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub facts: Device,
    pub health: DeviceHealth,
    /// How many of the services that the caller may see are placed on it.
    pub services: u64,
    /// This field and the following ones are set only for administrators.
    pub drained: bool,
    /// Milliseconds since its latest heartbeat; absent if it never sent one.
    pub heard_ms_ago: Option<u64>,
    /// Why it cannot run containers.
    pub engine_error: Option<String>,
}

impl DeviceRow {
    pub fn new(facts: Device, health: DeviceHealth) -> Self {
        Self { facts, health, services: 0, drained: false, heard_ms_ago: None, engine_error: None }
    }
}

impl ServiceCounts {
    pub fn add(&mut self, health: ServiceHealth) {
        self.total += 1;
        *match health {
            ServiceHealth::Down => &mut self.down,
            ServiceHealth::Unplaced => &mut self.unplaced,
            ServiceHealth::Degraded => &mut self.degraded,
            ServiceHealth::Starting => &mut self.starting,
            ServiceHealth::Healthy => &mut self.healthy,
            ServiceHealth::Unmonitored | ServiceHealth::Unknown => &mut self.unmonitored,
        } += 1;
    }
}

impl DeviceCounts {
    pub fn add(&mut self, health: DeviceHealth) {
        self.total += 1;
        *match health {
            DeviceHealth::Dead => &mut self.dead,
            DeviceHealth::Failing => &mut self.failing,
            DeviceHealth::Alive => &mut self.alive,
            DeviceHealth::Unmonitored | DeviceHealth::Unknown => &mut self.unmonitored,
        } += 1;
    }
}

impl SystemStatus {
    pub fn as_str(self) -> &'static str {
        ["healthy", "degraded", "critical", "unknown"][self as usize]
    }
}

impl ServiceHealth {
    pub fn as_str(self) -> &'static str {
        ["down", "unplaced", "degraded", "starting", "healthy", "unmonitored", "unknown"][self as usize]
    }
}

impl DeviceHealth {
    pub fn as_str(self) -> &'static str {
        ["dead", "failing", "alive", "unmonitored", "unknown"][self as usize]
    }
}
