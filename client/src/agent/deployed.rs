//! Makes the image of a `POST /deploy` survive failovers and restarts. The leader records the image at the clouds, and
//! each agent of the role reads the image name from there: every few seconds, and again before the agent starts to
//! lead. Each agent also keeps the name in a file, for a restart while the clouds are unreachable.
//!
//! An agent accepts a deployment only if a quorum of clouds returns it, or if it is signed with a key that a quorum
//! names.

use super::config::check_image;
use super::{Shared, grant};
use crate::connection::agreed::Agreed;
use crate::connection::client::Patience;
use crate::connection::http::Call;
use crate::connection::one_cloud::Reply;
use crate::lock;
use futures::future::join_all;
use reqwest::Method;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::deployments::{DeploymentAnswer, DeploymentRequest};
use tercet_api::unverified::Unverified;
use tercet_core::agents::{AGENT, AgentDefinition, Deployment, DeploymentSignature};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, LeaseId};
use tercet_core::leases::Grant;
use tokio::time::timeout;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a cloud may take to answer a request that reads or records a role's deployed image.
const CALL: Duration = Duration::from_secs(2);
/// A majority of the three clouds. Any two majorities overlap, so every later holder of the role finds the deployed
/// image that a majority recorded.
const MAJORITY: usize = 2;

type Answer = Unverified<DeploymentAnswer>;

pub struct Deployed {
    shared: Arc<Shared>,
    role: LeaseId,
    /// The image in the agent's configuration.
    configured: String,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    latest: Option<Deployment>,
    /// The deployment (an image set with `POST /deploy`) that the role's container uses. It lags behind the latest
    /// deployment while the container engine lacks the newer image.
    applied: Option<Deployment>,
    /// The last warning logged, kept to avoid repeating it.
    warning: String,
}

impl Deployed {
    pub fn new(shared: Arc<Shared>, role: LeaseId, configured: String) -> Self {
        let stored = std::fs::read(shared.state_dir.join(file(&role))).ok();
        let applied: Option<Deployment> = stored.and_then(|stored| serde_json::from_slice(&stored).ok());
        let known = Mutex::new(Known { latest: applied.clone(), applied, ..Known::default() });
        Self { shared, role, configured, known }
    }

    /// The image that the role's container should have.
    pub fn image(&self) -> String {
        let applied = lock(&self.known).applied.clone().filter(|applied| applied.replaces == self.configured);
        applied.map_or_else(|| self.configured.clone(), |applied| applied.image)
    }

    /// Fails while the engine lacks the latest deployed image. The agent would otherwise lead with an older one.
    pub fn expect_current(&self) -> Result<(), String> {
        let known = lock(&self.known);
        let pending = known
            .latest
            .as_ref()
            .filter(|it| it.replaces == self.configured && it.is_later_than(known.applied.as_ref()));
        pending.map_or(Ok(()), |it| Err(format!("it lacks the deployed image {}; pull it", it.image)))
    }

