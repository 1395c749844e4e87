//! JSON types of the queue API. Times are in milliseconds.

use crate::Problem;
use crate::events::BatchSignature;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tercet_core::ids::CloudId;
pub use tercet_core::queues::{Guarantee, Stage};

/// The header with a request's options, separated by commas.
pub const OPTIONS_HEADER: &str = "tercet-queue-options";
/// Fail unless a second cloud stores the change.
pub const NEVER_ALONE: &str = "never-alone";
/// The member of the error `unknown_queue` that counts the messages which a deleted queue still holds.
#[doc(hidden)]
pub const HELD_MESSAGES: &str = "heldMessages";
/// Receive consecutive messages of a group together.
pub const WHOLE_GROUPS: &str = "whole-groups";
/// Acknowledge a message by the receipt of any of its deliveries.
pub const ANY_RECEIPT: &str = "any-receipt";

/// An answer, with the fields that its released type cannot gain.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extended<T> {
    #[serde(flatten)]
    pub answer: T,
    /// Whether the home served the request without a second cloud.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alone: bool,
    /// From the dry run of a purge: the position of the queue's latest message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upto: Option<String>,
    /// The targets that a purge did not reach. They deliver their copies until it does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<CloudId>,
}

impl<T> Extended<T> {
    pub fn new(answer: T, alone: bool) -> Self {
        Self { answer, alone, upto: None, missing: Vec::new() }
    }
}

/// A message in the plain form.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMessage {
    /// Messages are deduplicated by id. Default: derived from the Idempotency-Key, or random.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Any JSON, which is stored in canonical form; a string if the content type is not JSON. At most 262,144 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// The payload as bytes. They are delivered unchanged unless the content type is JSON, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Ids of messages of this queue that have to be done first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Messages of a group are delivered in order, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMessages {
    /// In the plain form, or structured CloudEvents. At most 1,024, and 4 MiB.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<NewMessage>))]
    pub messages: Vec<Box<RawValue>>,
    /// Required for a global-quorum queue, unless its tenant is `unsigned`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<crate::events::SaltedSignature>))]
    pub batch_signature: Option<BatchSignature>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Published {
    /// In the order of the messages.
    pub results: Vec<PublishResult>,
    /// The clouds that the request went through. The last one is the queue's home.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub path: Vec<CloudId>,
    /// The clouds that are known to hold the accepted messages.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub held_by: Vec<CloudId>,
    /// Target clouds that have no copy yet. They get one when they are back, unless the message has expired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub missing: Vec<CloudId>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PublishResult {
    pub id: String,
    /// False for a duplicate.
    pub new: bool,
    /// Why the message was refused. `timeout_exceeded` lists the clouds that `voted` and those that are `missing`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<Problem>>,
}

/// A message and its state. The payload is deleted when the message ends.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Message {
    pub id: String,
    /// `voting`, `waiting`, `delayed`, `ready`, `in-flight`, `dead`, `elsewhere`; `acknowledged`, `expired`, `purged`, `timeout-exceeded`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub stage: Stage,
    /// How many times it was delivered. Each target counts by itself.
    pub deliveries: u64,
    /// Set on a delivery. Use it to acknowledge, give back or extend that delivery.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub receipt: String,
    /// Set on a delivery: the fencing token, which increases with each new home of the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<u64>,
    /// Its sequence number in this cloud.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    /// JSON, or the text of a `text/` type.
    #[serde(deserialize_with = "present")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// The exact bytes, unless `payload` gives them. JSON that is not canonical has both members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// The CloudEvent attributes, including `after`, `group`, `delayms`, `ttlms`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// The ids in `after` that are not done yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The targets that have finished with the message; after a quorum timeout, the clouds that had voted. `missing` has the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub reached: Vec<CloudId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub missing: Vec<CloudId>,
}

/// `null` is a payload too.
fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Messages {
    pub messages: Vec<Message>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Receive {
    /// The most messages to return, or to keep in flight on a stream. Default: 1, at most 1,024.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
    /// The visibility timeout. Default: the queue's lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// How long to wait for the first message. Default: 0, at most one minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settle {
    pub receipts: Vec<String>,
    /// For give-back: the delay before the next delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// For extend: the new lease, counted from now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Settled {
    /// The errors by receipt. All other receipts were accepted.
    pub refused: BTreeMap<String, Problem>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Redrive {
    /// Default: the oldest 1,024 dead letters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Purge {
    /// Purge the dead letters instead of the other messages.
    #[serde(default)]
    pub dead: bool,
}

/// The result of a redrive or purge. One request handles at most 1,024 messages; `left` counts the rest.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Moved {
    pub count: u64,
    pub left: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct QueueStats {
    pub name: String,
    /// `at-least-once`, `broadcast` or `global-quorum`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub guarantee: Guarantee,
    /// The current home.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub home: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub declared_home: CloudId,
    pub fencing: u64,
    /// Clouds that are down and may have been the home. Messages that only they hold wait until they are back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub waits_for: Vec<CloudId>,
    pub lease_ms: u64,
    /// The current quorum timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The cloud that the counts come from.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub counted_at: CloudId,
    /// Message counts by stage.
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub messages: BTreeMap<Stage, u64>,
    pub bytes: u64,
    /// How long the next message has been ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_ms: Option<u64>,
    /// The backlog of each target cloud. Absent if the queue has no targets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub behind: BTreeMap<CloudId, u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Queues {
    pub queues: Vec<QueueStats>,
    /// If set, request the next page with `after` set to this value.
    pub next: Option<String>,
}
