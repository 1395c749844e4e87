//! Placement of services on devices that share no single point of failure. This domain holds the decision logic: device facts, diversity
//! scores, tier requirements, the choice of devices, and SLA compliance. All of it is pure and uses integer arithmetic.

#[doc(hidden)]
pub mod agreement;
mod atlas;
mod bounds;
mod capacity;
mod checks;
mod choose;
mod classify;
mod compat;
mod compliance;
mod container;
mod countries;
mod declared;
mod device;
mod fleet;
mod groups;
mod identity;
mod level;
#[doc(hidden)]
pub mod measured;
mod notes;
mod numbered;
mod obstacle;
mod planner;
mod rebalance;
mod region;
mod repair;
mod requirements;
mod revision;
#[doc(hidden)]
pub mod rollout;
mod search;
mod secrets;
mod service;
mod sieve;
mod spelling;
#[doc(hidden)]
pub mod status;
mod survey;
mod tier;
mod volumes;

/// The names of the object kinds that describe services, devices and their placement.
#[doc(hidden)]
pub mod kind {
    /// A device's signed hardware report: `AttestationSpec`.
    pub const ATTESTATION: &str = "attestation";
    /// A tenant's SLA credit for one month: `CreditSpec`.
    pub const CREDIT: &str = "credit";
    /// A machine that can run services: `DeviceDefinition`.
    pub const DEVICE: &str = "device";
    /// An account's permission to register one device: `EnrolmentSpec`.
    pub const ENROLMENT: &str = "enrolment";
    /// The cluster's own table of power regions: `GridSpec`.
    pub const GRID: &str = "grid";
    /// A root of trust for hardware attestations, in addition to the built-in ones: `HardwareRootSpec`.
    pub const HARDWARE_ROOT: &str = "hardware-root";
    /// The devices to which a service is moving: `MoveSpec`.
    pub const MOVE: &str = "move";
    /// An operator's facts about an address range: `NetworkSpec`.
    pub const NETWORK: &str = "network";
    /// The devices on which a service runs: `PlacementSpec`.
    pub const PLACEMENT: &str = "placement";
    /// The progress of a service's update. The clouds write it.
    pub const ROLLOUT: &str = "rollout";
    /// A container that runs on several devices: `ServiceDefinition`.
    pub const SERVICE: &str = "service";
    /// The verified facts about a device: `SurveySpec`.
    pub const SURVEY: &str = "survey";
    /// A custom tier: `TierDefinition`.
    pub const TIER: &str = "tier";
    /// The identities of a service's volumes: `VolumeSpec`.
    pub const VOLUME: &str = "volume";
}

pub use crate::base::address::{Probe, Range};
use crate::base::rules::{RELEASES_SINCE, ROLLOUTS_SINCE, STATEFUL_SINCE};
#[doc(hidden)]
pub use capacity::{Exclusion, Resources, format_bytes, format_cores};
#[doc(hidden)]
pub use checks::{check_address, check_variable};
#[doc(hidden)]
pub use choose::{Placement, Request, STEPS, choose};
pub use classify::Reason;
#[doc(hidden)]
pub use compat::{DeviceSpec, ServiceSpec};
pub use compliance::Promise;
#[doc(hidden)]
pub use compliance::{Burn, CreditSpec, LAG_MS, Month};
#[doc(hidden)]
pub use container::is_mount_path;
pub use container::{HealthCheck, Port, Protocol, Volume};
pub use countries::Country;
#[doc(hidden)]
pub use declared::{DeclaredFacts, DeviceDefinition, MAX_DEVICES, MoveSpec, PlacementSpec};
pub use device::{Device, DeviceId, Evidence, Known, Label, Vendor};
#[doc(hidden)]
pub use fleet::Fleet;
pub use groups::Attribute;
pub use identity::{VolumeIdentity, VolumeState};
#[doc(hidden)]
pub use identity::{VolumeSpec, volume_key, volume_service};
#[doc(hidden)]
pub use level::Rule;
pub use level::{Demand, Judgement, Level, Loss, Miss, Score};
pub(crate) use measured::apply;
#[doc(hidden)]
pub use measured::{Command, Fact};
#[doc(hidden)]
pub use notes::DeviceNote;
#[doc(hidden)]
pub use obstacle::{Addition, NoPlace, Obstacle};
#[doc(hidden)]
pub use planner::{Availability, FailedSearches, Observed, Planner};
#[doc(hidden)]
pub use rebalance::{Sight, Step};
#[doc(hidden)]
pub use region::{Place, RegionTable, UnknownPlace};
pub use region::{Region, Regions};
#[doc(hidden)]
pub use requirements::Requirements;
pub use requirements::{CloudLoss, CloudMiss, Constraints, Spread};
pub use revision::{Assignment, Peer, Phase, Prepared, ReplicaStatus, RestartTurn, Revision, RevisionId};
#[doc(hidden)]
pub use secrets::FileAccess;
pub use service::{Campaigner, ServiceDefinition};
#[doc(hidden)]
pub use service::{replica_holder, standing_name};
#[doc(hidden)]
pub use spelling::{normalize_places, state_code};
pub use survey::Field;
#[doc(hidden)]
pub use survey::{
    ATTESTATION_LIFE_MS, AttestationSpec, EnrolmentSpec, Files, Finding, GridSpec, Hardware, HardwareRootSpec,
    NetworkSpec, OWN_GRID, SurveySpec, challenge,
};
#[doc(hidden)]
pub use tier::{MAX_REPLICAS, TierDefinition};
pub use tier::{Standard, Tier};
