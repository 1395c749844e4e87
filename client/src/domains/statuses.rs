//! Statuses: small JSON documents that a role's candidates publish, such as their addresses, and that expire unless they
//! are repeated. An account's key signs each one, so no cloud can forge a status, or hide one while the other two answer.

use crate::connection::agreed::Undecided;
use crate::connection::client::{Client, Patience};
use crate::connection::error::{Error, problem};
use crate::connection::http::{ATTEMPT_TIMEOUT, Call};
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::objects::Author;
use crate::{Unverified, clock, lock};
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::statuses::{StatusEntries, StatusPublisher};
use tercet_core::ids::{CloudId, FedId, LeaseId, TenantId};
use tercet_core::rejection::Rejection;
use tercet_core::signature::{PublicKey, Signature};
use tercet_core::statuses::{self, Entry, MAX_ENTRIES, PUBLISHER_RATE, Update};
use tercet_core::time::Millis;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a call waits for the third cloud after a quorum has answered.
const GRACE: Duration = Duration::from_millis(500);
/// How long one node may take before the next node of its cloud is asked.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a cloud is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// A role's tenant and name.
pub type Role = (TenantId, LeaseId);
/// The verified entries of each cloud that answered.
type Lists = Vec<(CloudId, Vec<Entry>)>;

/// Publishes and reads the statuses of any role. Keep one for the life of the program, because it remembers which cloud
/// not to wait for. Clones share that.
#[derive(Debug, Clone)]
pub struct Statuses {
    client: Client,
    fed: FedId,
    started: Instant,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The clouds that missed the grace period, and have not answered since.
    silent: BTreeSet<CloudId>,
    /// The state of the rate limit, for the candidates that wrote in the last seconds.
    full_at: BTreeMap<(Role, Option<String>), Millis>,
}

/// A verified status.
#[derive(Debug, Clone, serde::Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schemas", schema(as = CandidateStatus))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// The name under which it was published.
    pub candidate: String,
    /// The JSON, as it was published.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub status: Box<RawValue>,
    /// A number that grows with each status of this candidate.
    pub version: u64,
    /// The lifetime with which it was published, in milliseconds.
    pub ttl_ms: u32,
    /// The candidate's fencing token, if it published as the role's holder.
    pub fencing_token: Option<u64>,
}

/// The statuses of a role.
#[derive(Debug, Clone, serde::Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schemas", schema(as = CandidateStatuses))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusList {
    /// Those that have not expired, sorted by candidate.
    pub statuses: Vec<Status>,
    /// The latest one with the highest fencing token, even if it has expired or was withdrawn.
    pub last_holder: Option<Status>,
}

impl Statuses {
    /// `fed` is the federation id, from the genesis in the context's trust bundle.
    pub fn new(client: Client, fed: FedId) -> Self {
        Self { client, fed, started: Instant::now(), shared: Arc::default() }
    }

    /// A clone with another retry policy.
    #[must_use]
    pub fn with_patience(&self, patience: Patience) -> Self {
        Self { client: self.client.with_patience(patience), ..self.clone() }
    }

    /// Publishes JSON text for `ttl`, and returns its version once a quorum of clouds has it. The role's holder passes its
    /// `fencing_token`, which also makes this [`StatusList::last_holder`].
    pub async fn publish(
        &self,
        author: &Author,
        role: &Role,
        candidate: &str,
        json: &str,
        ttl: Duration,
        fencing_token: Option<u64>,
    ) -> Result<u64, Error> {
        let (status, ttl_ms) = (Some(json.to_owned()), u32::try_from(ttl.as_millis()).unwrap_or(u32::MAX));
        self.write(author, role, Update { status, ttl_ms, fencing_token, ..unsigned(author, Some(candidate)) }).await
    }

    /// Withdraws a candidate's status, if it has one. The last holder's status remains.
    pub async fn withdraw(&self, author: &Author, role: &Role, candidate: &str) -> Result<u64, Error> {
        self.write(author, role, unsigned(author, Some(candidate))).await
    }

    /// Removes all statuses of a role, including the last holder's.
    pub async fn remove_all(&self, author: &Author, role: &Role) -> Result<u64, Error> {
        self.write(author, role, unsigned(author, None)).await
    }

