//! Decisions of this cloud's operators and confirmers on events of tenants with manual confirmation.

use super::corrections::expect_all_known;
use super::erasure::expect_not_erased;
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, expect_type, from_json, read_json};
use crate::routes::{Routes, routes};
use crate::shortfall::expect_all_taken;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::confirmers::{Confirmation, DecisionsAnswer, DecisionsRequest, describe};
use tercet_api::events::{Answer, AnswerRequest, Answered};
use tercet_api::schemas::{EventId, EventSource, Name};
use tercet_core::command::{Command, Reply};
use tercet_core::confirmers::{self, Decision, MAX_DECISIONS, SignedDecision};
use tercet_core::events::{self, Level};
use tercet_core::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use tercet_core::index;
use tercet_core::read::EventView;
use tercet_core::records::Fatal;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::tenants::Tenant;
use tercet_core::transparency::Verdict;
use tercetd_raft::View;
use utoipa::IntoParams;

pub const MAX_DECISION_BODY_BYTES: usize = 4 << 10;
/// Room for signed decisions in which every character is escaped.
const MAX_DECISIONS_BODY_BYTES: usize = MAX_DECISIONS * (10 << 10);

/// `?source=`: the CloudEvents source; empty for events of the plain form.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SourceSearch {
    #[serde(default)]
    #[param(value_type = EventSource)]
    pub source: String,
}

pub fn routes() -> Routes {
    routes![
        decide(Operator): [AlreadyVoted, Forbidden, NotConfirmable, NotManual, UnknownContent, UnknownEvent],
        // A confirmer has only the viewer right. Its signature is what allows a decision.
        decide_as_confirmer(Viewer): [PartlyRefused],
    ]
}

