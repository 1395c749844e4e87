//! Maps leases to the proxy's named sessions. A client acts after every successful write that names it, and never learns how long
//! its grant lasts. So each such write asks the clouds anew, and succeeds only if the grant covers `leaseDurationSeconds`.
//!
//! A read decides nothing: it only tells a client when a write is worth trying.

use crate::lease::{Lease, Spec};
use crate::status::{Reason, Status};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::leases::{RoleState, boottime, candidate_name};
use tercet::statuses::{Role, Statuses};
use tercet::{Client, clock, lock, tell};
use tercet_core::ids::HolderId;
use tercet_core::time::WallMillis;
use tercet_proxy::adapter::{Cluster, Failure, Sessions};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The most leases that one proxy serves at a time.
const MAX_LEASES: usize = 1024;
/// A grant counts from before the votes, and a client from the answer. So a claim is this much longer, if the role allows it.
const VOTE_MARGIN: Duration = Duration::from_secs(2);
/// With a role that allows no longer claim, the votes may take this fraction of the duration. client-go's defaults leave a fifth unused.
const VOTE_DIVISOR: u32 = 10;
/// How long a request waits for the clouds. client-go gives up after 5 s.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// A renewal waits for this fraction of its remaining grant, but at least for `MIN_WAIT`. Python's client has no timeout, and
/// leads until it gets an answer.
const WAIT_DIVISOR: u32 = 4;
const MIN_WAIT: Duration = Duration::from_millis(500);
/// How long the leader's release may take. A client-go leader that cannot renew releases first, and stops acting only after the answer.
const RELEASE_WAIT: Duration = Duration::from_millis(250);
/// How long the first write of a tenure waits for `leaseTransitions`. The clouds count a tenure once they are shown its grant.
const COUNT_WAIT: Duration = Duration::from_millis(250);
/// The pauses before the reads of that count.
const COUNT_PAUSES: [Duration; 3] = [Duration::from_millis(20), Duration::from_millis(80), Duration::from_millis(400)];
/// How long a read waits for the holder's status.
const STATUS_WAIT: Duration = Duration::from_secs(1);
/// The last holder's status stays readable after it has expired.
const STATUS_TTL: Duration = Duration::from_secs(1);
/// The `resourceVersion` of a lease without a holder.
const FREE_VERSION: &str = "0";

pub struct Elections {
    cluster: Arc<Cluster>,
    sessions: Arc<Sessions>,
    statuses: Statuses,
    elections: Mutex<BTreeMap<Role, Arc<Election>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Create,
    Update,
}

/// The state of a lease.
#[derive(Clone)]
pub struct Record {
    pub resource_version: String,
    pub spec: Spec,
}

/// What this proxy knows about one role.
#[derive(Default)]
struct Election {
    /// Writes take turns, so that a release cannot end a renewal that is being answered.
    writing: Arc<tokio::sync::Mutex<()>>,
    renewal: Mutex<Option<Renewal>>,
    /// The latest tenure that this proxy has published or read.
    published: Mutex<Option<Tenure>>,
    /// The fencing token of the latest tenure of this proxy's clients that the clouds have counted, and their count.
    counted: Mutex<Option<(u64, i32)>>,
}

/// A role as a quorum of clouds sees it.
struct Seen {
    state: RoleState,
    lease: Duration,
    transitions: Option<i32>,
}

/// The latest grant to a client of this proxy.
#[derive(Clone)]
struct Renewal {
    holder: HolderId,
    tenure: Tenure,
    record: Record,
    /// The end of the grant, by [`boottime`].
    until: Duration,
}

/// The holder's status, which tells other proxies what the votes do not. The votes have a long identity only in shortened form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Tenure {
    holder_identity: String,
    lease_duration_seconds: i32,
    acquired_at_ms: WallMillis,
    fencing_token: u64,
}

impl Elections {
    pub fn new(cluster: Arc<Cluster>, sessions: Arc<Sessions>) -> Self {
        let statuses = Statuses::new(Client::clone(&cluster.client), cluster.trust().genesis.fed_id());
        Self { cluster, sessions, statuses, elections: Mutex::default() }
    }

