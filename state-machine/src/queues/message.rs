//! Parsing and validation of messages. A message is a CloudEvent whose source is its queue. Its delivery options (`after`, group, delay
//! and TTL) are attributes, so signatures and certificates cover them.

use super::{Guarantee, MAX_TIME_MS};
use crate::base::canonical::Json;
use crate::base::cloudevents;
use crate::base::content::{Content, MAX_ATTRIBUTE_BYTES};
use crate::base::ids::{EventKey, TenantId};
use crate::base::quote::shown;
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The attribute that lists the ids of the messages that must be done before this one is delivered, separated by
/// spaces.
pub const AFTER: &str = "after";
/// The attribute that names a message's FIFO group.
pub const GROUP: &str = "group";
/// The attribute that delays a message's first delivery, in milliseconds.
pub const DELAY: &str = "delayms";
/// The attribute that limits a message's lifetime, in milliseconds.
pub const TTL: &str = "ttlms";
/// The attribute that lists other ids under which the same message may have been published, separated by spaces.
pub const ALIASES: &str = "tercetaliases";
/// The attribute that keeps a CloudEvent's own source, because the queue replaces the source with its own.
pub const ORIGIN: &str = "originsource";
/// The attribute that names the queue from which a dead letter has moved, without its tenant.
pub const DEAD_SOURCE: &str = "deadsource";
/// The attribute with the id that a moved dead letter had in its first queue.
pub const DEAD_ID: &str = "deadid";
/// The attribute with the number of deliveries that a moved dead letter had.
pub const DEAD_DELIVERIES: &str = "deaddeliveries";
/// The CloudEvents `type` of a message that was published as plain JSON rather than as a CloudEvent.
pub const PLAIN: &str = "tercet.message";
/// The maximum number of messages that one message may wait for by naming them in its `after`.
pub const MAX_AFTER: usize = 32;
const SOURCES: &str = "/queues/";

name_id!(
    /// The name of a queue within its tenant.
    QueueId,
    "queue",
    64
);

/// A queue's full name, written `TENANT/QUEUE`, such as `shop/jobs`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueueName {
    /// The tenant that owns the queue.
    pub tenant: TenantId,
    /// The queue's name within its tenant.
    pub queue: QueueId,
}

/// A 128-bit hash of a message's id or of a group's name, which identifies it within a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(pub(super) u128);

/// A message's delivery options, parsed from its attributes.
#[derive(Debug, Default)]
pub struct Terms<'a> {
    /// The ids of the messages that must be done before this one is delivered, at most `MAX_AFTER`.
    pub after: Vec<&'a str>,
    /// The FIFO group, whose messages are delivered in order.
    pub group: Option<&'a str>,
    /// The time from publishing until the first delivery, in milliseconds.
    pub delay_ms: u64,
    /// The time from publishing until the message expires, in milliseconds. It overrides the queue's TTL.
    pub ttl_ms: Option<u64>,
    /// The ids that make this message a duplicate if the queue has accepted one of them, at most `MAX_AFTER`.
    pub aliases: Vec<&'a str>,
}

impl Key {
    /// The key of a message id or a group name: the first 16 bytes of its SHA-256.
    pub fn of(text: &str) -> Self {
        Self(u128::from_be_bytes(*sha256(text.as_bytes()).0.first_chunk().expect("a hash is longer")))
    }
}

impl QueueName {
    /// The queue that an event's source names, or `None` if the source is not that of a queue.
    pub fn of_event(tenant: &TenantId, key: &EventKey) -> Option<Self> {
        let queue = QueueId::new(key.source().strip_prefix(SOURCES)?).ok()?;
        Some(Self { tenant: tenant.clone(), queue })
    }

    /// The CloudEvents source of this queue's messages.
    pub fn source(&self) -> String {
        [SOURCES, self.queue.as_str()].concat()
    }

    /// Like [`Self::read`], but JSON that comes as base64 keeps its bytes, because a signature may cover them. A `global-quorum`
    /// message is an event, and so stays canonical.
    pub fn read_for(
        &self,
        guarantee: Guarantee,
        json: Json<'_>,
        unnamed: impl FnOnce() -> String,
    ) -> Result<Content, String> {
        let members = if let Json::Object(members) = &json { &members[..] } else { &[] };
        let encoded = members.iter().find_map(|(name, value)| match (name.as_ref(), value) {
            ("payloadBase64" | "data_base64", Json::String(text)) => Some(text.clone()),
            _ => None,
        });

        let message = self.read(json, unnamed)?;
        match encoded.filter(|_| guarantee != Guarantee::GlobalQuorum && cloudevents::is_json(&message.content_type)) {
            Some(text) => {
                let bytes = cloudevents::decode_base64("payloadBase64", Json::String(text));
                with_payload(message, bytes.map_err(|error| error.to_string())?)
            }
            None => Ok(message),
        }
    }

