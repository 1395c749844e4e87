//! Decisions of this cloud's operator on events of tenants with manual confirmation.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::events::{Answer, AnswerRequest, Answered};
use tercet_api::schemas::{EventId, EventSource, Name};
use tercet_core::command::Command;
use tercet_core::events;
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::transparency::Verdict;
use utoipa::IntoParams;

pub const MAX_DECISION_BODY_BYTES: usize = 4 << 10;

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
    routes![decide(Operator): [AlreadyVoted, NotManual, UnknownContent, UnknownEvent]]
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
