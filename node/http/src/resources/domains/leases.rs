//! The roles API. A role is created on each cloud separately. A candidate asks each cloud for its vote, then shows the resulting
//! grant to all of them. Any node answers, and forwards to its cloud's Raft leader where needed.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::finality::view::timestamp;
use crate::resources::metrics::{Measure, Number, Seconds};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::leases::{
    ClaimRequest, GrantRequest, Lease, LeaseAnswer as Answer, LeaseHistory, LeaseRequest, LeaseVote,
};
use tercet_api::leases::{Leases, ReleaseRequest, Released, VoteAnswer};
use tercet_api::schemas::{HolderName, IdempotencyKey, KeyHex, Name};
use tercet_core::command::Command;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::{self, Asked, Grant};
use tercet_core::rejection::{Code, Rejection};
use tercet_core::signature::PublicKey;
use tercetd_federation::domains::alerts::jobs;
use tercetd_federation::peers::{LeaseAnswer, LeaseStatus};
use utoipa::IntoParams;

/// The largest request body, which fits a grant in base64 plus the other fields.
pub const MAX_LEASE_BODY_BYTES: usize = 16 << 10;
/// The maximum number of history entries in one response, and the default limit.
pub const MAX_CHANGES: u64 = leases::MAX_HISTORY;
const DEFAULT_CHANGES: u64 = 50;

pub fn routes() -> Routes {
    routes![
        put(TenantAdmin): [KeyReused, LeaseFixed, TooLarge],
        list(Viewer, LocalState),
        get(Viewer, LocalState): [UnknownLease],
        history(Viewer, LocalState): [UnknownLease],
        vote(Operator): [BadSignature, LeaseFrozen, LeaseHeld, StaleToken, UnknownLease, Witness],
        release(Operator): [BadSignature, UnknownLease],
        show(Operator): [BadGrant, UnknownLease],
    ]
    .measure(measure)
    .measure(measure_jobs)
}

/// The maximum number of roles that have metrics. The others are visible only through `/v1`.
const MAX_MEASURED: usize = 1_000;

/// Registers the metrics of roles.
fn measure(registry: &mut Registry) -> Measure {
    let registry = registry.sub_registry_with_prefix("role");
    let [tokens, transitions, held] = [(); 3].map(|()| Family::<Vec<(&str, String)>, Number>::default());
    let vacant_seconds = Family::<_, Seconds>::default();
    let token = "The fencing token of the current holder; absent while a role is vacant";
    registry.register("fencing_token", token, tokens.clone());
    registry.register("transitions", "How often a role changed hands", transitions.clone());
    registry.register("vacant_seconds", "Time without a holder between tenures", vacant_seconds.clone());
    registry.register("held", "1 while this cloud knows of a holder whose lease has not ended", held.clone());

    Box::new(move |context| {
        let replica = &context.api.replica;
        // All series are rebuilt, so that former holders and deleted roles disappear from the metrics.
        [&tokens, &transitions, &held].into_iter().for_each(Family::clear);
        vacant_seconds.clear();
        let mut left = MAX_MEASURED;
        let tenants = replica.read(|view| {
            let tenants = view.state.tenants().into_iter();
            Ok(tenants.map(|tenant| tenant.id.clone()).collect::<Vec<_>>())
        })?;
        // The state lock is released after each tenant, so that `apply` is never blocked for long.
        for tenant in tenants {
            let (leases, now) = replica.read(|view| Ok((view.state.leases(view.records, &tenant)?, view.now)))?;
            for lease in leases.into_iter().take(left) {
                left -= 1;
                let mut labels = vec![("tenant", tenant.to_string()), ("role", lease.spec.lease.to_string())];
                transitions.get_or_create(&labels).set(lease.transitions);
                vacant_seconds.get_or_create(&labels).set(lease.vacant_ms as f64 / 1000.0);
                let tenure = lease.tenure.as_ref().filter(|tenure| !tenure.released && now < tenure.ends);
                held.get_or_create(&labels).set(tenure.is_some().into());
                if let Some(tenure) = tenure {
                    labels.push(("holder", tenure.holder.to_string()));
                    tokens.get_or_create(&labels).set(tenure.token);
                }
            }
        }
        Ok(())
    })
}

/// Registers the metrics of the periodic jobs that run under roles.
fn measure_jobs(registry: &mut Registry) -> Measure {
    let [results, successes] = [(); 2].map(|()| Family::<Vec<(&str, String)>, Number>::default());
    registry.register("job_last_result", "1 for the result of a periodic job's last run", results.clone());
    let success = "When a periodic job last succeeded; 0 if no success is recorded";
    registry.register("job_last_success_timestamp_seconds", success, successes.clone());
    Box::new(move |context| {
        let (replica, mut left) = (&context.api.replica, MAX_MEASURED);
        [&results, &successes].into_iter().for_each(Family::clear);
        let tenants =
            replica.read(|view| Ok(Vec::from_iter(view.state.tenants().into_iter().map(|it| it.id.clone()))))?;
        for tenant in tenants {
            for lease in replica.read(|view| view.state.leases(view.records, &tenant))?.into_iter().take(left) {
                let Some((job, outcome)) = replica.read(|view| jobs::of_role(&view, &lease))? else { continue };
                left -= 1;
                let mut labels = vec![("tenant", tenant.to_string()), ("role", lease.spec.lease.to_string())];
                successes.get_or_create(&labels).set(job.last_success().map_or(0, |time| time.0 / 1_000));
                labels.push(("result", outcome.as_str().to_owned()));
                results.get_or_create(&labels).set(1);
            }
        }
        Ok(())
    })
}