    /// Parses a message from JSON, which is a structured CloudEvent or a plain object with a payload and delivery
    /// options. `unnamed` supplies the id of a plain message that has none.
    pub fn read(&self, json: Json<'_>, unnamed: impl FnOnce() -> String) -> Result<Content, String> {
        let Json::Object(members) = json else {
            return Err(format!("a message must be a JSON object, not {}", json.kind()));
        };
        let has = |wanted: &str| members.iter().any(|(name, _)| name == wanted);
        if has("specversion") {
            let event = cloudevents::from_structured_json(&self.tenant, Json::Object(members));
            return self.adopt(event.map_err(|error| error.to_string())?);
        }
        let mut plain = Vec::from_iter((!has("id")).then(|| ("id".into(), Json::String(unnamed().into()))));
        let mut attributes = vec![("type".to_owned(), PLAIN.to_owned())];
        for (name, value) in members {
            let (attribute, text) = match (name.as_ref(), value) {
                ("id" | "contentType" | "payload" | "payloadBase64", value) => {
                    plain.push((name, value));
                    continue;
                }
                ("after" | "group" | "delayMs" | "ttlMs", Json::Null) => continue,
                ("after", Json::Array(ids)) if ids.is_empty() => continue,
                ("after", Json::Array(ids)) => (AFTER, joined(&ids)?),
                ("group", Json::String(group)) => (GROUP, group.into_owned()),
                ("delayMs", Json::Number(number)) => (DELAY, number.into_owned()),
                ("ttlMs", Json::Number(number)) => (TTL, number.into_owned()),
                ("after" | "group" | "delayMs" | "ttlMs", value) => {
                    let kinds = "`after` must be a list, `group` a string, and `delayMs` and `ttlMs` numbers";
                    return Err(format!("`{name}` is {}; {kinds}", value.kind()));
                }
                (name, _) => {
                    let others = "id, contentType, after, group, delayMs, ttlMs";
                    return Err(format!(
                        "unknown message field {}: put data under \"payload\"; the other fields are {others}",
                        shown(name)
                    ));
                }
            };
            attributes.push((attribute.to_owned(), text));
        }
        let read = cloudevents::from_plain_json(&self.tenant, Json::Object(plain)).map_err(|error| error.to_string());
        self.adopt(Content { attributes, ..read?.0 })
    }

    /// Turns a CloudEvent into a message of this queue, by replacing its source (PROTOCOL.md section 19).
    pub fn adopt(&self, mut event: Content) -> Result<Content, String> {
        let source = self.source();
        if !["", &source].contains(&event.key.source()) {
            event.attributes.push((ORIGIN.to_owned(), event.key.source().to_owned()));
        }
        event.attributes.sort_unstable();
        event.key = EventKey::new(source, event.key.id()).map_err(|error| error.to_string())?;
        self.terms(&event)?;
        Ok(event)
    }

    /// Checks that the content is a valid message of this queue, and returns its delivery options.
    pub fn terms<'a>(&self, message: &'a Content) -> Result<Terms<'a>, String> {
        message.check().map_err(|error| error.to_string())?;
        if message.tenant != self.tenant || message.key.source().strip_prefix(SOURCES) != Some(self.queue.as_str()) {
            return Err(format!("event {} does not belong to queue {self}", message.key));
        }
        let mut terms = Terms::default();
        for (name, value) in &message.attributes {
            let time = || {
                let time = value.parse().ok().filter(|time| *time <= MAX_TIME_MS);
                time.ok_or_else(|| {
                    format!("`{name}` must be whole milliseconds, at most one year, but is {}", shown(value))
                })
            };
            match name.as_str() {
                AFTER | GROUP if value.contains(char::is_control) => {
                    return Err(format!("`{name}` must not contain control characters"));
                }
                AFTER => terms.after = value.split(' ').filter(|id| !id.is_empty()).collect(),
                ALIASES => terms.aliases = value.split(' ').take(MAX_AFTER).collect(),
                GROUP => terms.group = Some(value),
                DELAY => terms.delay_ms = time()?,
                TTL => terms.ttl_ms = Some(time()?),
                _ => {}
            }
        }
        if terms.after.len() > MAX_AFTER || terms.after.contains(&message.key.id()) {
            return Err(format!("`after` may name at most {MAX_AFTER} messages, and not the message itself"));
        }
        Ok(terms)
    }
}

/// Replaces a canonical payload with the bytes from which it was made.
#[doc(hidden)]
pub fn with_payload(message: Content, payload: Vec<u8>) -> Result<Content, String> {
    let message = Content { payload, ..message };
    message.check().map_err(|error| error.to_string())?;
    Ok(message)
}

fn joined(ids: &[Json<'_>]) -> Result<String, String> {
    let ids = ids.iter().map(|id| match id {
        Json::String(id) if !id.is_empty() && !id.contains(' ') => Some(id.as_ref()),
        _ => None,
    });
    let joined = ids.collect::<Option<Vec<_>>>().map(|ids| ids.join(" ")).filter(|it| it.len() <= MAX_ATTRIBUTE_BYTES);
    joined.ok_or_else(|| {
        format!("`after` must list ids as strings without spaces, at most {MAX_ATTRIBUTE_BYTES} bytes in total")
    })
}

/// A message's size in bytes, as the limits of queues and batches count it.
pub fn size(message: &Content) -> usize {
    let attributes: usize = message.attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    message.payload.len() + message.key.id().len() + message.content_type.len() + attributes
}

impl FromStr for QueueName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = || format!("a queue name must include its tenant: `TENANT/{text}`");
        let (tenant, queue) = text.split_once('/').ok_or_else(named)?;
        let name = TenantId::new(tenant).and_then(|tenant| Ok(Self { tenant, queue: QueueId::new(queue)? }));
        name.map_err(|error| error.to_string())
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.queue)
    }
}
