//! Removes the images that the agent pulled, once no service needs them.
//!
//! A file in the state folder records which images the agent's own pulls added to the engine, and which ones each service needs. In
//! doubt an image is not recorded as pulled, and so it stays. Removal never uses force.

use super::with_tag;
use crate::agent::engine::{Engine, Named};
use crate::agent::socket::{Call, read};
use crate::files::{self, Readers};
use crate::lock;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::time::Instant;

const FILE: &str = ".images.json";
/// An image that would exceed one of these three limits is never removed.
const MAX_PULLED: usize = 4_096;
const MAX_NAMES_PER_IMAGE: usize = 64;
const MAX_SERVICES: usize = 1_024;
/// How many images a service keeps beside its two stable ones. The oldest goes first.
const MAX_FETCHED: usize = 8;
/// The pause after a sweep that could not remove an image.
const SWEEP_RETRY: Duration = Duration::from_secs(600);

pub struct Retention {
    file: PathBuf,
    record: Mutex<Record>,
    next_sweep: Mutex<Option<Instant>>,
    /// Each fetch holds it for reading, and a sweep for writing.
    pub fetching: RwLock<()>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The id of each image that the agent added to the engine, with the names under which it was pulled.
    pulled: BTreeMap<String, BTreeSet<String>>,
    services: BTreeMap<String, Needed>,
}

/// The ids of the images that a service keeps.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Needed {
    /// In the order of their latest fetches.
    fetched: Vec<String>,
    stable: Option<String>,
    previous: Option<String>,
    /// The stable image, as the service names it.
    stable_name: String,
}

impl Retention {
    pub fn open(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        let stored =
            std::fs::read(&file).and_then(|bytes| serde_json::from_slice::<Record>(&bytes).map_err(io::Error::other));
        let record = stored.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!("cannot read {}, so the images pulled until now stay: {error}", file.display());
            }
            Record::default()
        });
        Self {
            file,
            record: Mutex::new(record),
            next_sweep: Mutex::new(Some(Instant::now())),
            fetching: RwLock::new(()),
        }
    }

    /// Pulls an image and returns its id. The image counts as the agent's only if the engine lacked it under every name.
    pub async fn pull(&self, engine: &Engine, image: &str, auth: Option<&str>) -> Result<String, String> {
        let listed = engine.socket.call(Call::new(Method::GET, &["images", "json"]).query("all", true)).await;
        let before = listed.and_then(read::<Vec<Named>>).ok();
        let id = engine.pull(image, auth).await?;
        let is_new = before.is_some_and(|before| before.iter().all(|old| !is_same(&old.id, &id)));
        self.change(|Record { pulled, .. }| {
            if is_new && pulled.len() < MAX_PULLED {
                pulled.insert(id.clone(), BTreeSet::new());
            }
            if let Some(names) = pulled.get_mut(&id).filter(|names| names.len() < MAX_NAMES_PER_IMAGE) {
                names.insert(with_tag(image));
            }
        });
        Ok(id)
    }

    pub fn has_pulled(&self, image: &str) -> bool {
        lock(&self.record).pulled.values().any(|names| names.contains(&with_tag(image)))
    }

    pub fn note_fetched(&self, service: &str, id: &str) {
        self.change(|record| {
            let Some(Needed { fetched, .. }) = record.needed(service, Some(id)) else { return };
            fetched.retain(|other| other != id);
            fetched.push(id.to_owned());
            if fetched.len() > MAX_FETCHED {
                fetched.remove(0);
                self.sweep_after(Duration::ZERO);
            }
        });
    }

    pub fn is_stable(&self, service: &str, image: &str) -> bool {
        lock(&self.record).services.get(service).is_some_and(|needed| needed.stable_name == image)
    }

    /// `id` is `None` if the engine no longer has an image of this name.
    pub fn note_stable(&self, service: &str, image: &str, id: Option<String>) {
        self.change(|record| {
            let Some(needed) = record.needed(service, id.as_deref()) else { return };
            image.clone_into(&mut needed.stable_name);
            if id.is_some() && id != needed.stable {
                // An image that was fetched after this one is for the next version, which may be about to start.
                let older = needed.fetched.iter().position(|other| Some(other) == id.as_ref()).unwrap_or(0);
                needed.fetched = needed.fetched.split_off(older);
                needed.previous = std::mem::replace(&mut needed.stable, id);
                self.sweep_after(Duration::ZERO);
            }
        });
    }

    pub fn forget(&self, service: &str) {
        self.change(|record| {
            if record.services.remove(service).is_some() {
                self.sweep_after(Duration::ZERO);
            }
        });
    }

    /// Removes each pulled image that no service needs. During a fetch, which may take long, the sweep stays due.
    pub async fn sweep_if_due(&self, engine: &Engine) {
        let Ok(_no_fetch) = self.fetching.try_write() else { return };
        if lock(&self.next_sweep).take_if(|at| *at <= Instant::now()).is_none() {
            return;
        }
        let unneeded = lock(&self.record).unneeded();
        for (id, names) in unneeded {
            match remove(engine, &id, &names).await {
                Ok(()) => self.change(|record| record.pulled.retain(|other, _| *other != id)),
                Err(why) => {
                    tracing::warn!("cannot remove the old image {id} yet: {why}");
                    self.sweep_after(SWEEP_RETRY);
                }
            }
        }
    }

    fn sweep_after(&self, pause: Duration) {
        let (mut next, at) = (lock(&self.next_sweep), Instant::now() + pause);
        *next = Some(next.map_or(at, |next| next.min(at)));
    }

    /// Edits the record, and stores it if it has changed.
    fn change(&self, edit: impl FnOnce(&mut Record)) {
        let mut record = lock(&self.record);
        let before = Record::clone(&record);
        edit(&mut record);
        if *record != before {
            let bytes = serde_json::to_vec(&*record).map_err(io::Error::other);
            if let Err(error) = bytes.and_then(|bytes| files::replace(&self.file, &bytes, Readers::Owner)) {
                tracing::warn!("cannot write to {}: {error}", self.file.display());
            }
        }
    }
}

