//! Brings images onto a device's container engine: from a registry, or from a folder of archives.
//!
//! An engine lets anyone run an image that it has. So the agent records which tenants have pulled an image that needed
//! credentials, and any other tenant must pull that image again, with credentials of its own.
//!
//! The agent also removes the images that it pulled, once no service needs them (`retention.rs`).

mod retention;

use super::archive;
use super::engine::{Engine, Named};
use super::socket::{Call, read};
use reqwest::Method;
use retention::Retention;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_core::ids::TenantId;
use tercet_core::wire::sha256;
use tokio::sync::Mutex;

/// The timeout for pulling or loading one image.
const FETCH: Duration = Duration::from_secs(1_800);
/// The number of hexadecimal digits that container engines show of an image's id.
const SHORT_ID: usize = 12;
/// The most digests of one image that a device reports.
const MAX_DIGESTS: usize = 8;

pub struct Images {
    /// A folder of image archives. If it is set, images are loaded from there and never pulled.
    archives: Option<PathBuf>,
    /// The folder with one file for each unfinished pull of a private image (one that needs registry credentials). Each
    /// file holds the image's name.
    pulls: PathBuf,
    /// The folder with a file for each tag that the agent has pulled. Any other image was built or loaded here, and is never pulled again.
    tags: PathBuf,
    /// The folder that records private images. Each image that was pulled with credentials has a subfolder named by its
    /// id, with a file for each tenant that may run the image.
    private: PathBuf,
    /// Serializes the loading of image archives. A load may repoint image tags and then restores them, so two loads
    /// must not overlap.
    loading: Mutex<()>,
    /// `None` if other devices use the same engine, because their services may need any image.
    retention: Option<Retention>,
}

impl Images {
    pub fn new(archives: Option<PathBuf>, state_dir: &Path) -> Self {
        let (pulls, private) = (state_dir.join(".pulls"), state_dir.join(".private-images"));
        let tags = state_dir.join(".pulled-tags");
        Self { archives, pulls, tags, private, loading: Mutex::default(), retention: Some(Retention::open(state_dir)) }
    }

    /// With a shared engine, no image is ever removed.
    #[must_use]
    pub fn sharing_engine(self, is_shared: bool) -> Self {
        Self { retention: self.retention.filter(|_| !is_shared), ..self }
    }

    /// Runs `fetch`, which returns the name or the id of an image that the engine then has, and keeps that image for the service.
    /// No image is removed meanwhile.
    pub async fn keep_fetched(
        &self,
        engine: &Engine,
        service: &str,
        fetch: impl Future<Output = Result<Option<String>, String>>,
    ) -> Result<(), String> {
        let Some(retention) = &self.retention else { return fetch.await.map(drop) };
        let _no_sweep = retention.fetching.read().await;
        if let Some(image) = fetch.await?
            && let Some(id) = engine.image_id(&image).await?
        {
            retention.note_fetched(service, &id);
        }
        Ok(())
    }

    /// Notes the image of the service's stable revision, and removes the images that are no longer needed. It asks the engine nothing
    /// while the image stays the same and no sweep is due.
    pub async fn keep_stable(&self, engine: &Engine, service: &str, image: &str) {
        let Some(retention) = &self.retention else { return };
        if !retention.is_stable(service, image) {
            match engine.image_id(image).await {
                Ok(id) => retention.note_stable(service, image, id),
                Err(why) => return tracing::warn!("cannot look up the image of {service}: {why}"),
            }
        }
        retention.sweep_if_due(engine).await;
    }

    /// Removes the images that only this service needed. It has left the device.
    pub async fn forget(&self, engine: &Engine, service: &str) {
        let Some(retention) = &self.retention else { return };
        retention.forget(service);
        retention.sweep_if_due(engine).await;
    }

    /// Makes sure that the container engine has the image and that the tenant may run it. `auth` is the header with the
    /// registry's credentials.
    pub async fn fetch(
        &self,
        engine: &Engine,
        tenant: &TenantId,
        image: &str,
        auth: Option<&str>,
    ) -> Result<(), String> {
        let cached = engine.image_id(image).await?;
        if let Some(id) = &cached
            && self.is_allowed(engine, tenant, id).await?
        {
            return Ok(());
        }
        let fetched = match (&self.archives, &cached) {
            (Some(_), Some(_)) => Err(format!("this device does not pull {image}")),
            (Some(archives), None) => {
                let _alone = self.loading.lock().await;
                engine.load(image, archives).await
            }
            (None, _) => self.pull(engine, tenant, image, auth).await,
        };
        let advice = "the copy on this device was pulled with another tenant's credentials; set registry_secret";
        fetched.map_err(|why| if cached.is_some() { format!("{why} ({advice})") } else { why })
    }

