//! Submitting one event, and reading events. A submission is canonicalized, its tenant's signature is verified here so that Raft never
//! carries unauthorized content, and then it is proposed.

use super::forms::{self, Form, JSON, STRUCTURED};
use super::respelled::Spelled;
use super::{corrections, view};
use crate::error::Problem;
use crate::request::{Params, Search, expect_type, from_json, media_type, read_body, unsupported};
use crate::resources::metrics::{Measure, Number};
use crate::routes::{Routes, routes};
use crate::shortfall::expect_level;
use crate::waits::{WaitFor, WaitSearch, wait_for_known_levels, wait_for_level};
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use reqwest::Url;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::confirmers::EventAnswer;
use tercet_api::events::{Event, LevelsAnswer, LevelsRequest, MAX_LEVELS, PlainEvent, Receipt, level_name};
use tercet_api::schemas::{CloudEvent, EventId, EventSource, IdempotencyKey, Name};
use tercet_core::cloudevents::{self, SUPERSEDES_ID, SUPERSEDES_SOURCE};
use tercet_core::content::{Content, MAX_PAYLOAD_BYTES};
use tercet_core::events::{Counts, Level, Submission};
use tercet_core::ids::{EventKey, FedId, Hash, TenantId};
use tercet_core::index::EXPIRY_TIME;
use tercet_core::read::EventView;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::signature::{PublicKey, Signature};
use tercet_core::state;
use tercet_core::tenants::{BatchTree, Confirm, Tenant, TenantSignature};
use tercet_core::time::WallMillis;
use tercet_core::transparency::Paths;
use tercetd_raft::View;
use utoipa::IntoParams;

/// The largest body of a single submission. It fits a payload in base64 or in escaped JSON, plus the other fields.
pub const MAX_SUBMIT_BODY_BYTES: usize = 2 * MAX_PAYLOAD_BYTES + (64 << 10);
/// The largest body of a query for the levels of events.
pub const MAX_LEVELS_BODY_BYTES: usize = 1 << 20;
/// The tenant's signature of a CloudEvent, as JSON.
pub const SIGNATURE: &str = "tercet-signature";

pub fn routes() -> Routes {
    routes![
        submit(Operator): [AlreadyCorrected, BadSignature, IdReuse, KeyReused, MissingReference, QuotaExceeded, Rejected],
        levels(Viewer): [OutcomeUnknown, Rejected],
        get(Viewer): [Forbidden, OutcomeUnknown, Rejected, UnknownEvent],
    ]
    .measure(measure)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LevelLabels {
    level: &'static str,
}

fn measure(registry: &mut Registry) -> Measure {
    let events = Family::<LevelLabels, Number>::default();
    let [missing, proposals, queued, waiters] = [(); 4].map(|()| Number::default());
    registry.register("events", "Events of this cloud by level", events.clone());
    registry.register("missing_bodies", "Events with votes whose body is missing", missing.clone());
    registry.register("proposals", "Commands that this node's API proposed", proposals.clone());
    registry.register("queued_submissions", "Submissions that wait to be proposed", queued.clone());
    registry.register("waiting_requests", "Requests that wait for a level", waiters.clone());
    Box::new(move |context| {
        proposals.set(context.submits.proposals());
        queued.set(context.submits.queued() as u64);
        waiters.set(context.waiters.count() as u64);
        let (counts, lack) =
            context.api.replica.read(|view| Ok((view.state.counts(), view.state.missing_bodies(usize::MAX).len())))?;
        missing.set(lack as u64);
        let Counts { pending, quarantined, r#final, sealed, .. } = counts;
        for (level, count) in [
            (Level::Pending, pending),
            (Level::Quarantined, quarantined),
            (Level::Final, r#final),
            (Level::Sealed, sealed),
        ] {
            events.get_or_create(&LevelLabels { level: level_name(level) }).set(count);
        }
        Ok(())
    })
}

/// Submits one event: `application/json` in the plain form, `application/cloudevents+json`, or any
/// other content type with `ce-` headers.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events", tag = "events",
    params(
        ("tenant" = Name, Path), WaitSearch,
        ("Tercet-Signature" = Option<String>, Header, description = "the tenant's signature of a CloudEvent, as JSON"),
        ("Idempotency-Key" = Option<IdempotencyKey>, Header),
    ),
    request_body(content((PlainEvent = "application/json"), (CloudEvent = "application/cloudevents+json"))),
    responses(
        (status = 201, description = "accepted", body = Receipt),
        (status = 200, description = "a duplicate: the same content was submitted before", body = Receipt),
    ),
)]
pub async fn submit(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params(tenant): Params<TenantId>,
    Search(search): Search<WaitSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (bytes, room) = context.read_large(&headers, body, MAX_SUBMIT_BODY_BYTES).await?;
    let known = context.tenant(&tenant).await?;
    let pass = context.admission.enter(bytes.len()).await?;
    let turn = context.admission.turn().await;
    let (content, signature) = read_event(&tenant, &headers, &bytes)?;
    drop(bytes);
    context.over_quota(&known, &[&content.key])?.pop().flatten().map_or(Ok(()), Err)?;
    let hash = content.hash();
    check_attributes(&known, &content)?;
    Verifier::new(context.fed, &known).check(&hash, signature.as_ref())?;
    let spelled = Spelled::new(&content, hash);
    context.log_events(&known, [&content.key]);
    drop(turn);
    corrections::refusals(&context, &stopping, &known, &[&content]).await?.pop().flatten().map_or(Ok(()), Err)?;
    let request_id = context.request_id(&headers, ("event", &tenant), hash)?;
    let submission = Submission { content, signature };
    let receipt = match request_id {
        None => context.submits.submit(submission).await.map_err(|error| context.refused(error))?,
        Some(_) => {
            let receipts = context.submits.submit_alone(request_id, vec![submission]).await;
            let mut receipts = receipts.map_err(|error| context.refused(error))?;
            receipts.pop().unwrap_or_else(|| Err(Rejection::TooLarge("no receipt".into())))
        }
    };
    let mut receipt = spelled.answer(&context, receipt)?;
    drop(room);
    pass.committed(&context.api.replica)?;
    let waited = wait_for_level(&context, &stopping, (receipt.tag, Some(receipt.content_hash)), search).await;
    // The event is committed already, so a refusal to wait is not an error. The receipt then reports the level at
    // commit time.
    receipt.level = waited.ok().flatten().unwrap_or(receipt.level);
    let status = if receipt.new { StatusCode::CREATED } else { StatusCode::OK };
    let location = [(header::LOCATION, location(&tenant, spelled.key()))];
    let receipt = view::receipt(&tenant, spelled.key(), receipt);
    expect_level(&headers, (search.wait, [receipt.level]), &receipt)?;
    Ok((status, location, Json(receipt)).into_response())
}

/// Returns the URL path of an event, for the `Location` header.
fn location(tenant: &TenantId, key: &EventKey) -> String {
    let mut url = Url::parse("https://node").expect("it is one");
    let path = ["v1", "tenants", tenant.as_str(), "events", key.id()];
    url.path_segments_mut().expect("https has a path").extend(path);
    if !key.source().is_empty() {
        url.query_pairs_mut().append_pair("source", key.source());
    }
    url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()))
}