    /// Polls all clouds forever, and sends the role's latest deployed image to the clouds that lack it.
    pub async fn follow(self: Arc<Self>) {
        loop {
            let answers = self.read(&self.clouds(), CALL).await;
            let latest = lock(&self.known).latest.clone();
            if let Some(latest) = latest {
                let behind = answers.iter().filter(|answer| latest.is_later_than(stored(answer)));
                join_all(behind.map(|answer| self.send(answer.cloud(), &latest))).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the role's deployed image from the clouds that have just granted the role. Quorums overlap, so at least
    /// one of those clouds has the latest recorded deployment.
    pub async fn catch_up(&self, grant: &Grant, limit: Duration) {
        let voters: Vec<&CloudId> = grant.votes.iter().map(|vote| &vote.vote.cloud).collect();
        // Reading the deployed image gets half of the time limit, because checking its signature may need a second
        // request, for the signing agent's key.
        let limit = (limit / 2).min(CALL);
        let answers = self.read(&voters, limit).await;
        if answers.iter().any(|answer| stored(answer).is_some_and(|it| self.is_newer(it))) {
            // A cloud returned a newer deployed image than this agent knows, but without a valid signature. Ask all
            // clouds, because a second cloud must confirm that image.
            self.read(&self.clouds(), limit).await;
        }
    }

    /// Adopts an image that this leader has deployed, and sends it to the clouds. Returns whether the image is recorded
    /// at enough clouds for every later leader to find it.
    pub async fn record(&self, grant: &Grant, image: String) -> bool {
        let sequence = lock(&self.known).latest.as_ref().map_or(0, |latest| latest.sequence).saturating_add(1);
        let deployment = Deployment::new(grant.claim.token, sequence, image, self.configured.clone());
        lock(&self.known).latest = Some(deployment.clone());
        self.apply(deployment.clone());
        let sent = join_all(self.shared.client.clouds().iter().map(|cloud| self.send(&cloud.name, &deployment))).await;
        let recorded = sent.into_iter().flatten().filter(|answer| stored(answer) == Some(&deployment));
        recorded.count() >= grant.votes.len().min(MAJORITY)
    }

    /// Reads the role's deployed image from these clouds and returns their answers. Applies the latest authentic
    /// deployment, unless the container engine lacks its image.
    async fn read(&self, clouds: &[&CloudId], limit: Duration) -> Vec<Answer> {
        let call = self.call(Method::GET);
        let answers = join_all(clouds.iter().map(|cloud| self.ask(cloud, &call, limit))).await;
        let answers = Vec::from_iter(answers.into_iter().flatten());
        let authentic = join_all(answers.iter().map(|answer| timeout(limit, self.authentic(answer, &answers)))).await;
        let pending = {
            let mut known = lock(&self.known);
            for deployment in authentic.into_iter().flatten().flatten() {
                if deployment.is_later_than(known.latest.as_ref()) {
                    known.latest = Some(deployment);
                }
            }
            known.latest.clone().filter(|latest| latest.is_later_than(known.applied.as_ref()))
        };
        if let (Some(pending), Some(engine)) = (pending, &self.shared.engine) {
            let is_for_this_agent = pending.replaces == self.configured;
            match engine.has_image(&pending.image).await {
                Err(why) if is_for_this_agent => self.warn(format!("a leader deployed {}, but {why}", pending.image)),
                _ => self.apply(pending),
            }
        }
        answers
    }

    /// Returns the deployed image in one cloud's answer if it is new and authentic: a quorum of clouds returned it, or
    /// an agent that may hold roles (no witness) signed it (PROTOCOL.md, "Agents' reports"). Without this check, one
    /// Byzantine cloud could choose the image.
    async fn authentic(&self, answer: &Answer, all: &[Answer]) -> Option<Deployment> {
        let Shared { client, fed, tenant, .. } = &*self.shared;
        let offered = stored(answer).filter(|it| self.is_newer(it) && check_image(&it.image).is_ok())?;
        let agreed = client.agreed_among(all.iter().map(|other| other.as_ref().map(|other| other.deployment.clone())));
        if let Some(agreed) = agreed.and_then(Agreed::into_inner).filter(|agreed| agreed == offered) {
            return Some(agreed);
        }
        let signed = answer.as_ref().map(|answer| answer.signed.as_ref());
        let signed =
            signed.believe("a quorum gives the key of the agent that it names, which must verify the signature")?;
        let sender = client.agreed_object(&ObjectId::new(AGENT, format!("{tenant}/{}", signed.agent))).await.ok()??;
        let sender: AgentDefinition = serde_json::from_value(sender.into_inner().spec?).ok()?;
        let key = sender.key.filter(|_| !sender.witness)?;
        offered.is_signed_by(fed, tenant, &self.role, &key, &signed.signature).then(|| offered.clone())
    }

    fn is_newer(&self, deployment: &Deployment) -> bool {
        deployment.is_later_than(lock(&self.known).latest.as_ref())
    }

    fn clouds(&self) -> Vec<&CloudId> {
        self.shared.client.clouds().iter().map(|cloud| &cloud.name).collect()
    }

    fn apply(&self, deployment: Deployment) {
        let mut known = lock(&self.known);
        if !deployment.is_later_than(known.applied.as_ref()) {
            return;
        }
        let text = serde_json::json!(deployment).to_string();
        if let Err(error) = grant::replace(&self.shared.state_dir, &file(&self.role), &text) {
            crate::tell!("{}: cannot store the deployed image: {error}", self.role);
        }
        if deployment.replaces == self.configured {
            crate::tell!("{}: the deployed image is {}", self.role, deployment.image);
        }
        known.applied = Some(deployment);
    }

    fn warn(&self, warning: String) {
        if std::mem::replace(&mut lock(&self.known).warning, warning.clone()) != warning {
            crate::tell!("{}: {warning}", self.role);
        }
    }

    async fn send(&self, cloud: &CloudId, deployment: &Deployment) -> Reply<DeploymentAnswer> {
        let shared = &self.shared;
        // The agent's key may have been rotated since the agent started.
        let mut secret = shared.secret.clone();
        secret.reload();
        let mac = deployment.mac(&shared.fed, &shared.tenant, &self.role, &secret.key.secret);
        let request = DeploymentRequest::new(deployment.clone(), shared.id.clone(), mac);
        let mut call = self.call(Method::POST).json(&request);
        let signature = secret.signing.map(|key| deployment.sign(&shared.fed, &shared.tenant, &self.role, &key));
        call.headers.extend(signature.map(|signature| (DeploymentSignature::HEADER, hex::encode(signature.0))));
        self.ask(cloud, &call, CALL).await
    }

    async fn ask(&self, cloud: &CloudId, call: &Call, limit: Duration) -> Reply<DeploymentAnswer> {
        self.shared.client.only(cloud).with_patience(Patience::once(limit)).json(call).await
    }

    fn call(&self, method: Method) -> Call {
        Call::new(method, &["v1", "tenants", self.shared.tenant.as_str(), "roles", self.role.as_str(), "deployment"])
    }
}

/// The deployment that a cloud says it has stored.
fn stored(answer: &Answer) -> Option<&Deployment> {
    let deployment = answer.as_ref().map(|answer| answer.deployment.as_ref());
    deployment.believe("it counts as that cloud's receipt, and `authentic` needs a quorum or a signature to use it")
}

/// The name of the file in the agent's folder that stores the role's deployed image. The dot keeps the name apart from
/// roles' folders.
fn file(role: &LeaseId) -> String {
    format!("{role}.deployed")
}
