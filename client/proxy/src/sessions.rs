//! Named sessions: tenures that a program identifies by its candidate's name, so that they survive its restart and the proxy's.
//! Nothing renews them in the background. Each call asks the clouds for the duration that the program names.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::lock;
use crate::request::{self, Body, Nothing, Params, Search};
use crate::roles::{DEFAULT_WAIT, MAX_SESSIONS, Released, Tenure, not_free};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::leases::{RoleState, Session, SessionError, candidate_name};
use tercet::tell;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::{Grant, MIN_DURATION_MS};
use tercet_core::rejection::Code;
use tokio::sync::{OwnedMappedMutexGuard, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use utoipa::{OpenApi, ToSchema};

/// How long a refusal waits for its explanation. It is short, because the caller's time may be up already.
const EXPLAIN_TIMEOUT: Duration = Duration::from_millis(300);

pub type SessionName = (TenantId, LeaseId, HolderId);
/// The same with the candidate's name as the program wrote it.
type Path = (TenantId, LeaseId, String);
/// Calls for one session take turns. The first one opens it.
type Slot = Arc<tokio::sync::Mutex<Option<Session>>>;
pub type Turn = OwnedMappedMutexGuard<Option<Session>, Session>;

/// The right to act for `valid_for`, counted from before the call.
pub struct Granted {
    pub grant: Grant,
    pub valid_for: Duration,
    pub lease: Duration,
}

pub struct Sessions {
    cluster: Arc<Cluster>,
    folder: PathBuf,
    slots: Mutex<BTreeMap<SessionName, Slot>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = WantedTenure)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Wanted {
    duration_ms: Option<u64>,
    wait_ms: Option<u64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = SessionRelease)]
#[serde(deny_unknown_fields)]
struct Release {
    /// The latest grant that the program knows, so that a delayed request cannot end a later one.
    grant: Option<String>,
}

#[derive(OpenApi)]
#[openapi(paths(acquire, renew, release))]
pub struct Described;

pub fn routes(sessions: &Arc<Sessions>) -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/acquire", post(acquire))
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/renew", post(renew))
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/release", post(release))
        .with_state(sessions.clone())
}

impl From<SessionError> for Failure {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::Clouds(error) => error.into(),
            error => Self::new(Code::Internal, format!("{error}; `tercet proxy --sessions` names its folder")),
        }
    }
}

impl Wanted {
    fn read(body: &Body) -> Result<(Option<Duration>, Instant), Failure> {
        let Self { duration_ms, wait_ms } = body.parse()?;
        if duration_ms.is_some_and(|ms| ms < u64::from(MIN_DURATION_MS)) {
            return Err(Failure::invalid(format!("durationMs must be at least {MIN_DURATION_MS}")));
        }
        Ok((duration_ms.map(Duration::from_millis), Instant::now() + request::wait(wait_ms, DEFAULT_WAIT)))
    }
}

impl Sessions {
    pub(crate) fn new(cluster: &Arc<Cluster>, folder: PathBuf) -> Arc<Self> {
        Arc::new(Self { cluster: cluster.clone(), folder, slots: Mutex::default() })
    }

    /// Renews the role if the session holds it, and otherwise campaigns. The default duration is the role's lease.
    pub async fn acquire(
        &self,
        name: &SessionName,
        duration: Option<Duration>,
        deadline: Instant,
    ) -> Result<Granted, Failure> {
        let mut session = self.turn(name, deadline).await?;
        let ((tenant, role, candidate), lease) = (name, session.lease());
        let duration = duration.unwrap_or(lease);
        if duration > lease {
            let (asked, most) = (duration.as_millis(), lease.as_millis());
            return Err(Failure::invalid(format!(
                "durationMs is {asked}, but the lease of role {tenant}/{role} is {most} ms; ask for less"
            )));
        }
        let (is_new, cluster) = (session.left().is_zero(), self.cluster.clone());
        // A task of its own, because votes must be given back even if the program hangs up.
        let won = tokio::spawn(async move {
            tokio::select! {
                biased;
                () = cluster.drain.stopping(), if is_new => {}
                won = session.acquire(duration, deadline - Instant::now()) => return won,
            }
            session.release().await.map(|_| None)
        });
        let Some(grant) = won.await.map_err(|error| Failure::new(Code::Internal, error))?? else {
            self.cluster.drain.admit()?;
            return Err(match timeout(EXPLAIN_TIMEOUT, RoleState::explain(&self.cluster.client, tenant, role)).await {
                Ok(Ok((state, why))) => not_free(state, &why),
                _ => Failure::new(Code::LeaseHeld, format!("role {tenant}/{role} is not free; ask again"))
                    .titled("The role is not free"),
            });
        };
        if is_new {
            tell!("{candidate} holds {tenant}/{role} with fencing token {}", grant.claim.token);
        }
        Ok(self.track(name, Granted { grant, valid_for: duration, lease }))
    }

