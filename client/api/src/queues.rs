//! Queues and their messages. Times are milliseconds.

use crate::Problem;
use crate::events::BatchSignature;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tercet_core::ids::CloudId;
pub use tercet_core::queues::{Guarantee, Stage};

/// A message in the plain form.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMessage {
    /// The same message under the same id is taken once. Without one it follows from the Idempotency-Key, or is random.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Any JSON; a string if the content type is not JSON. At most 262,144 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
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
    /// For a global-quorum queue of a tenant that signs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    /// Clouds that are known to hold what was accepted.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub held_by: Vec<CloudId>,
    /// Targets of a broadcast that are not among them. They get it when they are back, unless it has expired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub missing: Vec<CloudId>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct PublishResult {
    pub id: String,
    /// False for a repeat.
    pub new: bool,
    /// Why it was not accepted. `timeout_exceeded` names who `voted`, and who is `missing`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<Problem>>,
}

/// A message, and how far it is. Its content is gone once it has ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Message {
    pub id: String,
    /// `voting`, `waiting`, `delayed`, `ready`, `in-flight`, `dead`, `elsewhere`; `acknowledged`, `expired`, `purged`, `timeout-exceeded`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub stage: Stage,
    /// How often this cloud handed it out.
    pub deliveries: u64,
    /// Of a delivery: it acknowledges, gives back or extends it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub receipt: String,
    /// Of a delivery: it grows with each new home of the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<u64>,
    /// Its place in this cloud's order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    /// JSON, or the text of a `text/` type.
    #[serde(deserialize_with = "present")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// Those of a CloudEvent, and `after`, `group`, `delayms`, `ttlms`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Ids of messages that come first and are not done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// Clouds that are through with a broadcast, or had voted when time was over; and those that are not, or had not.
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
    /// 1 if absent, 1,024 at most. A stream keeps so many in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
    /// The queue's lease if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// How long to wait for the first one: not at all if absent, a minute at most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settle {
    pub receipts: Vec<String>,
    /// Of what is given back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Of an extension, from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Settled {
    /// By receipt; all others were taken.
    pub refused: BTreeMap<String, Problem>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Redrive {
    /// The oldest 1,024 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Purge {
    /// The dead letters, in place of all others.
    #[serde(default)]
    pub dead: bool,
}

/// One request sends again or purges 1,024 messages at most.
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
    /// Where it lives now.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub home: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub declared_home: CloudId,
    pub fencing: u64,
    /// Clouds that are down and may have been its home: messages that only such a one holds wait for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub waits_for: Vec<CloudId>,
    pub lease_ms: u64,
    /// The time that a quorum gets now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Whose figures follow. A cloud that only holds copies counts what is in flight as ready.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub counted_at: CloudId,
    /// By stage.
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub messages: BTreeMap<Stage, u64>,
    pub bytes: u64,
    /// For how long the next message has been ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_ms: Option<u64>,
    /// The cursors of a broadcast: how many messages each target has yet to deliver.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub behind: BTreeMap<CloudId, u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Queues {
    pub queues: Vec<QueueStats>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}
