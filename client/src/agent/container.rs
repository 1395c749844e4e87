//! Translates a revision of a service into the container engine's settings, and reads them back from a container. Each
//! container carries its revision in a label, so a restarted agent can manage the container without the clouds. No
//! label holds a secret's value.

use super::config::{ContainerConfig, Standby};
use super::engine::{Belongs, Container, Engine, STOP_GRACE, create_body};
use super::host::Host;
use super::probe::Target;
use super::secrets::Resolved;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, Permissions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::PathBuf;
use std::time::Duration;
use tercet_core::ids::LeaseId;
use tercet_core::services::{FileAccess, HealthCheck, Port, Protocol, Revision, ServiceDefinition, ServiceSpec};

const REVISION: &str = "tercet.revision";
/// The container label with the device's declared address at the time the container was created.
const ADDRESS: &str = "tercet.address";
/// The container label with the address that the container's ports are published on; empty for all addresses.
const PUBLISHED_ON: &str = "tercet.published-on";
const NETWORK_PREFIX: &str = "tercet.";
const CPU_PERIOD_MICROS: u64 = 100_000;
/// The smallest CPU quota that the kernel accepts.
const MIN_CPU_QUOTA_MICROS: u64 = 1_000;
const LOG_FILE_SIZE: &str = "10m";
const LOG_FILES: &str = "3";

/// The names and folders of one service's containers on this device.
pub struct Template {
    pub belongs: Belongs,
    /// The container's name.
    pub name: String,
    pub state_dir: PathBuf,
}

impl Template {
    /// Returns `None` unless `service` is a valid `TENANT/NAME`.
    pub fn of(host: &Host, service: &str) -> Option<Self> {
        let (tenant, name) = service.split_once('/')?;
        let (tenant, role, agent) = (tenant.parse().ok()?, name.parse().ok()?, host.shared.id.clone());
        Some(Self {
            belongs: Belongs { tenant, role, is_service: true, agent },
            name: host.containers.name(&host.device, service),
            state_dir: host.shared.state_dir.clone(),
        })
    }

