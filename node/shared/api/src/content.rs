//! An event's content as programs and people get it: in the feed, in a review, and from a proof.

#[cfg(feature = "schemas")]
use crate::schemas::Key;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tercet_core::cloudevents::is_json;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// Everything that an event's content hash covers, except for its tenant.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EventContent {
    pub id: String,
    pub source: String,
    /// CloudEvents attributes other than id and source, as strings.
    pub attributes: BTreeMap<String, String>,
    pub content_type: String,
    /// A JSON payload, in its exact text.
    #[serde(default, deserialize_with = "even_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// Any other payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(content_encoding = "base64"))]
    pub payload_base64: Option<String>,
    /// The earlier event that this one supersedes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Key>))]
    pub supersedes: Option<EventKey>,
}

impl From<&Content> for EventContent {
    fn from(content: &Content) -> Self {
        let (payload, payload_base64) = shown_payload(&content.content_type, &content.payload);
        Self {
            id: content.key.id().to_owned(),
            source: content.key.source().to_owned(),
            attributes: content.attributes.iter().cloned().collect(),
            content_type: content.content_type.clone(),
            payload,
            payload_base64,
            supersedes: content.supersedes.clone(),
        }
    }
}

impl EventContent {
    /// The content that this shows, from which its hash is computed. `None` if it is malformed.
    pub fn content(self, tenant: &TenantId) -> Option<Content> {
        Some(Content {
            tenant: tenant.clone(),
            payload: self.payload_bytes()?,
            key: EventKey::new(self.source, self.id).ok()?,
            attributes: self.attributes.into_iter().collect(),
            content_type: self.content_type,
            supersedes: self.supersedes,
        })
    }

    /// The payload's bytes, or `None` if its base64 is malformed.
    pub fn payload_bytes(&self) -> Option<Vec<u8>> {
        match (&self.payload, &self.payload_base64) {
            (Some(json), _) => Some(json.get().as_bytes().to_vec()),
            (None, Some(encoded)) => BASE64_STANDARD.decode(encoded).ok(),
            (None, None) => Some(Vec::new()),
        }
    }

    /// The payload's text, unless it is binary.
    pub fn text(&self) -> Option<String> {
        String::from_utf8(self.payload_bytes()?).ok()
    }
}

/// A payload as JSON if it is JSON, and otherwise as base64, so that its bytes arrive unchanged.
#[doc(hidden)]
pub fn shown_payload(content_type: &str, bytes: &[u8]) -> (Option<Box<RawValue>>, Option<String>) {
    if bytes.is_empty() {
        return (None, None);
    }
    match is_json(content_type).then(|| serde_json::from_slice(bytes).ok()).flatten() {
        Some(json) => (Some(json), None),
        None => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

/// The payload `null` has another hash than no payload.
fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

#[cfg(test)]
#[test]
fn every_kind_of_payload_keeps_its_hash_through_json() {
    let tenant = TenantId::new("t").unwrap();
    let text = r#","contentType":"text/plain","payload":"x""#;
    let binary = r#","contentType":"image/png","payloadBase64":"/wA=""#;
    for rest in ["", r#","payload":null"#, r#","payload":[1e21,0.1,"é"]"#, text, binary] {
        let event = format!(r#"{{"id":"a"{rest}}}"#);
        let (content, _) = tercet_core::cloudevents::from_plain(&tenant, event.as_bytes()).unwrap();
        let json = serde_json::to_vec(&EventContent::from(&content)).unwrap();
        assert_eq!(crate::tolerant::from_slice::<EventContent>(&json).unwrap().content(&tenant), Some(content));
    }
}
