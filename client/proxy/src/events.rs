//! Submits and reads events. A level is reported only if a certificate proves it for the content that the program sent.

use crate::batch::{OneOrMany, Results, respond};
use crate::cluster::{AT_ONCE, Cluster, PAUSE, Proof, TURN};
use crate::error::Failure;
use crate::reads::relay;
use crate::request::{self, Body, EventBody, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use axum::routing::{get, post};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::stream::{StreamExt, iter};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::sync::Arc;
use tercet::client::{Patience, Route};
use tercet::confirmers::Confirmation;
use tercet::events::{Accepted, BatchItem, MAX_BATCH_EVENTS, Receipt, Wait, level_name};
use tercet::http::Call;
use tercet::import::Prepared;
use tercet::lookup::Outcome;
use tercet::quarantine::Quarantine;
use tercet::sign::Signer;
use tercet::standing::{correction_warning, original_levels};
use tercet::{OneCloud, ReplyError, Unverified};
use tercet_api::events::PlainEvent;
use tercet_api::schemas::{Bytes, CloudEvent, HashHex, Key, LevelName, Name};
use tercet_core::canonical::{self, Json};
use tercet_core::certificate::Verified;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep};
use utoipa::{IntoParams, OpenApi, ToSchema};

#[derive(OpenApi)]
#[openapi(paths(submit, read, certificate, withdraw))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/events", post(submit))
        .route("/v1/tenants/{tenant}/events/{id}", get(read))
        .route("/v1/tenants/{tenant}/events/{id}/certificate", get(certificate))
        .route("/v1/tenants/{tenant}/events/{id}/withdrawal", post(withdraw))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SubmitSearch {
    /// The level to wait for: `final`, which is the default, `sealed` or `none`.
    wait: Option<String>,
    timeout_ms: Option<u64>,
}

impl SubmitSearch {
    fn wait(&self) -> Result<Option<Wait>, Failure> {
        match self.wait.as_deref().map(str::to_ascii_lowercase).as_deref() {
            None | Some("final") => Ok(Some(Wait::Final)),
            Some("sealed") => Ok(Some(Wait::Sealed)),
            Some("none") => Ok(None),
            Some(_) => Err(Failure::invalid("wait must be final, sealed or none")),
        }
    }
}

/// An event in the plain form, or a CloudEvent.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum NewEvent {
    Plain(PlainEvent),
    CloudEvent(CloudEvent),
}

/// The items of a body, in their order.
pub type Parsed = Vec<Result<Event, Failure>>;

/// An event that is ready to be signed.
pub struct Event {
    pub content: Content,
    item: BatchItem,
}

impl Event {
    /// Reads the plain form or a structured CloudEvent. The node gets the same text, and parses it with the same code.
    pub fn parse(tenant: &TenantId, text: &str) -> Result<Self, Failure> {
        let json = canonical::parse(text.as_bytes()).map_err(Failure::invalid)?;
        if has_member(&json, "specversion") {
            let content = cloudevents::from_structured_json(tenant, json).map_err(Failure::invalid)?;
            let item = Prepared::new(tenant, 1, text).map_err(|bad| Failure::invalid(bad.why))?.item;
            return Ok(Self { content, item });
        }
        let (content, signature) = cloudevents::from_plain_json(tenant, json).map_err(Failure::invalid)?;
        if signature.is_some() {
            return Err(Failure::invalid("the proxy signs events itself; remove \"signature\""));
        }
        let json = RawValue::from_string(text.to_owned()).map_err(Failure::invalid)?;
        Ok(Self { item: BatchItem { json, content: content.hash() }, content })
    }
}

pub fn has_member(json: &Json<'_>, wanted: &str) -> bool {
    matches!(json, Json::Object(members) if members.iter().any(|(name, _)| name == wanted))
}

/// Submits an event or an array of them, or a CloudEvent in binary mode.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events",
    params(SubmitSearch),
    request_body = OneOrMany<NewEvent>,
    responses((status = 200, body = Results<Submitted>)),
)]
async fn submit(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<SubmitSearch>,
    EventBody(body): EventBody,
) -> Result<Response, Failure> {
    submit_body(&cluster, &tenant, &search, &body, |text| Event::parse(&tenant, text), std::future::ready).await
}

