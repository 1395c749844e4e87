//! What a device is told to run, and what it reports about each replica.

use super::service::ServiceDefinition;
use crate::base::ids::Hash;
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that a container is made from: one version of a service, and one version of each secret that it names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Revision {
    /// The version of the service object.
    pub version: u64,
    pub definition: ServiceDefinition,
    /// The version of each secret object, by its name within the tenant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, u64>,
    /// The `valueId` of each of these versions, against which a device checks the value. Only assignments have them, and a device
    /// keeps them only if a quorum names the same ones. Older nodes name none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub value_ids: BTreeMap<String, Hash>,
}

/// Equal for two revisions exactly if one's container can stay in place of the other's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RevisionId(pub u64);

impl Revision {
    pub fn new(version: u64, definition: ServiceDefinition, secrets: BTreeMap<String, u64>) -> Self {
        Self { version, definition, secrets, value_ids: BTreeMap::new() }
    }

    /// Ignores the version, and the fields that only placement and rollouts read. It has 48 bits, so that JSON holds it exactly.
    pub fn id(&self) -> RevisionId {
        let container = ServiceDefinition {
            compliance_requirements: Default::default(),
            tier: String::new(),
            parallel: None,
            min_healthy_ms: None,
            deadline_ms: None,
            ..self.definition.clone()
        };
        let json = serde_json::to_vec(&(container, &self.secrets)).expect("specs are plain JSON");
        RevisionId(sha256(&json).0[..6].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }
}

/// What a device should do for one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Assignment {
    pub run: Revision,
    /// The device fetches this revision's image and secrets, but does not start it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepare: Option<Revision>,
}

impl Assignment {
    pub fn new(run: Revision, prepare: Option<Revision>) -> Self {
        Self { run, prepare }
    }

    pub fn revisions_mut(&mut self) -> impl Iterator<Item = &mut Revision> {
        std::iter::once(&mut self.run).chain(&mut self.prepare)
    }
}

/// The state of a replica's container, as its device observed it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Phase {
    /// The device is fetching the image or the secrets.
    #[default]
    Pulling,
    /// The container runs, has not passed its probe yet, and is within its grace period.
    Starting,
    Healthy,
    /// The container fails its probe, or has exited. The device restarts it with backoff.
    Unhealthy,
    /// No container could be started: the image, a secret or a port is not available.
    Failed,
}

/// A device's report about one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The revision that `phase` is about. An old container that still serves is reported as itself.
    pub revision: Option<RevisionId>,
    /// The version of the service object in that revision.
    pub version: u64,
    pub phase: Phase,
    /// Restarts of this revision after a crash or failed probes.
    pub restarts: u32,
    /// Of the latest exit.
    pub exit_code: Option<i64>,
    pub oom_killed: bool,
    /// Why the replica is not healthy, or why it was last restarted.
    pub error: Option<String>,
    /// The result of fetching the next revision; absent while that is under way.
    pub prepared: Option<Prepared>,
}

/// The result of fetching a revision's image and secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Prepared {
    pub revision: RevisionId,
    pub error: Option<String>,
}