    /// Writes the files that the container mounts, and returns the request that creates the container, without its
    /// volumes. `address` is the device's declared address.
    pub fn prepare(&self, revision: &Revision, address: Option<&str>, secrets: &Resolved) -> Result<Value, String> {
        let definition = &revision.definition;
        let (config, folder) = (self.config(definition), self.grant_folder(definition));
        let trouble = |error: std::io::Error| format!("cannot write to {}: {error}", self.state_dir.display());
        fs::create_dir_all(&folder).map_err(trouble)?;
        let (private, public) = (definition.secret_file_access()?, ServiceDefinition::default().secret_file_access()?);
        let secret_files = secrets.files.iter().map(|(path, value)| (path, value.as_slice(), private));
        let files = definition.files.iter().map(|(path, text)| (path, text.as_bytes(), public));
        let mounts = self.write_files(revision, secret_files.chain(files)).map_err(trouble)?;
        let published_on = address.and_then(local).map(|ip| ip.to_string()).unwrap_or_default();
        let mut labels = self.belongs.labels(&config, &folder);
        let own = [
            (REVISION, json!(revision).to_string()),
            (ADDRESS, address.unwrap_or_default().to_owned()),
            (PUBLISHED_ON, published_on.clone()),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value)));

        let mut body = create_body(&config, &labels, &folder);
        // A secret replaces a plain environment variable of the same name.
        let variable = |entry: &str| entry.split('=').next().map(str::to_owned);
        let is_public = |entry: &&String| secrets.env.iter().all(|secret| variable(secret) != variable(entry));
        body["Env"] = json!(config.env.iter().filter(is_public).chain(&secrets.env).collect::<Vec<_>>());
        let mut bindings = BTreeMap::<String, Vec<Value>>::new();
        for port in definition.ports.iter().filter(|_| config.network != "host") {
            let key = format!("{}/{}", port.container, if port.protocol == Protocol::Udp { "udp" } else { "tcp" });
            body["ExposedPorts"][&key] = json!({});
            bindings
                .entry(key)
                .or_default()
                .push(json!({ "HostIp": published_on, "HostPort": port.device.to_string() }));
        }
        if let Some(user) = &definition.user {
            body["User"] = json!(user);
        }
        if !definition.entrypoint.is_empty() {
            body["Entrypoint"] = json!(definition.entrypoint);
        }
        let host = &mut body["HostConfig"];
        if let Some(bytes) = definition.shm_size_bytes {
            host["ShmSize"] = json!(bytes);
        }
        host["PortBindings"] = json!(bindings);
        host["Mounts"] = json!(mounts);
        host["LogConfig"] =
            json!({ "Type": "json-file", "Config": { "max-size": LOG_FILE_SIZE, "max-file": LOG_FILES } });
        if let Some(bytes) = definition.memory_bytes {
            // `MemorySwap` limits memory plus swap, so equal limits disable swap.
            host["Memory"] = json!(bytes);
            host["MemorySwap"] = json!(bytes);
        }
        if let Some(milli) = definition.cpu_milli {
            host["CpuPeriod"] = json!(CPU_PERIOD_MICROS);
            host["CpuQuota"] = json!((u64::from(milli) * CPU_PERIOD_MICROS / 1_000).max(MIN_CPU_QUOTA_MICROS));
        }
        Ok(body)
    }

    /// Moves a new container from the engine's shared bridge to its tenant's own, which other tenants' containers cannot reach.
    pub async fn join_network(&self, engine: &Engine, body: &mut Value) -> Result<(), String> {
        let (mode, own) = (&mut body["HostConfig"]["NetworkMode"], format!("{NETWORK_PREFIX}{}", self.belongs.tenant));
        let named = mode.as_str().unwrap_or_default();
        if named != "bridge" && named != own {
            return if named.starts_with(NETWORK_PREFIX) {
                Err(format!("the network {named} is another tenant's"))
            } else {
                Ok(())
            };
        }

        // The network usually exists already. If it cannot be created, the container fails to start.
        if let Err(error) = engine.create_network(&own).await {
            tracing::warn!("cannot create the network {own}: {error}");
        }
        *mode = own.into();
        Ok(())
    }

    /// Whether the container was created from this service revision by an older version of the agent, which did not
    /// label containers with their revision.
    pub fn is_earlier_form(&self, container: &Container, revision: &Revision) -> bool {
        let definition = &revision.definition;
        revision_of_spec(&definition.spec()).is_some_and(|earlier| earlier.id() == revision.id())
            && container.is_made_from(&self.config(definition), &self.grant_folder(definition))
    }

    /// Removes the secret files of all of the service's revisions other than `except`.
    pub fn remove_secret_files(&self, except: Option<&Revision>) {
        let kept = except.map(|revision| self.secret_folder(revision));
        for folder in fs::read_dir(self.secret_folders()).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if Some(&folder) != kept.as_ref()
                && let Err(error) = fs::remove_dir_all(&folder)
            {
                crate::tell!("cannot remove the secret files in {}: {error}", folder.display());
            }
        }
        // Removing the parent folder fails, as intended, while that folder still holds the secret files of the kept
        // revision.
        let _ = fs::remove_dir(self.secret_folders());
    }

    pub fn role(&self, definition: &ServiceDefinition) -> Option<LeaseId> {
        definition.lease(self.belongs.tenant.as_str()).ok()?
    }

    /// The service's state folder, which holds the folder of its role.
    pub fn folder(&self) -> PathBuf {
        self.state_dir.join(&self.name)
    }

    /// The folder that the container mounts at `/run/tercet`.
    pub fn grant_folder(&self, definition: &ServiceDefinition) -> PathBuf {
        let mut folder = self.folder();
        folder.extend(self.role(definition).as_ref().map(LeaseId::as_str));
        folder
    }

    fn config(&self, definition: &ServiceDefinition) -> ContainerConfig {
        ContainerConfig {
            name: self.name.clone(),
            image: definition.image.clone().unwrap_or_default(),
            command: definition.command.clone(),
            env: definition.env.clone(),
            network: definition.network.clone().unwrap_or_else(|| "bridge".into()),
            standby: Standby::Warm,
        }
    }

    /// Writes a revision's files, each with its path in the container, and returns their mounts. On the device, only
    /// the agent's user may enter their folder.
    fn write_files<'a>(
        &self,
        revision: &Revision,
        files: impl Iterator<Item = (&'a String, &'a [u8], FileAccess)>,
    ) -> std::io::Result<Vec<Value>> {
        let (folder, mut mounts) = (self.secret_folder(revision), Vec::new());
        for (at, (target, value, access)) in files.enumerate() {
            DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            let file = folder.join(at.to_string());
            // An earlier attempt leaves a read-only file, and the engine may create a folder in place of a missing one.
            let _ = fs::remove_file(&file).or_else(|_| fs::remove_dir(&file));
            fs::write(&file, value)?;
            fs::set_permissions(&file, Permissions::from_mode(access.mode))?;
            if access.user.is_some() {
                let needs_root = |error| {
                    std::io::Error::other(format!("secret_file_owner needs an agent that runs as root: {error}"))
                };
                chown(&file, access.user, access.group).map_err(needs_root)?;
            }
            mounts.push(json!({ "Type": "bind", "Source": file, "Target": target, "ReadOnly": true }));
        }
        Ok(mounts)
    }

    fn secret_folder(&self, revision: &Revision) -> PathBuf {
        self.secret_folders().join(revision.id().0.to_string())
    }

    fn secret_folders(&self) -> PathBuf {
        self.state_dir.join(".secrets").join(&self.name)
    }
}

