//! The assignments that a device receives, and the status that it reports for each replica.

use super::device::DeviceId;
use super::identity::VolumeIdentity;
use super::service::{ADDED_FIELDS, ServiceDefinition};
use crate::base::ids::{CloudId, Hash};
use crate::base::time::WallMillis;
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Replicas restart in turns. This is how long after the start of its turn a replica may still begin a restart.
const RESTART_WINDOW_MS: u64 = 10_000;
/// The prefix of the `error` of a healthy replica whose certificate is about to expire.
const CERTIFICATE_EXPIRES: &str = "its TLS certificate expires at ";
/// The prefix of the `error` of a healthy replica that fails its `sync_probe`.
const OUT_OF_SYNC: &str = "it is not in sync: ";

/// Everything that a container is made from: one version of a service, and one version of each secret that it names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SplitRevision", into = "SplitRevision")]
#[non_exhaustive]
pub struct Revision {
    /// The version of the service object.
    pub version: u64,
    /// The service's spec at `version`.
    pub definition: ServiceDefinition,
    /// The version of each secret object, by its name within the tenant.
    pub secrets: BTreeMap<String, u64>,
    /// The `valueId` of each secret's version, against which a device checks the secret's value. Only revisions that
    /// are sent to devices have these ids, and a device keeps them only if a quorum of clouds sends the same ones.
    pub value_ids: BTreeMap<String, Hash>,
}

/// The JSON form of a service's revision. It keeps the [`ADDED_FIELDS`] outside the definition. The labels of running
/// containers hold this form, so it must not change.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SplitRevision {
    version: u64,
    definition: Map<String, Value>,
    #[serde(flatten)]
    added: Map<String, Value>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    value_ids: BTreeMap<String, Hash>,
}

impl From<Revision> for SplitRevision {
    fn from(Revision { version, definition, secrets, value_ids }: Revision) -> Self {
        let (mut definition, mut added) = (definition.fields(), Map::new());
        for group in &ADDED_FIELDS {
            let fields = Map::from_iter(group.names.iter().filter_map(|name| definition.remove_entry(*name)));
            added.extend((!fields.is_empty()).then(|| (group.member.to_owned(), fields.into())));
        }
        Self { version, definition, added, secrets, value_ids }
    }
}

impl TryFrom<SplitRevision> for Revision {
    type Error = serde_json::Error;

    fn try_from(split: SplitRevision) -> Result<Self, Self::Error> {
        let SplitRevision { version, mut definition, mut added, secrets, value_ids } = split;
        for fields in ADDED_FIELDS.iter().filter_map(|group| added.remove(group.member)) {
            definition.extend(Map::deserialize(fields)?);
        }
        Ok(Self { version, definition: serde_json::from_value(definition.into())?, secrets, value_ids })
    }
}

/// Identifies a revision's container. Two revisions have the same id exactly if switching between them needs no
/// restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RevisionId(pub u64);

impl Revision {
    /// Builds a service's revision without `value_ids`, the ids against which a device checks the secrets' values.
    pub fn new(version: u64, definition: ServiceDefinition, secrets: BTreeMap<String, u64>) -> Self {
        Self { version, definition, secrets, value_ids: BTreeMap::new() }
    }

    /// Hashes the revision, without its version and the fields that only placement and rollouts read. The id has 48
    /// bits, so that a JSON number holds it exactly.
    pub fn id(&self) -> RevisionId {
        let json = serde_json::to_vec(&(self.definition.container(), &self.secrets)).expect("specs are plain JSON");
        RevisionId(sha256(&json).0[..6].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }
}

impl ServiceDefinition {
    /// Whether the two definitions give the same container, assuming that their secrets have the same values.
    pub fn has_container_of(&self, other: &Self) -> bool {
        let id = |definition: &Self| Revision::new(0, definition.clone(), BTreeMap::new()).id();
        id(self) == id(other)
    }

    /// This definition without the fields that only placement and rollouts read.
    fn container(&self) -> Self {
        Self {
            compliance_requirements: Default::default(),
            tier: String::new(),
            parallel: None,
            min_healthy_ms: None,
            deadline_ms: None,
            disposable_volumes: Default::default(),
            replicas: None,
            deployers: Default::default(),
            after: Default::default(),
            ..self.clone()
        }
    }

    fn fields(&self) -> Map<String, Value> {
        let Ok(Value::Object(fields)) = serde_json::to_value(self) else { unreachable!("specs are JSON objects") };
        fields
    }
}

/// A replica's position among those of its service. Devices restart running containers in turns by their clocks, so a fault that all
/// replicas share never restarts them together, even while the clouds are unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartTurn {
    /// The replica's position, from 0.
    pub index: u64,
    /// The number of replicas that take turns.
    pub of: u64,
}

impl RestartTurn {
    /// Whether this replica may begin a restart now. `restart_ms` is how long a restart may take; the next replica's
    /// turn begins after that.
    pub fn is_at(self, now: WallMillis, restart_ms: u64) -> bool {
        let turn_ms = restart_ms.saturating_add(RESTART_WINDOW_MS);
        self.of <= 1 || (now.0 / turn_ms % self.of == self.index && now.0 % turn_ms < RESTART_WINDOW_MS)
    }
}

/// A device's instructions for one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Assignment {
    /// The revision that the device should run.
    pub run: Revision,
    /// A revision of the service whose image and secrets the device should fetch in advance, without starting it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepare: Option<Revision>,
    /// The replica's time slot for restarts, which keeps replicas from restarting together. It is absent until the
    /// service has a rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<RestartTurn>,
    /// All replicas of the service, including this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<Peer>,
    /// Whether `run` is the service's last working revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stable: bool,
    /// The recorded identity of each of the replica's volumes that is not disposable, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, VolumeIdentity>,
    /// The device's earlier address, which the replica keeps until its turn to restart. It is empty if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_address: Option<String>,
}