    /// Reads a lease from this proxy's unexpired grant, or else from a quorum of clouds.
    pub async fn read(&self, role: &Role) -> Result<Record, Status> {
        let election = self.election(role)?;
        if let Some(renewal) = election.held() {
            return Ok(renewal.record.with_transitions(election.transitions(renewal.tenure.fencing_token)));
        }
        let Seen { state, lease, transitions } = self.state(role, Instant::now() + MAX_WAIT).await?;
        let RoleState::Held(holder, token) = state else { return Ok(Record::free().with_transitions(transitions)) };
        let spec = match self.tenure(role, &election, &holder, token).await {
            Some(tenure) => tenure.spec(),
            None => Spec {
                holder_identity: Some(holder.to_string()),
                lease_duration_seconds: i32::try_from(lease.as_millis().div_ceil(1000)).ok(),
                renew_time: micro_time(clock::now()),
                ..Spec::default()
            },
        };
        Ok(Record { resource_version: token.to_string(), spec }.with_transitions(transitions))
    }

    /// Acquires or renews the role for the lease's holder, or releases it if the lease names none.
    pub async fn write(&self, role: &Role, lease: &Lease, verb: Verb) -> Result<Record, Status> {
        let (wanted, election) = (Wanted::of(&lease.spec)?, self.election(role)?);
        let wait = election.held().map_or(MAX_WAIT, |held| (held.left() / WAIT_DIVISOR).clamp(MIN_WAIT, MAX_WAIT));
        let is_latest = |it: &Renewal| it.record.resource_version == lease.metadata.resource_version;
        let is_leaders_release = wanted.is_none() && lock(&election.renewal).as_ref().is_some_and(is_latest);
        let deadline = Instant::now() + if is_leaders_release { RELEASE_WAIT } else { wait };
        let turn = timeout_at(deadline, election.writing.clone().lock_owned()).await.map_err(|_| too_slow(role))?;
        match (wanted, election.held()) {
            (_, Some(held)) if verb == Verb::Create => Err(held_by(role, &held.holder)),
            (Some(wanted), Some(held)) if wanted.holder != held.holder => Err(held_by(role, &held.holder)),
            (Some(wanted), _) => self.hold(role, &election, wanted, deadline).await,
            // A release names nobody, so only its version shows that it is about the latest renewal.
            (None, Some(held)) if lease.metadata.resource_version != held.record.resource_version => {
                Err(Reason::Conflict.with("a release needs the lease's latest resourceVersion; read the lease again"))
            }
            (None, Some(held)) => {
                *lock(&election.renewal) = None;
                let (sessions, session) = (self.sessions.clone(), (role.0.clone(), role.1.clone(), held.holder));
                // The client has given up the role, whether or not the clouds hear of it. The next write waits for this task.
                let releasing = tokio::spawn(async move {
                    let _turn = turn;
                    if let Err(Failure(problem)) = sessions.release(&session, None).await {
                        tell!("cannot release role {}/{}, so it will expire: {problem}", session.0, session.1);
                    }
                });
                let _ = timeout_at(deadline, releasing).await;
                Ok(Record::free().with_transitions(election.transitions(held.tenure.fencing_token)))
            }
            (None, None) => match self.state(role, deadline).await? {
                Seen { state: RoleState::Held(holder, _), .. } => Err(held_by(role, &holder)),
                Seen { transitions, .. } => Ok(Record::free().with_transitions(transitions)),
            },
        }
    }

