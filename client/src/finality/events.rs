//! The events API: submit one event or a batch, get, list, wait for a level, and confirm or reject manually.
//!
//! Events use this library's types instead of those of `tercet-api`, so that programs can pass on fields that only a later server
//! version knows (`extra`).

mod batching;

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, Problem};
use crate::connection::http::Call;
use crate::finality::backpressure::LARGE_BYTES;
use crate::finality::sign::Signer;
use base64::Engine;
use batching::Kind;
pub(crate) use batching::Lanes;
use bytes::Bytes;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::time::Duration;
use tercet_api::events::{
    Answer, AnswerRequest, Batch, BatchAnswer, BatchResult, LevelQuestion, LevelsAnswer, LevelsRequest,
};
pub use tercet_api::events::{MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_LEVELS, Receipt, is_final, level_name};
use tercet_api::events::{PlainEvent, Reached};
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
    /// The event without a signature, because one signature covers the whole batch.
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

impl Client {
    /// Signs and submits one event. Repeating it is safe, because events are deduplicated by key. Concurrent
    /// submissions are batched into one request.
    pub async fn submit(&self, route: &Route, signer: &Signer, draft: &Draft) -> Result<Receipt, Error> {
        let (route, signer) = (route.clone(), signer.clone());
        self.submit_with_others(Kind { route, signer, wait: None }, draft).await
    }

    /// Like `submit`, and waits for a level. If the wait times out, the receipt has the level reached so far.
    pub async fn submit_and_wait(
        &self,
        route: &Route,
        signer: &Signer,
        draft: &Draft,
        wait: (Wait, Duration),
    ) -> Result<Receipt, Error> {
        let (route, signer) = (route.clone(), signer.clone());
        self.submit_with_others(Kind { route, signer, wait: Some(wait) }, draft).await
    }

    /// Submits a batch under one signature, and returns one result per event, in order. With `wait`, it returns when
    /// all events have that level or the wait times out, and each receipt has the level reached.
    pub async fn submit_batch(
        &self,
        route: &Route,
        signer: &Signer,
        items: &[BatchItem],
        wait: Option<(Wait, Duration)>,
        patience: Patience,
    ) -> Result<Vec<ItemResult>, Error> {
        let (begun, key) = (Instant::now(), signer.public());
        let results = self.send_batch(route, signer, items, wait, patience).await?;
        if results.iter().any(|it| it.as_ref().is_err_and(|problem| signer.reloads_after(Some(&problem.code), key))) {
            return self.send_batch(route, signer, items, wait, patience.after(begun.elapsed())).await;
        }
        Ok(results)
    }

    async fn send_batch(
        &self,
        route: &Route,
        signer: &Signer,
        items: &[BatchItem],
        wait: Option<(Wait, Duration)>,
        patience: Patience,
    ) -> Result<Vec<ItemResult>, Error> {
        // If backpressure would hold the batch back and no other cloud or retry is allowed, fail before signing it.
        if let Route::Only(cloud) = route
            && !patience.again
            && let Some((problem, _)) = self.cloud(cloud)?.backpressure.refusal()
            && items.iter().map(|item| item.json.get().len()).sum::<usize>() >= LARGE_BYTES
        {
            return Err(Error::Refused(problem));
        }
        let contents: Vec<Hash> = items.iter().map(|item| item.content).collect();
        let batch = Batch {
            events: items.iter().map(|item| item.json.clone()).collect(),
            batch_signature: signer.sign_batch(&contents),
        };
        let path = ["v1", "tenants", signer.tenant().as_str(), "events", "batch"];
        // Retries are safe, because events are deduplicated by key.
        let mut call = Call::new(Method::POST, &path).json(&batch).attempt_timeout(BATCH_TIMEOUT);
        if let Some(wait) = wait {
            call = waiting(call, wait);
        }
        let answer = self.send_for(route, &call, patience).await?;
        let results = answer.json::<BatchAnswer>()?.results;
        if results.len() != items.len() {
            let why = format!("{} results for {} events", results.len(), items.len());
            return Err(Error::Protocol { node: answer.node, why });
        }
        let split = |result| match result {
            BatchResult::Ok(receipt) => Ok(receipt),
            BatchResult::Error(problem) => Err(problem),
        };
        Ok(results.into_iter().map(split).collect())
    }