    /// Renews the role for `duration`, or for its lease if that is shorter. It never campaigns.
    pub async fn renew(
        &self,
        name: &SessionName,
        duration: Option<Duration>,
        deadline: Instant,
    ) -> Result<Granted, Failure> {
        let mut session = self.turn(name, deadline).await?;
        let ((tenant, role, _), lease) = (name, session.lease());
        let duration = duration.unwrap_or(lease).min(lease);
        let Some(grant) = session.renew(duration, deadline - Instant::now()).await? else {
            let detail = format!("this session does not hold role {tenant}/{role}; stop acting, and acquire it again");
            return Err(Failure::new(Code::StaleToken, detail));
        };
        Ok(self.track(name, Granted { grant, valid_for: duration, lease }))
    }

    /// Releases the role, unless the session has a later grant than `known`. Returns whether it did.
    pub async fn release(&self, name: &SessionName, known: Option<&Grant>) -> Result<bool, Failure> {
        let mut session = self.turn(name, Instant::now() + DEFAULT_WAIT).await?;
        let is_outdated = known.zip(session.grant()).is_some_and(|(known, latest)| known.claim != latest.claim);
        let released = !is_outdated && session.release().await?;
        if released {
            self.cluster.drain.finish(&key(name));
            tell!("{} no longer holds {}/{}: the program released it", name.2, name.0, name.1);
        }
        Ok(released)
    }

    /// A stopping proxy waits only half of a grant for the next call, so that the next proxy can still continue the tenure.
    fn track(&self, name: &SessionName, granted: Granted) -> Granted {
        self.cluster.drain.track(&key(name), granted.valid_for / 2);
        granted
    }

    fn slot(&self, name: &SessionName) -> Result<Slot, Failure> {
        let mut slots = lock(&self.slots);
        if !slots.contains_key(name) {
            // Each open session has an open file, so those that hold nothing are closed before they become many.
            if slots.len() >= MAX_SESSIONS / 8 {
                let is_idle =
                    |slot: &Slot| slot.try_lock().is_ok_and(|it| it.as_ref().is_none_or(|it| it.left().is_zero()));
                slots.retain(|_, slot| Arc::strong_count(slot) > 1 || !is_idle(slot));
            }
            if slots.len() >= MAX_SESSIONS {
                return Err(Failure::new(
                    Code::Overloaded,
                    format!("a proxy has at most {MAX_SESSIONS} named sessions"),
                ));
            }
        }
        Ok(slots.entry(name.clone()).or_default().clone())
    }

    /// Opens the session, and waits for earlier calls to end.
    pub async fn turn(&self, name: &SessionName, deadline: Instant) -> Result<Turn, Failure> {
        let (tenant, role, candidate) = name;
        let busy = |_| {
            Failure::new(
                Code::NoLeader,
                format!("an earlier call for {candidate} still waits for the clouds; ask again"),
            )
        };
        let mut slot = timeout_at(deadline, self.slot(name)?.lock_owned()).await.map_err(busy)?;
        let session = match slot.take() {
            Some(session) => session,
            None => {
                let (client, trust) = (self.cluster.client.clone(), Arc::unwrap_or_clone(self.cluster.trust()));
                let path = self.folder.join(key(name));
                let opened =
                    timeout_at(deadline, Session::open(client, trust, (tenant, role), candidate.clone(), &path)).await;
                opened.map_err(|_| {
                    Failure::new(Code::NoLeader, format!("too few clouds answer for role {tenant}/{role}"))
                })??
            }
        };
        Ok(OwnedMutexGuard::map(slot, |slot| slot.insert(session)))
    }
}

fn key((tenant, role, candidate): &SessionName) -> String {
    format!("{tenant}.{role}.{candidate}")
}

/// Renews a named session's role, or campaigns for it.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/acquire",
    request_body = Wanted,
    responses((status = 200, body = Tenure)),
)]
async fn acquire(
    State(sessions): State<Arc<Sessions>>,
    Params((tenant, role, candidate)): Params<Path>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let (name, (duration, deadline)) = ((tenant, role, candidate_name(&candidate)?), Wanted::read(&body)?);
    let Granted { grant, valid_for, lease } = sessions.acquire(&name, duration, deadline).await?;
    Ok(Proof::Quorum.json(Tenure::new(&candidate, &grant, valid_for, lease)))
}

/// Renews a named session's role at the clouds.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/renew",
    request_body = Wanted,
    responses((status = 200, body = Tenure)),
)]
async fn renew(
    State(sessions): State<Arc<Sessions>>,
    Params((tenant, role, candidate)): Params<Path>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let (name, (duration, deadline)) = ((tenant, role, candidate_name(&candidate)?), Wanted::read(&body)?);
    let Granted { grant, valid_for, lease } = sessions.renew(&name, duration, deadline).await?;
    Ok(Proof::Quorum.json(Tenure::new(&candidate, &grant, valid_for, lease)))
}

/// Gives a named session's role up.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/release",
    request_body = Release,
    responses((status = 200, body = Released)),
)]
async fn release(
    State(sessions): State<Arc<Sessions>>,
    Params((tenant, role, candidate)): Params<Path>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let Release { grant } = body.parse()?;
    let known = grant.as_deref().map(Grant::from_text).transpose().map_err(Failure::invalid)?;
    let released = sessions.release(&(tenant, role, candidate_name(&candidate)?), known.as_ref()).await?;
    Ok(Proof::No.json(Released { released }))
}
