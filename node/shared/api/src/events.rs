//! Events: submissions, receipts, and the views that a cloud returns.

#[cfg(feature = "schemas")]
use crate::schemas::{EpochHex, EventId, EventSource, HashHex, Key, KeyHex, LevelName, Name, SignatureHex};
#[cfg(feature = "schemas")]
use crate::schemas::{SignatureOfTenant, VerdictName};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tercet_core::events::{Level, MAX_SUBMIT, Marks};
use tercet_core::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use tercet_core::signature::{PublicKey, Signature};
use tercet_core::tenants::TenantSignature;
use tercet_core::transparency::Verdict;

/// The maximum number of events in a batch, and the maximum size of its body.
pub const MAX_BATCH_EVENTS: usize = MAX_SUBMIT;
pub const MAX_BATCH_BYTES: usize = 8 << 20;
/// The maximum number of keys in one request for levels.
pub const MAX_LEVELS: usize = 1000;
/// The maximum number of events in one page.
pub const MAX_PAGE: usize = 1000;

/// FINAL or better.
#[doc(hidden)]
pub fn is_final(level: Level) -> bool {
    matches!(level, Level::Final | Level::Sealed)
}

/// The text of a level, as in JSON.
#[doc(hidden)]
pub fn level_name(level: Level) -> &'static str {
    match level {
        Level::Pending => "PENDING",
        Level::Quarantined => "QUARANTINED",
        Level::Final => "FINAL",
        Level::Sealed => "SEALED",
    }
}

// ---- submitting ----

/// An event in the plain form. The content type is `application/json` if absent.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlainEvent {
    #[cfg_attr(feature = "schemas", schema(value_type = EventId))]
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<EventSource>))]
    pub source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(max_length = 1024, example = "application/json"))]
    pub content_type: Option<String>,
    /// Any JSON value, or a string if the content type is not JSON. At most 262,144 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// A binary payload, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(content_encoding = "base64"))]
    pub payload_base64: Option<String>,
    /// An earlier event that this one supersedes. Its id alone, as a string, stands for that id under this event's source.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Key>))]
    pub supersedes: Option<EventKey>,
    /// The tenant's signature over the content hash (docs/internals/PROTOCOL.md, section 6).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<SignatureOfTenant>))]
    pub signature: Option<TenantSignature>,
}

/// The response to a submission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    pub id: String,
    pub source: String,
    /// False if the same content already existed, in which case this request changed nothing.
    pub new: bool,
    /// The hash of the content that the client chose. This is what the client signs.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
    /// The hash of the content and the envelope.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub hash: Hash,
    /// The salted hash of the event's key, which identifies the event in the Merkle logs.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: String,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub origin_cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
}

/// An event's level as a cloud reports it, taken from any view of the event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reached {
    pub level: Level,
    pub marks: Marks,
    /// The content that the level applies to, if this cloud has its body.
    pub content_hash: Option<Hash>,
}

impl Receipt {
    /// Takes over what a cloud says of the event later. Its level is about the content that settled, which may be another one, or not be
    /// at that cloud yet.
    pub fn learn(&mut self, later: impl Into<Reached>) {
        let Reached { level, marks, content_hash } = later.into();
        match content_hash {
            _ if !is_final(level) || marks.conflict => self.level = level,
            Some(settled) if settled == self.content_hash => self.level = level,
            Some(_) => self.level = Level::Quarantined,
            None => {}
        }
    }
}

/// A signature over the RFC 6962 root of a batch's content hashes, in order. [`SaltedSignature`] adds the optional salt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchSignature {
    #[cfg_attr(feature = "schemas", schema(value_type = KeyHex))]
    pub key: PublicKey,
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureHex))]
    pub signature: Signature,
}

/// A signature over the RFC 6962 root of a batch's content hashes, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema), schema(as = BatchSignature))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SaltedSignature {
    #[cfg_attr(feature = "schemas", schema(value_type = KeyHex))]
    pub key: PublicKey,
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureHex))]
    pub signature: Signature,
    /// Random bytes that give a random leaf beside each content, so that an erased event cannot be guessed from the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub salt: Option<Hash>,
}

impl SaltedSignature {
    pub fn new(key: PublicKey, signature: Signature, salt: Option<Hash>) -> Self {
        Self { key, signature, salt }
    }
}

/// A batch of events.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Batch {
    /// In the plain form, or `{"cloudEvent": {...}, "signature": {...}}`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<PlainEvent>, max_items = 1024))]
    pub events: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<SaltedSignature>))]
    pub batch_signature: Option<BatchSignature>,
}

/// The result for one event of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub enum BatchResult {
    Ok(Receipt),
    Error(Box<crate::Problem>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct BatchAnswer {
    /// One result per event, in request order.
    pub results: Vec<BatchResult>,
}

// ---- reading ----

/// One row of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EventSummary {
    /// The position in this cloud's order of acceptance.
    pub seq: u64,
    pub id: String,
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
    #[cfg_attr(feature = "schemas", schema(value_type = crate::schemas::Marks))]
    pub marks: Marks,
    /// The settled content, or the first one that this cloud saw if none is settled yet.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct EventPage {
    pub events: Vec<EventSummary>,
    /// The value to pass as `after` for the next page; null on the last page. A filtered page may be short or empty and
    /// still have a next page.
    pub next: Option<u64>,
}

/// A page of events, and what `?details=true` adds to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct EventListing {
    #[serde(flatten)]
    pub page: EventPage,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<EventDetails>,
}

impl EventListing {
    pub fn new(page: EventPage, details: Vec<EventDetails>) -> Self {
        Self { page, details }
    }
}

