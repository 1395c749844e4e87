//! Devices: what is known of one, what it is to run, and what it counted.

#[cfg(feature = "schemas")]
use crate::schemas::HashHex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::agents::Status;
use tercet_core::ids::Hash;
use tercet_core::services::measured::Minute;
use tercet_core::services::{Device, Reason, ServiceSpec};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct DeviceView {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub device: Device,
    /// For each field its value, confidence and evidence, and why.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub reasons: Vec<Reason>,
    pub test_root: bool,
    /// Of its agent: `alive`, `stale` or `silent`. Absent without one.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub status: Option<Status>,
    /// What is to run on it.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub services: BTreeMap<String, ServiceSpec>,
    /// What the report data of its next attestation has to begin with. The other 32 bytes are zero.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub challenge: Hash,
    /// How long the list of links is that this follows from.
    pub height: u64,
}

/// All that one start of a device's agent counted in these minutes. It may be sent again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CountsRequest {
    pub boot: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub minutes: Vec<Minute>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct CountsAnswer {
    /// The others are of services that do not run there, or of another time.
    pub taken: usize,
}
