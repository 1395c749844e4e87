//! A change: an event of the tenant `system` whose id is the hash of its payload, so nobody can take that id for other
//! content. Each operation names the version that it replaces (optimistic concurrency): of two concurrent changes to
//! one object, the second is refused.

use super::{CHANGES, MAX_OPERATIONS, SECRETS, SYSTEM};
use crate::base::canonical;
use crate::base::content::Content;
use crate::base::declared::ObjectId;
use crate::base::ids::{EventKey, FedId, Hash, RequestId, TenantId};
use crate::base::roots::RootSignature;
use crate::base::signature::PublicKey;
use crate::base::wire::{Writer, domain, sha256};
use hex::FromHex;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

const CONTENT_TYPE: &str = "application/json";

/// An atomic transaction of puts and deletes of objects.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Change {
    /// The register's height as the change's author saw it. The change expires `MAX_AGE` blocks later, but not
    /// within seven days.
    pub after: u64,
    /// The key that signs the change. It identifies the author's account.
    pub key: PublicKey,
    /// A random value that gives two otherwise identical changes different ids.
    pub nonce: RequestId,
    /// The puts and deletes: 1 to 1,024, each of a different object.
    pub operations: Vec<Operation>,
    /// Signatures by root keys. Those of a quorum of clouds give the change an administrator's rights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roots: Vec<RootSignature>,
    /// The author's reason for the change, shown in the history of the changed objects.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
}

/// One step of a change: it creates or updates an object, or deletes the object if there is no `spec`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Operation {
    /// The object's kind, such as `role` or `service`.
    pub kind: String,
    /// The object's name, which begins with its tenant if it has one (`shop/primary`).
    pub name: String,
    /// The hash of the object's version that this operation replaces. It is absent if the object has never existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Hash>,
    /// The object's new spec as JSON, or `None` to delete the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<RawValue>>,
}

impl Operation {
    /// The object that the operation writes or deletes.
    pub fn id(&self) -> ObjectId {
        ObjectId::new(&self.kind, &self.name)
    }
}

impl Change {
    /// The event that carries this change, ready to be signed and submitted.
    pub fn content(&self) -> Content {
        own(CHANGES, serde_json::to_vec(self).expect("changes are plain JSON"))
    }

    /// Parses and validates the event of a change.
    pub fn read(content: &Content) -> Result<Self, String> {
        let payload = payload(content, CHANGES)?;
        let change: Self = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        if change.operations.is_empty() || change.operations.len() > MAX_OPERATIONS {
            return Err(format!("a change must have 1 to {MAX_OPERATIONS} operations"));
        }
        // Only the canonical encoding is accepted (PROTOCOL.md section 1), or two programs could parse one change
        // differently.
        let json = serde_json::to_vec(&change).map_err(|error| error.to_string())?;
        if canonical::canonicalise(&json).map_err(|error| error.to_string())? != payload {
            return Err("a field is missing, empty or duplicated; encode the change as Tercet's library does".into());
        }
        Ok(change)
    }

    /// The message that root keys sign: the change without its root signatures.
    pub fn root_message(&self, fed: &FedId) -> Vec<u8> {
        let bare = Self { roots: Vec::new(), ..self.clone() };
        Writer::new(domain::ROOT_CHANGE).raw(&fed.0).lp(&bare.content().payload).finish()
    }
}

/// The event that distributes a secret to all clouds. No API route returns it, and changes refer to it by its id.
#[doc(hidden)]
pub fn secret_content(secret: &[u8; 32]) -> Content {
    own(SECRETS, serde_json::to_vec(&hex::encode(secret)).expect("a text"))
}

/// Parses the secret in an event made by `secret_content`.
#[doc(hidden)]
pub fn read_secret(content: &Content) -> Result<[u8; 32], String> {
    let text: String = serde_json::from_slice(payload(content, SECRETS)?).map_err(|error| error.to_string())?;
    FromHex::from_hex(text).map_err(|_| "a secret must have 32 bytes".to_owned())
}

/// The key of the event with this source whose id is the hash `named`, such as the event of a change or of a secret.
#[doc(hidden)]
pub fn key(source: &str, named: &Hash) -> EventKey {
    EventKey::new(source, named.to_string()).expect("a hash is an id")
}

pub(super) fn own(source: &str, json: Vec<u8>) -> Content {
    let payload = canonical::canonicalise(&json).expect("what was read before is sound");
    Content::json(TenantId::new(SYSTEM).expect("a sound name"), key(source, &sha256(&payload)), payload)
}

pub(super) fn payload<'a>(content: &'a Content, source: &str) -> Result<&'a [u8], String> {
    let Content { tenant, key: at, attributes, content_type, payload, supersedes } = content;
    let plain = attributes.is_empty() && content_type == CONTENT_TYPE && supersedes.is_none();
    if tenant.as_str() != SYSTEM || at.source() != source || !plain {
        return Err(format!("it must be a plain event of tenant {SYSTEM} with source {source}"));
    }
    if *at != key(source, &sha256(payload)) {
        return Err("its id must be the SHA-256 of its payload".into());
    }
    Ok(payload)
}