    /// Reads an event as one cloud sees it.
    pub async fn event(&self, route: &Route, tenant: &TenantId, key: &EventKey) -> Result<EventView, Error> {
        self.send(route, &event_call(tenant, key, &[])).await?.json()
    }

    /// Waits until the event reaches the level, at whichever cloud answers. It also returns when the time is over, when
    /// the event is QUARANTINED, or when it is FINAL and a cloud is down, so the caller must check the level.
    pub async fn wait_for(
        &self,
        route: &Route,
        tenant: &TenantId,
        key: &EventKey,
        wait: Wait,
        limit: Option<Duration>,
    ) -> Result<EventView, Error> {
        let deadline = limit.map(|limit| Instant::now() + limit);
        loop {
            let remaining = deadline.map_or(POLL, |deadline| deadline - Instant::now()).min(POLL);
            let call = waiting(event_call(tenant, key, &[]), (wait, remaining.max(Duration::from_millis(1))));
            let patience = Patience::through_outages(deadline.map(|_| remaining + GRACE));
            let over = || deadline.is_some_and(|deadline| Instant::now() >= deadline);
            match self.send_for(route, &call, patience).await {
                Ok(answer) => {
                    let view: EventView = answer.json()?;
                    // A cloud can know the level before the content has reached it, so wait for the content too.
                    let met = wait.is_met_by(view.level) && view.content_hash.is_some();
                    // An event cannot become SEALED while a cloud is down, so FINAL then ends the wait.
                    let is_best = view.level == Level::Final && view.content_hash.is_some();
                    if met || view.level == Level::Quarantined || over() || (is_best && self.down().await.is_some()) {
                        return Ok(view);
                    }
                }
                // A cloud that lags behind does not know the event yet.
                Err(Error::Refused(problem)) if problem.code == "unknown_event" && !over() => {}
                Err(error) if !error.is_retryable() || over() => return Err(error),
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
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
        let read = |cloud: crate::OneCloud| async move {
            let level = match content {
                Some(content) => self.levels(cloud.route(), tenant, &[(key, content)], self.patience()).await?[0],
                None => Some(self.event(cloud.route(), tenant, key).await?.level),
            };
            Ok(crate::Unverified::new(cloud.first(), level))
        };
        let is_met = |level: &Option<Level>| level.filter(|level| wait.is_met_by(*level)).map(drop);
        match self.poll_clouds(self.patience(), read, is_met).await {
            Ok(agreed) => agreed.map(drop),
            Err(undecided) => {
                Err(undecided.error(&format!("the level of event {key}"), |level| level.map_or("unknown", level_name)))
            }
        }
    }

    /// Reads the levels of many contents in one request. A level is `None` for an event that the cloud does not know,
    /// and QUARANTINED once another content was confirmed under the same key.
    pub async fn levels(
        &self,
        route: &Route,
        tenant: &TenantId,
        events: &[(&EventKey, &Hash)],
        patience: Patience,
    ) -> Result<Vec<Option<Level>>, Error> {
        Ok(self.levels_with_erased(route, tenant, events, patience).await?.known.levels)
    }

    /// As [`Self::levels`], and tells which of the events without a level are erased.
    pub async fn levels_with_erased(
        &self,
        route: &Route,
        tenant: &TenantId,
        events: &[(&EventKey, &Hash)],
        patience: Patience,
    ) -> Result<LevelsAnswer, Error> {
        let question = |(key, content): &(&EventKey, &Hash)| LevelQuestion {
            source: key.source().to_owned(),
            id: key.id().to_owned(),
            content_hash: Some(**content),
        };
        let call = Call::new(Method::POST, &["v1", "tenants", tenant.as_str(), "events", "levels"])
            .json(&LevelsRequest { events: events.iter().map(question).collect() });
        let answer = self.send_for(route, &call, patience).await?;
        let levels = answer.json::<LevelsAnswer>()?;
        let count = levels.known.levels.len();
        if count == events.len() {
            return Ok(levels);
        }
        Err(Error::Protocol { node: answer.node, why: format!("{count} levels for {} events", events.len()) })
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
            // A known key has a level for any content.
            let asked = &Vec::from_iter(keys.iter().map(|key| (*key, &Hash([0; 32]))));
            let read =
                |route| async move { self.levels_with_erased(&route, tenant, asked, self.patience()).await.map(part) };
            taken.extend(self.agreed("the ids that are in use", read).await?.into_inner());
        }
        Ok(taken)
    }

    /// Reads one page of a cloud's events, in their order of arrival there. Also returns the cloud that answered.
    pub async fn list(
        &self,
        route: &Route,
        tenant: &TenantId,
        after: Option<u64>,
        limit: u32,
        level: Option<Level>,
    ) -> Result<(CloudId, Page), Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "events"]).query("limit", limit.min(MAX_PAGE));
        let call = call.query_if("after", after).query_if("level", level.map(level_name));
        let answer = self.send(route, &call).await?;
        Ok((self.cloud_of(&answer).clone(), answer.json()?))
    }

    /// Like [`Client::list`], for the events that are marked REVIEW or CONFLICT and have no decision. A page may be
    /// empty although more follow.
    pub async fn list_undecided(
        &self,
        route: &Route,
        tenant: &TenantId,
        after: Option<u64>,
        limit: u32,
    ) -> Result<(CloudId, Page), Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "events"]).query("limit", limit.min(MAX_PAGE));
        let answer = self.send(route, &call.query_if("after", after).query("undecided", true)).await?;
        Ok((self.cloud_of(&answer).clone(), answer.json()?))
    }

    /// Downloads the event's certificate. Only a Raft leader serves it.
    pub async fn certificate(&self, route: &Route, tenant: &TenantId, key: &EventKey) -> Result<Bytes, Error> {
        Ok(self.send(route, &event_call(tenant, key, &["certificate"])).await?.body)
    }

    /// Confirms or rejects a content as the operator of one cloud. It sets only that cloud's vote.
    pub async fn decide(
        &self,
        cloud: &CloudId,
        tenant: &TenantId,
        key: &EventKey,
        confirm: bool,
        content: Option<Hash>,
    ) -> Result<Value, Error> {
        let verdict = if confirm { Answer::Confirm } else { Answer::Reject };
        let mut call = event_call(tenant, key, &["decision"]).json(&AnswerRequest { verdict, content_hash: content });
        call.method = Method::POST;
        let answer = self.send(&Route::Only(cloud.clone()), &call).await?;
        if answer.body.is_empty() { Ok(Value::Null) } else { answer.json() }
    }
}

