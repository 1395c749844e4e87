//! The volumes of one service on this device. The engine creates a missing volume without a word, so each one is first
//! compared with its identity in the assignment (`tercet_core::services::VolumeIdentity`).
//!
//! For a service with data to keep, each `VOLUME` of the image gets a named volume too. An anonymous one would be deleted
//! with its container.

use super::engine::{Container, Engine};
use super::host::Host;
use super::socket::Call;
use crate::base::files::{self, Readers};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use tercet_core::quote::Command;
use tercet_core::services::{
    Assignment, DeviceNote, ServiceDefinition, Volume, VolumeIdentity, VolumeState, volume_key,
};
use tercet_core::wire::sha256;

/// The container label with the generations of its volumes, except those of generation 0.
const GENERATIONS: &str = "tercet.generations";
const PREFIX: &str = "tercet.";
/// The subfolder of the device's folder with a file for each volume for which another stands in, such as an anonymous
/// one that an older agent's container had. The file has the first one's name, and contains the other's.
const REDIRECTED: &str = ".volumes";

pub struct Volumes {
    host: Arc<Host>,
    service: String,
    /// The keys under which the device reports volumes now.
    reported: BTreeSet<String>,
}

impl Volumes {
    pub fn new(host: Arc<Host>, service: String) -> Self {
        Self { host, service, reported: BTreeSet::new() }
    }

    /// Whether a container mounts the generations that the assignment names.
    pub fn are_mounted(container: &Container, assignment: &Assignment) -> bool {
        container.label(GENERATIONS).unwrap_or_default() == generations(assignment)
    }

    /// Adds the volumes to the request that creates a container. Fails if one of them has vanished.
    pub async fn mount(&self, body: &mut Value, assignment: &Assignment) -> Result<(), String> {
        let (definition, mut mounts) = (&assignment.run.definition, Vec::new());
        for Volume { name, path, is_read_only } in &definition.volumes {
            if !definition.disposable_volumes.contains(name) {
                self.inherit(name, path, assignment).await?;
            }
            let source = self.admitted(name, assignment).await?;
            mounts.push(json!({ "Type": "volume", "Source": source, "Target": path, "ReadOnly": is_read_only }));
        }
        mounts.extend(body["HostConfig"]["Mounts"].as_array().into_iter().flatten().cloned());
        if definition.keeps_data() {
            for path in paths_of_image(self.host.engine(), body["Image"].as_str().unwrap_or_default()).await? {
                if mounts.iter().all(|mount| mount["Target"] != path) {
                    let source = self.admitted(&name_at(&path), assignment).await?;
                    mounts.push(json!({ "Type": "volume", "Source": source, "Target": path }));
                }
            }
        }
        body["HostConfig"]["Mounts"] = mounts.into();
        body["Labels"][GENERATIONS] = generations(assignment).into();
        Ok(())
    }

    /// The engine's name for a volume, unless it has vanished.
    async fn admitted(&self, volume: &str, assignment: &Assignment) -> Result<String, String> {
        let identity = identity(volume, assignment);
        let source = self.source(volume, identity)?;
        let is_disposable = assignment.run.definition.disposable_volumes.contains(volume);
        if is_disposable || identity.admits(self.exists(&source).await?) {
            return Ok(source);
        }
        let reset =
            Command::new("tercet service reset-volumes").arg(&self.service).option("--device", &self.host.device);
        Err(format!("its volume {source} is missing; mount or restore its disk, or start it empty with `{reset}`"))
    }

    /// Gives a newly declared volume the data that was kept for the image's `VOLUME` at the same path.
    async fn inherit(&self, volume: &str, path: &str, assignment: &Assignment) -> Result<(), String> {
        let (own, of_image) = (identity(volume, assignment), name_at(path));
        let kept = self.source(&of_image, identity(&of_image, assignment))?;
        let is_new = own == VolumeIdentity::default() && !self.exists(&self.source(volume, own)?).await?;
        if is_new && self.exists(&kept).await? { self.redirect(volume, &kept) } else { Ok(()) }
    }

    /// Records a container's anonymous volumes, so that its successors mount them.
    pub fn adopt(&self, container: &Container) -> Result<(), String> {
        let mut anonymous = mounted(container).filter(|(_, source)| !source.starts_with(PREFIX));
        anonymous.try_for_each(|(path, source)| self.redirect(&name_at(path), source))
    }

    /// Tells the clouds of each volume whose record is out of date. `running` is the assigned container, if it runs.
    pub async fn report(&mut self, assignment: &Assignment, running: Option<&Container>) {
        let (definition, mut reports) = (&assignment.run.definition, Vec::new());
        let paths = match (running, &definition.image) {
            _ if !definition.keeps_data() => return self.report_anonymous(running),
            // The clouds record nothing for this service yet.
            _ if assignment.volumes.is_empty() => return self.withdraw(BTreeSet::new()),
            (Some(container), _) => mounted(container).map(|(path, _)| path.to_owned()).collect(),
            (None, image) => {
                paths_of_image(self.host.engine(), image.as_deref().unwrap_or_default()).await.unwrap_or_default()
            }
        };
        let of_image = paths.iter().filter(|path| definition.volumes.iter().all(|it| it.path != **path));
        let declared = definition.volumes.iter().map(|it| it.name.clone());
        let declared = declared.filter(|name| !definition.disposable_volumes.contains(name));
        for name in Vec::from_iter(declared.chain(of_image.map(|path| name_at(path)))) {
            let identity = identity(&name, assignment);
            if running.is_some() && identity.state == VolumeState::Present {
                continue;
            }
            // An engine that does not answer says nothing about the volume.
            let Ok(is_found) = async { self.exists(&self.source(&name, identity)?).await }.await else { return };
            reports.extend(identity.report(is_found).map(|status| (volume_key(&self.service, &name), status)));
        }
        self.withdraw(reports.iter().map(|(key, _)| key.clone()).collect());
        for (key, status) in reports {
            self.host.publish(&key, Some(status));
        }
    }