/// Submits the event or the batch in a body. In a batch each event has its own result. `screen` may refuse parsed events.
pub async fn submit_body<F: Future<Output = Parsed>>(
    cluster: &Cluster,
    tenant: &TenantId,
    search: &SubmitSearch,
    body: &Body,
    parse: impl Fn(&str) -> Result<Event, Failure>,
    screen: impl FnOnce(Parsed) -> F,
) -> Result<Response, Failure> {
    let (wait, batch) = (search.wait()?, body.batch("events", MAX_BATCH_EVENTS)?);
    let is_batch = batch.is_some();
    let (mut events, mut invalid) = (Vec::new(), Vec::new());
    let parsed = batch.unwrap_or_else(|| vec![&body.0]).into_iter().map(parse).collect();
    for event in screen(parsed).await {
        invalid.push(event.map(|event| events.push(event)).err());
    }
    let deadline = Instant::now() + request::wait(search.timeout_ms, cluster.timeout);
    let submission = Submission { cluster, signer: cluster.signer(tenant)?, wait, deadline };
    let mut results = submission.run(&events).await?;

    let originals = Vec::from_iter(events.iter().filter_map(|event| event.content.supersedes.as_ref()));
    let levels = original_levels(&cluster.client, tenant, &originals).await;
    for (result, event) in results.iter_mut().zip(&events) {
        let Some((original, level)) = event.content.supersedes.as_ref().and_then(|it| levels.get_key_value(it)) else {
            continue;
        };
        let warning = correction_warning(original, *level);
        match result {
            Ok(submitted) => (submitted.original_level, submitted.warning) = (Some(*level), warning),
            Err(Failure(problem)) => {
                problem.extra.insert("originalLevel".into(), json!(level));
                problem.extra.extend(warning.map(|it| ("warning".into(), it.into())));
            }
        }
    }
    respond(if wait.is_some() { Proof::Certificate } else { Proof::No }, is_batch, invalid, results)
}

struct Submission<'a> {
    cluster: &'a Cluster,
    signer: Signer,
    wait: Option<Wait>,
    deadline: Instant,
}

/// The result of an accepted event. Its key, `contentHash` and `level` do not rest on one cloud.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Submitted {
    #[serde(flatten)]
    receipt: Receipt,
    /// The cloud that gave the rest of the receipt.
    #[schema(value_type = Name)]
    answered_by: CloudId,
    /// The level of the event that this one supersedes, as a quorum gives it: PENDING, FINAL or QUARANTINED.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<LevelName>)]
    original_level: Option<Level>,
    /// Says that the event which this one supersedes may still become FINAL.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// What one cloud did with one event.
enum Progress {
    Done(Result<Submitted, Failure>),
    /// It was accepted, but its level is not proven, for this reason.
    Open(Submitted, String),
}

