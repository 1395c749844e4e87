//! Manages an agent's containers on a container engine (Docker or Podman). Labels cannot change after a container is
//! created, so they record only its purpose. The current owner is in the agent's report, with a fencing token. Agents
//! that share an engine also record the owner in the container's mounted folder (`grant.rs`).

use super::config::ContainerConfig;
use super::grant;
use super::images::reference;
use super::socket::{Call, Error, Socket, read};
use reqwest::{Method, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::wire::sha256;

const TENANT: &str = "tercet.tenant";
const ROLE: &str = "tercet.role";
pub(super) const SERVICE: &str = "tercet.service";
const AGENT: &str = "tercet.agent";
/// The label with a hash of the container's settings, except its image.
const MADE_FROM: &str = "tercet.made-from";
/// The container label with the image name as configured. Container engines may report an expanded name:
/// `docker.io/library/nginx:1`.
const IMAGE: &str = "tercet.image";
/// The container label with the path of the folder that a role's container mounts to read its grant. Another agent of
/// the role can take over only a container that has this label.
const FOLDER: &str = "tercet.folder";
/// The default time between SIGTERM and SIGKILL when a container is stopped.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(10);
const MAX_STOP_GRACE: Duration = Duration::from_secs(3_600);

pub struct Engine {
    pub(super) socket: Socket,
}

/// The owner of a container: its tenant, its role or service, and its agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Belongs {
    pub tenant: TenantId,
    /// The name of the role, or of the service if `is_service` is set.
    pub role: LeaseId,
    #[serde(default)]
    pub is_service: bool,
    pub agent: HolderId,
}

pub(super) type Labels = HashMap<String, String>;

/// A container as the container engine describes it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    pub id: String,
    name: Option<String>,
    /// The id of the container's image.
    pub image: Option<String>,
    pub state: State,
    config: Spec,
    #[serde(default)]
    host_config: HostConfig,
    #[serde(default)]
    network_settings: NetworkSettings,
    #[serde(default)]
    pub mounts: Option<Vec<Mount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Mount {
    /// The name of the volume, unless a path is mounted.
    pub name: Option<String>,
    /// Its path on the device.
    #[serde(default)]
    pub source: PathBuf,
    pub destination: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkSettings {
    networks: Option<HashMap<String, Network>>,
}

#[derive(Deserialize)]
struct Network {
    #[serde(rename = "IPAddress", default)]
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    pub running: bool,
    #[serde(default)]
    pub paused: bool,
    pub exit_code: Option<i64>,
    #[serde(rename = "OOMKilled", default)]
    pub oom_killed: bool,
    /// The container engine's name for the container's state, such as `created`, `running` or `exited`.
    #[serde(default)]
    pub status: String,
    /// The result of the image's HEALTHCHECK.
    #[serde(default)]
    pub health: Option<ImageHealth>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ImageHealth {
    /// The status of the image's HEALTHCHECK: `starting`, `healthy` or `unhealthy`. Podman leaves it empty for an image
    /// without a check.
    #[serde(default)]
    pub status: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    image: String,
    labels: Option<Labels>,
}

/// One entry of the container engine's list of containers.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    id: String,
    #[serde(default)]
    labels: Labels,
}

/// The container engine's answer to a call that creates or inspects one container or image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Named {
    pub id: String,
    name: Option<String>,
}