fn read_plain(tenant: &TenantId, json: &RawValue) -> Result<Content, Error> {
    let read = cloudevents::from_plain(tenant, json.get().as_bytes());
    read.map(|(content, _)| content).map_err(|error| Error::Invalid(error.to_string()))
}

/// Turns a call into a long poll, which is answered once the event has the level or after `limit`.
fn waiting(call: Call, (wait, limit): (Wait, Duration)) -> Call {
    call.query("wait", wait.as_str()).query("timeoutMs", limit.as_millis()).attempt_timeout(limit + GRACE)
}

fn submit_call(signer: &Signer, draft: &Draft) -> Result<Call, Error> {
    let content = draft.content(signer.tenant())?;
    let json = draft.json(signer.sign(&content.hash()));
    Ok(Call::new(Method::POST, &["v1", "tenants", signer.tenant().as_str(), "events"]).json(&json))
}

pub(crate) fn event_call(tenant: &TenantId, key: &EventKey, rest: &[&str]) -> Call {
    let mut path = vec!["v1", "tenants", tenant.as_str(), "events", key.id()];
    path.extend(rest);
    Call::get(&path).query_unless_empty("source", key.source())
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_wait_is_met_by_its_level_or_a_better_one() {
        assert!(Wait::Final.is_met_by(Level::Sealed));
        assert!(!Wait::Sealed.is_met_by(Level::Final));
        assert!(!Wait::Final.is_met_by(Level::Quarantined));
    }
}
