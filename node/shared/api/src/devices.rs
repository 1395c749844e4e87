//! Devices: their facts, the services they should run, and the probe counts they report.

use crate::logs::LogRequest;
#[cfg(feature = "schemas")]
use crate::schemas::HashHex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::agents::Status;
use tercet_core::ids::Hash;
use tercet_core::services::agreement::Offer;
use tercet_core::services::measured::Minute;
use tercet_core::services::{Assignment, Device, Reason};

/// The most services that one request may name in `removed`.
pub const MAX_REMOVALS: usize = 32;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct DeviceView {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub device: Device,
    /// For each field: its value, confidence and evidence, and the reason for them.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub reasons: Vec<Reason>,
    pub test_root: bool,
    /// The status of the device's agent: `alive`, `stale` or `silent`. Absent if it has no agent.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub status: Option<Status>,
    /// The first 32 bytes of the report data in the device's next attestation. The other 32 bytes must be zero.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub challenge: Hash,
    /// The height of the register (the replicated configuration log) that this response reflects.
    pub height: u64,
}

/// A device, with the exact revision of each service that it should run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeviceDetails {
    #[serde(flatten, deserialize_with = "crate::tolerant::flattened")]
    pub view: DeviceView,
    /// By service: the revision to run, and the one to fetch for a rollout. It lists a release command as
    /// `TENANT/NAME:release`.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub assignments: BTreeMap<String, Assignment>,
    /// The height at which the objects behind an assignment last changed, for each service in `assignments` and in the query's
    /// `removed`.
    pub changed: BTreeMap<String, u64>,
    /// Its declared address, on which it publishes ports.
    #[serde(default)]
    pub address: Option<String>,
    /// Why its agent cannot run containers, if it says so. Such a device gets no new replica.
    #[serde(default)]
    pub engine_error: Option<String>,
    /// The services that its agent last reported, including those whose containers are still stopping. Absent until it has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers: Option<Vec<String>>,
    /// Readers who wait for logs at this cloud. The device answers each with `POST /v1/devices/{name}/logs`.
    #[serde(default, rename = "logRequests", skip_serializing_if = "Vec::is_empty")]
    pub log_requests: Vec<LogRequest>,
}

impl DeviceDetails {
    pub fn new(view: DeviceView, assignments: BTreeMap<String, Assignment>) -> Self {
        let (changed, address, engine_error, containers, log_requests) = Default::default();
        Self { view, assignments, changed, address, engine_error, containers, log_requests }
    }

    /// The part that a device compares between clouds.
    pub fn into_offer(self) -> Offer {
        Offer { height: self.view.height, address: self.address, assignments: self.assignments, changed: self.changed }
    }
}

/// The complete counts of these minutes from one run of a device's agent. It is safe to resend them.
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
    /// How many minutes were accepted. The others are for services that do not run on the device, or outside the
    /// accepted time window.
    pub taken: usize,
}
