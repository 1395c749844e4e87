//! The agents API. An operator registers an agent, the agent sends heartbeat reports, and the best-ranked candidate gets the first
//! chance at a free role. `POST /federation/consensus` and `GET /federation/leader` keep the paths that peers of other systems use;
//! all other routes are under `/v1`.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, expect_type, from_json, read_body, read_json};
use crate::resources::finality::view::timestamp;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::serve::Source;
use crate::signed;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tercet_api::agents::{Agent, AgentAnswer, AgentRequest, Agents, Leader, LeaderAnswer, Leaders, ListedLeader};
use tercet_api::authorities::KEPT_HEADER;
use tercet_api::schemas::{IdempotencyKey, Name, Report as ReportForm};
use tercet_core::accounts::Right;
use tercet_core::agents::{self, AgentRecord, REPORT_WINDOW_MS, Report, SignedMark, Standing};
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::register;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::time::Millis;
use tercetd_federation::peers::{LeaseAnswer, LeaseStatus};
use utoipa::IntoParams;

/// The largest request body, which fits an agent's report with the maximum number of roles.
pub const MAX_AGENT_BODY_BYTES: usize = 16 << 10;
/// A page of leaders ends after the tenant that brings it to `LEADERS_PER_PAGE` entries, or after `TENANTS_PER_PAGE`
/// tenants with roles.
const LEADERS_PER_PAGE: usize = 1_000;
const TENANTS_PER_PAGE: usize = 100;

