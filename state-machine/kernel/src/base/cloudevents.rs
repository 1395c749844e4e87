//! Parses the formats in which a client may send an event, CloudEvents 1.0 (structured and binary) and plain JSON, into
//! one [`Content`]. An event has the same content hash in every format. This module only converts bytes; it accepts and
//! stores nothing.
//!
//! Normalisation rules: attributes are sorted; a null attribute is absent; numbers and booleans become strings; the
//! content type is normalised; a payload with a JSON type is canonicalised, however it was sent; any other payload is
//! kept byte for byte.

use crate::base::attributes::{self, BadAttribute};
use crate::base::canonical::{self, Json, JsonError};
use crate::base::consent::TenantSignature;
use crate::base::content::{Content, ContentError};
use crate::base::ids::{EventKey, InvalidId, TenantId};
use crate::base::quote::{shorten, shown};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The only CloudEvents version that is accepted.
pub const SPEC_VERSION: &str = "1.0";
/// The content type of a JSON payload.
pub const JSON_TYPE: &str = "application/json";
/// The CloudEvents attributes with which an event names the earlier event that it supersedes. They become
/// `Content::supersedes`.
pub const SUPERSEDES_ID: &str = "supersedesid";
/// The attribute with the source of the superseded event; see [`SUPERSEDES_ID`].
pub const SUPERSEDES_SOURCE: &str = "supersedessource";

