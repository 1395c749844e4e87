//! Rolling updates. The `rollout` object of a service says which revision each device runs and which replicas are in DNS. Two clouds
//! decide each change of it, so it holds no times or measurements, and any leader can continue from any version of it.
//!
//! A replica is replaced in this order: its device pulls the new revision, the replica leaves DNS, the TTL passes, the device swaps the
//! container, the new one stays healthy for a minimum time, and it rejoins DNS. `rule.rs` has the rule, and `observed.rs` its inputs.
//! `order.rs` says in which order the replicas of a service with a role stop, and `sync.rs` how replication limits that.
//! Before any of that, `release.rs` has one device run the new version's release command.

mod observed;
mod order;
mod release;
mod rule;
mod sync;

pub use observed::{Agent, Dns, Inputs, Observation, Timers};
pub use release::{Release, ReleaseState, release_key, released_service};
pub use rule::{Decision, Pause};

use super::device::DeviceId;
use super::kind;
use super::revision::{Revision, RevisionId};
use super::service::ServiceDefinition;
use super::{RELEASES_SINCE, ROLLOUTS_SINCE};
use crate::base::declared::{Declared, Needs, ObjectId, Writers, has_any_field};
use crate::base::rules::{ROLLED_ADDRESSES_SINCE, SYNC_PROBES_SINCE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const DEFAULT_MIN_HEALTHY_MS: u64 = 10_000;
pub const DEFAULT_DEADLINE_MS: u64 = 600_000;
/// How much longer than the DNS TTL a replica serves after it leaves DNS. Resolvers round the TTL to seconds, and a
/// client connects some time after its lookup.
pub const TTL_MARGIN_MS: u64 = 2_000;
/// The JSON name of each later field of a rollout, with the rules that added it, oldest first.
const ADDED_FIELDS: [(&str, u32); 4] = [
    ("release", RELEASES_SINCE),
    ("failedRotation", RELEASES_SINCE),
    ("outOfSync", SYNC_PROBES_SINCE),
    ("formerAddresses", ROLLED_ADDRESSES_SINCE),
];

/// The spec of a `rollout` object: the progress of a service's replicas towards one revision. Every service with an
/// image has one, under the service's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutSpec {
    /// The revision that all replicas should run.
    pub target: RevisionRef,
    /// The latest revision that worked. A failed rollout reverts to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable: Option<RevisionRef>,
    /// Present if the service's current revision failed. That revision is not tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The replica on each device, including replicas that are no longer placed and wait for the DNS TTL to pass.
    pub replicas: BTreeMap<DeviceId, Replica>,
    /// The devices on which the service's stable (last working) revision keeps failing.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<DeviceId>,
    /// The latest run of the service's release command, which precedes a version's rollout, as a database migration
    /// does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Release>,
    /// The revision that combines the last working version with newer secrets, if its rollout failed after that of the
    /// declared version. It is not tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_rotation: Option<RevisionId>,
    /// The replicas that have been out of sync since before the revision being rolled out.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub out_of_sync: BTreeSet<DeviceId>,
    /// The replicas that wait for their turn to restart at their device's new address, each with the address that it
    /// keeps until then. That is empty if the device had none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_addresses: BTreeMap<DeviceId, String>,
}

/// Refers to a [`Revision`] of a service. The spec itself is in the version history of the service object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RevisionRef {
    pub id: RevisionId,
    pub version: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Failure {
    pub revision: RevisionRef,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Replica {
    pub revision: RevisionRef,
    pub stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Stage {
    /// A new replica. It joins DNS as soon as it is healthy.
    Starting,
    Serving,
    /// The replica is out of DNS, and serves clients with cached answers until the TTL has passed.
    Leaving,
    /// The replica was given a new revision, and joins DNS once that has been healthy for `min_healthy`.
    Updating,
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        ["starting", "serving", "leaving", "updating"][self as usize]
    }
}

impl RevisionRef {
    pub fn of(revision: &Revision) -> Self {
        Self { id: revision.id(), version: revision.version, secrets: revision.secrets.clone() }
    }
}

impl RolloutSpec {
    /// The latest revision of the service that the clouds have acted on.
    pub fn latest(&self) -> &RevisionRef {
        self.failure.as_ref().map_or(&self.target, |failure| &failure.revision)
    }

    /// Whether the revision being rolled out differs from the last working one, to which a failure would revert.
    pub fn is_trial(&self) -> bool {
        self.stable.as_ref().is_some_and(|stable| stable.id != self.target.id)
    }

    /// Whether a replica is still to be replaced, for another revision or another address.
    pub fn is_outdated(&self, device: &DeviceId) -> bool {
        let is_moving = self.former_addresses.contains_key(device);
        self.replicas.get(device).is_some_and(|replica| replica.revision.id != self.target.id || is_moving)
    }

    pub fn stage(&self, device: &DeviceId) -> Option<Stage> {
        self.replicas.get(device).map(|replica| replica.stage)
    }

    /// Returns the service's revision that a device should run, and the one that it should fetch in advance.
    /// `is_placed` also holds if the service is moving to the device.
    pub fn assignment(&self, device: &DeviceId, is_placed: bool) -> Option<(&RevisionRef, Option<&RevisionRef>)> {
        match self.replicas.get(device) {
            Some(replica) => Some((&replica.revision, (is_placed && self.is_outdated(device)).then_some(&self.target))),
            None => (is_placed && !self.is_trial() && !self.awaits_release()).then_some((&self.target, None)),
        }
    }

    /// Whether a replica keeps its DNS endpoint. A replica that is updated in place keeps it if no other replica
    /// serves, because resolvers would cache an empty answer and prolong the outage.
    pub fn keeps_endpoint(&self, device: &DeviceId) -> bool {
        match self.stage(device) {
            Some(Stage::Serving) => true,
            Some(Stage::Updating) => self.replicas.values().all(|replica| replica.stage != Stage::Serving),
            _ => false,
        }
    }
}

impl ServiceDefinition {
    /// Whether clients can reach the service's containers at their device's address.
    pub fn is_published(&self) -> bool {
        !self.ports.is_empty() || self.is_on_host_network()
    }

    pub fn is_on_host_network(&self) -> bool {
        self.network.as_deref().is_some_and(|network| network.eq_ignore_ascii_case("host"))
    }
}

impl Declared for RolloutSpec {
    const KIND: &'static str = kind::ROLLOUT;
    const SINCE: u32 = ROLLOUTS_SINCE;

    fn since(spec: &[u8]) -> u32 {
        ADDED_FIELDS.iter().rfind(|(name, _)| has_any_field(spec, &[name])).map_or(0, |(_, since)| *since)
    }

    /// The rollout refers to its devices, so that each device can find its rollouts. It does not refer to its service,
    /// which may be deleted first.
    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let devices: BTreeSet<&DeviceId> =
            self.replicas.keys().chain(self.releasing().map(|(device, _)| device)).collect();
        let objects = devices.into_iter().map(|device| ObjectId::new(kind::DEVICE, device.as_str())).collect();
        Ok(Needs { tenant: Some(id.in_tenant()?.0), objects, writers: Writers::Clouds, ..Needs::default() })
    }
}