/// The type, subject and time of a listed event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct EventDetails {
    pub seq: u64,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Its `time` attribute, or else when its first cloud accepted it.
    pub time: String,
    pub subject: Option<String>,
    /// Whether it is QUARANTINED by rejections alone.
    pub rejected: bool,
}

/// Content and envelope of one body.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Envelope {
    pub event_id: String,
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant_id: TenantId,
    /// Lamport clock of the origin cloud.
    pub logical_clock: u64,
    pub region: String,
    /// CloudEvents attributes other than id and source, as strings.
    pub attributes: BTreeMap<String, String>,
    pub content_type: String,
    /// A JSON payload; null if there is none or it is not JSON.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// A payload that is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(content_encoding = "base64"))]
    pub payload_base64: Option<String>,
    /// The key of the event that this one supersedes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Key>))]
    pub supersedes: Option<EventKey>,
    /// When the origin cloud accepted it, by its wall clock.
    pub created_at: String,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub origin_cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub hash: Hash,
    /// The tenant's signature; null for an unsigned tenant.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<SignatureOfTenant>))]
    pub signature: Option<TenantSignature>,
}

/// A cloud's vote as found in its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EventVote {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = VerdictName))]
    pub verdict: Verdict,
    /// The content that was voted on; absent until this cloud has its body.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
    #[cfg_attr(feature = "schemas", schema(value_type = EpochHex))]
    pub epoch: String,
    /// Index of the vote's leaf in that epoch's log.
    pub index: u64,
    /// The clouds that audited a checkpoint containing the vote.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub audited_by: Vec<CloudId>,
}

/// One event: its level, its content, and every cloud's vote.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Event {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    pub id: String,
    pub source: String,
    /// The position in this cloud's order of acceptance.
    pub seq: Option<u64>,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
    #[cfg_attr(feature = "schemas", schema(value_type = crate::schemas::Marks))]
    pub marks: Marks,
    /// The content that the level applies to, or the first one that this cloud saw if none is settled yet. Null until
    /// this cloud has received the settled content.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: String,
    pub envelope: Option<Envelope>,
    /// Every content that was submitted under this key.
    pub contents: Vec<Envelope>,
    pub votes: Vec<EventVote>,
}

/// The events whose levels to return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LevelsRequest {
    #[cfg_attr(feature = "schemas", schema(max_items = 1000))]
    pub events: Vec<LevelQuestion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LevelQuestion {
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = EventSource))]
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = EventId))]
    pub id: String,
    /// If set, the level returned is for this content: QUARANTINED once the clouds have settled on a different one.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Levels {
    /// One level per event, in request order; null for an event that this cloud does not know.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Option<LevelName>>))]
    pub levels: Vec<Option<Level>>,
}

/// The levels of events, and which of them are erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LevelsAnswer {
    #[serde(flatten)]
    pub known: Levels,
    /// The indexes of the events whose level is null because they are erased, in ascending order. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<usize>,
    /// The tags of those events, in the same order.
    #[serde(default, rename = "erasedTags", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<HashHex>))]
    pub erased_tags: Vec<Tag>,
}

impl LevelsAnswer {
    pub fn new(levels: Vec<Option<Level>>, erased: Vec<(usize, Tag)>) -> Self {
        let (erased, erased_tags) = erased.into_iter().unzip();
        Self { known: Levels { levels }, erased, erased_tags }
    }

    /// For each event, its tag if it is erased.
    pub fn tags_if_erased(&self) -> impl Iterator<Item = Option<Tag>> {
        (0..self.known.levels.len()).map(|at| self.erased_tags.get(self.erased.binary_search(&at).ok()?).copied())
    }

    /// For each event, whether its key is taken.
    pub fn taken(&self) -> impl Iterator<Item = bool> {
        self.known
            .levels
            .iter()
            .enumerate()
            .map(|(at, level)| level.is_some() || self.erased.binary_search(&at).is_ok())
    }
}

// ---- deciding ----

/// An operator's verdict on behalf of a cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    Confirm,
    Reject,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AnswerRequest {
    pub verdict: Answer,
    /// The content to vote on; optional if this cloud knows only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
}

/// A cloud's vote on an event. It cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Answered {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    pub id: String,
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    pub verdict: Answer,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
}

/// An event with every content that was submitted under its key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Contents {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    pub id: String,
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: String,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
    #[cfg_attr(feature = "schemas", schema(value_type = crate::schemas::Marks))]
    pub marks: Marks,
    pub contents: Vec<Content>,
    /// The operator's decision; null if there is none.
    pub decision: Option<Decision>,
}

/// One content, and the clouds' votes on it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Content {
    /// Null until this cloud has the body, because log leaves contain only a salted hash.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub content_hash: Option<Hash>,
    /// The level of this content alone; null until this cloud has the body.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<LevelName>))]
    pub level: Option<Level>,
    /// Whether the event's level applies to this content.
    pub settled: bool,
    pub envelope: Option<Envelope>,
    pub votes: Vec<ContentVote>,
}

/// A cloud's vote on a content, and its position in that cloud's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ContentVote {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = VerdictName))]
    pub verdict: Verdict,
    #[cfg_attr(feature = "schemas", schema(value_type = EpochHex))]
    pub epoch: String,
    pub epoch_number: Option<u32>,
    /// Index of the vote's leaf in that epoch's log.
    pub index: u64,
    /// The clouds that audited a checkpoint containing the vote.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub audited_by: Vec<CloudId>,
    /// Whether this cloud is convicted.
    pub convicted: bool,
}

/// An operator's decision on which content applies. It is an ordinary event, and changes no level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Decision {
    pub id: String,
    pub source: String,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
    pub why: String,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
}