impl Submission<'_> {
    /// Goes from cloud to cloud until each event is proven or refused. A cloud that is cut off or lies accepts an event and proves nothing.
    async fn run(&self, events: &[Event]) -> Result<Vec<Result<Submitted, Failure>>, Failure> {
        let client = &self.cluster.client;
        let mut progress: Vec<Option<Progress>> = events.iter().map(|_| None).collect();
        let clouds = self.cluster.clouds();
        for (turn, cloud) in clouds.iter().cycle().enumerate() {
            let open: Vec<usize> =
                (0..events.len()).filter(|at| !matches!(progress[*at], Some(Progress::Done(_)))).collect();
            let left = self.deadline.saturating_duration_since(Instant::now());
            if open.is_empty() || (turn > 0 && left <= PAUSE) {
                break;
            }
            if turn >= clouds.len() {
                sleep(PAUSE).await;
            }
            let items = Vec::from_iter(open.iter().map(|at| (&events[*at].content.key, &events[*at].item)));
            let (route, wait) = (Route::Prefer(cloud.clone()), self.wait.map(|wait| (wait, left.min(TURN))));
            // One cloud gets half of this, which must cover its wait.
            let patience = Patience { total: Some(left.max(3 * TURN)), ..client.patience() };
            let results =
                match client.one_cloud(&route).with_patience(patience).submit_each(&self.signer, &items, wait).await {
                    Ok(results) => results,
                    Err(error) if turn == 0 => return Err(error.into()),
                    Err(_) => continue,
                };
            let mut judged = Vec::new();
            for (at, result) in open.into_iter().zip(results) {
                judged.push(self.judge(at, &events[at], progress[at].take(), result));
            }
            for (at, now) in iter(judged).buffered(AT_ONCE).collect::<Vec<_>>().await {
                if turn > 0 && matches!(now, Progress::Done(Ok(_))) {
                    self.cluster.prefer(cloud);
                }
                progress[at] = Some(now);
            }
        }
        Ok(progress.into_iter().flatten().map(Progress::end).collect())
    }

    async fn judge(
        &self,
        at: usize,
        event: &Event,
        before: Option<Progress>,
        result: Result<Accepted, ReplyError>,
    ) -> (usize, Progress) {
        let is_refused = |error: &ReplyError| error.certain().is_some_and(|error| !error.is_retryable());
        let (accepted, was_new) = match (result, before) {
            (Ok(accepted), before) => (accepted, matches!(before, Some(Progress::Open(it, _)) if it.receipt.new)),
            // Another cloud has accepted it, so this error does not mean that nothing happened.
            (Err(error), Some(Progress::Open(first, _))) if !is_refused(&error) => {
                return (at, Progress::Open(first, error.to_string()));
            }
            (Err(error), _) => return (at, Progress::Done(Err(error.into()))),
        };
        let (answered_by, Content { tenant, key, .. }) = (accepted.receipt.cloud().clone(), &event.content);
        let said = accepted.receipt.believe("its level only chooses what to check, and the response names the cloud");
        let (claimed, id, source) = (said.level, key.id().to_owned(), key.source().to_owned());
        let (tenant, content_hash, new) = (tenant.clone(), accepted.content, was_new || said.new);
        let receipt = Receipt { tenant, id, source, content_hash, level: Level::Pending, new, ..said };
        (at, self.prove(event, Submitted { receipt, answered_by, original_level: None, warning: None }, claimed).await)
    }

    /// Checks the level that the answering cloud has `claimed`.
    async fn prove(&self, event: &Event, mut submitted: Submitted, claimed: Level) -> Progress {
        let (tenant, key, cloud) = (&event.content.tenant, &event.content.key, submitted.answered_by.clone());
        let taken = || {
            let detail =
                format!("the clouds did not confirm this content of event {key}, because another one has its id");
            Progress::Done(Err(Failure::new(Code::IdReuse, detail)))
        };
        let Some(wait) = self.wait else { return Progress::Done(Ok(submitted)) };
        let missed = |level| format!("it is {}, and waits for more clouds", level_name(level));
        let content = &submitted.receipt.content_hash;
        if claimed == Level::Quarantined && self.is_quarantined(tenant, key, content).await {
            // `id_reuse` invites a program to submit the event again under another id, so it needs proof that nobody rejected it.
            return match Quarantine::read(&self.cluster.client, tenant, key, Some(content)).await {
                Ok(Some(it)) if it.is_rejected() => Progress::Done(Err(Failure(it.problem(Code::Rejected)))),
                Ok(_) => taken(),
                Err(error) => Progress::Open(submitted, error.to_string()),
            };
        }
        if !wait.is_met_by(claimed) {
            return Progress::Open(submitted, Unverified::new(&cloud, missed(claimed)).to_string());
        }
        match self.cluster.certificate_from(&cloud, tenant, key).await {
            Ok((proven, _)) if proven.content.settled_hash() != event.content.settled_hash() => taken(),
            Ok((proven, _)) if !wait.is_met_by(proven.level) => Progress::Open(submitted, missed(proven.level)),
            Ok((Verified { level, envelope, content_hash, hash, .. }, _)) => {
                let origin_cloud = envelope.origin_cloud;
                submitted.receipt = Receipt { content_hash, hash, origin_cloud, level, ..submitted.receipt };
                Progress::Done(Ok(submitted))
            }
            Err(failure) => Progress::Open(submitted, failure.0.detail),
        }
    }

    /// Whether a quorum of clouds says that this content can reach no quorum.
    async fn is_quarantined(&self, tenant: &TenantId, key: &EventKey, content: &Hash) -> bool {
        let patience = Patience::once(TURN);
        let read = |cloud: OneCloud| async move { cloud.levels(tenant, &[(key, content)], patience).await };
        let levels = self.cluster.client.with_patience(patience).quorum("the level of an event", read).await;
        levels.is_ok_and(|levels| *levels == [Some(Level::Quarantined)])
    }
}