impl Record {
    /// The entry of a service that needs the image `id`. If there is no room for it, that image stays for good.
    fn needed(&mut self, service: &str, id: Option<&str>) -> Option<&mut Needed> {
        if self.services.len() >= MAX_SERVICES && !self.services.contains_key(service) {
            self.pulled.retain(|other, _| Some(other.as_str()) != id);
            return None;
        }
        Some(self.services.entry(service.to_owned()).or_default())
    }

    fn unneeded(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut unneeded = self.pulled.clone();
        for id in self.services.values().flat_map(|it| it.fetched.iter().chain(&it.stable).chain(&it.previous)) {
            unneeded.remove(id);
        }
        unneeded
    }
}

/// Removes the agent's names of an image, and the image itself unless somebody else has tagged it.
async fn remove(engine: &Engine, id: &str, names: &BTreeSet<String>) -> Result<(), String> {
    for name in names {
        if engine.image_id(name).await?.as_deref() == Some(id) {
            delete(engine, name).await?;
        }
    }
    // The engine removes an image with its last name, but not one whose name has moved to another image.
    if engine.image_id(id).await?.is_some() && !engine.tags().await?.values().any(|tagged| is_same(tagged, id)) {
        delete(engine, id).await?;
    }
    Ok(())
}

async fn delete(engine: &Engine, image: &str) -> Result<(), String> {
    let path = Vec::from_iter(["images"].into_iter().chain(image.split('/')));
    engine.socket.call(Call::new(Method::DELETE, &path)).await.map(drop).map_err(|error| error.to_string())
}

/// Compares two image ids, each with or without the name of its hash.
fn is_same(one: &str, other: &str) -> bool {
    one.trim_start_matches("sha256:") == other.trim_start_matches("sha256:")
}

#[cfg(test)]
mod tests;
