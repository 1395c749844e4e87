//! Liveness, readiness and health. These routes need no token and name no tenant.

use super::status::role;
use crate::Context;
use crate::error::Problem;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::health::{
    CUT_OFF, Check, Health, HealthWithVerdict, Live, REFUSING, Ready, SIGNING, Stale, replace_advice,
};
use tercet_api::reason::Reason;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::records::Fatal;
use tercetd_federation::peers::rotation::missing_key;
use tercetd_raft::{Replica, View};
use tokio::time::timeout;

/// How long a leader may take to hear from a majority.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

pub fn routes() -> Routes {
    routes![livez(Public, LocalState), readyz(Public, LocalState), health(Public, LocalState)]
}

/// Liveness probe: succeeds whenever the process answers.
#[utoipa::path(get, path = "/livez", tag = "health", security(()), responses((status = 200, body = Live)))]
pub async fn livez() -> Json<Live> {
    Json(Live { status: "ok".to_owned() })
}

/// Readiness probe: succeeds while this node can accept submissions.
#[utoipa::path(
    get, path = "/readyz", tag = "health", security(()),
    params(("verbose" = Option<bool>, Query, description = "list the checks")),
    responses((status = 200, body = Ready), (status = 503, body = Ready)),
)]
pub async fn readyz(
    State(context): State<Arc<Context>>,
    RawQuery(query): RawQuery,
) -> Result<(StatusCode, Json<Ready>), Problem> {
    let verbose = has_flag(query.as_deref(), "verbose");
    let checks = checks(&context).await?;
    let ready = checks.iter().all(|check| check.ok);
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let checks = if verbose || !ready { checks } else { Vec::new() };
    Ok((status, Json(Ready { ready, checks })))
}

const CLOUD_WAITS: &str = "this cloud was renewed: it is waiting for all other clouds to close its old epoch and return their copies of its log";
const SUCCESSOR_WAITS: &str =
    "this cloud is a successor: it is waiting for both other clouds to close and return its predecessor's log";
const HISTORY_WAITS: &str = "this cloud was renewed: it is fetching accounts and tenants from the other clouds";
const LEADER_WAITS: &str = "no leader: a majority of this cloud's nodes is needed";

/// Returns the reason why a replica cannot serve yet, judged from its local state only.
pub fn waits_for(replica: &Replica) -> Option<(Reason, String)> {
    if let Some(why) = crate::upgrading::waits_for(replica) {
        return Some((Reason::Upgrading, why));
    }
    if !replica.takes_part() {
        return Some(missed_renewal(replica).unwrap_or_else(|| member_waits(&replica.unheard())));
    }
    if replica.leader().is_none() {
        return Some(leader_waits(replica));
    }
    let renewal = replica.read(|view| renewal_waits(&view)).ok().flatten();
    stall(replica).map(|why| (Reason::Stalled, why)).or(renewal.map(|why| (Reason::Recovering, why.into())))
}

fn stall(replica: &Replica) -> Option<String> {
    replica.waits().borrow().stall()
}