/// One replica of a service, as the others see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The replica's stable name, which is that of its device.
    pub name: DeviceId,
    pub cloud: CloudId,
    /// The device's declared address.
    pub address: Option<String>,
}

impl Assignment {
    /// Builds a device's instructions for one service, without a time slot for restarts.
    pub fn new(run: Revision, prepare: Option<Revision>) -> Self {
        let (peers, volumes) = Default::default();
        Self { run, prepare, turn: None, peers, is_stable: false, volumes, former_address: None }
    }

    /// The service's revision that the device should run and, if there is one, the revision to fetch in advance.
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
    /// The container runs, and passes its probe if it has one.
    Healthy,
    /// The container fails its probe, or has exited.
    Unhealthy,
    /// No container could be started: the image, a secret or a port is not available.
    Failed,
}

/// A device's report about one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The revision of the container that `phase` describes. While an old container still serves, this is its revision
    /// and not the one that will replace it.
    pub revision: Option<RevisionId>,
    /// The version of the service object from which the reported container was made.
    pub version: u64,
    /// The state of the replica's container.
    pub phase: Phase,
    /// How often the device has restarted this revision's container after a crash or failed probes.
    pub restarts: u32,
    /// The exit code of the container's latest exit.
    pub exit_code: Option<i64>,
    /// Whether the container's latest exit was for lack of memory.
    pub oom_killed: bool,
    /// Why the replica is not healthy, why it was last restarted, that it is not in sync, or that its certificate is about
    /// to expire.
    pub error: Option<String>,
    /// The result of fetching the image and secrets of the service's next revision; absent while that is under way.
    pub prepared: Option<Prepared>,
}

impl ReplicaStatus {
    /// Warns that the replica's TLS certificate expires soon. Stored reports cannot gain fields, so the warning goes
    /// into a healthy replica's `error`.
    pub fn warn_of_certificate(&mut self, expires: WallMillis) {
        if self.phase == Phase::Healthy {
            self.error = Some(format!("{CERTIFICATE_EXPIRES}{}", expires.to_rfc3339()));
        }
    }

    /// The expiry time of the TLS certificate that the replica's probe sees, if the device has warned of it.
    pub fn certificate_expires(&self) -> Option<WallMillis> {
        let error = self.error.as_deref()?;
        let warning = if self.is_out_of_sync() { error.rsplit_once("; ")?.1 } else { error };
        WallMillis::from_rfc3339(warning.strip_prefix(CERTIFICATE_EXPIRES)?)
    }

    /// Marks a healthy replica as failing its `sync_probe`. The mark goes into `error` too, before a warning of the
    /// certificate.
    pub fn mark_out_of_sync(&mut self, why: &str) {
        if self.phase == Phase::Healthy {
            let warning = self.certificate_expires().and(self.error.take()).map(|it| format!("; {it}"));
            self.error = Some(format!("{OUT_OF_SYNC}{why}{}", warning.unwrap_or_default()));
        }
    }

    /// Whether the replica is healthy, but fails its `sync_probe`.
    pub fn is_out_of_sync(&self) -> bool {
        self.phase == Phase::Healthy && self.error.as_ref().is_some_and(|error| error.starts_with(OUT_OF_SYNC))
    }

    /// Whether the replica is healthy, and passes its `sync_probe` if it has one.
    pub fn is_in_sync(&self) -> bool {
        self.phase == Phase::Healthy && !self.is_out_of_sync()
    }
}

/// The result of fetching a revision's image and secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Prepared {
    /// The service's revision whose image and secrets the device tried to fetch.
    pub revision: RevisionId,
    /// The reason why fetching the image or the secrets failed, or `None` if it succeeded.
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_json_of_a_revision_keeps_later_fields_outside_the_definition() {
        let definition =
            json!({ "tier": "gold", "image": "web", "replicas": 4, "release": ["migrate"], "user": "web" });
        let revision = Revision::new(2, serde_json::from_value(definition).unwrap(), BTreeMap::new());
        let json = json!(revision);
        assert_eq!(json["definition"], json!({ "tier": "gold", "image": "web" }));
        assert_eq!(json["laterFields"], json!({ "replicas": 4, "release": ["migrate"] }));
        assert_eq!(serde_json::from_value::<Revision>(json).unwrap(), revision);
    }

    #[test]
    fn a_replica_that_is_out_of_sync_still_warns_of_its_certificate() {
        for expires in [None, Some(WallMillis(1_800_000_000_000))] {
            let mut status = ReplicaStatus { phase: Phase::Healthy, ..ReplicaStatus::default() };
            expires.into_iter().for_each(|expires| status.warn_of_certificate(expires));
            assert!(status.is_in_sync());
            status.mark_out_of_sync("refused; try later");
            assert_eq!((status.is_out_of_sync(), status.certificate_expires()), (true, expires));
        }
    }

    #[test]
    fn each_replica_gets_its_turn_and_no_two_restarts_overlap() {
        let turn_at =
            |ms| (0..3).filter(move |index| RestartTurn { index: *index, of: 3 }.is_at(WallMillis(ms), 70_000));
        let turns: Vec<(u64, u64)> = (0..500).flat_map(|s| turn_at(s * 1_000).map(move |index| (s, index))).collect();
        assert!((0..3).all(|index| turns.iter().any(|(at, it)| *it == index && *at < 240)));
        assert!(turns.windows(2).all(|pair| pair[0].1 == pair[1].1 || pair[1].0 > pair[0].0 + 70), "{turns:?}");
    }
}
