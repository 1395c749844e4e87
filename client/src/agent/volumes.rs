//! The volumes of one service on this device. The engine creates a missing volume without a word, so each one is first
//! compared with its identity in the assignment (`tercet_core::services::VolumeIdentity`).
//!
//! For a service with data to keep, each `VOLUME` of the image gets a named volume too. An anonymous one would be deleted
//! with its container.

use super::engine::Container;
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
use tercet_core::services::{Assignment, VolumeIdentity, VolumeState, volume_key};
use tercet_core::wire::sha256;

/// The container label with the generations of its volumes, except those of generation 0.
const GENERATIONS: &str = "tercet.generations";
const PREFIX: &str = "tercet.";
/// The subfolder of the device's folder with a file for each anonymous volume that an older agent's container had. The
/// file has the name of the volume that it stands in for.
const ADOPTED: &str = ".volumes";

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
        for (name, identity) in recorded(assignment) {
            if !identity.admits(self.exists(name, identity).await?) {
                let reset = Command::new("tercet service reset-volumes")
                    .arg(&self.service)
                    .option("--device", &self.host.device);
                let volume = self.name(name, identity.generation);
                return Err(format!(
                    "its volume {volume} is missing; mount or restore its disk, or start it empty with `{reset}`"
                ));
            }
        }
        let (definition, mut mounts) = (&assignment.run.definition, Vec::new());
        for volume in &definition.volumes {
            let source = self.name(&volume.name, assignment.volumes.get(&volume.name).map_or(0, |it| it.generation));
            mounts.push(
                json!({ "Type": "volume", "Source": source, "Target": volume.path, "ReadOnly": volume.is_read_only }),
            );
        }
        mounts.extend(body["HostConfig"]["Mounts"].as_array().into_iter().flatten().cloned());
        if definition.keeps_data() {
            // These are given up together with any declared volume.
            let generation = assignment.volumes.values().map(|it| it.generation).fold(0, u32::saturating_add);
            for path in self.paths_of_image(body["Image"].as_str().unwrap_or_default()).await? {
                if mounts.iter().all(|mount| mount["Target"] != path) {
                    let source = self.adopted_or(self.name_at(&path, generation))?;
                    mounts.push(json!({ "Type": "volume", "Source": source, "Target": path }));
                }
            }
        }
        body["HostConfig"]["Mounts"] = mounts.into();
        body["Labels"][GENERATIONS] = generations(assignment).into();
        Ok(())
    }

    /// Records a container's anonymous volumes, so that its successors mount them.
    pub fn adopt(&self, container: &Container) -> Result<(), String> {
        for mount in container.mounts.iter().flatten() {
            if let Some(anonymous) = mount.name.as_ref().filter(|name| !name.is_empty() && !name.starts_with(PREFIX)) {
                let file = self.adoption(&self.name_at(&mount.destination, 0));
                let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
                let written = folder.and_then(|()| files::replace(&file, anonymous.as_bytes(), Readers::Owner));
                written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
            }
        }
        Ok(())
    }

    /// Tells the clouds of each volume whose record is out of date. `is_in_use` says that the assigned container runs.
    pub async fn report(&mut self, assignment: &Assignment, is_in_use: bool) {
        let mut reports = Vec::new();
        for (name, identity) in recorded(assignment) {
            if is_in_use && identity.state == VolumeState::Present {
                continue;
            }
            // An engine that does not answer says nothing about the volume.
            let Ok(is_found) = self.exists(name, identity).await else { return };
            reports.extend(identity.report(is_found).map(|status| (volume_key(&self.service, name), status)));
        }
        self.withdraw(reports.iter().map(|(key, _)| key.clone()).collect());
        for (key, status) in reports {
            self.host.publish(&key, Some(status));
        }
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

    /// The name of the volume for a `VOLUME` of the image.
    fn name_at(&self, path: &str, generation: u32) -> String {
        self.name(&format!("_{:.12}", sha256(path.as_bytes()).to_string()), generation)
    }

    fn adoption(&self, name: &str) -> PathBuf {
        self.host.shared.state_dir.join(ADOPTED).join(name)
    }

    fn adopted_or(&self, name: String) -> Result<String, String> {
        let file = self.adoption(&name);
        match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(name),
            read => read.map_err(|error| format!("cannot read {}: {error}", file.display())),
        }
    }

    async fn exists(&self, volume: &str, identity: VolumeIdentity) -> Result<bool, String> {
        let call = Call::new(Method::GET, &["volumes", &self.name(volume, identity.generation)]);
        match self.host.engine().socket.call(call).await {
            Err(error) if !error.is_status(&[404]) => Err(format!("cannot look for its volume {volume}: {error}")),
            found => Ok(found.is_ok()),
        }
    }

    async fn paths_of_image(&self, image: &str) -> Result<Vec<String>, String> {
        let engine = self.host.engine();
        let id = engine.image_id(image).await?.ok_or_else(|| format!("its image {image} is gone"))?;
        let image = engine.socket.call(Call::new(Method::GET, &["images", &id, "json"])).await;
        let image = image.map_err(|error| format!("cannot read its image's volumes: {error}"))?;
        let paths = image["Config"]["Volumes"].as_object().into_iter().flat_map(serde_json::Map::keys);
        Ok(paths.map(|path| format!("/{}", path.trim_matches('/'))).collect())
    }
}

/// The volumes that the assigned revision mounts, and that have a record.
fn recorded(assignment: &Assignment) -> Vec<(&str, VolumeIdentity)> {
    let definition = &assignment.run.definition;
    let is_kept = |name: &String| {
        definition.volumes.iter().any(|volume| volume.name == *name) && !definition.disposable_volumes.contains(name)
    };
    assignment.volumes.iter().filter(|(name, _)| is_kept(name)).map(|(name, it)| (name.as_str(), *it)).collect()
}

fn generations(assignment: &Assignment) -> String {
    let later = assignment.volumes.iter().filter(|(_, identity)| identity.generation > 0);
    Vec::from_iter(later.map(|(name, identity)| format!("{name}={}", identity.generation))).join(",")
}