/// `?candidate=`: the candidate that `freeInMs` is computed for.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CandidateSearch {
    #[param(value_type = Option<HolderName>)]
    candidate: Option<HolderId>,
    /// A holder's session key. `freeInMs` is 0 if it may move to `leastToken`, after a cloud was renewed.
    #[param(value_type = Option<KeyHex>)]
    session: Option<PublicKey>,
}

/// `?limit=`
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct HistorySearch {
    #[param(maximum = 1000)]
    limit: Option<u64>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReleaseSearch {
    /// The holder has died, so an alert is raised if nobody succeeds it.
    abandoned: Option<bool>,
}

fn view(status: LeaseStatus) -> Lease {
    let LeaseStatus { lease, look, holds, .. } = status;
    let vote = lease.vote.as_ref();
    let held = vote.filter(|_| holds);
    let tenure = lease.tenure.as_ref().filter(|tenure| held.is_some_and(|vote| tenure.is_of(&vote.claim)));
    Lease {
        cloud: look.cloud,
        scope: lease.spec.scope,
        lease_duration_ms: lease.spec.duration_ms,
        holder_identity: held.map(|vote| vote.claim.holder.clone()),
        fencing_token: held.map(|vote| vote.claim.token),
        acquire_time: tenure.map(|tenure| timestamp(tenure.acquired_at)),
        renew_time: held.map(|vote| timestamp(vote.voted_at)),
        lease_transitions: lease.transitions,
        frozen: lease.spec.frozen,
        vote: vote.map(|vote| LeaseVote {
            holder: vote.claim.holder.clone(),
            token: vote.claim.token,
            renewal: vote.claim.renewal,
            voted_at: timestamp(vote.voted_at),
            released: lease.released.is_some(),
        }),
        least_token: look.least_token,
        free_in_ms: look.free_in_ms,
        tenant: lease.spec.tenant,
        name: lease.spec.lease,
        preferred_holder: lease.spec.preferred,
    }
}

impl Context {
    async fn lease(
        &self,
        tenant: TenantId,
        lease: LeaseId,
        CandidateSearch { candidate, session }: CandidateSearch,
    ) -> Result<Json<Answer>, Problem> {
        let answer = self.api.federation.look_at_lease(tenant, lease, candidate).await;
        match answer.map_err(|error| self.refused(error))? {
            LeaseAnswer::Status(mut status) => {
                if session.is_some_and(|session| status.lease.may_move(&session, status.look.least_token)) {
                    status.look.free_in_ms = Some(0);
                }
                Ok(Json(Answer { lease: view(*status) }))
            }
            other => Err(refusal(other)),
        }
    }
}

fn refusal(answer: LeaseAnswer) -> Problem {
    match answer {
        LeaseAnswer::Refused(rejection) => rejection.into(),
        LeaseAnswer::BadSignature => {
            let detail =
                "the claim is not signed by its session; sign docs/internals/PROTOCOL.md's claim bytes with that key";
            Problem::new(Code::BadSignature, detail)
        }
        LeaseAnswer::Status(_) | LeaseAnswer::List(_) | LeaseAnswer::Voted(_) => {
            Problem::new(Code::Internal, "the cloud's leader sent an unexpected reply; retry the request")
        }
    }
}

/// Creates a role on this cloud, or changes its preferred holder and frozen flag.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}/roles/{name}", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path), ("Idempotency-Key" = Option<IdempotencyKey>, Header)),
    request_body = LeaseRequest,
    responses(
        (status = 200, body = Answer),
    ),
)]
pub async fn put(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params((tenant, name)): Params<(TenantId, LeaseId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Answer>, Problem> {
    let request: LeaseRequest = read_json(&headers, body, MAX_LEASE_BODY_BYTES).await?;
    let spec = request.spec(tenant.clone(), name.clone());

    // The request's unverified `by` is used only if the token belongs to no account.
    let by = caller.account(&context)?.map(|account| account.to_string()).or(request.by);
    let asked = Asked { by, why: request.why, at: context.api.env.wall.now() };
    asked.check().map_err(Problem::invalid)?;

    let request_id = context.request_id(&headers, ("lease", &tenant, &name), (&spec, &asked.by, &asked.why))?;
    context.commit(request_id, Command::Leases(Box::new(leases::Command::Put(spec, asked)))).await?;
    context.lease(tenant, name, CandidateSearch::default()).await
}

/// Lists a tenant's roles on this cloud.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles", tag = "roles",
    params(("tenant" = Name, Path)),
    responses(
        (status = 200, body = Leases),
    ),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
) -> Result<Json<Leases>, Problem> {
    context.tenant(&tenant).await?;
    let answer = context.api.federation.list_leases(tenant).await;
    let listed = answer.map_err(|error| context.refused(error))?;
    Ok(Json(Leases { leases: listed.into_iter().map(view).collect() }))
}

/// Returns one role, as this cloud's Raft leader knows it.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path), CandidateSearch),
    responses(
        (status = 200, body = Answer),
    ),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    Params((tenant, name)): Params<(TenantId, LeaseId)>,
    Search(search): Search<CandidateSearch>,
) -> Result<Json<Answer>, Problem> {
    context.lease(tenant, name, search).await
}

