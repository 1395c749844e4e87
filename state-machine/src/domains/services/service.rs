//! The `service` kind.

use super::compat::ServiceSpec;
use super::container::{HealthCheck, Port, Volume};
use super::declared::{SINCE, short};
use super::device::{DeviceId, Label};
use super::tier::Standard;
use super::{RELEASES_SINCE, ROLLOUTS_SINCE, STATEFUL_SINCE, bounds, capacity, checks, kind, survey, tier};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, has_any_field, since_unless};
use crate::base::ids::{HolderId, LeaseId};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::SYNC_PROBES_SINCE;
use crate::base::wire::sha256;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The fields that one version of the register rules added to a service.
pub(super) struct AddedFields {
    pub rules: u32,
    /// The member that holds them in the JSON of a revision.
    pub member: &'static str,
    /// Their names in JSON.
    pub names: &'static [&'static str],
}

/// The fields that were added after rollouts, oldest first. Validation and revisions follow this table.
pub(super) const ADDED_FIELDS: [AddedFields; 3] = [
    AddedFields {
        rules: RELEASES_SINCE,
        member: "laterFields",
        names: &[
            "deployers",
            "disposableVolumes",
            "liveness",
            "probeHost",
            "release",
            "replicas",
            "secretFileMode",
            "secretFileOwner",
        ],
    },
    AddedFields {
        rules: STATEFUL_SINCE,
        member: "statefulFields",
        names: &[
            "after",
            "campaign",
            "entrypoint",
            "files",
            "positionCommand",
            "probeCommand",
            "releaseVolumes",
            "shmSizeBytes",
            "user",
        ],
    },
    AddedFields { rules: SYNC_PROBES_SINCE, member: "syncFields", names: &["syncProbe"] },
];

/// The spec of a service: a container that runs on several devices at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ServiceDefinition {
    /// Overrides the image's command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The compliance labels that the service's devices must declare.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub compliance_requirements: BTreeSet<Label>,
    /// Environment variables, each as `NAME=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// The container image. Without one, Tercet only places the service, and its operator runs it on those devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The container's network: `host`, `none`, `bridge` or a network's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// The readiness check, which passes while the replica is ready for requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<HealthCheck>,
    /// A role of the service's tenant, which one of the replicas holds.
    #[serde(default, deserialize_with = "role", skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The name of a built-in tier or of a `tier` object. It sets the SLA and the placement's diversity.
    #[serde(deserialize_with = "small")]
    pub tier: String,
    /// Container ports that are published on each device.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Port>,
    /// The memory limit, which placement also reserves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The CPU limit in thousandths of a core, which placement also reserves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u32>,
    /// Named volumes. Each device has its own, and they do not move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// Environment variables, each with the name of the tenant's secret that holds its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// Absolute paths in the container, each with the name of the secret that the file holds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_files: BTreeMap<String, String>,
    /// The secret with the registry's credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_secret: Option<String>,
    /// How long a new container may fail its probe before it counts as unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_grace_ms: Option<u64>,
    /// The time between SIGTERM and SIGKILL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_grace_ms: Option<u64>,
    /// How many replicas a rollout replaces at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u8>,
    /// How long a new replica must stay healthy before a rollout goes on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_healthy_ms: Option<u64>,
    /// How long a rollout waits for one replica before it reverts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// A counter that `tercet service restart` increments, so that a rollout replaces every container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<u64>,
    /// The volumes whose data may be lost. A replica with any other volume stays on its device.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub disposable_volumes: BTreeSet<String>,
    /// The number of replicas, if the service needs more than its tier has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// A command that runs once for each version, on one device, before any replica changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub release: Vec<String>,
    /// The host name that HTTP and HTTPS checks ask for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_host: Option<String>,
    /// The liveness check. The container is restarted if it keeps failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub liveness: Option<HealthCheck>,
    /// The permissions of the secret files, in octal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file_mode: Option<String>,
    /// The owner of the secret files, as `UID` or `UID:GID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file_owner: Option<String>,
    /// The accounts that may deploy the service without administering its tenant.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deployers: BTreeSet<String>,
    /// Who campaigns for the service's role; by default the device's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub campaign: Option<Campaigner>,
    /// A command in the container that prints the replica's replication position. The highest one gets the role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub position_command: Vec<String>,
    /// A readiness check that runs in the container, and passes with exit code 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probe_command: Vec<String>,
    /// The services of the same tenant whose release commands must succeed before a version of this one starts.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub after: BTreeSet<String>,
    /// Whether the release command gets the volumes of its device's replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub release_volumes: bool,
    /// Overrides the image's user, as `USER` or `USER:GROUP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Overrides the image's entry point, and with it the image's command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    /// The size of `/dev/shm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shm_size_bytes: Option<u64>,
    /// Absolute paths in the container, each with the text of a read-only file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// A check that the primary of a replicated service passes, and each standby that is in sync with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_probe: Option<HealthCheck>,
}