/// Refuses an attribute that would silently have no effect.
pub(super) fn check_attributes(tenant: &Tenant, content: &Content) -> Result<(), Problem> {
    let deadline = content.attribute(EXPIRY_TIME).filter(|_| tenant.confirm == Confirm::Manual);
    if deadline.is_some_and(|it| WallMillis::from_rfc3339(it).is_none()) {
        return Err(Problem::invalid(format!("\"{EXPIRY_TIME}\" must be a time such as 2027-01-04T17:00:00Z")));
    }

    // With a misspelt deadline, an overdue event would be confirmed.
    let is_deadline =
        |(name, value): &&(String, String)| name.starts_with("expir") && WallMillis::from_rfc3339(value).is_some();
    let lacks_deadline = tenant.confirm == Confirm::Manual && deadline.is_none();
    if let Some((name, _)) = content.attributes.iter().find(is_deadline).filter(|_| lacks_deadline) {
        return Err(Problem::invalid(format!("the attribute \"{name}\" sets no deadline; write \"{EXPIRY_TIME}\"")));
    }

    // With a misspelt mark, a correction would count beside its original.
    const NEAR_MISSES: [&str; 5] = ["supersede", "supersedes", "supersedeid", SUPERSEDES_ID, SUPERSEDES_SOURCE];
    let is_near_miss = |name: &&String| NEAR_MISSES.contains(&name.replace("superc", "supers").as_str());
    match content.attributes.iter().map(|(name, _)| name).find(is_near_miss) {
        Some(name) => Err(Problem::invalid(format!(
            "the attribute \"{name}\" does not make a correction; name the earlier event in \"{SUPERSEDES_ID}\", and in \
             \"{SUPERSEDES_SOURCE}\" if its source differs"
        ))),
        None => Ok(()),
    }
}