    /// Reads a role's statuses from at least a quorum of clouds.
    pub async fn list(&self, role: &Role) -> Result<StatusList, Error> {
        let answers = self.ask_all(&call(Method::GET, role, &["statuses"])).await?;
        let lists = self.verify(role, answers).await?;
        let merged = statuses::merge(&lists, |clouds| self.client.is_quorum(clouds));
        self.repair(role, &lists, &merged);
        Ok(StatusList {
            statuses: merged.iter().filter(|entry| !entry.expired).filter_map(|entry| status(&entry.update)).collect(),
            last_holder: statuses::last_holder(merged.iter().map(|entry| &entry.update)).and_then(status),
        })
    }

    /// The clock is only a first guess at the version: if an earlier write has a higher one, a second round exceeds it.
    async fn write(&self, author: &Author, role: &Role, mut update: Update) -> Result<u64, Error> {
        let admitted = update.check().and_then(|()| self.count_write(role, &update));
        admitted.map_err(|rejection| Error::Refused(problem(rejection.code(), rejection.to_string())))?;
        let answers = self.sign_and_send(author, role, &mut update).await?;
        let lists = self.verify(role, answers).await.map_err(Error::after_a_lost_attempt)?;
        let others = lists.iter().flat_map(|(_, list)| list).map(|entry| &entry.update);
        let highest = others.filter(|other| other.outranks(&update)).map(|other| other.version).max();
        if let Some(highest) = highest {
            update.version = highest + 1;
            self.sign_and_send(author, role, &mut update).await.map_err(Error::after_a_lost_attempt)?;
        }
        Ok(update.version)
    }

    fn count_write(&self, role: &Role, update: &Update) -> Result<(), Rejection> {
        let (mut shared, now) = (lock(&self.shared), Millis(self.started.elapsed().as_millis() as u64));
        shared.full_at.retain(|_, full_at| now < *full_at);
        let full_at = shared.full_at.entry((role.clone(), update.candidate.clone())).or_default();
        *full_at = PUBLISHER_RATE.admit(*full_at, now)?;
        Ok(())
    }

    async fn sign_and_send(
        &self,
        author: &Author,
        role: &Role,
        update: &mut Update,
    ) -> Result<Vec<Unverified<StatusEntries>>, Error> {
        update.signature = author.key.try_sign(&update.message(&self.fed, &role.0, &role.1))?;
        self.ask_all(&post(role, &Entry { update: update.clone(), expired: false })).await
    }

    /// Keeps the entries that are signed by a key that, according to a quorum, may publish.
    async fn verify(&self, role: &Role, answers: Vec<Unverified<StatusEntries>>) -> Result<Lists, Error> {
        let mut lists = Lists::new();
        let mut listed_by = BTreeMap::<PublicKey, BTreeSet<CloudId>>::new();
        for answer in answers {
            let cloud = answer.cloud().clone();
            let mut list =
                answer.believe("signatures are verified here, and a quorum decides on keys and expiry").entries;
            list.truncate(MAX_ENTRIES);
            list.retain(|it| it.update.check().is_ok() && it.update.is_signed(&self.fed, &role.0, &role.1));
            for entry in &list {
                listed_by.entry(entry.update.key).or_default().insert(cloud.clone());
            }
            lists.push((cloud, list));
        }
        listed_by.retain(|_, clouds| !self.client.is_quorum(&*clouds));
        let checks = Vec::from_iter(listed_by.keys().map(|key| self.may_publish(role, *key)));
        let allowed = try_join_all(checks).await?;
        for (key, _) in listed_by.keys().zip(allowed).filter(|(_, is_allowed)| !is_allowed) {
            lists.iter_mut().for_each(|(_, list)| list.retain(|entry| entry.update.key != *key));
        }
        Ok(lists)
    }

    async fn may_publish(&self, role: &Role, key: PublicKey) -> Result<bool, Error> {
        let call = &call(Method::GET, role, &["publishers", &key.to_string()]);
        let read = |cloud: OneCloud| async move { cloud.json::<StatusPublisher>(call).await };
        Ok(self.client.quorum("who may publish a status", read).await?.may_publish)
    }

    /// Read repair: sends each cloud what it has missed or lost, in the background. A viewer's attempt is refused.
    fn repair(&self, role: &Role, lists: &Lists, merged: &[Entry]) {
        for (cloud, list) in lists {
            for entry in merged.iter().filter(|entry| list.iter().all(|known| known.update != entry.update)) {
                tokio::spawn(self.clone().send(cloud.clone(), post(role, entry)));
            }
        }
    }