pub fn routes() -> Routes {
    routes![
        put(TenantAdmin): [KeyReused, TooLarge],
        list(Viewer, LocalState),
        report(Public): [BadSignature, ReplayedReport, StaleReport, UnknownAgent],
        leader(LeaderViewer, LocalState): [UnknownLease],
    ]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LeaderSearch {
    /// Only this tenant's roles. Default: those of all tenants that the caller may read.
    #[param(value_type = Option<Name>)]
    tenant: Option<TenantId>,
    /// Return this role of `tenant` instead of a list.
    #[param(value_type = Option<Name>)]
    lease: Option<LeaseId>,
    /// The `next` value of the previous page.
    #[param(value_type = Option<Name>)]
    after: Option<TenantId>,
}

fn view(record: AgentRecord, now: Millis) -> Agent {
    let status = record.status(now);
    let agents::Agent { agent, weight, witness, stale_ms, .. } = record.agent;
    let mut standing = record.heard.as_ref().map(|heard| heard.standing.clone()).unwrap_or_default();
    let unready = Standing::take_reasons(&mut standing);
    let heard = record.heard.as_ref();
    Agent {
        agent,
        weight,
        witness,
        stale_ms,
        status,
        heard_ms_ago: heard.map(|heard| now.0.saturating_sub(heard.at.0)),
        sent_at: heard.map(|heard| timestamp(heard.sent_at)),
        boot: heard.map(|heard| heard.boot),
        sequence: heard.map(|heard| heard.sequence),
        standing,
        unready,
    }
}

/// Registers an agent on this cloud, or changes its secret, weight, witness flag and stale time. The secret of a declared agent changes
/// only by a signed change.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}/agents/{agent}", tag = "agents",
    params(("tenant" = Name, Path), ("agent" = Name, Path), ("Idempotency-Key" = Option<IdempotencyKey>, Header)),
    request_body = AgentRequest,
    responses(
        (status = 200, body = AgentAnswer),
    ),
)]
pub async fn put(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params((tenant, id)): Params<(TenantId, HolderId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<AgentAnswer>, Problem> {
    let id = HolderId::new(id.as_str())?;
    let request: AgentRequest = read_json(&headers, body, MAX_AGENT_BODY_BYTES).await?;
    // The register has the same rule: a tenant's account may not change an agent that a device uses, because the device
    // serves all tenants and the agent's secret authenticates it.
    let declared = ObjectId::new("agent", format!("{tenant}/{id}"));
    if matches!(caller, Caller::Account(_))
        && !context.api.replica.read(|view| register::needing(view.records, &declared, 1))?.is_empty()
    {
        let detail = format!("{declared} reports for a device, so only a cluster administrator may change it");
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let agent = request.agent(tenant.clone(), id.clone());
    keeps_declared_secret(&context, &declared, &agent)?;
    let request_id = context.request_id(&headers, ("agent", &tenant, &id), &agent)?;
    let command = Command::Agents(Box::new(agents::Command::Put(agent)));
    context.commit(request_id, command).await?;
    let found = context.api.replica.read(|view| Ok((view.state.agent(view.records, &tenant, &id)?, view.now)))?;
    let (Some(record), now) = found else { return Err(Rejection::UnknownAgent { tenant, agent: id }.into()) };
    Ok(Json(AgentAnswer { agent: view(record, now) }))
}

/// Refuses to replace the secret of a declared agent. Otherwise a bearer token would be enough to impersonate the
/// agent, without a signed change.
fn keeps_declared_secret(context: &Context, id: &ObjectId, new: &agents::Agent) -> Result<(), Problem> {
    let declared = context.api.replica.read(|view| register::object(view.records, id))?;
    let spec = declared.and_then(|object| serde_json::from_slice::<serde_json::Value>(&object.spec?).ok());
    if spec.is_none_or(|spec| spec["secret"] == register::change::secret_content(&new.secret.0).key.id()) {
        return Ok(());
    }
    let detail = format!(
        "{id} is declared, so only a signed change can replace its secret; use `tercet agent create` with an account's key"
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Lists a tenant's agents with the latest reports that this node has applied.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/agents", tag = "agents",
    params(("tenant" = Name, Path)),
    responses(
        (status = 200, body = Agents),
    ),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
) -> Result<Json<Agents>, Problem> {
    context.tenant(&tenant).await?;
    let (agents, now, leases) = context.api.replica.read(|view| {
        let leases = view.state.leases(view.records, &tenant)?;
        Ok((view.state.agents(view.records, &tenant)?, view.now, leases))
    })?;
    let tokens: BTreeMap<_, _> =
        leases.into_iter().filter_map(|lease| Some((lease.spec.lease, lease.tenure?.token))).collect();
    let mut agents: Vec<Agent> = agents.into_iter().map(|record| view(record, now)).collect();
    for standing in agents.iter_mut().flat_map(|agent| &mut agent.standing) {
        // A killed agent never reports that it lost a role. Its claim is hidden once a higher fencing token was
        // granted.
        standing.owns.take_if(|owned| tokens.get(&standing.lease).is_some_and(|token| *token > owned.token));
    }
    Ok(Json(Agents { agents }))
}

/// Accepts an agent's heartbeat report. It needs no token: the agent's signature in `Tercet-Agent-Signature`, or else its MAC,
/// authenticates it, and its time and sequence number prevent replays.
#[utoipa::path(
    post, path = "/federation/consensus", tag = "agents", security(()),
    request_body = ReportForm,
    responses(
        (status = 200, body = AgentAnswer),
    ),
)]
pub async fn report(
    State(context): State<Arc<Context>>,
    source: Option<Extension<Source>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<AgentAnswer>, Problem> {
    expect_type(&headers, "application/json")?;
    let bytes = read_body(&headers, body, MAX_AGENT_BODY_BYTES).await?;
    let report: Report = from_json(&bytes)?;
    let off_ms = context.api.env.wall.now().0.abs_diff(report.sent_at.0);
    if off_ms > REPORT_WINDOW_MS {
        let detail = format!(
            "the report's time differs from this node's clock by {} s, and the limit is {} s; send a new report, or correct the clock",
            off_ms / 1000,
            REPORT_WINDOW_MS / 1000
        );
        return Err(Problem::new(Code::StaleReport, detail));
    }
    let (tenant, id) = (report.tenant.clone(), report.agent.clone());
    // This route needs no bearer token, so the report is authenticated here first. A forged one then costs no Raft
    // entry.
    let name = format!("{tenant}/{id}");
    let signed =
        context.api.replica.read(|view| signed::agent_key(view.records, &name))?.zip(signed::signature(&headers)?);
    let is_authentic = |known: &AgentRecord| match &signed {
        Some((key, signature)) => signed::verifies(&context, "/federation/consensus", &bytes, key, signature),
        None => report.verifies(&context.fed, &known.agent.secret),
    };
    let known = match context.api.replica.read(|view| view.state.agent(view.records, &tenant, &id))? {
        Some(known) if is_authentic(&known) => known,
        known => {
            // Only callers who may read the tenant learn which agents exist.
            let caller = crate::auth::optional_caller(&context, &headers)?;
            if !caller.is_some_and(|caller| caller.may(&tenant, Right::Viewer)) {
                let detail =
                    format!("tenant {tenant} has no agent {id} with this secret; check the names and the secret file");
                return Err(Problem::new(Code::BadSignature, detail));
            }
            return Err(match known {
                Some(_) => Rejection::ForgedReport(id).into(),
                None => Rejection::UnknownAgent { tenant, agent: id }.into(),
            });
        }
    };
    let position = (report.boot, report.sequence);
    let (mark, command) = match signed {
        Some((key, _)) => {
            let mark = context.api.replica.read(|view| SignedMark::of(view.records, &tenant, &id, &key))?;
            (mark.map(|mark| (mark.boot, mark.sequence)), agents::Command::SignedReport { report, key })
        }
        None => {
            signed::expect_hmac_allowed(&context, &name)?;
            (known.heard.map(|heard| (heard.boot, heard.sequence)), agents::Command::Report(report))
        }
    };
    let (boot, sequence) = mark.unwrap_or_default();
    if position <= (boot, sequence) {
        return Err(Rejection::ReplayedReport { agent: id, boot, sequence }.into());
    }
    let command = Command::Agents(Box::new(command));
    let committed = context.submits.propose(None, command).await.map_err(|error| context.refused(error))?;
    committed.reply?;
    if let Some(credentials) = &context.credentials {
        credentials.hear(&name, headers.get(KEPT_HEADER).and_then(|value| value.to_str().ok()));
    }
    if let Some(Extension(Source(source))) = source {
        let agent = ObjectId::new("agent", format!("{tenant}/{id}"));
        tercetd_federation::domains::services::device_addresses::observe(
            &context.api.federation.shared,
            &agent,
            source,
        )
        .await?;
    }
    let found = context.api.replica.read(|view| Ok((view.state.agent(view.records, &tenant, &id)?, view.now)))?;
    let (Some(record), now) = found else { return Err(Rejection::UnknownAgent { tenant, agent: id }.into()) };
    Ok(Json(AgentAnswer { agent: view(record, now) }))
}

/// Returns a role's holder, and the candidate that would be elected if the role were free. Without `lease`, it lists the same for
/// every role that the caller may see.
#[utoipa::path(
    get, path = "/federation/leader", tag = "agents",
    params(LeaderSearch),
    responses(
        (status = 200, body = LeaderAnswer),
    ),
)]
pub async fn leader(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<LeaderSearch>,
) -> Result<Json<LeaderAnswer>, Problem> {
    let (tenant, lease) = match search {
        LeaderSearch { tenant, lease: None, after } => {
            return Ok(Json(LeaderAnswer::List(leaders(&context, &caller, tenant, after).await?)));
        }
        LeaderSearch { tenant: Some(tenant), lease: Some(lease), after: None } => (tenant, lease),
        _ => return Err(Problem::invalid("`lease` needs `tenant` and takes no `after`, as in ?tenant=shop&lease=db")),
    };
    let answer = context.api.federation.look_at_lease(tenant, lease, None).await;
    match answer.map_err(|error| context.refused(error))? {
        LeaseAnswer::Status(status) => Ok(Json(LeaderAnswer::One(leader_of(*status)))),
        LeaseAnswer::Refused(rejection) => Err(rejection.into()),
        _ => Err(Problem::new(Code::Internal, "the cloud's leader sent an unexpected reply; retry the request")),
    }
}

async fn leaders(
    context: &Context,
    caller: &Caller,
    only: Option<TenantId>,
    after: Option<TenantId>,
) -> Result<Leaders, Problem> {
    let replica = &context.api.replica;
    let mut tenants = match only {
        Some(tenant) => vec![context.tenant(&tenant).await?.id],
        None => replica.read(|view| Ok(view.state.tenants().into_iter().map(|tenant| tenant.id.clone()).collect()))?,
    };
    tenants.retain(|tenant| Some(tenant) > after.as_ref() && caller.may(tenant, Right::Viewer));
    let (mut page, mut asked) = (Leaders::default(), 0);
    for tenant in tenants {
        // Asking the Raft leader takes a round trip, and most tenants have no role.
        if replica.read(|view| view.state.leases(view.records, &tenant))?.is_empty() {
            continue;
        }
        if page.leaders.len() >= LEADERS_PER_PAGE || asked >= TENANTS_PER_PAGE {
            page.next = page.leaders.last().map(|last| last.summary.tenant.to_string());
            break;
        }
        asked += 1;
        for status in context.api.federation.list_leases(tenant).await.map_err(|error| context.refused(error))? {
            let scope = status.lease.spec.scope.clone();
            page.leaders.push(ListedLeader::new(leader_of(status), scope));
        }
    }
    Ok(page)
}

fn leader_of(LeaseStatus { lease, look, election, holds }: LeaseStatus) -> Leader {
    let held = lease.vote.as_ref().filter(|_| holds);
    Leader {
        leader: held.map(|vote| vote.claim.holder.clone()),
        fencing_token: held.map(|vote| vote.claim.token),
        cloud: look.cloud,
        lease_duration_ms: lease.spec.duration_ms,
        frozen: lease.spec.frozen,
        preferred_holder: lease.spec.preferred,
        elected: election.leader().cloned(),
        candidates: election.candidates,
        tenant: lease.spec.tenant,
        lease: lease.spec.lease,
    }
}
