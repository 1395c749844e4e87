//! The fields of a `Lease` that leader election needs. All others are ignored.

use crate::protobuf;
use crate::status::{Reason, Status};
use serde::{Deserialize, Serialize};
use tercet_core::quote::shown;

const API_VERSION: &str = "coordination.k8s.io/v1";
const KIND: &str = "Lease";
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The largest request body. A real lease has a few hundred bytes.
const MAX_LEASE_BYTES: usize = 64 << 10;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Lease {
    pub api_version: String,
    pub kind: String,
    pub metadata: Metadata,
    pub spec: Spec,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub resource_version: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder_identity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_duration_seconds: Option<i32>,
    /// The proxy sets both times and the count, so those of a request are not read.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub acquire_time: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub renew_time: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub lease_transitions: Option<i32>,
}

impl Lease {
    pub(crate) fn new(metadata: Metadata, spec: Spec) -> Self {
        Self { api_version: API_VERSION.into(), kind: KIND.into(), metadata, spec }
    }

    /// Decodes a request's body. Without a content type it is JSON, as in Kubernetes.
    pub fn decode(content_type: &str, body: &[u8]) -> Result<Self, Status> {
        if body.len() > MAX_LEASE_BYTES {
            return Err(Reason::RequestEntityTooLarge.with(format!("a lease has at most {MAX_LEASE_BYTES} bytes")));
        }
        let decoded = match content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
            "" | JSON => serde_json::from_slice(body).map_err(|error| error.to_string()),
            PROTOBUF => protobuf::lease(body).ok_or_else(|| "its protobuf encoding is malformed".to_owned()),
            _ => {
                return Err(Reason::UnsupportedMediaType.with(format!("the Content-Type must be {JSON} or {PROTOBUF}")));
            }
        };
        let lease: Self = decoded.map_err(|why| Reason::BadRequest.with(format!("the body is not a lease: {why}")))?;
        expect("apiVersion", &lease.api_version, API_VERSION)?;
        expect("kind", &lease.kind, KIND)?;
        Ok(lease)
    }
}

/// Refuses a field that is set and contradicts the request's path.
pub fn expect(field: &str, given: &str, expected: &str) -> Result<(), Status> {
    if given.is_empty() || given == expected {
        return Ok(());
    }
    Err(Reason::BadRequest.with(format!("{field} is {}, but the path needs {}", shown(given), shown(expected))))
}