/// The reason why a request is not a valid event. Each message says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// The event's text is not acceptable JSON.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The content type says JSON, but the payload is not.
    #[error("the payload is declared as JSON but is invalid: {0}")]
    Payload(JsonError),
    /// The event's id or source is invalid.
    #[error(transparent)]
    Id(#[from] InvalidId),
    /// The event exceeds a limit, or supersedes itself.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// A CloudEvents attribute has an invalid value.
    #[error(transparent)]
    Attribute(#[from] BadAttribute),
    /// The event is a JSON value of this type, and not an object.
    #[error("an event must be a JSON object, not {0}")]
    NotAnObject(&'static str),
    /// The event lacks the named field, which is required.
    #[error("{0:?} is missing")]
    Missing(&'static str),
    /// A field of the event has the wrong JSON type.
    #[error("{} must be {expected}, not {found}", shown(name))]
    WrongType { name: String, expected: &'static str, found: &'static str },
    /// The event has a field that Tercet's plain JSON form of events does not define.
    #[error("{} is not a field of an event; remove it, send it inside the payload, or make it an attribute of a CloudEvent", shown(.0))]
    UnknownField(String),
    /// The CloudEvent's `specversion` is not 1.0.
    #[error("specversion {} is not supported; send CloudEvents \"1.0\"", shown(.0))]
    SpecVersion(String),
    /// The event has both of two fields that exclude each other.
    #[error("{0:?} and {1:?} are mutually exclusive; send only one of them")]
    Both(&'static str, &'static str),
    /// The named field of the event is not padded base64 in the standard alphabet.
    #[error("{0:?} is not base64 (standard alphabet, with padding)")]
    NotBase64(&'static str),
    /// The payload is a JSON value other than a string, but the content type is not JSON.
    #[error(
        "the payload is {found} but the content type {} is not JSON; send a string, or base64",
        shown(content_type)
    )]
    NotText { content_type: String, found: &'static str },
    /// The content type is malformed, or declares JSON in a charset other than UTF-8.
    #[error("content type {} is not \"type/subtype\", or declares a charset other than UTF-8 for JSON", shown(.0))]
    ContentType(String),
    /// The `ce-` HTTP header of the named CloudEvents attribute is malformed, repeated or not allowed.
    #[error("header ce-{0} is not valid: send printable ASCII with percent-encoded UTF-8, once")]
    Header(String),
    /// The JSON that was sent as the event's signature does not have the form of a tenant's signature.
    #[error("the signature is not a tenant signature: {0}")]
    Signature(String),
}

/// An event's payload as it was received, before normalisation.
enum Payload<'a> {
    None,
    Json(Json<'a>),
    Bytes(Vec<u8>),
}

// ---- CloudEvents in structured mode: attributes and payload in one JSON object ----

/// Parses a CloudEvent in structured mode (`application/cloudevents+json`).
pub fn from_structured(tenant: &TenantId, bytes: &[u8]) -> Result<Content, EventError> {
    from_structured_json(tenant, canonical::parse(bytes)?)
}

/// Parses a structured-mode CloudEvent from a JSON value, such as an item of a batch.
pub fn from_structured_json(tenant: &TenantId, event: Json<'_>) -> Result<Content, EventError> {
    let mut data = None;
    let mut base64 = None;
    let mut attributes = Attributes::default();
    for (name, value) in members(event)? {
        match (name.as_ref(), value) {
            ("data", value) => data = Some(value),
            // In a CloudEvent, a null attribute or a null `data_base64` counts as absent, but null `data` is a payload.
            (_, Json::Null) => {}
            ("data_base64", value) => base64 = Some(decode_base64("data_base64", value)?),
            (_, Json::String(text)) => attributes.add(&name, text.into_owned()),
            (_, Json::Bool(flag)) => attributes.add(&name, flag.to_string()),
            (_, Json::Number(number)) if number.bytes().all(|b| b.is_ascii_digit() || b == b'-') => {
                attributes.add(&name, number.into_owned());
            }
            (_, value) => return Err(wrong_type(&name, "a string, a boolean or an integer", &value)),
        }
    }

    let payload = match (data, base64) {
        (Some(_), Some(_)) => return Err(EventError::Both("data", "data_base64")),
        (Some(data), None) => {
            attributes.content_type.get_or_insert_with(|| JSON_TYPE.to_owned());
            Payload::Json(data)
        }
        (None, Some(bytes)) => Payload::Bytes(bytes),
        (None, None) => Payload::None,
    };

    attributes.content(tenant, payload)
}

/// Encodes an event's content as a structured-mode CloudEvent. Returns `None` if the event was submitted in Tercet's
/// plain JSON form.
pub fn to_structured(content: &Content) -> Option<Vec<u8>> {
    content.attributes.iter().find(|(name, _)| name == "type")?;

    let mut event: Vec<(Cow<'_, str>, Json<'_>)> = vec![
        ("specversion".into(), text(SPEC_VERSION)),
        ("id".into(), text(content.key.id())),
        ("source".into(), text(content.key.source())),
    ];
    event.extend(content.attributes.iter().map(|(name, value)| (Cow::from(name), text(value))));
    if !content.content_type.is_empty() {
        event.push(("datacontenttype".into(), text(&content.content_type)));
    }
    if let Some(key) = &content.supersedes {
        event.push((SUPERSEDES_ID.into(), text(key.id())));
        event.push((SUPERSEDES_SOURCE.into(), text(key.source())));
    }

    event.extend(payload_member(content, "data", "data_base64"));
    Some(Json::object(event).canonical())
}

// ---- CloudEvents in binary mode: attributes in HTTP headers, payload in the request body ----

/// Parses a CloudEvent in binary mode, from the `ce-` HTTP headers without their prefix, the `Content-Type`, and the
/// request body.
pub fn from_binary<'h>(
    tenant: &TenantId,
    headers: impl IntoIterator<Item = (&'h str, &'h [u8])>,
    content_type: Option<&str>,
    body: &[u8],
) -> Result<Content, EventError> {
    let mut attributes = Attributes::default();
    for (name, value) in headers {
        let name = name.to_ascii_lowercase();
        let written = String::from_utf8_lossy(value).trim().trim_matches('"').to_owned();
        let value = header_text(value).ok_or_else(|| EventError::Header(name.clone()))?;
        // In CloudEvents' binary mode, `datacontenttype` is the Content-Type header and `data` is the request body, so
        // neither may be a `ce-` header.
        if name == "datacontenttype" || name == "data" || attributes.known(&name) {
            return Err(EventError::Header(name));
        }
        attributes.written.insert(name.clone(), written);
        attributes.add(&name, value);
    }

    attributes.content_type = content_type.map(str::to_owned);
    let payload = if body.is_empty() { Payload::None } else { Payload::Bytes(body.to_vec()) };
    attributes.content(tenant, payload)
}

/// Unquotes and percent-decodes a header value, as the CloudEvents HTTP binding (section 3.1.3.2) requires.
fn header_text(value: &[u8]) -> Option<String> {
    let mut value = std::str::from_utf8(value).ok()?.trim();
    let unquoted: String;
    if value.len() >= 2 && value.starts_with('"') && value.ends_with('"') {
        let mut out = String::new();
        let mut chars = value[1..value.len() - 1].chars();
        while let Some(char) = chars.next() {
            out.push(if char == '\\' { chars.next()? } else { char });
        }
        unquoted = out;
        value = &unquoted;
    }

    let mut out = Vec::with_capacity(value.len());
    let mut bytes = value.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        let digits = [bytes.next()?, bytes.next()?];
        let mut decoded = [0];
        hex::decode_to_slice(digits, &mut decoded).ok()?;
        out.push(decoded[0]);
    }
    String::from_utf8(out).ok()
}

/// Percent-encodes an attribute's value for an HTTP header of a binary-mode CloudEvent.
pub fn to_header(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            0x21..=0x7e if byte != b'"' && byte != b'%' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

// ---- events in Tercet's plain JSON form, which is not CloudEvents ----

/// Parses an event in Tercet's plain JSON form, which is not CloudEvents, and the tenant signature that it may contain.
pub fn from_plain(tenant: &TenantId, bytes: &[u8]) -> Result<(Content, Option<TenantSignature>), EventError> {
    from_plain_json(tenant, canonical::parse(bytes)?)
}

/// Parses an event in Tercet's plain JSON form from a JSON value, such as an item of a batch.
pub fn from_plain_json(tenant: &TenantId, event: Json<'_>) -> Result<(Content, Option<TenantSignature>), EventError> {
    let mut id = None;
    let mut source = None;
    let mut content_type = None;
    let mut payload = None;
    let mut base64 = None;
    let mut supersedes = None;
    let mut signature = None;
    for (name, value) in members(event)? {
        match name.as_ref() {
            "id" => id = Some(string("id", value)?),
            "source" => source = Some(string("source", value)?),
            "contentType" => content_type = Some(string("contentType", value)?),
            "payload" => payload = Some(value),
            "payloadBase64" => base64 = Some(decode_base64("payloadBase64", value)?),
            "supersedes" => supersedes = Some(value),
            "signature" => signature = Some(signature_from_json(&value)?),
            _ => return Err(EventError::UnknownField(shorten(&name))),
        }
    }

    let payload = match (payload, base64) {
        (Some(_), Some(_)) => return Err(EventError::Both("payload", "payloadBase64")),
        (Some(value), None) => Payload::Json(value),
        (None, Some(bytes)) => Payload::Bytes(bytes),
        (None, None) => Payload::None,
    };

    let id = id.ok_or(EventError::Missing("id"))?;
    let key = EventKey::new(source.unwrap_or_default(), id)?;
    let supersedes = supersedes.map(|value| key_from_json(value, key.source())).transpose()?;
    let content_type = content_type.unwrap_or_else(|| JSON_TYPE.to_owned());
    let content = build(tenant, key, Vec::new(), Some(&content_type), supersedes, payload)?;
    Ok((content, signature))
}

/// Encodes an event's content in Tercet's plain JSON form. Returns `None` if the content has attributes, because it
/// then came as a CloudEvent.
pub fn to_plain(content: &Content, signature: Option<&TenantSignature>) -> Option<Vec<u8>> {
    if !content.attributes.is_empty() {
        return None;
    }

    let mut event: Vec<(Cow<'_, str>, Json<'_>)> =
        vec![("id".into(), text(content.key.id())), ("contentType".into(), text(&content.content_type))];
    if !content.key.source().is_empty() {
        event.push(("source".into(), text(content.key.source())));
    }
    if let Some(key) = &content.supersedes {
        let key = [(Cow::from("source"), text(key.source())), ("id".into(), text(key.id()))];
        event.push(("supersedes".into(), Json::object(key)));
    }

    let signature = signature.map(|signature| serde_json::to_vec(signature).expect("a signature is JSON"));
    if let Some(bytes) = &signature {
        event.push(("signature".into(), canonical::parse(bytes).expect("serde writes JSON")));
    }

    event.extend(payload_member(content, "payload", "payloadBase64"));
    Some(Json::object(event).canonical())
}

/// Parses a tenant's signature on an event from a JSON value.
pub fn signature_from_json(value: &Json<'_>) -> Result<TenantSignature, EventError> {
    serde_json::from_slice(&value.canonical()).map_err(|error| {
        // Drop the line and column from serde's error: they refer to the signature's canonical JSON, which the sender
        // never saw.
        let text = error.to_string();
        EventError::Signature(text.split(" at line ").next().unwrap_or_default().to_owned())
    })
}

/// Parses a tenant's signature on an event from the text of an HTTP header.
pub fn signature_from_text(text: &[u8]) -> Result<TenantSignature, EventError> {
    signature_from_json(&canonical::parse(text)?)
}

/// Parses the key of a superseded event: an object, or an id under the event's `own_source`.
fn key_from_json(value: Json<'_>, own_source: &str) -> Result<EventKey, EventError> {
    if !matches!(value, Json::Object(_)) {
        return Ok(EventKey::new(own_source, string("supersedes", value)?)?);
    }

    let mut source = None;
    let mut id = None;
    for (name, value) in members(value)? {
        match name.as_ref() {
            "id" => id = Some(string("id", value)?),
            "source" => source = Some(string("source", value)?),
            _ => return Err(EventError::UnknownField(shorten(&name))),
        }
    }

    // An omitted source is the empty one. Under another, the sender has probably meant its own, and would correct nothing.
    let source =
        source.or_else(|| own_source.is_empty().then(String::new)).ok_or(EventError::Missing("supersedes.source"))?;
    Ok(EventKey::new(source, id.ok_or(EventError::Missing("id"))?)?)
}

// ---- parsing shared by CloudEvents and Tercet's plain JSON form ----

/// The CloudEvents attributes collected so far while an event is parsed.
#[derive(Default)]
struct Attributes {
    content_type: Option<String>,
    others: BTreeMap<String, String>,
    /// The values of the `ce-` HTTP headers before percent-decoding. Attributes that are URIs are validated in this
    /// form.
    written: BTreeMap<String, String>,
}

impl Attributes {
    fn add(&mut self, name: &str, value: String) {
        if name == "datacontenttype" {
            self.content_type = Some(value);
        } else {
            self.others.insert(name.to_owned(), value);
        }
    }

    fn known(&self, name: &str) -> bool {
        self.others.contains_key(name)
    }

    fn required(&mut self, name: &'static str) -> Result<String, EventError> {
        self.others.remove(name).filter(|value| !value.is_empty()).ok_or(EventError::Missing(name))
    }

    fn content(mut self, tenant: &TenantId, payload: Payload<'_>) -> Result<Content, EventError> {
        let version = self.required("specversion")?;
        if version != SPEC_VERSION {
            return Err(EventError::SpecVersion(shorten(&version)));
        }
        let key = EventKey::new(self.required("source")?, self.required("id")?)?;
        if self.others.get("type").is_none_or(String::is_empty) {
            return Err(EventError::Missing("type"));
        }

        let superseded = (self.others.remove(SUPERSEDES_SOURCE), self.others.remove(SUPERSEDES_ID));
        let supersedes = match superseded {
            (None, None) => None,
            (_, None) => return Err(EventError::Missing(SUPERSEDES_ID)),
            (source, Some(id)) => Some(EventKey::new(source.unwrap_or_else(|| key.source().to_owned()), id)?),
        };

        let attributes = self.others.into_iter().collect();
        let content = build(tenant, key, attributes, self.content_type.as_deref(), supersedes, payload)?;

        let others = content.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in [("id", content.key.id()), ("source", content.key.source())].into_iter().chain(others) {
            attributes::check(name, value)?;
            attributes::check_uri(name, self.written.get(name).map_or(value, String::as_str))?;
        }
        Ok(content)
    }
}

fn build(
    tenant: &TenantId,
    key: EventKey,
    attributes: Vec<(String, String)>,
    content_type: Option<&str>,
    supersedes: Option<EventKey>,
    payload: Payload<'_>,
) -> Result<Content, EventError> {
    let content_type = match content_type {
        None | Some("") => String::new(),
        Some(given) => normal_type(given).ok_or_else(|| EventError::ContentType(shorten(given)))?,
    };

    let payload = match payload {
        Payload::None => Vec::new(),
        Payload::Json(value) if is_json(&content_type) => value.canonical(),
        // In CloudEvents, a JSON string under a non-JSON content type stands for its text, without the quotes.
        Payload::Json(Json::String(text)) => text.into_owned().into_bytes(),
        Payload::Json(value) => return Err(EventError::NotText { content_type, found: value.kind() }),
        Payload::Bytes(bytes) if is_json(&content_type) && !bytes.is_empty() => {
            canonical::canonicalise(&bytes).map_err(EventError::Payload)?
        }
        Payload::Bytes(bytes) => bytes,
    };

    let content = Content { tenant: tenant.clone(), key, attributes, content_type, payload, supersedes };
    content.check()?;
    Ok(content)
}

/// Whether this normalised content type is a JSON type, whose payloads are converted to canonical JSON.
pub fn is_json(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    essence == JSON_TYPE || essence == "text/json" || essence.ends_with("+json")
}

/// Normalises a content type: `type/subtype` in lower case, and parameters without spaces. JSON is always UTF-8, so its
/// `charset=utf-8` is dropped and any other charset is refused (PROTOCOL.md section 4).
fn normal_type(given: &str) -> Option<String> {
    let mut parts = given.split(';').map(str::trim);
    let mut out = parts.next()?.to_ascii_lowercase();
    let token = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
    };
    let (kind, subtype) = out.split_once('/')?;
    if !token(kind) || !token(subtype) {
        return None;
    }

    let json = is_json(&out);
    for part in parts.filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=')?;
        let name = name.trim_end().to_ascii_lowercase();
        let value = value.trim_start();
        if !token(&name) || value.chars().any(char::is_control) {
            return None;
        }
        if json && name == "charset" {
            if !value.trim_matches('"').eq_ignore_ascii_case("utf-8") {
                return None;
            }
            continue;
        }
        out = format!("{out};{name}={value}");
    }
    Some(out)
}