    /// Whether the image is named by a tag that the agent has pulled, and that may therefore name another build by now.
    pub fn has_pulled(&self, image: &str) -> bool {
        let is_known = self.tag_file(image).exists() || self.retention.as_ref().is_some_and(|it| it.has_pulled(image));
        is_known && self.archives.is_none() && !image.contains('@')
    }

    fn tag_file(&self, image: &str) -> PathBuf {
        self.tags.join(sha256(with_tag(image).as_bytes()).to_string())
    }

    /// The starts of the digests under which registries know a pulled tag. There are none if the engine does not tell.
    pub async fn digests(&self, engine: &Engine, image: &str) -> Vec<String> {
        let described = if self.has_pulled(image) { engine.describe_image(image).await.ok() } else { None };
        let named = described.iter().flat_map(|it| it["RepoDigests"].as_array()).flatten();
        let digests = named.filter_map(|it| Some(format!("{:.12}", it.as_str()?.rsplit_once(':')?.1)));
        digests.take(MAX_DIGESTS).collect()
    }

    async fn is_allowed(&self, engine: &Engine, tenant: &TenantId, id: &str) -> Result<bool, String> {
        // Read the marker files of unfinished pulls before the records of private images (those pulled with
        // credentials). A pull writes its record before it removes its marker, so this order cannot miss a private
        // image.
        let mut is_private = false;
        for pull in files(&self.pulls)? {
            if let Ok(image) = fs::read_to_string(pull) {
                is_private |= engine.image_id(&image).await.is_ok_and(|pulled| pulled.as_deref() == Some(id));
            }
        }
        let record = self.record(id);
        Ok(record.join(tenant.as_str()).exists() || !(is_private || record.exists()))
    }

    pub async fn pull(
        &self,
        engine: &Engine,
        tenant: &TenantId,
        image: &str,
        auth: Option<&str>,
    ) -> Result<(), String> {
        let pending = self.pulls.join(sha256(format!("{tenant} {image}").as_bytes()).to_string());
        let was_pending = pending.exists();
        if auth.is_some() {
            self.prune(engine).await?;
            write(&pending, image)?;
        }
        let pulled = match &self.retention {
            Some(retention) => retention.pull(engine, image, auth).await,
            None => engine.pull(image, auth).await,
        };
        let is_recorded = match &pulled {
            Ok(id) if auth.is_some() || !self.is_allowed(engine, tenant, id).await? => {
                write(&self.record(id).join(tenant.as_str()), "")?;
                true
            }
            Ok(_) => false,
            // After a failed pull, keep the marker file of an earlier, interrupted pull if the image exists. That pull
            // may have fetched the image with credentials, and the marker keeps other tenants from running the image.
            Err(_) => !was_pending || engine.image_id(image).await == Ok(None),
        };
        if is_recorded {
            let _ = fs::remove_file(pending);
        }
        pulled.and_then(|_| write(&self.tag_file(image), ""))
    }

    /// Removes the records of which tenants may run a private image, for images that the container engine no longer
    /// has.
    async fn prune(&self, engine: &Engine) -> Result<(), String> {
        for record in files(&self.private)? {
            let id = format!("sha256:{}", record.file_name().unwrap_or_default().to_string_lossy());
            if engine.image_id(&id).await?.is_none() {
                let _ = fs::remove_dir_all(record);
            }
        }
        Ok(())
    }

    fn record(&self, id: &str) -> PathBuf {
        self.private.join(id.trim_start_matches("sha256:"))
    }
}

