//! The latest status of each device's replicas, as received by this cloud. A device sends its whole status whenever any part of it
//! changes, so the latest report replaces the one before, and an idle device writes nothing.

use super::device::DeviceId;
use super::revision::ReplicaStatus;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::signature::PublicKey;
use crate::base::table::{Prefix, Record, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of replicas in one status report of a device.
pub const MAX_REPORTED_REPLICAS: usize = 256;
/// The maximum length of an error text in a device's status report. A longer one is cut in the middle.
pub const MAX_ERROR_BYTES: usize = 2_048;
/// The maximum total length of the error texts in one status report of a device.
const MAX_ALL_ERRORS_BYTES: usize = 64 << 10;

/// The latest status report of each device. The replay counters of signed reports have a separate row for each key, so
/// that an unsigned report with a forged start count (`boot`) cannot block signed ones.
const REPORTS: Table<StatusReport> = Table::new(Prefix::ReplicaStatuses);

/// The state of a device's container engine and replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct DeviceStatus {
    /// Why the device cannot run containers.
    pub engine_error: Option<String>,
    /// The status of each replica, by its service's `TENANT/NAME`. A service stays listed until its container has
    /// stopped.
    pub replicas: BTreeMap<String, ReplicaStatus>,
}

/// A device's status, with the counters that order it among that device's reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatusReport {
    /// The agent's start count, as in its heartbeats. A heartbeat with a higher count makes this report obsolete.
    pub boot: u64,
    /// A counter that increases with each change of the device's status.
    pub sequence: u64,
    /// The state of the device's engine and replicas.
    pub status: DeviceStatus,
}

impl Record for StatusReport {}

impl DeviceStatus {
    /// Takes the container engine's error, if any, and the status of each service's replica.
    pub fn new(engine_error: Option<String>, replicas: BTreeMap<String, ReplicaStatus>) -> Self {
        Self { engine_error, replicas }
    }

    /// Shortens the error texts in a device's status, so that each of them and their total fit the size limits.
    pub fn shorten(&mut self) {
        let of_replicas = self.replicas.values_mut().flat_map(|replica| {
            replica.error.iter_mut().chain(replica.prepared.iter_mut().flat_map(|prepared| &mut prepared.error))
        });
        let errors: Vec<&mut String> = of_replicas.chain(&mut self.engine_error).collect();
        let limit = MAX_ERROR_BYTES.min(MAX_ALL_ERRORS_BYTES / errors.len().max(1));
        for error in errors.into_iter().filter(|error| error.len() > limit) {
            // Cut in the middle, because a container engine's error starts with the operation and ends with the cause.
            let half = limit.saturating_sub("...".len()) / 2;
            let head = error.floor_char_boundary(half);
            let tail = error.ceil_char_boundary(error.len() - half);
            error.replace_range(head..tail, "...");
        }
    }
}

impl StatusReport {
    /// Adds the agent's start count and a sequence number to a device's status, so that a cloud can discard an older
    /// one.
    pub fn new(boot: u64, sequence: u64, status: DeviceStatus) -> Self {
        Self { boot, sequence, status }
    }

    /// The latest report of a device.
    pub fn of(records: &dyn Records, device: &DeviceId) -> Result<Option<Self>, Fatal> {
        REPORTS.get(records, device.as_str().as_bytes())
    }

    /// Whether this status report is newer than the one that is stored for the device.
    pub fn is_news(&self, records: &dyn Records, device: &DeviceId) -> Result<bool, Fatal> {
        Ok(Self::of(records, device)?.is_none_or(|known| (known.boot, known.sequence) < (self.boot, self.sequence)))
    }

    /// The start count and sequence number that a device's next status report must exceed, which stops replays
    /// (PROTOCOL.md, "Agents' reports"). Reports signed with `key` and unsigned reports (`None`) are counted
    /// separately.
    pub fn mark(
        records: &dyn Records,
        device: &DeviceId,
        key: Option<&PublicKey>,
    ) -> Result<Option<(u64, u64)>, Fatal> {
        Ok(REPORTS.get(records, &row(device, key))?.map(|known| (known.boot, known.sequence)))
    }

    pub(super) fn store(
        &self,
        records: &mut dyn RecordsMut,
        device: &DeviceId,
        key: Option<&PublicKey>,
    ) -> Result<(), Fatal> {
        if Self::mark(records, device, key)? < Some((self.boot, self.sequence)) {
            REPORTS.put(records, &row(device, None), self);
            if key.is_some() {
                REPORTS.put(records, &row(device, key), &Self::new(self.boot, self.sequence, DeviceStatus::default()));
            }
        }
        Ok(())
    }
}

fn row(device: &DeviceId, key: Option<&PublicKey>) -> Vec<u8> {
    key.map_or_else(|| device.to_string(), |key| format!("{device}/{key}")).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortened(replicas: usize, error: &str) -> Vec<String> {
        let replica = ReplicaStatus { error: Some(error.into()), ..ReplicaStatus::default() };
        let mut status =
            DeviceStatus::new(None, (0..replicas).map(|at| (format!("a/{at}"), replica.clone())).collect());
        status.shorten();
        status.replicas.into_values().filter_map(|replica| replica.error).collect()
    }

    #[test]
    fn long_errors_keep_their_beginning_and_their_end() {
        assert_eq!(shortened(1, "manifest unknown"), ["manifest unknown"]);
        let long = format!("cannot pull {}: denied", "é".repeat(5_000));
        let one = &shortened(1, &long)[0];
        assert!(one.len() <= MAX_ERROR_BYTES && one.starts_with("cannot pull é") && one.ends_with("é: denied"));
        assert!(shortened(MAX_REPORTED_REPLICAS, &long).concat().len() <= MAX_ALL_ERRORS_BYTES);
    }
}