    async fn hold(
        &self,
        role: &Role,
        election: &Arc<Election>,
        wanted: Wanted,
        deadline: Instant,
    ) -> Result<Record, Status> {
        let Wanted { identity, holder, seconds } = wanted;
        let session = (role.0.clone(), role.1.clone(), holder.clone());
        let duration = Duration::from_secs(seconds.unsigned_abs().into());
        let lease = self.sessions.turn(&session, deadline).await?.lease();
        if lease < duration {
            let ((tenant, name), lease_ms) = (role, lease.as_millis());
            return Err(Reason::Invalid.with(format!(
                "role {tenant}/{name} is too short: its lease is {lease_ms} ms, and spec.leaseDurationSeconds is {seconds}. \
                 Lower the program's lease duration, or give it another lease name whose role has a longer lease"
            )));
        }
        let claimed = lease.min(duration + VOTE_MARGIN);
        let claim = self.sessions.acquire(&session, Some(claimed), deadline).await?.grant.claim;
        let until = boottime() + self.sessions.turn(&session, deadline).await?.left();
        let earlier =
            lock(&election.renewal).clone().map(|it| it.tenure).into_iter().chain(lock(&election.published).clone());
        let acquired_at = earlier.filter(|it| it.is_of(&holder, claim.token)).map(|it| it.acquired_at_ms).min();
        let tenure = Tenure {
            holder_identity: identity,
            lease_duration_seconds: seconds,
            acquired_at_ms: acquired_at.unwrap_or_else(clock::now),
            fencing_token: claim.token,
        };
        self.publish(role, election, &holder, &tenure);
        let record = Record { resource_version: format!("{}.{}", claim.token, claim.renewal), spec: tenure.spec() };
        let before = lock(&election.renewal).replace(Renewal { holder, tenure, record: record.clone(), until });
        let needed = duration.min(lease - duration / VOTE_DIVISOR);
        if election.transitions(claim.token).is_none() {
            let counting = tokio::spawn(count(self.cluster.clone(), role.clone(), election.clone(), claim.token));
            if before.is_none_or(|it| it.tenure.fencing_token != claim.token) {
                let spare = until.saturating_sub(boottime() + needed);
                let _ = timeout(COUNT_WAIT.min(spare / 2), counting).await;
            }
        }
        let record = record.with_transitions(election.transitions(claim.token));
        // A grant that came too late is kept, so the client's next attempt is a quick renewal.
        if boottime() + needed <= until { Ok(record) } else { Err(too_slow(role)) }
    }

    /// Publishes a new tenure in the background, because the election does not depend on it.
    fn publish(&self, role: &Role, election: &Arc<Election>, holder: &HolderId, tenure: &Tenure) {
        if lock(&election.published).replace(tenure.clone()).as_ref() == Some(tenure) {
            return;
        }
        let (statuses, author, election) = (self.statuses.clone(), self.cluster.author(), election.clone());
        let (role, holder, json, token) =
            (role.clone(), holder.clone(), json!(tenure).to_string(), tenure.fencing_token);
        tokio::spawn(async move {
            let published: Result<u64, Failure> =
                async { Ok(statuses.publish(&author?, &role, holder.as_str(), &json, STATUS_TTL, Some(token)).await?) }
                    .await;
            match published {
                Ok(_) => {}
                // The next renewal tries again.
                Err(Failure(problem)) if problem.retryable => *lock(&election.published) = None,
                Err(Failure(problem)) => tell!("cannot publish the status of {holder} for other proxies: {problem}"),
            }
        });
    }

    /// The status of this tenure, if its holder has published one.
    async fn tenure(&self, role: &Role, election: &Election, holder: &HolderId, token: u64) -> Option<Tenure> {
        let known = lock(&election.published).clone().filter(|it| it.is_of(holder, token));
        if known.is_some() {
            return known;
        }
        let last = timeout(STATUS_WAIT, self.statuses.list(role)).await.ok()?.ok()?.last_holder?;
        let tenure = serde_json::from_str::<Tenure>(last.status.get()).ok().filter(|it| it.is_of(holder, token))?;
        *lock(&election.published) = Some(tenure.clone());
        Some(tenure)
    }

    async fn state(&self, role: &Role, deadline: Instant) -> Result<Seen, Status> {
        let client = &self.cluster.client;
        let read = timeout_at(deadline, RoleState::read_with_views(client, &role.0, &role.1)).await;
        let (state, lease, views) = read.map_err(|_| too_slow(role))?.map_err(Failure::from)?;
        Ok(Seen { state, lease, transitions: views.transitions(client.clouds().len(), None).map(int32) })
    }

