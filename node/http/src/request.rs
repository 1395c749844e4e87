//! Parses paths, queries, headers and bodies, each within a limit, and reports failures as problem documents. JSON is parsed strictly
//! (see `tercet_core::canonical`), and unknown fields are rejected.

use super::Context;
use super::error::Problem;
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use futures::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tercet_core::ids::RequestId;
use tercet_core::rejection::Code;
use tercet_core::wire::sha256;
use tercet_core::{canonical, codec};
use tokio::time::timeout;

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a body that is too large is still read, in bytes.
const MAX_DISCARDED_BYTES: usize = 64 << 20;
const IDEMPOTENCY_KEY: &str = "idempotency-key";
const MAX_KEY_BYTES: usize = 255;
/// The size of each half of a request id, in bytes.
const HALF: usize = 8;

/// Path parameters, decoded and typed.
pub struct Params<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(params) = Path::<T>::from_request_parts(parts, state).await?;
        Ok(Self(params))
    }
}

/// Query parameters; those that a route does not know are refused.
pub struct Search<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Search<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Query(search) = Query::<T>::from_request_parts(parts, state).await?;
        Ok(Self(search))
    }
}

/// The whole body, at most `limit` bytes, within [`BODY_TIMEOUT`].
pub async fn read_body(headers: &HeaderMap, body: Body, limit: usize) -> Result<Bytes, Problem> {
    read_growing(headers, body, limit, |_| Ok(())).await
}

/// Reads the whole body within a size limit. Before each allocation it calls `grow` with the new total size, and `grow`
/// may refuse.
pub async fn read_growing(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    grow: impl FnMut(usize) -> Result<(), Problem>,
) -> Result<Bytes, Problem> {
    if let Err(refused) = expect_plain(headers) {
        // Drain the body, so that a client that is still sending receives the error.
        let _ = timeout(BODY_TIMEOUT, collect(body.into_data_stream(), None, 0, |_| Ok(()))).await;
        return Err(refused);
    }
    let read = timeout(BODY_TIMEOUT, collect(body.into_data_stream(), declared_length(headers), limit, grow)).await;
    read.unwrap_or_else(|_| {
        let limit = BODY_TIMEOUT.as_secs();
        Err(Problem::invalid(format!("the body did not arrive within {limit} s; send less at once")))
    })
}

async fn collect(
    mut chunks: BodyDataStream,
    declared: Option<usize>,
    limit: usize,
    mut grow: impl FnMut(usize) -> Result<(), Problem>,
) -> Result<Bytes, Problem> {
    let largest = declared.unwrap_or(limit);
    let (mut bytes, mut read) = (Vec::new(), 0);
    // An oversized body is read to its end, up to `MAX_DISCARDED_BYTES`, and discarded. A client that is still sending
    // would otherwise get a connection reset instead of the answer.
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| Problem::invalid("the request body was cut off; send it again"))?;
        read += chunk.len();
        if read > limit.max(MAX_DISCARDED_BYTES) {
            break;
        }
        if largest > limit || read > limit {
            continue;
        }
        if read > bytes.capacity() {
            // Double the capacity to limit copying, but do not exceed the announced length.
            let capacity = (2 * read).min(largest).max(read);
            grow(capacity)?;
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&chunk);
    }
    if largest > limit || read > limit { Err(Problem::body_too_large(limit)) } else { Ok(bytes.into()) }
}

/// Refuses a body with a `Content-Encoding`, so that compressed bytes are never taken for plain ones.
pub fn expect_plain(headers: &HeaderMap) -> Result<(), Problem> {
    let codings = headers.get_all(header::CONTENT_ENCODING).iter();
    let mut codings = codings.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    let Some(coding) = codings.find(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity")) else {
        return Ok(());
    };
    let coding: String = String::from_utf8_lossy(coding).chars().take(80).collect();
    let detail =
        format!("the encoding {coding:?} is not supported: send the body uncompressed, without Content-Encoding");
    Err(Problem::new(Code::UnsupportedMediaType, detail))
}

