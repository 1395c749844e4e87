//! Fetches the secrets and the image of one revision of a service in the background, and retries until both have
//! arrived.

use super::host::Host;
use super::secrets::Resolved;
use std::sync::Arc;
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

/// A background fetch of one service revision's secrets and image. Dropping this value cancels the fetch.
pub struct Fetch {
    outcome: watch::Receiver<Outcome>,
    task: JoinHandle<()>,
}

impl Fetch {
    /// Starts fetching a service revision's secrets and image, and notifies `wake` after each attempt. `former` is the
    /// id of the image with which this revision ran earlier on this device, if any.
    pub fn start(
        host: Arc<Host>,
        tenant: TenantId,
        service: String,
        revision: Revision,
        former: Option<String>,
        wake: Arc<Notify>,
    ) -> Self {
        let (sender, outcome) = watch::channel(None);
        let task = tokio::spawn(async move {
            let (mut pause, mut last_logged) = (FIRST_PAUSE, String::new());
            loop {
                let fetched = attempt(&host, &tenant, &service, &revision, former.as_deref()).await;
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
        Self { outcome, task }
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
    former: Option<&str>,
) -> Result<Resolved, String> {
    let secrets = host.secrets.resolve(service, revision).await?;
    let fetch = image(host, tenant, revision, former, secrets.registry.as_deref());
    host.images.keep_fetched(host.engine(), released_service(service).unwrap_or(service), fetch).await?;
    Ok(secrets)
}

/// Makes sure that the engine has the revision's image, if it names one. Returns the image's name or id.
async fn image(
    host: &Host,
    tenant: &TenantId,
    revision: &Revision,
    former: Option<&str>,
    auth: Option<&str>,
) -> Result<Option<String>, String> {
    if let Some(id) = former
        && host.engine().image_id(id).await?.is_some()
    {
        return Ok(Some(id.to_owned()));
    }
    if let Some(image) = &revision.definition.image {
        host.images.fetch(host.engine(), tenant, image, auth).await?;
    }
    Ok(revision.definition.image.clone())
}