/// Confirms or rejects an event for this cloud. A cloud votes once per event.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events/{id}/decision", tag = "events",
    params(("tenant" = Name, Path), ("id" = EventId, Path), SourceSearch),
    request_body = AnswerRequest,
    responses(
        (status = 200, body = Answered),
    ),
)]
pub async fn decide(
    State(context): State<Arc<Context>>,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(search): Search<SourceSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Answered>, Problem> {
    let key = EventKey::new(search.source, id)?;
    let request: AnswerRequest = read_json(&headers, body, MAX_DECISION_BODY_BYTES).await?;
    context.tenant(&tenant).await?;
    let content = match request.content_hash {
        Some(content) => content,
        None => only_content(&context, &tenant, &key)?,
    };
    let verdict = match request.verdict {
        Answer::Confirm => Verdict::Confirm,
        Answer::Reject => Verdict::RejectOperator,
    };
    if request.verdict == Answer::Confirm {
        obsolescence(&context, &tenant, &key, &content)?.map_or(Ok(()), Err)?;
    }
    let decision = events::Command::Decide { tenant: tenant.clone(), key: key.clone(), content, verdict };
    // A decision needs no idempotency key: repeating it changes nothing, and a different decision is refused.
    context.commit(None, Command::Events(decision)).await?;
    Ok(Json(Answered {
        tenant,
        id: key.id().to_owned(),
        source: key.source().to_owned(),
        cloud: context.cloud.clone(),
        verdict: request.verdict,
        content_hash: content,
    }))
}

/// Casts this cloud's votes as its confirmers have decided and signed. Each decision gets its own result.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/decisions", tag = "events",
    params(("tenant" = Name, Path)),
    request_body = DecisionsRequest,
    responses(
        (status = 200, body = DecisionsAnswer),
    ),
)]
pub async fn decide_as_confirmer(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<DecisionsAnswer>, Problem> {
    expect_type(&headers, "application/json")?;
    let (bytes, _room) = context.read_large(&headers, body, MAX_DECISIONS_BODY_BYTES).await?;
    let known = context.tenant(&tenant).await?;
    let pass = context.admission.enter(bytes.len()).await?;
    let turn = context.admission.turn().await;
    let DecisionsRequest { mut decisions } = from_json(&bytes)?;
    if decisions.len() > MAX_DECISIONS {
        return Err(Problem::invalid(format!("a request has at most {MAX_DECISIONS} decisions; split it")));
    }
    let refusals = decisions.iter().map(|signed| refusal(&context, &tenant, signed));
    let mut refusals = refusals.collect::<Result<Vec<_>, _>>()?;
    drop(turn);
    let keys = Vec::from_iter(decisions.iter().map(|signed| signed.decision.event.clone()));
    context.log_events(&known, &keys);
    let mut is_refused = refusals.iter().map(Option::is_some);
    decisions.retain(|_| is_refused.next() == Some(false));
    if !decisions.is_empty() {
        let command =
            confirmers::Command::Decide { created_at: context.api.env.wall.now(), tenant: tenant.clone(), decisions };
        let Reply::Decided(results) = context.commit(None, Command::Confirmers(command)).await? else {
            return Err(Problem::new(Code::Internal, "the decisions got the reply to another command"));
        };
        pass.committed(&context.api.replica)?;
        for ((refusal, key), result) in refusals.iter_mut().zip(&keys).filter(|(it, _)| it.is_none()).zip(results) {
            *refusal = result.err().map(|rejection| naming_first(&context, &tenant, key, rejection)).transpose()?;
        }
    }

    let answer = DecisionsAnswer { refusals: refusals.into_iter().map(|refusal| refusal.map(Into::into)).collect() };
    expect_all_taken(&headers, answer.refusals.iter().map(Option::is_some), &answer)?;
    Ok(Json(answer))
}

/// The refusal of a decision. If this cloud has voted already, it says whose decision came first.
fn naming_first(context: &Context, tenant: &TenantId, key: &EventKey, rejection: Rejection) -> Result<Problem, Fatal> {
    let held = context.api.replica.read(|view| match view.state.tag(tenant, key) {
        Some(tag) if rejection.code() == Code::AlreadyVoted => view.state.decisions(view.records, tenant, &tag),
        _ => Ok(Vec::new()),
    })?;
    let first = held.into_iter().map(|signed| signed.decision).find(|decision| decision.cloud == context.cloud);
    let Some(first) = first else { return Ok(rejection.into()) };
    let detail = format!("{key} is decided at this cloud, and a decision cannot be withdrawn: {}", describe(&first));
    Ok(Problem::new(Code::AlreadyVoted, detail).with("decidedBy", first.account))
}

/// Keeps a decision out of the Raft log unless a confirmer has signed it. An erased event's id must not get there either.
fn refusal(context: &Context, tenant: &TenantId, signed: &SignedDecision) -> Result<Option<Problem>, Problem> {
    let refused = context.api.replica.read(|view| confirmers::refusal(view.state, view.records, tenant, signed))?;
    let Decision { event, content_hash, verdict, .. } = &signed.decision;
    let refused = refused
        .map(Problem::from)
        .or_else(|| signed.decision.content(tenant).err().map(Problem::invalid))
        .or_else(|| signed.verify(&context.fed, tenant).err().map(|why| Problem::new(Code::BadSignature, why)))
        .or_else(|| expect_not_erased(context, tenant, event, Code::UnknownEvent).err());
    match refused {
        None if *verdict == confirmers::Verdict::Confirm => Ok(obsolescence(context, tenant, event, content_hash)?),
        refused => Ok(refused),
    }
}

/// Refuses a new confirmation of an event that is superseded, withdrawn or past its deadline. That depends on this node's clock and
/// on what has reached it, so the state machine does not check it.
fn obsolescence(context: &Context, tenant: &TenantId, key: &EventKey, hash: &Hash) -> Result<Option<Problem>, Fatal> {
    context.api.replica.read(|view| {
        let Some(EventView { record, bodies }) = view.state.event(view.records, tenant, key)? else { return Ok(None) };
        let Some(at) = record.contents.iter().position(|it| it == hash) else { return Ok(None) };

        // A retry changes nothing, a renewed cloud may have to cast a stored decision again, and a FINAL event counts anyway.
        let is_stored = view
            .state
            .decisions(view.records, tenant, &record.tag)?
            .iter()
            .any(|it| it.decision.cloud == context.cloud);
        if is_stored || record.level != Level::Pending || !view.state.is_waiting(&record) {
            return Ok(None);
        }
        if let Err(problem) = expect_all_known(&view, tenant) {
            return Ok(Some(problem));
        }

        let why =
            index::obsolete(view.state, view.records, (&record.tag, &bodies[at].content), context.api.env.wall.now())?;
        Ok(why.map(|why| Problem::new(Code::NotConfirmable, format!("{key} is {why}, so it can only be rejected"))))
    })
}

/// Who decides an event, and who has. It is `None` if the clouds confirm the event by themselves.
pub fn confirmation(
    View { state, records, .. }: View<'_>,
    tenant: &Tenant,
    key: &EventKey,
    tag: &Tag,
) -> Result<Option<Confirmation>, Fatal> {
    if state.votes_at_once(tenant, key) || tenant.id.is_reserved() {
        return Ok(None);
    }
    let mut confirmation = Confirmation::default();
    if state.has_confirmers(&tenant.id) {
        let named = |cloud: &CloudId| Ok((cloud.clone(), confirmers::named(records, &tenant.id, cloud)?));
        confirmation.confirmers = Some(state.genesis().clouds().map(named).collect::<Result<_, Fatal>>()?);
        confirmation.decisions = state.decisions(records, &tenant.id, tag)?;
    }
    Ok(Some(confirmation))
}

fn only_content(context: &Context, tenant: &TenantId, key: &EventKey) -> Result<Hash, Problem> {
    let event = context.api.replica.read(|view| view.state.event(view.records, tenant, key))?;
    let event = event.ok_or_else(|| context.unknown_event(tenant, key))?;
    match event.record.contents.as_slice() {
        // Votes on an event may arrive before any of its contents.
        [] => Err(context.unknown_event(tenant, key)),
        [only] => Ok(*only),
        several => {
            let hashes: Vec<_> = several.iter().map(Hash::to_string).collect();
            let detail = format!("{key} has several contents; set contentHash to one of {}", hashes.join(", "));
            Err(Problem::invalid(detail))
        }
    }
}
