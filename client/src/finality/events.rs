//! The events API: submit one event or a batch, get, list, wait for a level, and confirm or reject manually.
//!
//! Events use this library's types instead of those of `tercet-api`, so that programs can pass on fields that only a later server
//! version knows (`extra`).

mod batching;
mod confirm;
mod durable;
mod reserve;

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience};
use crate::connection::error::{Error, Problem};
use crate::connection::http::{self, Call};
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::finality::backpressure::LARGE_BYTES;
use crate::finality::sign::Signer;
use base64::Engine;
pub(crate) use batching::Lanes;
use bytes::Bytes;
pub use confirm::Accepted;
pub use durable::Until;
use futures::future::BoxFuture;
use reqwest::Method;
pub use reserve::Reservation;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::time::Duration;
use tercet_api::events::{Answer, AnswerRequest, BatchAnswer, BatchResult, LevelQuestion, LevelsAnswer, LevelsRequest};
pub use tercet_api::events::{MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_LEVELS, Receipt, is_final, level_name};
use tercet_api::events::{PlainEvent, Reached};
use tercet_api::unverified::Unverified;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::events::{Level, Marks};
use tercet_core::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use tercet_core::tenants::TenantSignature;
use tokio::time::Instant;

/// The longest page of a list.
pub const MAX_PAGE: u32 = tercet_api::events::MAX_PAGE as u32;
/// The maximum duration of one long poll. A longer wait uses several.
const POLL: Duration = Duration::from_secs(20);
/// How long one node may take to answer a batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Room for a batch's signature and the JSON around its events.
const FRAME_BYTES: usize = 512;
/// The pause between two questions about an event that is on its way.
const PAUSE: Duration = Duration::from_millis(50);
/// The extra time allowed for an answer, beyond the requested wait.
const GRACE: Duration = Duration::from_secs(5);

/// An event in the plain form, before it is signed.
#[derive(Debug, Clone)]
pub struct Draft {
    /// The source and id, by which the clouds deduplicate the event.
    pub key: EventKey,
    /// The payload's media type, such as `application/json`.
    pub content_type: String,
    /// The event's data. Its variant must fit `content_type`.
    pub payload: Payload,
    /// The key of an earlier event that this one supersedes.
    pub supersedes: Option<EventKey>,
}

/// The payload of an event that is about to be submitted.
#[derive(Debug, Clone)]
pub enum Payload {
    /// The event carries no data.
    None,
    /// JSON as the user wrote it; both sides canonicalise it.
    Json(Box<RawValue>),
    /// Any other media type, byte for byte.
    Bytes(Vec<u8>),
}

/// One event as one cloud sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventView {
    /// The tenant that owns the event.
    pub tenant: TenantId,
    /// The event's id, which is unique within its tenant and source.
    pub id: String,
    /// The event's CloudEvents source; empty if it has none.
    #[serde(default)]
    pub source: String,
    /// The position in the answering cloud's order of acceptance. It differs between clouds.
    pub seq: Option<u64>,
    /// The level according to the answering cloud alone. [`Client::confirm_level`] asks a quorum.
    pub level: Level,
    /// The flags beside the level, such as a conflict between two FINAL contents.
    pub marks: Marks,
    /// The content that the level applies to, or the first one seen if none is settled. It is `None` until the cloud
    /// has received the settled content.
    pub content_hash: Option<Hash>,
    /// The envelope that the origin cloud added, as the server sent it.
    pub envelope: Option<Map<String, Value>>,
    /// The votes that the answering cloud knows.
    pub votes: Vec<VoteView>,
    /// The fields that this version of the library does not know.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

impl From<&EventView> for Reached {
    fn from(view: &EventView) -> Self {
        Self { level: view.level, marks: view.marks, content_hash: view.content_hash }
    }
}

impl EventView {
    /// The level of one content. That of the view is about the content that settled, which may be another one. In a conflict, the view
    /// does not tell the level of the others.
    fn level_of(&self, content: &Hash) -> Option<Level> {
        match self.content_hash {
            Some(settled) if !is_final(self.level) || settled == *content => Some(self.level),
            Some(_) if self.marks.conflict => None,
            Some(_) => Some(Level::Quarantined),
            None if is_final(self.level) => Some(Level::Pending),
            None => Some(self.level),
        }
    }
}

