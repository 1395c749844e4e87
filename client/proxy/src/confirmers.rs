//! Lists the events that wait at one cloud, and decides them. Whether an event waits, and whether the cloud has voted, is that cloud's word.

use crate::batch::{OneOrMany, Results, respond};
use crate::cluster::{Cluster, Proof, answered};
use crate::error::Failure;
use crate::lock;
use crate::request::{Body, MAX_WAIT, Nothing, Params, Search};
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::confirmers::{Choice, MAX_WAITING_PAGE, Reviewer, Verdict, WaitingEvent, WaitingPage};
use tercet::{Error, Unverified};
use tercet_api::events::Answer;
use tercet_api::schemas::HashHex;
use tercet_core::confirmers::MAX_DECISIONS;
use tercet_core::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use tercet_core::signature::PublicKey;
use utoipa::{IntoParams, OpenApi, ToSchema};

/// A further one replaces another, which costs that one's next request two more round trips.
const MAX_REVIEWERS: usize = 256;

/// A reviewer remembers whether its tenant has confirmers, and which account has its key.
#[derive(Default)]
pub struct Reviewers(Mutex<BTreeMap<(TenantId, CloudId), Kept>>);

struct Kept {
    key: Option<PublicKey>,
    reviewer: Arc<Reviewer>,
}

#[derive(OpenApi)]
#[openapi(paths(waiting, decide))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/clouds/{cloud}/waiting", get(waiting))
        .route("/v1/tenants/{tenant}/clouds/{cloud}/decisions", post(decide))
}

fn reviewer(cluster: &Cluster, place: &(TenantId, CloudId)) -> Result<Arc<Reviewer>, Failure> {
    let (tenant, cloud) = place;
    if !cluster.clouds().contains(cloud) {
        let names = Vec::from_iter(cluster.client.clouds().iter().map(|it| it.name.as_str())).join(", ");
        return Err(Failure::invalid(format!("there is no cloud {cloud}; use one of {names}")));
    }
    let author = cluster.author().map(Arc::new).map_err(|failure| Error::Refused(failure.0));
    let (key, mut all) = (author.as_ref().ok().map(|author| author.public()), lock(&cluster.reviewers.0));
    if let Some(kept) = all.get(place).filter(|kept| kept.key == key) {
        return Ok(kept.reviewer.clone());
    }
    if all.len() >= MAX_REVIEWERS {
        all.pop_first();
    }
    let fed = cluster.trust().genesis.fed_id();
    let reviewer = Arc::new(Reviewer::new(&cluster.client, fed, tenant.clone(), cloud, author));
    all.insert(place.clone(), Kept { key, reviewer: reviewer.clone() });
    Ok(reviewer)
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WaitingSearch {
    #[serde(default)]
    after: u64,
    limit: Option<usize>,
    /// If no event waits, wait so long for one: at most 60000.
    #[serde(default)]
    wait_ms: u64,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = WaitingPage)]
#[serde(rename_all = "camelCase")]
struct Page {
    events: Vec<WaitingEvent>,
    withheld: Vec<Failure>,
    next: u64,
    has_more: bool,
}

/// Lists the events that wait for a cloud's decision.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/clouds/{cloud}/waiting",
    params(WaitingSearch),
    responses((status = 200, body = Page)),
)]
async fn waiting(
    State(cluster): State<Arc<Cluster>>,
    Params(place): Params<(TenantId, CloudId)>,
    Search(search): Search<WaitingSearch>,
) -> Result<Response, Failure> {
    let limit = search.limit.unwrap_or(MAX_WAITING_PAGE);
    if !(1..=MAX_WAITING_PAGE).contains(&limit) {
        return Err(Failure::invalid(format!("limit must be 1 to {MAX_WAITING_PAGE}")));
    }
    let wait = Duration::from_millis(search.wait_ms).min(MAX_WAIT);
    let WaitingPage { events, refused, next, has_more, .. } =
        reviewer(&cluster, &place)?.waiting_within(search.after, limit, wait).await?;
    let page = Page { events, withheld: refused.into_iter().map(Failure::from).collect(), next, has_more };
    Ok(Proof::No.of(answered(Unverified::new(&place.1, Json(page)))))
}

/// It names the content that the program saw, so no cloud can have another one signed.
#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = NewDecision)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Item {
    id: String,
    #[serde(default)]
    source: String,
    #[schema(value_type = HashHex)]
    tag: Tag,
    #[schema(value_type = HashHex)]
    content_hash: Hash,
    #[schema(value_type = Answer)]
    verdict: Verdict,
    #[serde(default)]
    reason: String,
}

/// A decision that is now the cloud's vote.
#[derive(Debug, Serialize, ToSchema)]
struct Decided<'a> {
    id: &'a str,
    source: &'a str,
    #[schema(value_type = Answer)]
    verdict: Verdict,
}

fn parse(text: &str) -> Result<Choice, Failure> {
    let Item { id, source, tag, content_hash, verdict, reason } =
        serde_json::from_str(text).map_err(Failure::invalid)?;
    Ok(Choice { event: EventKey::new(source, id)?, tag, content_hash, verdict, reason })
}

/// Confirms or rejects an event at a cloud, or an array of them.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/clouds/{cloud}/decisions",
    request_body = OneOrMany<Item>,
    responses((status = 200, body = Results<Decided>)),
)]
async fn decide(
    State(cluster): State<Arc<Cluster>>,
    Params(place): Params<(TenantId, CloudId)>,
    Search(Nothing {}): Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let (reviewer, batch) = (reviewer(&cluster, &place)?, body.batch("decisions", MAX_DECISIONS)?);
    let (is_batch, mut choices, mut invalid) = (batch.is_some(), Vec::new(), Vec::new());
    for text in batch.unwrap_or_else(|| vec![&body.0]) {
        invalid.push(parse(text).map(|choice| choices.push(choice)).err());
    }
    let results = if choices.is_empty() { Ok(Vec::new()) } else { reviewer.decide(&choices).await };
    // What the reviewer remembers may be the cause, as when its key has moved to another account.
    if !results.as_ref().is_ok_and(|results| results.iter().all(Result::is_ok)) {
        lock(&cluster.reviewers.0).remove(&place);
    }
    let results = results?.into_iter().zip(&choices).map(|(result, Choice { event, verdict, .. })| {
        result.map(|()| Decided { id: event.id(), source: event.source(), verdict: *verdict }).map_err(Failure::from)
    });
    Ok(answered(Unverified::new(&place.1, respond(Proof::No, is_batch, invalid, results.collect())?)))
}
