//! Named sessions: tenures that a program identifies by its candidate's name, so that they survive its restart and the proxy's.
//! Nothing renews them in the background. Each call asks the clouds for the duration that the program names.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::lock;
use crate::request::{self, Body, Nothing, Params, Search};
use crate::roles::{DEFAULT_WAIT, MAX_SESSIONS, Tenure};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::leases::{Session, SessionError};
use tercet::tell;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::{Grant, MIN_DURATION_MS};
use tercet_core::rejection::Code;
use tokio::sync::{OwnedMappedMutexGuard, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

type Name = (TenantId, LeaseId, HolderId);
/// Calls for one session take turns. The first one opens it.
type Slot = Arc<tokio::sync::Mutex<Option<Session>>>;
type Turn = OwnedMappedMutexGuard<Option<Session>, Session>;

struct Sessions {
    cluster: Arc<Cluster>,
    folder: PathBuf,
    slots: Mutex<BTreeMap<Name, Slot>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Wanted {
    duration_ms: Option<u64>,
    wait_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Release {
    /// The latest grant that the program knows, so that a delayed request cannot end a later one.
    grant: Option<String>,
}

pub fn routes(cluster: &Arc<Cluster>, folder: PathBuf) -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/acquire", post(acquire))
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/renew", post(renew))
        .route("/v1/tenants/{tenant}/roles/{name}/sessions/{candidate}/release", post(release))
        .with_state(Arc::new(Sessions { cluster: cluster.clone(), folder, slots: Mutex::default() }))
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
    fn slot(&self, name: &Name) -> Result<Slot, Failure> {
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

    async fn turn(&self, name: &Name, deadline: Instant) -> Result<Turn, Failure> {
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
                let path = self.folder.join(format!("{tenant}.{role}.{candidate}"));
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

async fn acquire(
    State(sessions): State<Arc<Sessions>>,
    Params(name): Params<Name>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let (duration, deadline) = Wanted::read(&body)?;
    let mut session = sessions.turn(&name, deadline).await?;
    let ((tenant, role, candidate), lease) = (name, session.lease());
    let duration = duration.unwrap_or(lease);
    if duration > lease {
        let (asked, most) = (duration.as_millis(), lease.as_millis());
        return Err(Failure::invalid(format!(
            "durationMs is {asked}, but the lease of role {tenant}/{role} is {most} ms; ask for less"
        )));
    }
    let is_new = session.left().is_zero();
    // A task of its own, because votes must be given back even if the program hangs up.
    let won = tokio::spawn(async move { session.acquire(duration, deadline - Instant::now()).await });
    let Some(grant) = won.await.map_err(|error| Failure::new(Code::Internal, error))?? else {
        return Err(Failure::new(Code::LeaseHeld, format!("role {tenant}/{role} is not free; ask again")));
    };
    if is_new {
        tell!("{candidate} holds {tenant}/{role} with fencing token {}", grant.claim.token);
    }
    Ok(Proof::Quorum.json(Tenure::new(candidate.as_str(), &grant, duration, lease)))
}

async fn renew(
    State(sessions): State<Arc<Sessions>>,
    Params(name): Params<Name>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let (duration, deadline) = Wanted::read(&body)?;
    let mut session = sessions.turn(&name, deadline).await?;
    let ((tenant, role, candidate), lease) = (name, session.lease());
    let duration = duration.unwrap_or(lease).min(lease);
    let Some(grant) = session.renew(duration, deadline - Instant::now()).await? else {
        let detail = format!("this session does not hold role {tenant}/{role}; stop acting, and acquire it again");
        return Err(Failure::new(Code::StaleToken, detail));
    };
    Ok(Proof::Quorum.json(Tenure::new(candidate.as_str(), &grant, duration, lease)))
}

async fn release(
    State(sessions): State<Arc<Sessions>>,
    Params(name): Params<Name>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let Release { grant } = body.parse()?;
    let known = grant.as_deref().map(Grant::from_text).transpose().map_err(Failure::invalid)?;
    let mut session = sessions.turn(&name, Instant::now() + DEFAULT_WAIT).await?;
    let is_outdated = known.zip(session.grant()).is_some_and(|(known, latest)| known.claim != latest.claim);
    let released = !is_outdated && session.release().await?;
    if released {
        tell!("{} no longer holds {}/{}: the program released it", name.2, name.0, name.1);
    }
    Ok(Proof::No.json(json!({ "released": released })))
}