/// Parses an event's content and signature, in the format that the headers declare.
pub fn read_event(
    tenant: &TenantId,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(Content, Option<TenantSignature>), Problem> {
    let attributes: Vec<(&str, &[u8])> = headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str().strip_prefix("ce-")?, value.as_bytes())))
        .collect();
    let media_type = media_type(headers);
    let signature =
        headers.get(SIGNATURE).map(|value| cloudevents::signature_from_text(value.as_bytes())).transpose()?;
    if media_type == STRUCTURED {
        return Ok((cloudevents::from_structured(tenant, body)?, signature));
    }
    if !attributes.is_empty() {
        let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.to_str());
        let content_type = content_type.transpose().map_err(|_| Problem::invalid("Content-Type is not ASCII"))?;
        return Ok((cloudevents::from_binary(tenant, attributes, content_type, body)?, signature));
    }
    if media_type != JSON {
        return Err(unsupported(&media_type, &[JSON, STRUCTURED, "any type with ce- headers"]));
    }
    if signature.is_some() {
        return Err(Problem::invalid("send the signature inside the plain form, not as a header"));
    }
    Ok(cloudevents::from_plain(tenant, body)?)
}

/// Checks the signatures of one request. A batch signature covers many contents with one message,
/// which is verified once.
pub struct Verifier<'a> {
    fed: FedId,
    tenant: &'a Tenant,
    verified: Option<(PublicKey, Signature, Vec<u8>)>,
    paths: Paths,
}

impl<'a> Verifier<'a> {
    pub fn new(fed: FedId, tenant: &'a Tenant) -> Self {
        Self { fed, tenant, verified: None, paths: Paths::default() }
    }

    pub fn check(&mut self, content: &Hash, signature: Option<&TenantSignature>) -> Result<(), Problem> {
        let Some(signature) = signature else {
            if self.tenant.unsigned {
                return Ok(());
            }
            let detail = format!(
                "tenant {} accepts only signed events: sign content hash {content} with one of its keys",
                self.tenant.id
            );
            return Err(Problem::new(Code::BadSignature, detail));
        };
        let (key, bytes) = (*signature.key(), *signature.signature());
        self.check_key(&key)?;
        let message = signature.message_along(&mut self.paths, &self.fed, content);
        let message = message.ok_or_else(|| bad("the path of the batch signature does not fit its index and size"))?;
        if self.verified.as_ref().is_some_and(|known| (&known.0, &known.1, &known.2) == (&key, &bytes, &message)) {
            return Ok(());
        }
        let wrong =
            || format!("the signature does not cover content hash {content}; check how the client computes the hash");
        key.verify(&message, &bytes).map_err(|_| bad(wrong()))?;
        if matches!(signature, TenantSignature::Batch { .. }) {
            self.verified = Some((key, bytes, message));
        }
        Ok(())
    }

    /// Whether one of the tenant's keys has signed the root of this tree, and with it every content in the tree.
    pub fn is_signed(&self, tree: &BatchTree, key: &PublicKey, signature: &Signature) -> bool {
        self.check_key(key).is_ok() && key.verify(&tree.message(&self.fed), signature).is_ok()
    }

    fn check_key(&self, key: &PublicKey) -> Result<(), Problem> {
        if self.tenant.keys.contains(key) {
            return Ok(());
        }
        Err(bad(format!(
            "key {key} is not a key of tenant {}; sign with one of its keys, or add this one to the tenant",
            self.tenant.id
        )))
    }
}

fn bad(detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadSignature, detail)
}

/// `?source=&wait=&timeoutMs=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventSearch {
    /// The CloudEvents source; empty for events of the plain form.
    #[serde(default)]
    #[param(value_type = EventSource)]
    source: String,
    #[param(inline)]
    wait: Option<WaitFor>,
    timeout_ms: Option<u64>,
}

/// Returns an event with its level, its envelope and every cloud's vote, as this node knows them.
///
/// Depending on `Accept`, it returns the CloudEvent instead, with its level in the header `Tercet-Level`: structured, as a batch of one, or
/// in binary mode if the client accepts the event's content type or `application/cloudevents;mode=binary`.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/events/{id}", tag = "events",
    params(("tenant" = Name, Path), ("id" = EventId, Path), EventSearch),
    responses(
        (status = 200, content((Event = "application/json"), (CloudEvent = "application/cloudevents+json"),
                               (Vec<CloudEvent> = "application/cloudevents-batch+json"))),
    ),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(search): Search<EventSearch>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let key = EventKey::new(search.source, id)?;
    Context::may_show(&tenant, &key)?;
    let known = context.tenant(&tenant).await?;
    let wait = WaitSearch { wait: search.wait, timeout_ms: search.timeout_ms };
    super::erasure::expect_not_erased(&context, &tenant, &key, Code::UnknownEvent)?;
    if let Some(tag) = context.api.replica.read(|view| Ok(view.state.tag(&tenant, &key)))? {
        wait_for_level(&context, &stopping, (tag, None), wait).await?;
    }
    let shown = context.api.replica.read(|applied| {
        let Some(event) = applied.state.event(applied.records, &tenant, &key)? else { return Ok(None) };
        let confirmation = super::decisions::confirmation(applied, &known, &key, &event.record.tag)?;
        let sequel = corrections::sequel(&applied, &tenant, &event.record)?;
        Ok(Some((event.record.level, Shown::new(applied.state, &known, &key, event, &headers), confirmation, sequel)))
    })?;
    let (level, shown, confirmation, sequel) = shown.ok_or_else(|| context.unknown_event(&tenant, &key))?;
    expect_level(&headers, (search.wait, [level]), &serde_json::json!({ "level": level }))?;
    match shown? {
        Shown::Whole(event) => Ok(Json(EventAnswer::new(*event, confirmation, sequel)).into_response()),
        Shown::CloudEvent(form, content, level) => forms::show(form, &content, level),
    }
}