    /// Asks every cloud until a quorum has answered, and then waits briefly for the rest. The first two could be a lying
    /// cloud and one that has missed a status.
    async fn ask_all(&self, call: &Call) -> Result<Vec<Unverified<StatusEntries>>, Error> {
        let (client, patience) = (&self.client, self.client.patience());
        let mut latest = BTreeMap::<CloudId, Option<Reply<StatusEntries>>>::new();
        let mut asked = FuturesUnordered::new();
        for cloud in client.clouds() {
            latest.insert(cloud.name.clone(), None);
            asked.push(self.ask(cloud.name.clone(), call, Duration::ZERO));
        }
        let (mut deadline, mut answers) = (patience.total.map(|total| Instant::now() + total), Vec::new());
        let (mut has_quorum, is_write) = (false, call.method != Method::GET);
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, asked.next()).await.ok().flatten(),
                None => asked.next().await,
            };
            let Some((cloud, reply)) = next else { break };
            match &reply {
                Ok(answer) => answers.push(answer.clone()),
                Err(_) if patience.again && !has_quorum => asked.push(self.ask(cloud.clone(), call, PAUSE)),
                Err(_) => {}
            }
            latest.insert(cloud, Some(reply));
            let errors = Vec::from_iter(latest.values().flatten().filter_map(|reply| reply.as_ref().err().cloned()));
            if let Some(refusal) = client.refusal_among(&errors) {
                return Err(if is_write && !answers.is_empty() { refusal.after_a_lost_attempt() } else { refusal });
            }
            has_quorum = client.is_quorum(answers.iter().map(Unverified::cloud));
            if has_quorum {
                if latest.iter().all(|(cloud, reply)| reply.is_some() || lock(&self.shared).silent.contains(cloud)) {
                    return Ok(answers);
                }
                deadline = deadline.into_iter().chain([Instant::now() + GRACE]).min();
            }
        }
        if has_quorum {
            lock(&self.shared).silent.extend(latest.into_iter().filter(|(_, it)| it.is_none()).map(|(cloud, _)| cloud));
            return Ok(answers);
        }
        let error = Undecided(Vec::from_iter(latest)).error("the role's statuses", |_| "it answered");
        Err(if is_write { error.after_a_lost_attempt() } else { error })
    }

    /// The request is a task of its own, so that a slow cloud still gets a write after the call has returned.
    async fn ask(&self, cloud: CloudId, call: &Call, pause: Duration) -> (CloudId, Reply<StatusEntries>) {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let sent = tokio::spawn(self.clone().send(cloud.clone(), call.clone())).await;
        (cloud, sent.unwrap_or_else(|error| Err(Error::OutcomeUnknown(error.to_string()).into())))
    }

    async fn send(self, cloud: CloudId, call: Call) -> Reply<StatusEntries> {
        let answer = self.client.only(&cloud).with_patience(Patience::once(ATTEMPT_TIMEOUT)).json(&call).await?;
        lock(&self.shared).silent.remove(&cloud);
        Ok(answer)
    }
}

/// A withdrawal, or without a candidate a removal, before it is signed.
fn unsigned(author: &Author, candidate: Option<&str>) -> Update {
    Update {
        candidate: candidate.map(str::to_owned),
        version: clock::now().0,
        status: None,
        ttl_ms: 0,
        fencing_token: None,
        key: author.public(),
        signature: Signature([0; 64]),
    }
}

fn status(update: &Update) -> Option<Status> {
    let Update { candidate, version, status, ttl_ms, fencing_token, .. } = update.clone();
    Some(Status { candidate: candidate?, status: RawValue::from_string(status?).ok()?, version, ttl_ms, fencing_token })
}

fn call(method: Method, (tenant, role): &Role, rest: &[&str]) -> Call {
    let path = ["v1", "tenants", tenant.as_str(), "roles", role.as_str()];
    Call::new(method, &[&path[..], rest].concat()).attempt_timeout(NODE_TIMEOUT)
}

fn post(role: &Role, entry: &Entry) -> Call {
    call(Method::POST, role, &["statuses"]).json(entry)
}