fn declared_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// A JSON body of a fixed shape.
pub async fn read_json<T: DeserializeOwned>(headers: &HeaderMap, body: Body, limit: usize) -> Result<T, Problem> {
    expect_type(headers, "application/json")?;
    let bytes = read_body(headers, body, limit).await?;
    from_json(&bytes)
}

pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    // Checks first what serde would let through, such as a name that occurs twice.
    let bytes = canonical::canonicalise(bytes)?;
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(&bytes)).map_err(|error| {
        let text = error.to_string();
        let reason = text.split(" at line ").next().unwrap_or_default();
        Problem::invalid(format!("the JSON body does not match this route's schema: {reason}"))
    })
}

/// The media type of the body without parameters, in lower case; empty if none is declared.
pub fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

pub fn expect_type(headers: &HeaderMap, expected: &str) -> Result<(), Problem> {
    let found = media_type(headers);
    if found == expected {
        return Ok(());
    }
    Err(unsupported(&found, &[expected]))
}

pub fn unsupported(found: &str, expected: &[&str]) -> Problem {
    let found: String = found.chars().take(80).collect();
    let detail = format!("this route takes {}, not {found:?}; set Content-Type", expected.join(" or "));
    Problem::new(Code::UnsupportedMediaType, detail)
}

/// Parses the `Idempotency-Key` header. It may be a quoted string (draft-ietf-httpapi-idempotency-key-header), or bare,
/// as many clients send it.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let key = value.to_str().ok().and_then(|text| read_key(text.trim()));
    let key = key.filter(|key| values.next().is_none() && (1..=MAX_KEY_BYTES).contains(&key.len()));
    let refused = "Idempotency-Key is not valid: send it once, as a string in quotes such as \"8e03978e-40d5-43e8-bc93-6894a57f9324\"";
    key.map(Some).ok_or_else(|| Problem::invalid(refused))
}

fn read_key(text: &str) -> Option<String> {
    let Some(quoted) = text.strip_prefix('"') else {
        return text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\",;\\".contains(&byte)).then(|| text.to_owned());
    };
    let (mut key, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next()? {
            '"' => break,
            '\\' => key.push(chars.next().filter(|char| ['"', '\\'].contains(char))?),
            char => key.push(char),
        }
    }
    // Parameters may follow, and mean nothing here.
    let rest = chars.as_str();
    (rest.is_empty() || rest.starts_with(';')).then_some(key)
}

impl Context {
    /// Derives a command's request id from the client's idempotency key, so that a retry gets the stored answer. The
    /// first half of the id hashes the key and the target, and the second half the content. A key that is reused with
    /// other content is thus detected and refused.
    pub fn request_id(
        &self,
        headers: &HeaderMap,
        target: impl Serialize,
        content: impl Serialize,
    ) -> Result<Option<RequestId>, Problem> {
        let Some(key) = idempotency_key(headers)? else { return Ok(None) };
        let [whose, what] = [codec::encode(&(key, target)), codec::encode(&content)].map(|bytes| sha256(&bytes).0);
        let mut id = RequestId(*whose.first_chunk().expect("a hash is longer"));
        id.0[HALF..].copy_from_slice(&what[..HALF]);
        let is_reused = |known: &RequestId| known.0[..HALF] == id.0[..HALF] && *known != id;
        if self.api.replica.read(|view| Ok(view.state.request_ids().any(is_reused)))? {
            let detail = "this Idempotency-Key was already used for a different request; use a new key";
            return Err(Problem::new(Code::KeyReused, detail));
        }
        Ok(Some(id))
    }
}

#[cfg(test)]
#[test]
fn keys_are_strings_in_quotes_or_bare() {
    let uuid = "8e03978e-40d5-43e8-bc93-6894a57f9324";
    for (text, key) in [
        (uuid, Some(uuid)),
        (&format!("\"{uuid}\""), Some(uuid)),
        (r#""a \"b\" \\";v=1"#, Some(r#"a "b" \"#)),
        ("00112233445566778899AABBCCDDEEFF", Some("00112233445566778899AABBCCDDEEFF")),
        ("\"open", None),
        ("\"a\" b", None),
        ("two words", None),
        ("a, b", None),
    ] {
        assert_eq!(read_key(text).as_deref(), key, "{text}");
    }
}