/// One cloud's vote.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoteView {
    /// The cloud that cast the vote. A cloud votes once per event.
    pub cloud: CloudId,
    /// Whether the cloud confirmed the content or its operator rejected it, in the API's spelling.
    pub verdict: String,
    /// The content that was voted on; `None` until the answering cloud has its body.
    pub content_hash: Option<Hash>,
    /// The epoch of the log that holds the vote, in hexadecimal.
    pub epoch: String,
    /// The index of the vote's leaf in that epoch's log.
    pub index: u64,
    /// The clouds that audited a checkpoint containing the vote.
    #[serde(default)]
    pub audited_by: Vec<CloudId>,
    /// The fields that this version of the library does not know.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// One page of a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page {
    /// The events as the server sent them. The list can be empty although more pages follow.
    pub events: Vec<Value>,
    /// Where the next page begins, if there may be one.
    pub next: Option<u64>,
}

/// The level that a caller waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// FINAL or SEALED: a quorum of clouds voted for the event and audited each other.
    Final,
    /// SEALED, which no event reaches while a cloud is down.
    Sealed,
}

impl Wait {
    /// The value of the API's `wait` parameter.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Final => "final",
            Self::Sealed => "sealed",
        }
    }

    /// The lowest level that ends the wait.
    pub fn level(self) -> Level {
        match self {
            Self::Final => Level::Final,
            Self::Sealed => Level::Sealed,
        }
    }

    /// Whether an event at this level ends the wait.
    pub fn is_met_by(self, level: Level) -> bool {
        match self {
            Self::Final => is_final(level),
            Self::Sealed => level == Level::Sealed,
        }
    }
}

/// One element of a batch: its JSON as it will be sent, and the content hash to sign.
#[derive(Debug, Clone)]
pub struct BatchItem {
    /// The event without a signature, which is added when the batch is sent.
    pub json: Box<RawValue>,
    /// The hash of the canonical content. The server must compute the same from `json`.
    pub content: Hash,
}

/// The answer to one event of a batch.
pub type ItemResult = Result<Receipt, Box<Problem>>;

impl Draft {
    /// Builds the draft's canonical content with the same code as the server, so that both sides hash the same bytes.
    pub fn content(&self, tenant: &TenantId) -> Result<Content, Error> {
        read_plain(tenant, &self.json(None))
    }

    /// This draft as an element of a batch.
    pub fn item(&self, tenant: &TenantId) -> Result<BatchItem, Error> {
        let json = self.json(None);
        Ok(BatchItem { content: read_plain(tenant, &json)?.hash(), json })
    }

    /// The JSON of the plain form.
    pub fn json(&self, signature: Option<TenantSignature>) -> Box<RawValue> {
        let (payload, payload_base64) = match &self.payload {
            Payload::None => (None, None),
            Payload::Json(raw) => (Some(raw.clone()), None),
            Payload::Bytes(bytes) => (None, Some(base64::engine::general_purpose::STANDARD.encode(bytes))),
        };
        let form = PlainEvent {
            id: self.key.id().to_owned(),
            source: Some(self.key.source().to_owned()),
            content_type: Some(self.content_type.clone()),
            payload,
            payload_base64,
            supersedes: self.supersedes.clone(),
            signature,
        };
        serde_json::value::to_raw_value(&form).expect("the plain form has string keys and no failing serialisers")
    }
}

impl OneCloud {
    /// Signs and submits one event. Repeating it is safe, because events are deduplicated by key. Concurrent
    /// submissions are batched into one request.
    pub async fn submit(&self, signer: &Signer, draft: &Draft) -> Reply<Receipt> {
        self.submit_with_others(signer, draft, None).await
    }

    /// Like `submit`, and waits for a level. If the wait times out, the receipt has the level reached so far.
    pub async fn submit_and_wait(&self, signer: &Signer, draft: &Draft, wait: (Wait, Duration)) -> Reply<Receipt> {
        self.submit_with_others(signer, draft, Some(wait)).await
    }