impl Progress {
    fn end(self) -> Result<Submitted, Failure> {
        match self {
            Self::Done(result) => result,
            Self::Open(_, why) => {
                let detail =
                    format!("the event was accepted, but its level was not proven in time: {why}; send it again");
                Err(Failure::new(Code::OutcomeUnknown, detail))
            }
        }
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReadSearch {
    #[serde(default)]
    source: String,
    verify: Option<bool>,
    /// Whether to add who decided. That takes a quorum of clouds, so a plain read leaves it out.
    #[serde(default)]
    decisions: bool,
}

/// An event as its certificate proves it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ProvenEvent)]
#[serde(rename_all = "camelCase")]
struct Proven {
    #[schema(value_type = Name)]
    tenant: TenantId,
    id: String,
    source: String,
    #[schema(value_type = LevelName)]
    level: Level,
    #[schema(value_type = HashHex)]
    content_hash: Hash,
    content_type: String,
    attributes: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    payload: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Key>)]
    supersedes: Option<EventKey>,
    #[schema(value_type = Name)]
    origin_cloud: CloudId,
    created_at: String,
    #[schema(value_type = Vec<Name>)]
    voters: Vec<CloudId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    confirmation: Option<Confirmation>,
}

impl From<Verified> for Proven {
    fn from(Verified { level, content, envelope, content_hash, voters, .. }: Verified) -> Self {
        let Content { tenant, key, attributes, content_type, payload: bytes, supersedes } = content;
        let payload = match std::str::from_utf8(&bytes) {
            Ok(json) if cloudevents::is_json(&content_type) => RawValue::from_string(json.to_owned()).ok(),
            Ok(text) if content_type.starts_with("text/") => to_raw_value(text).ok(),
            _ => None,
        };
        Self {
            tenant,
            id: key.id().to_owned(),
            source: key.source().to_owned(),
            level,
            content_hash,
            content_type,
            attributes: attributes.into_iter().collect(),
            payload_base64: (payload.is_none() && !bytes.is_empty()).then(|| BASE64_STANDARD.encode(&bytes)),
            payload,
            supersedes,
            origin_cloud: envelope.origin_cloud,
            created_at: envelope.created_at.to_rfc3339(),
            voters,
            confirmation: None,
        }
    }
}

/// Reads a FINAL or SEALED event.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/events/{id}",
    params(ReadSearch),
    responses((status = 200, body = Proven)),
)]
async fn read(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(search): Search<ReadSearch>,
) -> Result<Response, Failure> {
    let key = EventKey::new(search.source, id)?;
    if search.verify == Some(false) {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "events", key.id()]);
        return relay(&cluster, &call.query_unless_empty("source", key.source())).await;
    }
    let (proven, tenant, key) = (Proven::from(cluster.certificate(&tenant, &key).await?.0), &tenant, &key);
    if !search.decisions {
        return Ok(Proof::Certificate.json(proven));
    }
    let read = |cloud: OneCloud| async move {
        Ok(cloud.event_with_confirmation(tenant, key).await?.map(|it| it.confirmation))
    };
    let confirmation = cluster.client.quorum(&format!("the decisions on {key}"), read).await?.into_inner();
    Ok(Proof::Quorum.json(Proven { confirmation, ..proven }))
}

/// Returns an event's certificate, or its confirmers' decisions, as a binary file.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/events/{id}/certificate",
    params(ReadSearch),
    responses((status = 200, content_type = "application/vnd.tercet.certificate", body = Bytes)),
)]
async fn certificate(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(search): Search<ReadSearch>,
) -> Result<Response, Failure> {
    let key = EventKey::new(search.source, id)?;
    if search.decisions {
        let export = cluster.client.export_decisions(&cluster.trust(), &tenant, &key).await?;
        return Ok(Proof::Quorum.of(export.bytes()));
    }
    let (_, bytes) = cluster.certificate(&tenant, &key).await?;
    Ok(Proof::Certificate.of(([(CONTENT_TYPE, "application/vnd.tercet.certificate")], bytes)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WithdrawSearch {
    #[serde(default)]
    source: String,
    timeout_ms: Option<u64>,
}

/// An event that will never count.
#[derive(Debug, Serialize, ToSchema)]
struct Withdrawn {
    id: String,
    source: String,
    outcome: Outcome,
}

/// Withdraws a waiting event, and succeeds once it is rejected.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events/{id}/withdrawal",
    params(WithdrawSearch),
    responses((status = 200, body = Withdrawn)),
)]
async fn withdraw(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(WithdrawSearch { source, timeout_ms }): Search<WithdrawSearch>,
) -> Result<Response, Failure> {
    let key = EventKey::new(&source, &id)?;
    if !cluster.client.withdraw(&cluster.signer(&tenant)?, &key, request::wait(timeout_ms, cluster.timeout)).await? {
        let detail = format!("{key} is withdrawn, but not rejected yet, so it may still become FINAL; send this again");
        return Err(Failure::new(Code::OutcomeUnknown, detail));
    }
    Ok(Proof::Quorum.json(Withdrawn { id, source, outcome: Outcome::Rejected }))
}