/// Who campaigns for a service's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Campaigner {
    /// The device's agent campaigns while the replica is healthy, under the name [`replica_holder`].
    Agent,
    /// The program in the container campaigns, under its device's name.
    Program,
}

pub(super) fn small<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(String::deserialize(from)?.to_lowercase())
}

/// Deserializes a service's `role`. It refuses `null`, as the register rules from before this field do, so that all
/// nodes accept the same specs.
pub(super) fn role<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    String::deserialize(from).map(Some)
}

impl ServiceDefinition {
    /// Returns the id of the service's role, whose name may be written with or without its tenant.
    pub fn lease(&self, tenant: &str) -> Result<Option<LeaseId>, String> {
        let Some(role) = &self.role else { return Ok(None) };
        let name = role.strip_prefix(&format!("{tenant}/")).unwrap_or(role);
        LeaseId::new(name).map(Some).map_err(|_| format!("{role:?} is not a role of tenant {tenant}"))
    }

    /// Whether the devices' agents campaign for the service's role.
    pub fn agents_campaign(&self) -> bool {
        self.role.is_some() && self.campaign != Some(Campaigner::Program)
    }

    /// Whether a holder of the service's role is the replica on this device.
    pub fn is_holder(&self, holder: &HolderId, device: &DeviceId) -> bool {
        match self.agents_campaign() {
            true => replica_holder(device).as_ref() == Some(holder),
            false => holder.as_str() == device.as_str(),
        }
    }

    /// The services in `after`, as `TENANT/NAME`. Their names may be written with or without the tenant.
    pub fn prerequisites<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = String> + 'a {
        let own = move |name: &'a String| name.strip_prefix(tenant).and_then(|it| it.strip_prefix('/')).unwrap_or(name);
        self.after.iter().map(move |name| format!("{tenant}/{}", own(name)))
    }

    /// Whether each version has a release step: its own command, or a wait for that of another service.
    pub fn has_release(&self) -> bool {
        !self.release.is_empty() || !self.after.is_empty()
    }

    /// Whether the spec `next` differs from this one only in the fields that an account in `deployers` may change.
    /// Those fields cannot give a container access to more secrets, ports or data.
    pub fn deployer_may_apply(&self, next: &Self) -> bool {
        let Self { image, command, env, release, restart, .. } = next.clone();
        // The registry's password is sent to the host that the image names, so a deployer must not change that host.
        let host = |service: &Self| Some(service.image.as_ref()?.split_once('/')?.0.to_owned());
        *next == Self { image, command, env, release, restart, ..self.clone() }
            && next.image.is_some()
            && (self.registry_secret.is_none() || host(self) == host(next))
    }

    pub(super) fn reserves_anything(&self) -> bool {
        !self.ports.is_empty() || self.memory_bytes.is_some() || self.cpu_milli.is_some()
    }
}