fn payload_member<'a>(
    content: &'a Content,
    json: &'static str,
    base64: &'static str,
) -> Option<(Cow<'a, str>, Json<'a>)> {
    if content.payload.is_empty() {
        return None;
    }
    let value = is_json(&content.content_type).then(|| canonical::parse(&content.payload).ok()).flatten();
    Some(match value {
        Some(value) => (json.into(), value),
        None => (base64.into(), Json::String(BASE64.encode(&content.payload).into())),
    })
}

fn members<'a>(event: Json<'a>) -> Result<Vec<(Cow<'a, str>, Json<'a>)>, EventError> {
    match event {
        Json::Object(members) => Ok(members),
        other => Err(EventError::NotAnObject(other.kind())),
    }
}

fn string(name: &'static str, value: Json<'_>) -> Result<String, EventError> {
    match value {
        Json::String(text) => Ok(text.into_owned()),
        other => Err(wrong_type(name, "a string", &other)),
    }
}

#[doc(hidden)]
pub fn decode_base64(name: &'static str, value: Json<'_>) -> Result<Vec<u8>, EventError> {
    BASE64.decode(string(name, value)?).map_err(|_| EventError::NotBase64(name))
}

fn wrong_type(name: &str, expected: &'static str, found: &Json<'_>) -> EventError {
    EventError::WrongType { name: shorten(name), expected, found: found.kind() }
}

fn text(value: &str) -> Json<'_> {
    Json::String(value.into())
}

#[cfg(test)]
#[path = "cloudevents_tests.rs"]
mod tests;