impl Belongs {
    /// The labels of a new container. The container mounts `folder` at `/run/tercet`.
    pub(super) fn labels(&self, config: &ContainerConfig, folder: &Path) -> Labels {
        let own =
            [(AGENT, self.agent.to_string()), (IMAGE, config.image.clone()), (MADE_FROM, made_from(config, folder))];
        self.purpose().into_iter().chain(own).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn purpose(&self) -> [(&'static str, String); 2] {
        [(TENANT, self.tenant.to_string()), (if self.is_service { SERVICE } else { ROLE }, self.role.to_string())]
    }

    /// Whether this agent owns the container with these labels: this agent was the last to take the container over as
    /// leader, or created it and no other agent has taken it over.
    fn is_owner(&self, labels: &Labels) -> bool {
        let adopter = shared_folder(labels).and_then(grant::owner);
        adopter.as_ref().or(labels.get(AGENT)).is_some_and(|owner| owner == self.agent.as_str())
    }
}

impl Container {
    pub fn label(&self, name: &str) -> Option<&str> {
        self.config.labels.as_ref()?.get(name).map(String::as_str)
    }

    /// Whether the container was created from this configuration, with `folder` mounted at `/run/tercet`.
    pub fn is_made_from(&self, config: &ContainerConfig, folder: &Path) -> bool {
        // Older versions of the agent wrote no image label, so fall back to the image name that the container engine
        // reports.
        self.label(IMAGE).unwrap_or(&self.config.image) == config.image
            && self.label(MADE_FROM) == Some(made_from(config, folder).as_str())
    }

    pub fn is_on_host_network(&self) -> bool {
        self.host_config.network_mode == "host"
    }

    /// The container's IP address, as seen from its host.
    pub fn ip(&self) -> Result<IpAddr, String> {
        if self.is_on_host_network() {
            return Ok(Ipv4Addr::LOCALHOST.into());
        }
        let networks = self.network_settings.networks.iter().flat_map(HashMap::values);
        let mut addresses = networks.filter_map(|network| network.address.parse().ok());
        addresses.next().ok_or_else(|| "the container has no IP address to probe; check its network".into())
    }

    fn is_owned_by(&self, belongs: &Belongs) -> bool {
        self.config.labels.as_ref().is_some_and(|labels| belongs.is_owner(labels))
    }

    fn shared_folder(&self) -> Option<&Path> {
        shared_folder(self.config.labels.as_ref()?)
    }
}

impl Engine {
    pub async fn connect(socket: &Path) -> Result<Self, Error> {
        Ok(Self { socket: Socket::connect(socket).await? })
    }

    /// Checks that the container could be started now: its name is available and the container engine has its image.
    pub async fn could_run(&self, belongs: &Belongs, config: &ContainerConfig) -> Result<(), String> {
        self.find(belongs, &config.name).await?;
        self.has_image(&config.image).await
    }

    pub(super) async fn has_image(&self, image: &str) -> Result<(), String> {
        let missing =
            || format!("its image {image} is not on this engine; pull it first, because agents do not pull images");
        self.image_id(image).await?.map(drop).ok_or_else(missing)
    }

    /// Finds the container with this name. Fails if the container exists but this agent may not manage it. An agent may
    /// manage a container that it owns for this role or service, or that it could adopt from another agent of the same
    /// role.
    pub(super) async fn find(&self, belongs: &Belongs, name: &str) -> Result<Option<Container>, String> {
        let found = self.inspect::<Container>(name).await.map_err(|error| error.to_string())?;
        let Some(found) = found.filter(|found| is_named(found.name.as_deref(), name)) else { return Ok(None) };
        let has_purpose = belongs.purpose().iter().all(|(label, value)| found.label(label) == Some(value.as_str()));
        if has_purpose && (found.is_owned_by(belongs) || found.shared_folder().is_some_and(grant::is_writable)) {
            return Ok(Some(found));
        }
        Err("a container with this name belongs to another role or agent; remove it, or choose another name".into())
    }

    /// Inspects a container; `None` if there is none. The container engine matches `id` against ids, names and id
    /// prefixes.
    pub(super) async fn inspect<T: serde::de::DeserializeOwned>(&self, id: &str) -> Result<Option<T>, Error> {
        match self.socket.call(Call::new(Method::GET, &["containers", id, "json"])).await {
            Ok(found) => read(found).map(Some),
            Err(error) if error.is_status(&[404]) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A container's IP address, as seen from its host.
    pub async fn address(&self, id: &str) -> Result<IpAddr, String> {
        let found = self.socket.call(Call::new(Method::GET, &["containers", id, "json"])).await;
        found.and_then(read::<Container>).map_err(|error| error.to_string())?.ip()
    }

    /// Whether the container of this name runs, and belongs to this agent.
    pub async fn runs(&self, belongs: &Belongs, name: &str) -> Result<bool, String> {
        Ok(self.find(belongs, name).await?.is_some_and(|found| found.state.running && found.is_owned_by(belongs)))
    }

    /// The folder that the role's container mounts, if there is a container and another agent could take it over.
    pub(super) async fn mounted(&self, belongs: &Belongs, name: &str) -> Result<Option<PathBuf>, String> {
        Ok(self.find(belongs, name).await?.and_then(|found| found.shared_folder().map(Path::to_owned)))
    }

    /// Ensures that a role's container runs, and returns its id. An existing container is kept if it matches `config`,
    /// and replaced otherwise. A container that another agent of the role owns is left alone. `folder` is the role's
    /// state folder.
    pub async fn ensure(&self, belongs: &Belongs, config: &ContainerConfig, folder: &Path) -> Result<String, String> {
        let found = self.find(belongs, &config.name).await?;
        if let Some(found) = &found {
            if !found.is_owned_by(belongs) {
                return Ok(found.id.clone());
            }
            if found.is_made_from(config, found.shared_folder().unwrap_or(folder)) {
                if !found.state.running {
                    self.start(&found.id).await.map_err(|error| error.to_string())?;
                }
                return Ok(found.id.clone());
            }
        }
        // Check for the new image first, so that the old container is not removed when the image is missing.
        self.has_image(&config.image).await?;
        let mounted = grant::for_containers(folder);
        std::fs::create_dir_all(&mounted).map_err(|error| format!("cannot write to {}: {error}", mounted.display()))?;
        let mut labels = belongs.labels(config, &mounted);
        labels.insert(FOLDER.into(), mounted.display().to_string());
        let replace = async {
            let mut body = create_body(config, &labels, &mounted);
            if let Some(found) = &found {
                // The new container takes over the data in the image's `VOLUME`s.
                let volumes = found.mounts.iter().flatten().filter_map(|mount| {
                    let name = mount.name.as_ref().filter(|name| !name.is_empty())?;
                    Some(json!({ "Type": "volume", "Source": name, "Target": mount.destination }))
                });
                body["HostConfig"]["Mounts"] = volumes.collect();
                self.stop(&found.id, STOP_GRACE).await?;
                self.remove_keeping(&found.id, true).await?;
            }
            let id = self.create(&config.name, body).await?;
            self.start(&id).await.map(|()| id)
        };
        replace.await.map_err(|error| error.to_string())
    }

    /// Creates a bridge network, unless it exists. Docker isolates such networks from each other, and Podman does with the option.
    pub(super) async fn create_network(&self, name: &str) -> Result<(), Error> {
        // Concurrent requests give older engines several networks of one name, none of which a container can then join. Agents may
        // share an engine, so they take turns by a lock on its socket's folder.
        let folder = self.socket.folder.clone();
        let _turn =
            tokio::task::spawn_blocking(move || std::fs::File::open(folder).and_then(|it| it.lock().map(|()| it)))
                .await;

        let body =
            json!({ "Name": name, "CheckDuplicate": true, "Driver": "bridge", "Options": { "isolate": "true" } });
        done_or(&[409], self.socket.call(Call::new(Method::POST, &["networks", "create"]).json(body)).await)
    }

    /// Creates a container without starting it, and returns its id.
    pub(super) async fn create(&self, name: &str, body: Value) -> Result<String, Error> {
        let create = Call::new(Method::POST, &["containers", "create"]).query("name", name).json(body);
        Ok(read::<Named>(self.socket.call(create).await?)?.id)
    }

    pub(super) async fn start(&self, id: &str) -> Result<(), Error> {
        done_or(&[304], self.socket.call(Call::new(Method::POST, &["containers", id, "start"])).await)
    }

    /// Stops a container: sends SIGTERM, and SIGKILL after `within`.
    pub async fn stop(&self, name: &str, within: Duration) -> Result<(), Error> {
        let within = Duration::from_secs(within.min(MAX_STOP_GRACE).as_secs());
        let stop = Call::new(Method::POST, &["containers", name, "stop"]).query("t", within.as_secs()).within(within);
        // HTTP status 304 means that the container is already stopped, and 404 that it is gone.
        done_or(&[304, 404], self.socket.call(stop).await)
    }

    /// Removes a container with its anonymous volumes. Named volumes stay.
    pub(super) async fn remove(&self, id: &str) -> Result<(), Error> {
        self.remove_keeping(id, false).await
    }

    /// Removes a container, and its anonymous volumes unless `keeps_volumes` is set.
    pub(super) async fn remove_keeping(&self, id: &str, keeps_volumes: bool) -> Result<(), Error> {
        let remove = Call::new(Method::DELETE, &["containers", id]).query("force", true).query("v", !keeps_volumes);
        done_or(&[404], self.socket.call(remove).await)
    }

    /// Streams a container's log in the container engine's framed format, with timestamps. `tail` limits the number of
    /// lines, and `since_ns` (Unix time) skips earlier lines.
    pub(super) async fn logs(&self, id: &str, tail: Option<usize>, since_ns: Option<u64>) -> Result<Response, Error> {
        let mut call =
            Call::new(Method::GET, &["containers", id, "logs"]).query("tail", tail.map_or(-1, |tail| tail as i64));
        call = call.query("stdout", true).query("stderr", true).query("timestamps", true);
        if let Some(since) = since_ns.map(Duration::from_nanos) {
            call = call.query("since", format!("{}.{:09}", since.as_secs(), since.subsec_nanos()));
        }
        self.socket.open(call).await
    }

    /// Lists the service containers that this agent created, as a map from container id to `TENANT/NAME`.
    pub async fn services(&self, agent: &HolderId) -> Result<HashMap<String, String>, Error> {
        let filters = json!({ "label": [SERVICE.to_owned(), format!("{AGENT}={agent}")] });
        let list = Call::new(Method::GET, &["containers", "json"]).query("all", true).query("filters", filters);
        let listed: Vec<Listed> = read(self.socket.call(list).await?)?;
        // Skip the containers of release commands (a service's one-off job for each version), whose service label is
        // empty.
        let name = |labels: &Labels| {
            Some(format!("{}/{}", labels.get(TENANT)?, labels.get(SERVICE).filter(|it| !it.is_empty())?))
        };
        Ok(listed.into_iter().filter_map(|container| Some((container.id, name(&container.labels)?))).collect())
    }

    /// The id of the container with this name, if there is one.
    pub(super) async fn id_of(&self, name: &str) -> Result<Option<String>, Error> {
        let found = self.inspect::<Named>(name).await?;
        Ok(found.filter(|found| is_named(found.name.as_deref(), name)).map(|found| found.id))
    }

    /// Stops a container, and removes it.
    pub async fn end(&self, id: &str) -> Result<(), Error> {
        self.stop(id, STOP_GRACE).await?;
        self.remove(id).await
    }

    /// Lists the ids of this agent's containers for this role. Stopped containers are included only with `all`.
    pub async fn of_role(&self, belongs: &Belongs, all: bool) -> Result<Vec<String>, Error> {
        let filters = json!({ "label": belongs.purpose().map(|(name, value)| format!("{name}={value}")) });
        let list = Call::new(Method::GET, &["containers", "json"]).query("all", all).query("filters", filters);
        let listed: Vec<Listed> = read(self.socket.call(list).await?)?;
        // A container of unknown owner counts as this agent's: if the watchdog process left it running at the end of a
        // tenure, the role could have two leaders.
        Ok(listed
            .into_iter()
            .filter(|it| it.labels.is_empty() || belongs.is_owner(&it.labels))
            .map(|it| it.id)
            .collect())
    }
}

/// The settings that the containers of roles and of services have in common. The container mounts `folder` at
/// `/run/tercet`.
pub(super) fn create_body(config: &ContainerConfig, labels: &Labels, folder: &Path) -> Value {
    let ContainerConfig { name: _, image, command, env, network, standby: _ } = config;
    let mut body = json!({
        "Image": reference(image), "Env": env, "Labels": labels,
        "HostConfig": { "NetworkMode": network, "Binds": [format!("{}:/run/tercet:ro", folder.display())] },
    });
    // Without `Cmd`, the container runs the image's default command.
    if !command.is_empty() {
        body["Cmd"] = json!(command);
    }
    body
}

/// Returns the folder that a role's container mounts to read its grant, as named in the container's label. The label is
/// ignored on a service's container, which could only have inherited the label from its image.
fn shared_folder(labels: &Labels) -> Option<&Path> {
    labels.get(FOLDER).filter(|_| !labels.contains_key(SERVICE)).map(Path::new)
}

/// Whether an inspected container really has this name. Asked for a name such as `db`, a container engine also finds a
/// container whose id begins with `db`.
fn is_named(found: Option<&str>, name: &str) -> bool {
    found.is_none_or(|found| found.trim_start_matches('/') == name.trim_start_matches('/'))
}

/// Treats the given HTTP statuses as success: they mean that the container engine had nothing to do.
fn done_or(nothing: &[u16], answer: Result<Value, Error>) -> Result<(), Error> {
    match answer {
        Err(error) if !error.is_status(nothing) => Err(error),
        _ => Ok(()),
    }
}

fn made_from(config: &ContainerConfig, folder: &Path) -> String {
    let ContainerConfig { name: _, image: _, command, env, network, standby: _ } = config;
    hex::encode(sha256(json!([command, env, network, folder]).to_string().as_bytes()).0)
}

#[cfg(test)]
mod tests;