    /// Submits a batch under one signature, and returns one result per event, in order. With `wait`, it returns when
    /// all events have that level or the wait times out, and each receipt has the level reached. [`OneCloud::submit_each`] also
    /// offers a refused event to the other clouds.
    pub async fn submit_batch(
        &self,
        signer: &Signer,
        items: &[BatchItem],
        wait: Option<(Wait, Duration)>,
        patience: Patience,
    ) -> Reply<Vec<ItemResult>> {
        self.with_patience(patience).submit_items(signer, &Vec::from_iter(items), wait).await
    }

    async fn submit_items(
        &self,
        signer: &Signer,
        items: &[&BatchItem],
        wait: Option<(Wait, Duration)>,
    ) -> Reply<Vec<ItemResult>> {
        if items.iter().map(|item| item.json.get().len()).sum::<usize>() < LARGE_BYTES {
            return self.send_with_either_key(signer, items, wait).await;
        }
        self.reserve_batch(wait).await?.submit_items(signer, items).await
    }

    /// Sends the batch, and sends it again if the signer's key was replaced. The box keeps the callers' futures small.
    fn send_with_either_key<'a>(
        &'a self,
        signer: &'a Signer,
        items: &'a [&'a BatchItem],
        wait: Option<(Wait, Duration)>,
    ) -> BoxFuture<'a, Reply<Vec<ItemResult>>> {
        Box::pin(async move {
            let (begun, key) = (Instant::now(), signer.public());
            let results = self.send_batch(signer, items, wait).await?;
            let mut said =
                results.as_ref().believe("a refused signature only makes the signer try its other key").iter();
            if said.any(|it| it.as_ref().is_err_and(|problem| signer.reloads_after(Some(&problem.code), key))) {
                return self.since(begun).send_batch(signer, items, wait).await;
            }
            Ok(results)
        })
    }

    /// These calls with the part of their timeout that is left since `begun`.
    fn since(&self, begun: Instant) -> Self {
        self.with_patience(self.client().patience().after(begun.elapsed()))
    }

    async fn send_batch(
        &self,
        signer: &Signer,
        items: &[&BatchItem],
        wait: Option<(Wait, Duration)>,
    ) -> Reply<Vec<ItemResult>> {
        let path = ["v1", "tenants", signer.tenant().as_str(), "events", "batch"];
        // Retries are safe, because events are deduplicated by key.
        let mut call = Call::new(Method::POST, &path).attempt_timeout(BATCH_TIMEOUT);
        let body = signer.checked(|signer| signed_batch(signer, items)).map_err(Error::from)?;
        call.body = Some(("application/json", body.into()));

        let count = items.len();
        let parse = move |answer: http::Answer| {
            let results = answer.json::<BatchAnswer>()?.results;
            if results.len() != count {
                return Err(Error::protocol(answer.node, format!("{} results for {count} events", results.len())));
            }
            let split = |result| match result {
                BatchResult::Ok(receipt) => Ok(receipt),
                BatchResult::Error(problem) => Err(problem),
            };
            Ok(results.into_iter().map(split).collect())
        };
        self.parsed(&wait.into_iter().fold(call, waiting), parse).await
    }

    /// Reads an event as one cloud sees it.
    pub async fn event(&self, tenant: &TenantId, key: &EventKey) -> Reply<EventView> {
        self.json(&event_call(tenant, key, &[])).await
    }

    /// Waits until the event reaches the level, at whichever cloud answers. It also returns when the time is over, when
    /// the event is QUARANTINED, or when it is FINAL and a cloud is down, so the caller must check the level.
    pub async fn wait_for(
        &self,
        tenant: &TenantId,
        key: &EventKey,
        wait: Wait,
        limit: Option<Duration>,
    ) -> Reply<EventView> {
        let deadline = limit.map(|limit| Instant::now() + limit);
        loop {
            let remaining = deadline.map_or(POLL, |deadline| deadline - Instant::now()).min(POLL);
            let call = waiting(event_call(tenant, key, &[]), (wait, remaining.max(Duration::from_millis(1))));
            let patience = Patience::through_outages(deadline.map(|_| remaining + GRACE));
            let reply = self.with_patience(patience).json::<EventView>(&call).await;
            let ends = match &reply {
                _ if deadline.is_some_and(|deadline| Instant::now() >= deadline) => true,
                Ok(view) => {
                    let view = view.as_ref().believe("it only ends the wait, and is returned as that cloud's answer");
                    // A cloud can know the level before the content has reached it, so wait for the content too.
                    let met = wait.is_met_by(view.level) && view.content_hash.is_some();
                    // An event cannot become SEALED while a cloud is down, so FINAL then ends the wait.
                    let is_best = view.level == Level::Final && view.content_hash.is_some();
                    met || view.level == Level::Quarantined || (is_best && self.client().down().await.is_some())
                }
                Err(error) => {
                    let error = error.clone().believe("it only ends the wait, and is returned as that cloud's refusal");
                    // A cloud that lags behind does not know the event yet.
                    !error.is_retryable() && error.code() != Some("unknown_event")
                }
            };
            if ends {
                return reply;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reads the levels of many contents in one request. A level is `None` for an event that the cloud does not know,
    /// and QUARANTINED once another content was confirmed under the same key. For an event in conflict, any content is FINAL.
    pub async fn levels(
        &self,
        tenant: &TenantId,
        events: &[(&EventKey, &Hash)],
        patience: Patience,
    ) -> Reply<Vec<Option<Level>>> {
        Ok(self.levels_with_erased(tenant, events, patience).await?.map(|answer| answer.known.levels))
    }

    /// As [`Self::levels`], and tells which of the events without a level are erased.
    pub async fn levels_with_erased(
        &self,
        tenant: &TenantId,
        events: &[(&EventKey, &Hash)],
        patience: Patience,
    ) -> Reply<LevelsAnswer> {
        self.with_patience(patience).wait_for_levels(tenant, events, None).await
    }

    /// Reads levels once all are reached, or the wait is over.
    pub(crate) async fn wait_for_levels(
        &self,
        tenant: &TenantId,
        events: &[(&EventKey, &Hash)],
        wait: Option<(Wait, Duration)>,
    ) -> Reply<LevelsAnswer> {
        self.ask_levels(tenant, &Vec::from_iter(events.iter().map(|(key, content)| (*key, Some(**content)))), wait)
            .await
    }

    /// The same for contents, or for whole events.
    pub(crate) async fn ask_levels(
        &self,
        tenant: &TenantId,
        events: &[(&EventKey, Option<Hash>)],
        wait: Option<(Wait, Duration)>,
    ) -> Reply<LevelsAnswer> {
        let question = |(key, content): &(&EventKey, Option<Hash>)| LevelQuestion {
            source: key.source().to_owned(),
            id: key.id().to_owned(),
            content_hash: *content,
        };
        let call = Call::new(Method::POST, &["v1", "tenants", tenant.as_str(), "events", "levels"])
            .json(&LevelsRequest { events: events.iter().map(question).collect() });
        let asked = events.len();
        let parse = move |answer: http::Answer| {
            let levels = answer.json::<LevelsAnswer>()?;
            match levels.known.levels.len() {
                count if count == asked => Ok(levels),
                count => Err(Error::protocol(answer.node, format!("{count} levels for {asked} events"))),
            }
        };
        self.parsed(&wait.into_iter().fold(call, waiting), parse).await
    }

    /// Reads which of these keys the cloud knows.
    pub(crate) async fn known_keys(&self, tenant: &TenantId, keys: &[&EventKey]) -> Reply<LevelsAnswer> {
        // A known key has a level for any content.
        let asked = Vec::from_iter(keys.iter().map(|key| (*key, &Hash([0; 32]))));
        self.levels_with_erased(tenant, &asked, self.client().patience()).await
    }

    /// Reads one page of a cloud's events, in their order of arrival there. Also returns the cloud that answered.
    pub async fn list(
        &self,
        tenant: &TenantId,
        after: Option<u64>,
        limit: u32,
        level: Option<Level>,
    ) -> Reply<(CloudId, Page)> {
        self.event_page(&list_call(tenant, after, limit).query_if("level", level.map(level_name))).await
    }

    /// Like [`OneCloud::list`], for the events that are marked REVIEW or CONFLICT and have no decision. A page may be
    /// empty although more follow.
    pub async fn list_undecided(&self, tenant: &TenantId, after: Option<u64>, limit: u32) -> Reply<(CloudId, Page)> {
        self.event_page(&list_call(tenant, after, limit).query("undecided", true)).await
    }

    async fn event_page(&self, call: &Call) -> Reply<(CloudId, Page)> {
        let page = self.json::<Page>(call).await?;
        let cloud = page.cloud().clone();
        Ok(page.map(|page| (cloud.clone(), page)))
    }

    /// Downloads the event's certificate. Only a Raft leader serves it.
    pub async fn certificate(&self, tenant: &TenantId, key: &EventKey) -> Reply<Bytes> {
        Ok(self.send(&event_call(tenant, key, &["certificate"])).await?.map(|answer| answer.body))
    }

    /// Confirms or rejects a content as the operator of the route's first cloud. It sets only that cloud's vote.
    pub async fn decide(
        &self,
        tenant: &TenantId,
        key: &EventKey,
        confirm: bool,
        content: Option<Hash>,
    ) -> Reply<Value> {
        let verdict = if confirm { Answer::Confirm } else { Answer::Reject };
        let mut call = event_call(tenant, key, &["decision"]).json(&AnswerRequest { verdict, content_hash: content });
        call.method = Method::POST;
        let parse = |answer: http::Answer| if answer.body.is_empty() { Ok(Value::Null) } else { answer.json() };
        self.only(self.first()).parsed(&call, parse).await
    }
}

impl Client {
    /// Like [`OneCloud::wait_for`], at all clouds at once. It returns the level of `content`, or else of the event, on which a quorum
    /// ends the wait, but no more than `wait` asks for. The view is that of one cloud of the quorum.
    pub async fn wait_for_quorum(
        &self,
        tenant: &TenantId,
        key: &EventKey,
        content: Option<&Hash>,
        (wait, limit): (Wait, Duration),
    ) -> Result<(Agreed<Level>, Unverified<EventView>), Error> {
        let deadline = Instant::now() + limit;
        let read = |cloud: OneCloud| async move {
            let view = cloud.wait_for(tenant, key, wait, Some(deadline - Instant::now())).await?;
            let Some(content) = content else { return Ok(view.map(|view| (view.level, view))) };
            let level = match view.as_ref().try_map(|view| view.level_of(content).ok_or(())) {
                Ok(level) => level,
                Err(_) => cloud.contents(tenant, key).await?.map(|all| all.level_in_conflict(self, content)),
            };
            Ok(level.zip(view))
        };
        let part = |(level, view): &(Level, EventView)| match *level {
            // In a conflict, honest clouds may each show another content.
            level if wait.is_met_by(level) => {
                Some((wait.level(), view.content_hash.filter(|_| content.is_none() && !view.marks.conflict)))
            }
            level => Some((level, None)),
        };
        let polled = self.poll_clouds(Patience::through_outages(Some(limit)), read, part).await;
        let what = format!("the level of event {key}");
        let (agreed, view) = polled.unwrap_or_else(|it| Err(it.error(&what, |(level, _)| level_name(*level))))?;
        Ok((agreed.map(|(level, _)| level), view.map(|(_, view)| view)))
    }

    /// Waits until a quorum of clouds reports this level for `content`, or for any content if that is `None`. The level
    /// in a receipt or a view comes from a single cloud, which could lie.
    pub async fn confirm_level(
        &self,
        tenant: &TenantId,
        key: &EventKey,
        content: Option<&Hash>,
        wait: Wait,
    ) -> Result<(), Error> {
        let read = |cloud: OneCloud| async move {
            Ok(match content {
                Some(content) => cloud.levels(tenant, &[(key, content)], self.patience()).await?.map(|all| all[0]),
                None => cloud.event(tenant, key).await?.map(|view| Some(view.level)),
            })
        };
        let is_met = |level: &Option<Level>| level.filter(|level| wait.is_met_by(*level)).map(drop);
        match self.poll_clouds(self.patience(), read, is_met).await {
            Ok(agreed) => agreed.map(drop),
            Err(undecided) => {
                Err(undecided.error(&format!("the level of event {key}"), |level| level.map_or("unknown", level_name)))
            }
        }
    }

    /// For each key, whether a quorum of clouds knows an event with it, even an erased one.
    pub async fn taken_keys(&self, tenant: &TenantId, keys: &[&EventKey]) -> Result<Vec<bool>, Error> {
        self.agreed_for_keys(tenant, keys, |answer| answer.taken().collect()).await
    }

    /// As [`Self::taken_keys`], with the tag of each event that is erased.
    pub async fn taken_keys_with_erased(
        &self,
        tenant: &TenantId,
        keys: &[&EventKey],
    ) -> Result<Vec<(bool, Option<Tag>)>, Error> {
        self.agreed_for_keys(tenant, keys, |answer| answer.taken().zip(answer.tags_if_erased()).collect()).await
    }

    async fn agreed_for_keys<T: PartialEq + Clone>(
        &self,
        tenant: &TenantId,
        keys: &[&EventKey],
        part: fn(LevelsAnswer) -> Vec<T>,
    ) -> Result<Vec<T>, Error> {
        let mut taken = Vec::with_capacity(keys.len());
        for keys in keys.chunks(MAX_LEVELS) {
            let read = |cloud: OneCloud| async move { Ok(cloud.known_keys(tenant, keys).await?.map(part)) };
            taken.extend(self.quorum("the ids that are in use", read).await?.into_inner());
        }
        Ok(taken)
    }
}

/// The body of a batch, with one salted signature.
fn signed_batch(signer: &Signer, items: &[&BatchItem]) -> Vec<u8> {
    let mut body = Vec::with_capacity(items.iter().map(|item| item.json.get().len() + 1).sum::<usize>() + FRAME_BYTES);
    body.extend_from_slice(br#"{"events":["#);
    for (at, item) in items.iter().enumerate() {
        body.extend((at > 0).then_some(b','));
        body.extend_from_slice(item.json.get().as_bytes());
    }
    body.push(b']');

    let contents = Vec::from_iter(items.iter().map(|item| item.content));
    if let Some(signature) = signer.sign_salted(&contents) {
        body.extend_from_slice(br#","batchSignature":"#);
        serde_json::to_writer(&mut body, &signature).expect("a signature has no failing serialisers");
    }
    body.push(b'}');
    body
}

fn list_call(tenant: &TenantId, after: Option<u64>, limit: u32) -> Call {
    Call::get(&["v1", "tenants", tenant.as_str(), "events"])
        .query("limit", limit.min(MAX_PAGE))
        .query_if("after", after)
}

fn read_plain(tenant: &TenantId, json: &RawValue) -> Result<Content, Error> {
    let read = cloudevents::from_plain(tenant, json.get().as_bytes());
    read.map(|(content, _)| content).map_err(|error| Error::Invalid(error.to_string()))
}

/// Turns a call into a long poll, which is answered once the event has the level or after `limit`.
fn waiting(call: Call, (wait, limit): (Wait, Duration)) -> Call {
    call.query("wait", wait.as_str()).query("timeoutMs", limit.as_millis()).attempt_timeout(limit + GRACE)
}

pub(crate) fn event_call(tenant: &TenantId, key: &EventKey, rest: &[&str]) -> Call {
    let mut path = vec!["v1", "tenants", tenant.as_str(), "events", key.id()];
    path.extend(rest);
    Call::get(&path).query_unless_empty("source", key.source())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};
    use serde_json::json;

    /// Clouds at which contents 1 and 2 of an event are FINAL, and only gcp has voted for content 3. One answer serves all routes.
    pub(crate) async fn clouds_in_conflict() -> Client {
        let content = |byte: u8, clouds: &[&str]| {
            let vote = |cloud| json!({ "cloud": cloud, "verdict": tercet_api::events::Answer::Confirm, "epoch": "", "index": 0 });
            let votes = Vec::from_iter(clouds.iter().map(vote));
            json!({ "contentHash": Hash([byte; 32]), "level": "FINAL", "settled": byte == 1, "votes": votes })
        };
        let contents = [content(1, &["aws", "gcp"]), content(2, &["azure", "gcp"]), content(3, &["gcp"])];
        let answer = json!({ "tenant": "t", "id": "e", "level": "FINAL", "marks": Marks { conflict: true, ..Marks::default() },
            "contentHash": Hash([1; 32]), "votes": [], "contents": contents, "levels": ["FINAL"] });
        let mut ports = Vec::new();
        for _ in 0..3 {
            ports.push([node(Duration::ZERO, Some((200, &answer.to_string()))).await]);
        }
        client_of_played([&ports[0], &ports[1], &ports[2]])
    }

    #[tokio::test]
    async fn in_a_conflict_only_a_content_with_a_quorum_of_votes_is_final() {
        let (client, tenant, key) =
            (clouds_in_conflict().await, TenantId::new("t").unwrap(), EventKey::new("", "e").unwrap());
        for (byte, level) in [(1, Level::Final), (2, Level::Final), (3, Level::Quarantined), (4, Level::Quarantined)] {
            let wait = (Wait::Final, Duration::from_secs(20));
            assert_eq!(*client.wait_for_quorum(&tenant, &key, Some(&Hash([byte; 32])), wait).await.unwrap().0, level);
        }
    }

    #[test]
    fn the_plain_form_carries_the_payload_as_written() {
        let draft = Draft {
            key: EventKey::new("", "e-1").unwrap(),
            content_type: "application/json".into(),
            payload: Payload::Json(RawValue::from_string(r#"{"b": 1.0, "a":2}"#.into()).unwrap()),
            supersedes: None,
        };
        assert_eq!(
            draft.json(None).get(),
            r#"{"id":"e-1","source":"","contentType":"application/json","payload":{"b": 1.0, "a":2}}"#
        );
    }

    #[test]
    fn other_payloads_travel_as_base64() {
        let draft = Draft {
            key: EventKey::new("/s", "e-1").unwrap(),
            content_type: "text/plain".into(),
            payload: Payload::Bytes(b"hi".to_vec()),
            supersedes: Some(EventKey::new("", "e-0").unwrap()),
        };
        let json = draft.json(None);
        assert!(json.get().contains(r#""payloadBase64":"aGk=""#), "{json}");
        assert!(json.get().contains(r#""supersedes":{"source":"","id":"e-0"}"#), "{json}");
    }

    #[test]
    fn a_batch_carries_one_salted_signature_over_the_contents_that_a_node_reads() {
        let (fed, tenant) = (tercet_core::ids::FedId([3; 32]), TenantId::new("t").unwrap());
        let signer = Signer::new(fed, tenant.clone(), Some(tercet_core::signature::SigningKey::from_seed(&[7; 32])));
        let items = ["a", "b", "c"].map(|id| {
            let json = RawValue::from_string(format!(r#" {{ "id": "{id}" }}"#)).unwrap();
            BatchItem { content: read_plain(&tenant, &json).unwrap().hash(), json }
        });

        let batch: Value = serde_json::from_slice(&signed_batch(&signer, &items.each_ref())).unwrap();

        let read = |event: &Value| cloudevents::from_plain(&tenant, event.to_string().as_bytes()).unwrap().0.hash();
        let contents = Vec::from_iter(batch["events"].as_array().unwrap().iter().map(read));
        assert_eq!(contents, items.map(|item| item.content));
        let signed = crate::finality::sign::SaltedSignature::deserialize(&batch["batchSignature"]).unwrap();
        let tree = tercet_core::tenants::BatchTree::new(&contents, Some(&signed.salt.unwrap()));
        signed.key.verify(&tree.message(&fed), &signed.signature).unwrap();
    }

    #[test]
    fn a_wait_is_met_by_its_level_or_a_better_one() {
        assert!(Wait::Final.is_met_by(Level::Sealed));
        assert!(!Wait::Sealed.is_met_by(Level::Final));
        assert!(!Wait::Final.is_met_by(Level::Quarantined));
    }
}