impl Container {
    /// The service revision in the container's label; `None` if an older version of the agent created the container.
    pub fn revision(&self) -> Option<Revision> {
        serde_json::from_str(self.label(REVISION)?).ok()
    }

    /// Whether the device's declared address was `address` when the container was created.
    pub fn has_address(&self, address: Option<&str>) -> bool {
        self.label(ADDRESS).unwrap_or_default() == address.unwrap_or_default()
    }

    /// The time between SIGTERM and SIGKILL when the container is stopped, rounded up to whole seconds for the
    /// container engine.
    pub fn stop_grace(&self) -> Duration {
        let declared = self.revision().and_then(|revision| revision.definition.stop_grace_ms);
        declared.map_or(STOP_GRACE, |ms| Duration::from_secs(ms.div_ceil(1_000)))
    }

    /// The readiness checks of the container: its probe, and a connection to its first published TCP port unless the
    /// probe already uses a published port.
    pub fn targets(&self, definition: &ServiceDefinition) -> Result<Vec<Target>, String> {
        let is_covered = definition.probe.as_ref().is_some_and(|probe| published(definition, probe).is_some());
        let first = definition.ports.iter().find(|port| port.protocol == Protocol::Tcp);
        let connection = first.filter(|_| !is_covered).map(|port| HealthCheck::Tcp(port.container));
        definition.probe.clone().into_iter().chain(connection).map(|check| self.target(definition, check)).collect()
    }

    pub fn target(&self, definition: &ServiceDefinition, check: HealthCheck) -> Result<Target, String> {
        let direct = self.ip().map(|ip| SocketAddr::new(ip, check.port()));
        let Some(port) = published(definition, &check) else {
            return direct.map(|at| Target { check, at, direct: Some(at) });
        };
        let device =
            self.label(PUBLISHED_ON).and_then(|ip| ip.parse().ok()).unwrap_or(IpAddr::from(Ipv4Addr::LOCALHOST));
        let at = SocketAddr::new(device, port.device);
        Ok(Target { check, at, direct: if self.is_on_host_network() { Some(at) } else { direct.ok() } })
    }
}

fn published<'a>(definition: &'a ServiceDefinition, check: &HealthCheck) -> Option<&'a Port> {
    definition.ports.iter().find(|port| port.protocol == Protocol::Tcp && port.container == check.port())
}

/// The revision that has only the fields of a service's spec. Its version is 0 (unknown).
fn revision_of_spec(spec: &ServiceSpec) -> Option<Revision> {
    Some(Revision::new(0, serde_json::from_value(json!(spec)).ok()?, BTreeMap::new()))
}

/// Parses an IP address, and returns it only if it is on one of this machine's interfaces. A public address behind a
/// provider's NAT is not.
fn local(address: &str) -> Option<IpAddr> {
    address.parse::<IpAddr>().ok().filter(|ip| !ip.is_unspecified() && UdpSocket::bind((*ip, 0)).is_ok())
}

#[cfg(test)]
mod tests;