/// An event in the representation that the client asked for.
enum Shown {
    Whole(Box<Event>),
    CloudEvent(Form, Box<Content>, Level),
}

impl Shown {
    fn new(
        state: &state::State,
        tenant: &Tenant,
        key: &EventKey,
        event: EventView,
        headers: &HeaderMap,
    ) -> Result<Self, Problem> {
        let content = view::content_shown(&event.record, tenant);
        let body = event.record.contents.iter().position(|held| Some(*held) == content).map(|at| &event.bodies[at]);
        let form = forms::choose(headers, body.map_or("", |body| &body.content.content_type))?;
        match body {
            _ if form == Form::Whole => Ok(Self::Whole(view::event(state, tenant, key, event).into())),
            Some(body) => Ok(Self::CloudEvent(form, body.content.clone().into(), event.record.level)),
            None => {
                let detail =
                    format!("the body of {key} has not reached this cloud yet; retry shortly, or ask another cloud");
                Err(Problem::new(Code::UnknownContent, detail))
            }
        }
    }
}

/// Returns the levels of many events at once. With `wait`, it answers once all of them have that level, or the time is over.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events/levels", tag = "events",
    params(("tenant" = Name, Path), WaitSearch),
    request_body = LevelsRequest,
    responses(
        (status = 200, body = LevelsAnswer),
    ),
)]
pub async fn levels(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params(tenant): Params<TenantId>,
    Search(search): Search<WaitSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<LevelsAnswer>, Problem> {
    expect_type(&headers, "application/json")?;
    let bytes = read_body(&headers, body, MAX_LEVELS_BODY_BYTES).await?;
    // The request has no number, map or ignored field, so serde refuses all that `from_json` does. That is slower, and
    // only describes the error.
    let request: LevelsRequest = serde_json::from_slice(&bytes).or_else(|_| from_json(&bytes))?;
    if request.events.len() > MAX_LEVELS {
        return Err(Problem::invalid(format!(
            "the request names {} events; ask for at most {MAX_LEVELS} at once",
            request.events.len()
        )));
    }
    context.tenant(&tenant).await?;
    let asked =
        request.events.into_iter().map(|asked| Ok((EventKey::new(asked.source, asked.id)?, asked.content_hash)));
    let asked = asked.collect::<Result<Vec<_>, Problem>>()?;
    let (mut levels, mut erased) = (Vec::with_capacity(asked.len()), Vec::new());
    let mut subjects = Vec::new();
    // The state lock is released after each chunk, so that `apply` is never blocked for long.
    for run in asked.chunks(super::listing::READ_RUN) {
        context.api.replica.read(|View { state, records, .. }| {
            // The client of a queue asks about two contents of each key.
            for same in run.chunk_by(|one, next| one.0 == next.0) {
                let tag = state.tag(&tenant, &same[0].0);
                let mut level_of = tag.map(|tag| state.levels_of(records, &tag)).transpose()?;
                for (key, content) in same {
                    let level = level_of.as_mut().and_then(|level_of| level_of(content.as_ref()));
                    if level.is_none()
                        && tercet_core::erasure::is_erased((state, state.erasure()), records, &tenant, key)?
                    {
                        erased.extend(tag.map(|tag| (levels.len(), tag)));
                    }
                    subjects.push(tag.map(|tag| (tag, *content)));
                    levels.push(level);
                }
            }
            Ok(())
        })?;
        tokio::task::yield_now().await;
    }

    // An erased event never gets a level, so it is not waited for.
    erased.iter().for_each(|(at, _)| subjects[*at] = None);
    let open = subjects.into_iter().zip(&mut levels).filter_map(|(subject, level)| Some((subject?, level)));
    wait_for_known_levels(&context, &stopping, open.collect(), search).await?;
    let answer = LevelsAnswer::new(levels, erased);
    let reached = answer.known.levels.iter().map(|level| level.unwrap_or(Level::Pending));
    expect_level(&headers, (search.wait, reached), &answer)?;
    Ok(Json(answer))
}