impl Engine {
    /// Looks up an image's id; `None` if the container engine does not have the image.
    pub(super) async fn image_id(&self, image: &str) -> Result<Option<String>, String> {
        let image = reference(image);
        let path: Vec<&str> = ["images"].into_iter().chain(image.split('/')).chain(["json"]).collect();
        match self.socket.call(Call::new(Method::GET, &path)).await.and_then(read::<Named>) {
            Ok(found) => Ok(Some(found.id)),
            Err(error) if error.is_status(&[404]) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) async fn describe_image(&self, image: &str) -> Result<serde_json::Value, String> {
        let id = self.image_id(image).await?.ok_or_else(|| format!("its image {image} is gone"))?;
        let described = self.socket.call(Call::new(Method::GET, &["images", &id, "json"])).await;
        described.map_err(|error| format!("cannot inspect its image: {error}"))
    }

    /// Pulls an image and returns its id.
    pub(super) async fn pull(&self, image: &str, auth: Option<&str>) -> Result<String, String> {
        // Without an image tag, the container engine would pull every tag of the image.
        let pull = Call::new(Method::POST, &["images", "create"]).query("fromImage", with_tag(image));
        let pulled = self.socket.progress(pull.registry_auth(auth).within(FETCH)).await;
        pulled.map_err(|why| format!("cannot pull {image}: {why}"))?;
        self.image_id(image).await?.ok_or_else(|| format!("the pull of {image} did not complete; see the engine's log"))
    }

    /// Loads the image from the newest archive in `folder` that has it. Image tags that the container engine already
    /// had still point to the same images afterwards.
    pub(super) async fn load(&self, image: &str, folder: &Path) -> Result<(), String> {
        let (within, wanted) = (folder.to_owned(), with_tag(image));
        let archives = tokio::task::spawn_blocking(move || archive::candidates(&within, &wanted)).await;
        let archives = archives.map_err(std::io::Error::other).and_then(|archives| archives);
        let mut why = format!("no archive in {} has its image {image}", folder.display());
        if image.contains('@') {
            why += "; most archives do not keep a registry's digest, so name the image by its tag or its id";
        }
        let mut failure = String::new();
        for archive in archives.map_err(|error| format!("cannot read {}: {error}", folder.display()))? {
            let before = self.tags().await?;
            let load = Call::new(Method::POST, &["images", "load"]).archive(archive.clone()).within(FETCH);
            if let Err(error) = self.socket.progress(load).await {
                failure = format!("; cannot load {}: {error}", archive.display());
            }
            self.restore_tags(before).await?;
            if self.image_id(image).await?.is_some() {
                return Ok(());
            }
        }
        Err(why + &failure)
    }

    /// Lists the container engine's image tags, each with the id of its image.
    async fn tags(&self) -> Result<BTreeMap<String, String>, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Image {
            id: String,
            repo_tags: Option<Vec<String>>,
        }
        let listed = self.socket.call(Call::new(Method::GET, &["images", "json"])).await;
        let mut tags = BTreeMap::new();
        for Image { id, repo_tags } in listed.and_then(read::<Vec<Image>>).map_err(|error| error.to_string())? {
            let named = repo_tags.into_iter().flatten().filter(|tag| !tag.contains("<none>"));
            tags.extend(named.map(|tag| (tag, id.clone())));
        }
        Ok(tags)
    }

    async fn restore_tags(&self, before: BTreeMap<String, String>) -> Result<(), String> {
        let now = self.tags().await?;
        for (name, id) in before.iter().filter(|(name, id)| now.get(*name).is_some_and(|now| now != *id)) {
            let Some((repository, tag)) = name.rsplit_once(':') else { continue };
            let call = Call::new(Method::POST, &["images", id, "tag"]).query("repo", repository).query("tag", tag);
            self.socket.call(call).await.map_err(|error| format!("cannot restore the tag {name}: {error}"))?;
        }
        Ok(())
    }
}

/// The image name to send to a container engine. A short hexadecimal name such as `db` gets the image tag `latest`,
/// because the engine would otherwise treat the name as the prefix of an image id.
pub fn reference(image: &str) -> String {
    if is_hex(image) { with_tag(image) } else { image.to_owned() }
}

/// Adds `:latest` to an image name that has neither an image tag nor a digest, and is not an image id.
fn with_tag(image: &str) -> String {
    let is_id = is_hex(image) && image.len() >= SHORT_ID;
    let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if is_id || has_tag { image.to_owned() } else { format!("{image}:latest") }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    match fs::read_dir(folder) {
        Ok(files) => Ok(files.flatten().map(|file| file.path()).collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read {}: {error}", folder.display())),
    }
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map_err(|error| format!("cannot write to {}: {error}", file.display()))
}

#[cfg(test)]
mod tests;