    /// Tells the clouds which volumes the next update deletes. While no container runs, the latest report stands.
    fn report_anonymous(&mut self, running: Option<&Container>) {
        let key = DeviceNote::AnonymousVolumes(&self.service).key();
        self.withdraw([key.clone()].into());
        let Some(container) = running else { return };
        let paths = anonymous_paths(container);
        self.host.publish(&key, (!paths.is_empty()).then(|| DeviceNote::entry(&paths)));
    }

    /// Withdraws all reports but `kept`.
    pub fn withdraw(&mut self, kept: BTreeSet<String>) {
        self.reported.difference(&kept).for_each(|key| self.host.publish(key, None));
        self.reported = kept;
    }

    /// No part of the name can contain a dot or an underscore, so two services or generations never share a volume.
    fn name(&self, volume: &str, generation: u32) -> String {
        let container = self.host.containers.name(&self.host.device, &self.service);
        let suffix = if generation == 0 { String::new() } else { format!("_{generation}") };
        format!("{PREFIX}{container}.{volume}{suffix}")
    }

    fn redirection(&self, name: &str) -> PathBuf {
        self.host.shared.state_dir.join(REDIRECTED).join(name)
    }

    /// Makes the engine's volume `source` stand in for the first generation of `volume`.
    fn redirect(&self, volume: &str, source: &str) -> Result<(), String> {
        let file = self.redirection(&self.name(volume, 0));
        let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = folder.and_then(|()| files::replace(&file, source.as_bytes(), Readers::Owner));
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))
    }

    /// The engine's name for a volume.
    fn source(&self, volume: &str, identity: VolumeIdentity) -> Result<String, String> {
        let name = self.name(volume, identity.generation);
        let file = self.redirection(&name);
        match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(name),
            read => read.map_err(|error| format!("cannot read {}: {error}", file.display())),
        }
    }

    async fn exists(&self, source: &str) -> Result<bool, String> {
        match self.host.engine().socket.call(Call::new(Method::GET, &["volumes", source])).await {
            Err(error) if !error.is_status(&[404]) => Err(format!("cannot look for its volume {source}: {error}")),
            found => Ok(found.is_ok()),
        }
    }
}

async fn paths_of_image(engine: &Engine, image: &str) -> Result<Vec<String>, String> {
    let image = engine.describe_image(image).await?;
    let paths = image["Config"]["Volumes"].as_object().into_iter().flat_map(serde_json::Map::keys);
    Ok(paths.map(|path| format!("/{}", path.trim_matches('/'))).collect())
}

/// Refuses a version whose `VOLUME`s, or the running container's `anonymous` volumes, would be deleted with their container.
pub async fn expect_declared(
    engine: &Engine,
    definition: &ServiceDefinition,
    anonymous: &[String],
) -> Result<(), String> {
    let Some(image) = definition.image.as_ref().filter(|_| !definition.keeps_data()) else { return Ok(()) };

    let paths = paths_of_image(engine, image).await?;
    match paths.iter().chain(anonymous).find(|path| definition.volumes.iter().all(|it| it.path != **path)) {
        None => Ok(()),
        Some(path) => Err(format!(
            "its image keeps data in {path}, which every update would delete; add `volumes = [\"data:{path}\"]` to keep it, and also \
             `disposable_volumes = [\"data\"]` if it may be lost"
        )),
    }
}

/// The paths of a container's anonymous volumes, sorted, because the engine lists mounts in a different order each time.
pub fn anonymous_paths(container: &Container) -> Vec<&str> {
    let anonymous = mounted(container).filter(|(_, source)| !source.starts_with(PREFIX));
    BTreeSet::from_iter(anonymous.map(|(path, _)| path)).into_iter().collect()
}

/// The name under which a `VOLUME` of the image is recorded.
fn name_at(path: &str) -> String {
    format!("_{:.12}", sha256(path.as_bytes()).to_string())
}

fn identity(volume: &str, assignment: &Assignment) -> VolumeIdentity {
    assignment.volumes.get(volume).copied().unwrap_or_default()
}

/// The path and the engine's name of each volume of a container.
fn mounted(container: &Container) -> impl Iterator<Item = (&str, &str)> {
    let mounts = container.mounts.iter().flatten();
    mounts.filter_map(|it| Some((it.destination.as_str(), it.name.as_deref().filter(|name| !name.is_empty())?)))
}

fn generations(assignment: &Assignment) -> String {
    let later = assignment.volumes.iter().filter(|(_, identity)| identity.generation > 0);
    Vec::from_iter(later.map(|(name, identity)| format!("{name}={}", identity.generation))).join(",")
}