/// Returns the reason why a renewed cloud cannot serve yet. Without the register it would refuse every account.
fn renewal_waits(view: &View<'_>) -> Result<Option<&'static str>, Fatal> {
    if view.state.is_recovering() {
        return Ok(Some(if view.state.awaits_successor(view.state.me()) { SUCCESSOR_WAITS } else { CLOUD_WAITS }));
    }
    if replays_history(view) {
        return Ok(Some(HISTORY_WAITS));
    }
    let has_no_register = view.state.register().head().results.height == 0;
    Ok((has_no_register && view.state.lacks_history(view.records)?).then_some(HISTORY_WAITS))
}

/// Whether a renewed cloud is passing through old versions of the objects, such as tokens that were revoked later.
pub(crate) fn replays_history(View { state, .. }: &View<'_>) -> bool {
    state.register().is_far_behind()
        && state.opening(state.me()).is_some_and(|opening| opening.number > 0)
        && state.register().head().place.number < state.cloud().renewals_floor()
}

/// Returns the reason why a renewed cloud may not know an account or an object that exists.
pub(crate) fn may_lack_objects(view: &View<'_>, cloud: &CloudId) -> Result<Option<&'static str>, Fatal> {
    let is_behind = view.state.opening(cloud).is_some_and(|opening| opening.number > 0)
        && view.state.register().may_be_behind()
        && (view.state.lacks_history(view.records)? || !view.state.missing_bodies(1).is_empty());
    Ok(renewal_waits(view)?.or(is_behind.then_some(HISTORY_WAITS)))
}

fn leader_waits(replica: &Replica) -> (Reason, String) {
    // A node whose disk hangs cannot store a vote, and so follows no new leader.
    let hung_disk = replica.waits().borrow().hung_disk().map(|why| (Reason::Stalled, why));
    missed_renewal(replica).or(hung_disk).unwrap_or_else(|| (Reason::NoLeader, LEADER_WAITS.into()))
}

fn missed_renewal(replica: &Replica) -> Option<(Reason, String)> {
    replica.missed_renewal().map(|why| (Reason::MissedRenewal, why))
}

/// Explains why a node has not joined its Raft group. A node with an empty log cannot tell a new cloud from a lost
/// disk, so it waits for the `unheard` members.
fn member_waits(unheard: &[NodeId]) -> (Reason, String) {
    let lost = "if most nodes of this cloud lost their disks, see `tercetd renew --help`";
    if unheard.is_empty() {
        let why = format!("this node lost its log or state, and rejoins once it has caught up with the others; {lost}");
        return (Reason::CatchingUp, why);
    }
    let names = unheard.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" and ");
    let why = format!(
        "this node's log is empty, and it waits for an answer from {names}: start every node of a new cloud; {lost}"
    );
    (Reason::EmptyLog, why)
}

async fn checks(context: &Context) -> Result<Vec<Check>, Problem> {
    let replica = &context.api.replica;
    let is_leader = replica.leadership().borrow().is_leader;
    // A partitioned leader still believes that it leads, so its leadership is confirmed with a majority.
    let has_quorum = !is_leader || matches!(timeout(QUORUM_TIMEOUT, replica.linearize()).await, Ok(Ok(_)));
    let leader = replica.leader().filter(|_| has_quorum);
    let takes_part = replica.takes_part();
    let member_detail =
        if takes_part { "has its log".into() } else { waits_for(replica).map(|(_, why)| why).unwrap_or_default() };
    let (open, renewal) = replica.read(|view| {
        let open = view.state.head(&context.cloud).is_some_and(|head| head.size > 0);
        Ok((open, renewal_waits(&view)?))
    })?;
    let queued = context.submits.queued();
    let leader_detail = match &leader {
        Some(leader) => format!("{leader} leads"),
        None => leader_waits(replica).1,
    };
    let epoch_detail = match (open, renewal) {
        (_, Some(waits)) => waits,
        (false, None) => "this cloud's log is not open yet",
        (true, None) => "open",
    };
    let federation = &context.api.federation;
    let refusal = federation.refusals().into_iter().chain(federation.waits_after_restart()).map(|(_, why)| why).next();
    // Until it is admitted, a successor may hold evidence against its predecessor.
    let flagged = replica
        .read(|view| Ok(view.state.is_flagged(&context.cloud) && !view.state.awaits_successor(&context.cloud)))?;
    let signing_detail = match (&refusal, flagged) {
        (Some(refusal), _) => format!("{REFUSING}: {refusal}"),
        (None, true) => format!(
            "this cloud is convicted: the other clouds no longer count its votes; {}",
            replace_advice(&context.cloud)
        ),
        (None, false) => "allowed".to_owned(),
    };
    let missing_key = missing_key(&context.api.federation.shared);
    let stall = stall(replica);
    let queue_ok = queued < crate::submits::MAX_QUEUED;
    let check = |name: &str, ok, detail: String| Check { name: name.to_owned(), ok, detail };
    let start = crate::upgrading::refusal(context).map(|(_, why)| why);
    Ok(vec![
        check("rules", start.is_none(), start.unwrap_or_else(|| "started".into())),
        check("leader", leader.is_some(), leader_detail),
        check("member", takes_part, member_detail),
        check("epoch", open && renewal.is_none(), epoch_detail.to_owned()),
        check(SIGNING, refusal.is_none() && !flagged, signing_detail),
        check("signing-key", missing_key.is_none(), missing_key.unwrap_or_else(|| "present".into())),
        check("queue", queue_ok, format!("{queued} submissions wait")),
        check("progress", stall.is_none(), stall.unwrap_or_else(|| "no write is stuck".into())),
    ])
}

/// Returns this node's health and load, for load balancers.
///
/// `status` is `degraded` while the node is not ready, or its cloud is cut off or catching up. The HTTP status is then 503, except that a
/// cloud which is only catching up still serves. With `?verbose`, `verdict` is the cluster's, as `/v1/dashboard` gives it to an administrator.
#[utoipa::path(
    get, path = "/health", tag = "health", security(()),
    params(
        ("strict" = Option<bool>, Query, description = "also answer 503 while the cloud is catching up"),
        ("verbose" = Option<bool>, Query, description = "add the cluster's verdict"),
    ),
    responses((status = 200, body = HealthWithVerdict), (status = 503, body = HealthWithVerdict)),
)]
pub async fn health(
    State(context): State<Arc<Context>>,
    RawQuery(query): RawQuery,
) -> Result<(StatusCode, Json<HealthWithVerdict>), Problem> {
    // The signing check is ignored here. A cloud that may not sign still serves reads and its operator's requests.
    let wrong = checks(&context).await?.into_iter().find(|check| !check.ok && check.name != SIGNING);
    let progress = context.api.federation.shared.catching_up()?;
    let (serves, why) = match wrong {
        Some(check) => (false, Some(Vec::from_iter([check.detail].into_iter().chain(progress)).join("; "))),
        None if context.staleness().await == Some(Stale::CutOff) => (false, Some(CUT_OFF.to_owned())),
        None => (true, progress),
    };
    let probes = context.api.federation.probes().into_iter().map(|(cloud, took)| (cloud, took.as_secs_f64() * 1000.0));
    let replica = &context.api.replica;
    let epoch = replica.read(|view| Ok(view.state.head(&context.cloud).map(|head| head.epoch.to_string())))?;
    let is_leader = replica.leadership().borrow().is_leader;
    let fails = !serves || (why.is_some() && has_flag(query.as_deref(), "strict"));
    let health = Health {
        status: if why.is_none() { "healthy" } else { "degraded" }.to_owned(),
        why,
        latency: context.submits.median_ms(),
        probes: probes.collect(),
        down: context.down(),
        load: context.submits.load().max(context.admission.load()),
        latency_ms: context.submits.latency_ms(),
        cloud: context.cloud.clone(),
        node: context.api.node.clone(),
        role: role(is_leader).to_owned(),
        epoch,
    };
    let verdict = match has_flag(query.as_deref(), "verbose") {
        true => Some(super::dashboard::verdict(&context).await?),
        false => None,
    };
    Ok((
        if fails { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK },
        Json(HealthWithVerdict::new(health, verdict)),
    ))
}

/// Whether a query string sets a flag. Health probes ignore unknown parameters, and accept a flag without a value.
fn has_flag(query: Option<&str>, flag: &str) -> bool {
    let mut pairs = query.unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.any(|(name, value)| name == flag && value != "false")
}

#[cfg(test)]
#[test]
fn a_new_cloud_is_not_said_to_have_lost_anything() {
    let (reason, waits) = member_waits(&[NodeId::new("aws-3").unwrap()]);
    assert!(waits.contains("waits for an answer from aws-3") && !waits.contains("lost its log"), "{waits}");
    assert!(member_waits(&[]).1.contains("lost its log or state"));
    assert_eq!((reason, member_waits(&[]).0), (Reason::EmptyLog, Reason::CatchingUp));
}
