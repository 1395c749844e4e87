//! Holds roles for programs. The proxy campaigns, verifies the votes and renews the lease, but only while the program keeps calling
//! `renew`: one lease after its last call, the role is released.
//!
//! Each answer says for how long the program may act, as a duration that the program counts from before its request, so no clock is
//! shared. That time never exceeds what is left of the lease, and the role is never released before it is over unless the program asks.

use crate::cluster::{Cluster, Proof};
use crate::drain::Drain;
use crate::error::Failure;
use crate::lock;
use crate::reads::relay;
use crate::request::{self, Body, Nothing, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::{get, post};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::http::Call;
use tercet::leases::{Candidate, Held, RoleState, Waiting, boottime, candidate_name};
use tercet::{loopback, tell};
use tercet_api::agents::LeaderAnswer;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::{ABANDONED, Grant};
use tercet_core::rejection::Code;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use utoipa::{IntoParams, OpenApi, ToSchema};

/// The most roles that one proxy holds.
pub const MAX_SESSIONS: usize = 1024;
/// How long `acquire` waits by default.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(5);
/// How long `watch` waits by default, and between two questions to the clouds.
const DEFAULT_WATCH: Duration = Duration::from_secs(30);
const WATCH_PAUSE: Duration = Duration::from_millis(200);
/// How long the last question of `watch` may outlast the wait.
const WATCH_OVERRUN: Duration = Duration::from_secs(3);
/// This fraction of the lease is not promised to the program, in case its clock runs slower.
const MARGIN_DIVISOR: u32 = 20;
/// How long a stopping proxy waits for the clouds to take a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

type Role = (TenantId, LeaseId);

pub struct Roles {
    cluster: Arc<Cluster>,
    /// By their random ids.
    sessions: Mutex<BTreeMap<String, Session>>,
}

/// One tenure of one program.
struct Session {
    role: Role,
    candidate: HolderId,
    idempotency_key: Option<String>,
    held: Held,
    /// The time of the program's last call.
    heard: Duration,
    /// The time by which every `validForMs` has passed, with its margin.
    promised: Duration,
}

/// The answer to `acquire` and `renew`.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenure {
    session: String,
    fencing_token: u64,
    valid_for_ms: u64,
    lease_ms: u64,
    /// The clouds' signed votes, for a resource that verifies them itself.
    grant: String,
}

#[derive(Serialize, ToSchema)]
pub struct Released {
    /// Whether the session held the role.
    pub released: bool,
}

impl Tenure {
    pub fn new(session: &str, grant: &Grant, valid_for: Duration, lease: Duration) -> Self {
        Self {
            session: session.to_owned(),
            fencing_token: grant.claim.token,
            valid_for_ms: valid_for.as_millis() as u64,
            lease_ms: lease.as_millis() as u64,
            grant: grant.to_text(),
        }
    }
}

#[derive(OpenApi)]
#[openapi(paths(leader, watch, acquire, renew, release))]
pub struct Described;

pub fn routes(roles: &Arc<Roles>) -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/roles/{name}", get(leader))
        .route("/v1/tenants/{tenant}/roles/{name}/watch", get(watch))
        .route("/v1/tenants/{tenant}/roles/{name}/acquire", post(acquire))
        .route("/v1/tenants/{tenant}/roles/{name}/renew", post(renew))
        .route("/v1/tenants/{tenant}/roles/{name}/release", post(release))
        .with_state(roles.clone())
}

impl Session {
    /// The time until the program counts as dead.
    fn expires_in(&self) -> Duration {
        (self.heard + self.held.duration()).saturating_sub(boottime())
    }

    /// Records a sign of life, unless it comes too late or the lease is lost.
    fn renew(&mut self, id: &str, drain: &Drain) -> Option<Tenure> {
        let grant = self.held.check().ok().filter(|_| !self.expires_in().is_zero())?;
        let lease = self.held.duration();
        let valid_for = self.held.left().min(lease).saturating_sub(lease / MARGIN_DIVISOR);
        self.heard = boottime();
        // A stopping proxy promises nothing beyond its grace period, so that it can release the role then.
        let most = drain.left().map_or(lease, |grace| grace.min(lease));
        self.promised = self.promised.max(self.heard + most);
        drain.track(id, lease + RELEASE_TIMEOUT);
        Some(Tenure::new(id, &grant, valid_for.min(most - most / MARGIN_DIVISOR), lease))
    }

    /// Returns the lease, for the caller to release.
    fn end(self, why: &str) -> Held {
        tell!("{} no longer holds {}/{}: {why}", self.candidate, self.role.0, self.role.1);
        self.held
    }
}