/// The name under which a device's agent reports a service. A name that is too long is replaced by its hash.
pub fn standing_name(service: &str) -> Option<LeaseId> {
    LeaseId::new(service.replace('/', "-")).or_else(|_| LeaseId::new(sha256(service.as_bytes()).to_string())).ok()
}

/// The name under which an agent holds roles for its device's replicas. A device name that is too long is cut and ends
/// in its hash, so that two devices never share a holder name.
pub fn replica_holder(device: &DeviceId) -> Option<HolderId> {
    let hashed = || HolderId::new(format!("on-{device:.44}-{:.16}", sha256(device.as_str().as_bytes()).to_string()));
    HolderId::new(format!("on-{device}")).or_else(|_| hashed()).ok()
}

impl Declared for ServiceDefinition {
    const KIND: &'static str = kind::SERVICE;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        let latest = ADDED_FIELDS.iter().rfind(|added| has_any_field(spec, added.names));
        latest.map_or_else(|| since_unless::<ServiceSpec>(spec, ROLLOUTS_SINCE), |added| added.rules)
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        HolderId::new(name)
            .map_err(|_| "a service's name may contain only lowercase letters, digits and '-'".to_owned())?;
        for (field, text) in [("image", &self.image), ("network", &self.network), ("user", &self.user)] {
            short(text.as_deref()).map_err(|why| format!("{field}: {why}"))?;
        }
        bounds::check(self)?;
        let own = Standard::named(&self.tier).is_none().then(|| ObjectId::new(kind::TIER, &self.tier));
        let role = self.lease(tenant.as_str())?.map(|role| ObjectId::new("role", format!("{tenant}/{role}")));
        let mut texts = self.command.iter().chain(&self.env).chain(&self.release);
        let since = match role {
            _ if texts.any(|text| short(Some(text)).is_err()) => STATEFUL_SINCE,
            Some(_) => survey::SINCE,
            None => SINCE,
        };
        let objects = [ObjectId::new("tenant", tenant.as_str())].into_iter().chain(own).chain(role).collect();
        let after = self.prerequisites(tenant.as_str()).map(|name| ObjectId::new(kind::SERVICE, name)).collect();
        let objects = [objects, self.secret_objects(&tenant)?, after].concat();
        Ok(Needs { tenant: Some(tenant), objects, since, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        let is_name = |network: &str| network.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it));
        for Edit { id, before, after } in edits {
            let [stored, network] = [before, after].map(|spec| spec.as_ref().and_then(|spec| spec.network.as_deref()));
            if let Some(network) = network.filter(|network| !is_name(network) && stored != Some(*network)) {
                let advice = "use \"bridge\", \"none\", \"host\" or the name of a network";
                return refuse(Code::InvalidRequest, format!("{id}: network {network:?} is not allowed; {advice}"));
            }
        }
        checks::new_values(edits, objects, "env", |service| service.env.as_slice(), checks::check_variable)?;
        for (id, service) in edits.iter().filter_map(|edit| Some((edit.id, edit.after.as_ref()?))) {
            tier::check_replicas(id, service, objects)?;
            checks::no_cycle(id, service, objects)?;
            checks::role_of_primary(id, service, objects)?;
        }
        let reserving = edits.iter().filter(|edit| edit.after.as_ref().is_some_and(Self::reserves_anything));
        capacity::check_updated(reserving.map(|edit| edit.id), objects)
    }

    /// A container outside its own network namespace reaches other tenants, so an administrator approves every version of it.
    fn check_delegated(_: Option<&Self>, after: Option<&Self>) -> Result<(), String> {
        let Some(network) = after.and_then(|after| after.network.as_deref()) else { return Ok(()) };
        // A container engine also finds a network, including the host's, by a prefix of its id, so a hexadecimal name
        // needs an administrator too.
        let is_id = !network.is_empty() && network.bytes().all(|byte| byte.is_ascii_hexdigit());
        match network.eq_ignore_ascii_case("host") || network.contains(':') || is_id {
            true => Err(format!("create or change a service with network {network:?}")),
            false => Ok(()),
        }
    }
}