/// Returns a role's history, as far as this node has applied it.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/history", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path), HistorySearch),
    responses(
        (status = 200, body = LeaseHistory),
    ),
)]
pub async fn history(
    State(context): State<Arc<Context>>,
    Params((tenant, name)): Params<(TenantId, LeaseId)>,
    Search(search): Search<HistorySearch>,
) -> Result<Json<LeaseHistory>, Problem> {
    let limit = search.limit.unwrap_or(DEFAULT_CHANGES);
    if limit > MAX_CHANGES {
        return Err(Problem::invalid(format!(
            "limit is {limit}, but at most {MAX_CHANGES} changes are kept; ask for fewer"
        )));
    }
    let changes = context.api.replica.read(|view| {
        let Some(lease) = view.state.lease(view.records, &tenant, &name)? else { return Ok(None) };
        view.state.lease_history(view.records, &lease, limit).map(Some)
    })?;
    let changes = changes.ok_or(Rejection::UnknownLease { tenant, lease: name })?;
    Ok(Json(LeaseHistory { changes }))
}

/// Requests this cloud's vote. Repeating a claim returns the same vote.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/votes", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = ClaimRequest,
    responses(
        (status = 200, body = VoteAnswer),
    ),
)]
pub async fn vote(
    State(context): State<Arc<Context>>,
    Params((tenant, lease)): Params<(TenantId, LeaseId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<VoteAnswer>, Problem> {
    let request: ClaimRequest = read_json(&headers, body, MAX_LEASE_BODY_BYTES).await?;
    let answer = context.api.federation.vote_on_lease(request.claim(tenant, lease)).await;
    match answer.map_err(|error| context.refused(error))? {
        LeaseAnswer::Voted(signed) => Ok(Json(VoteAnswer::from(*signed))),
        other => Err(refusal(other)),
    }
}

/// Releases the role, so that the next candidate does not have to wait for the lease to expire.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/release", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path), ReleaseSearch),
    request_body = ReleaseRequest,
    responses(
        (status = 200, body = Released),
    ),
)]
pub async fn release(
    State(context): State<Arc<Context>>,
    Params((tenant, lease)): Params<(TenantId, LeaseId)>,
    Search(search): Search<ReleaseSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Released>, Problem> {
    let request: ReleaseRequest = read_json(&headers, body, MAX_LEASE_BODY_BYTES).await?;
    let release = request.release(tenant, lease);
    if release.verify(&context.fed).is_err() {
        return Err(Problem::new(Code::BadSignature, "the release is not signed by the session that it names"));
    }

    let command = if search.abandoned == Some(true) { leases::Command::Abandon } else { leases::Command::Release };
    context.commit(None, Command::Leases(Box::new(command(release, context.api.env.wall.now())))).await?;
    Ok(Json(Released { released: true }))
}

/// Presents a grant to this cloud, which verifies it and records the new holder.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}/roles/{name}/grant", tag = "roles",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = GrantRequest,
    responses(
        (status = 200, body = Answer),
    ),
)]
pub async fn show(
    State(context): State<Arc<Context>>,
    Params((tenant, name)): Params<(TenantId, LeaseId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Answer>, Problem> {
    let request: GrantRequest = read_json(&headers, body, MAX_LEASE_BODY_BYTES).await?;
    let refused = |why: String| Problem::from(Rejection::BadGrant(why));
    let grant = Grant::from_text(&request.grant).map_err(|error| refused(error.to_string()))?;
    if (&grant.claim.tenant, &grant.claim.lease) != (&tenant, &name) {
        let detail = format!(
            "the grant is for role {} of tenant {}; send it to that role's path",
            grant.claim.lease, grant.claim.tenant
        );
        return Err(refused(detail));
    }

    let known = context.api.replica.read(|view| view.state.lease(view.records, &tenant, &name))?;
    let is_move = known.and_then(|lease| lease.tenure).is_some_and(|tenure| tenure.is_moved_by(&grant.claim));
    let command = if is_move { leases::Command::ShowMove } else { leases::Command::Show };
    context.commit(None, Command::Leases(Box::new(command(grant, context.api.env.wall.now())))).await?;
    context.lease(tenant, name, CandidateSearch::default()).await
}
