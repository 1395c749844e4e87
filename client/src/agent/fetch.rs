//! Fetches the secrets and the image of one revision of a service in the background, and retries until both have
//! arrived.

use super::host::Host;
use super::secrets::Resolved;
use super::volumes::expect_declared;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tercet_core::ids::TenantId;
use tercet_core::services::Revision;
use tercet_core::services::rollout::released_service;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The result of the latest attempt to fetch a revision's secrets and image; `None` during the first attempt.
pub type Outcome = Option<Result<Arc<Resolved>, String>>;

/// How a revision relates to what the device has run.
#[derive(Default)]
pub struct Past {
    /// The id of the image with which this revision ran earlier on this device.
    pub former_image: Option<String>,
    /// Whether the tag may name a newer build than the engine has.
    pub pulls_again: bool,
    /// For a version that has not worked yet, the paths at which the running container has anonymous volumes.
    pub anonymous: Option<Vec<String>>,
}

/// A background fetch of one service revision's secrets and image. Dropping this value cancels the fetch.
pub struct Fetch {
    outcome: watch::Receiver<Outcome>,
    /// The registry's digests of the image, once the agent has pulled it.
    pub digests: Arc<OnceLock<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Fetch {
    /// Starts fetching a service revision's secrets and image, and notifies `wake` after each attempt.
    pub fn start(
        host: Arc<Host>,
        tenant: TenantId,
        service: String,
        revision: Revision,
        past: Past,
        wake: Arc<Notify>,
    ) -> Self {
        let (sender, outcome) = watch::channel(None);
        let digests = Arc::<OnceLock<_>>::default();
        let found = digests.clone();
        let task = tokio::spawn(async move {
            let (mut pause, mut last_logged) = (FIRST_PAUSE, String::new());
            loop {
                let fetched = attempt(&host, &tenant, &service, &revision, &past).await;
                if let Some(image) =
                    revision.definition.image.as_ref().filter(|_| fetched.is_ok() && past.former_image.is_none())
                {
                    let _ = found.set(host.images.digests(host.engine(), image).await);
                }
                let fetched = fetched.map(Arc::new).map_err(|why| host.secrets.redact(&service, &why));
                sender.send_replace(Some(fetched.clone()));
                wake.notify_one();
                let Err(why) = fetched else { return };
                if why != last_logged {
                    crate::tell!("{service}: {why}; retrying");
                    last_logged = why;
                }
                tokio::time::sleep(pause).await;
                pause = MAX_PAUSE.min(2 * pause);
            }
        });
        Self { outcome, digests, task }
    }

    pub fn outcome(&self) -> Outcome {
        self.outcome.borrow().clone()
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub async fn attempt(
    host: &Host,
    tenant: &TenantId,
    service: &str,
    revision: &Revision,
    past: &Past,
) -> Result<Resolved, String> {
    let secrets = host.secrets.resolve(service, revision).await?;
    let fetch = image(host, tenant, revision, past, secrets.registry.as_deref());
    host.images.keep_fetched(host.engine(), released_service(service).unwrap_or(service), fetch).await?;

    if let Some(anonymous) = past.anonymous.as_ref().filter(|_| past.former_image.is_none()) {
        expect_declared(host.engine(), &revision.definition, anonymous).await?;
    }
    Ok(secrets)
}

/// Makes sure that the engine has the revision's image, if it names one. Returns the image's name or id.
async fn image(
    host: &Host,
    tenant: &TenantId,
    revision: &Revision,
    past: &Past,
    auth: Option<&str>,
) -> Result<Option<String>, String> {
    if let Some(id) = &past.former_image
        && host.engine().image_id(id).await?.is_some()
    {
        return Ok(Some(id.to_owned()));
    }
    if let Some(image) = &revision.definition.image {
        match past.pulls_again && host.images.has_pulled(image) {
            true => host.images.pull(host.engine(), tenant, image, auth).await?,
            false => host.images.fetch(host.engine(), tenant, image, auth).await?,
        }
    }
    Ok(revision.definition.image.clone())
}