/// Tells who leads, as one cloud knows it.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/roles/{name}", responses((status = 200, body = LeaderAnswer)))]
async fn leader(
    State(roles): State<Arc<Roles>>,
    Params((tenant, name)): Params<Role>,
    _: Search<Nothing>,
) -> Result<Response, Failure> {
    relay(&roles.cluster, &Call::get(&["federation", "leader"]).query("tenant", tenant).query("lease", name)).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WatchSearch {
    /// From the last answer; 0 if nobody led. Without it, the answer comes at once.
    fencing_token: Option<u64>,
    wait_ms: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct Watched {
    /// `held`, `free` or `starting`.
    state: &'static str,
    #[schema(value_type = Option<String>)]
    leader: Option<HolderId>,
    fencing_token: u64,
    changed: bool,
    lease_ms: u64,
}

/// Waits until another holder leads, or nobody.
///
/// Answers once a quorum of clouds names another holder than the program knows of, or none, or when the time is up.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/watch",
    params(WatchSearch),
    responses((status = 200, body = Watched)),
)]
async fn watch(
    State(roles): State<Arc<Roles>>,
    Params((tenant, name)): Params<Role>,
    Search(search): Search<WatchSearch>,
) -> Result<Response, Failure> {
    let (client, deadline) = (&roles.cluster.client, Instant::now() + request::wait(search.wait_ms, DEFAULT_WATCH));
    loop {
        let read = timeout_at(deadline + WATCH_OVERRUN, RoleState::read(client, &tenant, &name)).await;
        let silent = |_| Failure::new(Code::NoLeader, format!("too few clouds say who holds role {tenant}/{name}"));
        let is_late = Instant::now() >= deadline || roles.cluster.drain.is_stopping();
        match read.map_err(silent)? {
            Ok((state, lease)) => {
                let (state, leader, token) = match state {
                    RoleState::Held(holder, token) => ("held", Some(holder), token),
                    RoleState::Free => ("free", None, 0),
                    RoleState::Starting => ("starting", None, 0),
                };
                let changed = search.fencing_token != Some(token);
                if is_late || changed {
                    let lease_ms = lease.as_millis() as u64;
                    return Ok(Proof::Quorum.json(Watched { state, leader, fencing_token: token, changed, lease_ms }));
                }
            }
            Err(tercet::Error::NoQuorum(_)) if !is_late && search.fencing_token.is_some() => {}
            Err(error) => return Err(error.into()),
        }
        sleep(WATCH_PAUSE).await;
    }
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Acquire {
    #[serde(deserialize_with = "host_name")]
    #[schema(value_type = String)]
    candidate: HolderId,
    wait_ms: Option<u64>,
}

fn host_name<'de, D: serde::Deserializer<'de>>(from: D) -> Result<HolderId, D::Error> {
    candidate_name(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// The refusal of a campaign that did not win although the clouds answer. `why` describes the state.
pub fn not_free(state: RoleState, why: &str) -> Failure {
    let failure = Failure::new(Code::LeaseHeld, format!("{why}; ask again"));
    match state {
        RoleState::Held(holder, _) => failure.with("state", "held").with("leader", holder),
        RoleState::Starting => failure.titled("The role is starting").with("state", "starting"),
        RoleState::Free => failure.titled("The election has not ended").with("state", "free"),
    }
}

/// Campaigns for a role.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/acquire",
    request_body = Acquire,
    responses((status = 200, body = Tenure)),
)]
async fn acquire(
    State(roles): State<Arc<Roles>>,
    Params(role): Params<Role>,
    _: Search<Nothing>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let asked: Acquire = body.parse()?;
    let key = headers.get("idempotency-key").map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
    if let Some(tenure) = roles.resume(&role, &asked.candidate, key.as_deref())? {
        return Ok(Proof::Quorum.json(tenure));
    }
    roles.cluster.drain.admit()?;
    // A task of its own, because votes must be given back even if the program hangs up.
    let (mut reply, answer) = oneshot::channel();
    tokio::spawn(async move {
        let won = roles.campaign(&role, &asked, reply.closed()).await;
        let _ = reply.send(won.and_then(|held| {
            let (heard, promised) = (boottime(), Duration::ZERO);
            roles.admit(Session { role, candidate: asked.candidate, idempotency_key: key, held, heard, promised })
        }));
    });
    Ok(Proof::Quorum.json(answer.await.map_err(|error| Failure::new(Code::Internal, error))??))
}

impl Roles {
    pub fn new(cluster: &Arc<Cluster>) -> Arc<Self> {
        Arc::new(Self { cluster: cluster.clone(), sessions: Mutex::default() })
    }

    /// Ends all sessions. A role whose program may still act is not released, and expires by itself.
    pub async fn release_all(&self) {
        let sessions = std::mem::take(&mut *lock(&self.sessions));
        let ended = sessions.into_values().filter(|session| session.promised <= boottime());
        let _ = timeout(RELEASE_TIMEOUT, join_all(ended.map(|it| it.end("the proxy stopped").release(None)))).await;
    }

    /// Finds the session of an `acquire` that is repeated because its answer was lost. Otherwise checks that there is room for a new one.
    fn resume(&self, role: &Role, candidate: &HolderId, key: Option<&str>) -> Result<Option<Tenure>, Failure> {
        let mut sessions = lock(&self.sessions);
        let is_full = sessions.len() >= MAX_SESSIONS;
        let same = sessions.iter_mut().find(|(_, session)| {
            key.is_some()
                && (&session.role, &session.candidate, session.idempotency_key.as_deref()) == (role, candidate, key)
        });
        match same.and_then(|(id, session)| session.renew(id, &self.cluster.drain)) {
            None if is_full => {
                Err(Failure::new(Code::Overloaded, format!("a proxy holds at most {MAX_SESSIONS} roles")))
            }
            tenure => Ok(tenure),
        }
    }

    async fn campaign(&self, role: &Role, asked: &Acquire, hung_up: impl Future<Output = ()>) -> Result<Held, Failure> {
        let (tenant, name) = role.clone();
        let (client, trust) = (self.cluster.client.clone(), self.cluster.trust());
        // Each campaign has a key of its own, so two programs with one candidate name never share a tenure.
        let candidate =
            Candidate::new(client, Arc::unwrap_or_clone(trust), tenant, name, asked.candidate.clone()).await?;
        tokio::select! {
            held = candidate.acquire(None) => return Ok(held?),
            () = sleep(request::wait(asked.wait_ms, DEFAULT_WAIT)) => {}
            () = hung_up => {}
            () = self.cluster.drain.stopping() => {}
        }
        candidate.withdraw().await;
        self.cluster.drain.admit()?;
        let (waiting, name) = (candidate.waiting().borrow().clone(), format!("role {}/{}", role.0, role.1));
        Err(match waiting {
            Waiting::Turn => {
                let (state, why) = RoleState::explain(&self.cluster.client, &role.0, &role.1).await?;
                not_free(state, &why)
            }
            Waiting::Frozen => Failure::new(Code::LeaseFrozen, format!("{name} is frozen; ask again")),
            Waiting::Clouds(why) if candidate.is_forbidden() => Failure::new(Code::Forbidden, why),
            Waiting::Clouds(why) => Failure::new(Code::NoLeader, format!("too few clouds vote on {name}: {why}")),
        })
    }

    fn admit(self: &Arc<Self>, mut session: Session) -> Result<Tenure, Failure> {
        let id = loopback::token();
        let too_slow = || Failure::new(Code::NoLeader, "the votes arrived after the lease had ended; ask again");
        let tenure = session.renew(&id, &self.cluster.drain).ok_or_else(too_slow)?;
        let (candidate, (tenant, name)) = (&session.candidate, &session.role);
        tell!("{candidate} holds {tenant}/{name} with fencing token {}", tenure.fencing_token);
        lock(&self.sessions).insert(id.clone(), session);
        tokio::spawn(self.clone().expire(id));
        Ok(tenure)
    }

    /// Releases the role once its program has been silent for a whole lease.
    async fn expire(self: Arc<Self>, id: String) {
        let expired = loop {
            let left = {
                let mut sessions = lock(&self.sessions);
                match sessions.get(&id).map(Session::expires_in) {
                    Some(left) if !left.is_zero() => left,
                    _ => break sessions.remove(&id),
                }
            };
            sleep(left).await;
        };
        if let Some(session) = expired {
            session.end(ABANDONED).abandon().await;
            self.cluster.drain.finish(&id);
        }
    }

    fn remove(&self, role: &Role, id: &str) -> Option<Session> {
        let mut sessions = lock(&self.sessions);
        sessions.get(id).filter(|session| session.role == *role)?;
        self.cluster.drain.finish(id);
        sessions.remove(id)
    }
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct OfSession {
    session: String,
}

/// Keeps a role.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/renew",
    request_body = OfSession,
    responses((status = 200, body = Tenure)),
)]
async fn renew(
    State(roles): State<Arc<Roles>>,
    Params(role): Params<Role>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let OfSession { session: id } = body.parse()?;
    let tenure = lock(&roles.sessions)
        .get_mut(&id)
        .filter(|it| it.role == role)
        .and_then(|it| it.renew(&id, &roles.cluster.drain));
    if let Some(tenure) = tenure {
        return Ok(Proof::Quorum.json(tenure));
    }
    // A loss is final, even if a late round of votes would still extend the lease.
    if let Some(session) = roles.remove(&role, &id) {
        tokio::spawn(session.end("the lease ended before it was renewed").abandon());
    }
    let detail = format!("this session does not hold role {}/{}; stop acting, and acquire it again", role.0, role.1);
    Err(Failure::new(Code::StaleToken, detail))
}

/// Gives a role up.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/release",
    request_body = OfSession,
    responses((status = 200, body = Released)),
)]
async fn release(
    State(roles): State<Arc<Roles>>,
    Params(role): Params<Role>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let OfSession { session: id } = body.parse()?;
    let session = roles.remove(&role, &id);
    let was_held = session.is_some();
    if let Some(session) = session {
        session.end("the program released it").release(None).await;
    }
    Ok(Proof::No.json(Released { released: was_held }))
}