    fn election(&self, role: &Role) -> Result<Arc<Election>, Status> {
        let mut elections = lock(&self.elections);
        if elections.len() >= MAX_LEASES && !elections.contains_key(role) {
            elections.retain(|_, election| Arc::strong_count(election) > 1 || election.held().is_some());
            if elections.len() >= MAX_LEASES {
                return Err(
                    Reason::TooManyRequests.with(format!("a proxy serves at most {MAX_LEASES} leases at a time"))
                );
            }
        }
        Ok(elections.entry(role.clone()).or_default().clone())
    }
}

/// Reads the count that includes this tenure. If that fails, the next renewal tries again.
async fn count(cluster: Arc<Cluster>, role: Role, election: Arc<Election>, token: u64) {
    for pause in COUNT_PAUSES {
        sleep(pause).await;
        let read = timeout(MAX_WAIT, RoleState::read_with_views(&cluster.client, &role.0, &role.1)).await;
        let Ok(Ok((.., views))) = read else { return };
        if let Some(count) = views.transitions(cluster.client.clouds().len(), Some(token)) {
            *lock(&election.counted) = Some((token, int32(count)));
            return;
        }
    }
}

fn int32(count: u64) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// A validated request to hold a lease.
struct Wanted {
    identity: String,
    holder: HolderId,
    seconds: i32,
}

impl Wanted {
    /// Returns `None` for a release.
    fn of(spec: &Spec) -> Result<Option<Self>, Status> {
        let Some(identity) = spec.holder_identity.clone().filter(|it| !it.is_empty()) else { return Ok(None) };
        let holder =
            candidate_name(&identity).map_err(|why| Reason::Invalid.with(format!("spec.holderIdentity: {why}")))?;
        match spec.lease_duration_seconds {
            Some(seconds @ 1..) => Ok(Some(Self { identity, holder, seconds })),
            _ => Err(Reason::Invalid.with("spec.leaseDurationSeconds must be greater than 0")),
        }
    }
}

impl Record {
    fn free() -> Self {
        Self { resource_version: FREE_VERSION.into(), spec: Spec::default() }
    }

    fn with_transitions(mut self, count: Option<i32>) -> Self {
        self.spec.lease_transitions = count;
        self
    }
}

impl Election {
    fn transitions(&self, token: u64) -> Option<i32> {
        lock(&self.counted).filter(|(counted, _)| *counted == token).map(|(_, count)| count)
    }

    fn held(&self) -> Option<Renewal> {
        lock(&self.renewal).clone().filter(|renewal| !renewal.left().is_zero())
    }
}

impl Renewal {
    fn left(&self) -> Duration {
        self.until.saturating_sub(boottime())
    }
}

impl Tenure {
    fn is_of(&self, holder: &HolderId, token: u64) -> bool {
        self.fencing_token == token && candidate_name(&self.holder_identity).is_ok_and(|name| name == *holder)
    }

    /// The clouds have just confirmed the tenure, so `renewTime` is now. Clients take an unchanged one for expiry.
    fn spec(&self) -> Spec {
        Spec {
            holder_identity: Some(self.holder_identity.clone()),
            lease_duration_seconds: Some(self.lease_duration_seconds),
            acquire_time: micro_time(self.acquired_at_ms),
            renew_time: micro_time(clock::now()),
            lease_transitions: None,
        }
    }
}

/// Kubernetes' `MicroTime` has exactly six decimals.
fn micro_time(time: WallMillis) -> Option<String> {
    time.to_rfc3339().strip_suffix('Z').map(|time| format!("{time}000Z"))
}

fn held_by((tenant, name): &Role, holder: &HolderId) -> Status {
    Reason::Conflict.with(format!("{holder} holds role {tenant}/{name}"))
}

fn too_slow((tenant, name): &Role) -> Status {
    Reason::ServiceUnavailable.with(format!("too few clouds answered in time for role {tenant}/{name}; ask again"))
}
