//! Secrets of services: passwords, keys and registry credentials.
//!
//! A `secret` object is public within its tenant and holds only the id of a value. The value is an event of its own that no route
//! returns (`register/values.rs`). A device gets it by proving that it holds its agent's key (`proof.rs`).

mod proof;

pub use proof::{Proof, Purpose};

use crate::base::declared::{Declared, Needs, ObjectId};
use crate::base::ids::{Hash, HolderId};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The kind.
pub const SECRET: &str = "secret";
/// The largest value.
pub const MAX_VALUE_BYTES: usize = 64 << 10;
/// The most secrets of one tenant.
pub const MAX_SECRETS: usize = 1_000;
const SALT_BYTES: usize = 32;
/// The register rules that brought secrets.
pub(crate) const SINCE: u32 = 6;

/// The spec of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretSpec {
    /// The id of the event that holds the value.
    pub value_id: Hash,
}

impl SecretSpec {
    pub fn new(value_id: Hash) -> Self {
        Self { value_id }
    }
}

impl Declared for SecretSpec {
    const KIND: &'static str = SECRET;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        HolderId::new(name)
            .map_err(|_| "a secret's name has 1 to 64 lowercase letters, digits and '-', as in shop/db-password")?;
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, ..Needs::default() })
    }
}

/// A secret's value behind 32 random bytes, so that no hash of it lets anyone test a guess. In JSON it is one base64 string.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SaltedValue(Vec<u8>);

impl SaltedValue {
    /// `salt` must be random, and new for each value.
    pub fn new(salt: [u8; SALT_BYTES], value: &[u8]) -> Result<Self, String> {
        match value.len() {
            0 => Err("the value is empty; check the file, or the command that should have printed it".into()),
            1..=MAX_VALUE_BYTES => Ok(Self([&salt[..], value].concat())),
            _ => Err(format!("the value is larger than the limit of {} KiB", MAX_VALUE_BYTES >> 10)),
        }
    }

    pub fn value(&self) -> &[u8] {
        &self.0[SALT_BYTES..]
    }
}

impl TryFrom<String> for SaltedValue {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // The decoder's own error would quote a byte of the value.
        let bytes = STANDARD.decode(text).unwrap_or_default();
        let (salt, value) = bytes
            .split_first_chunk::<SALT_BYTES>()
            .ok_or("a value is the padded base64 of 32 random bytes followed by the secret")?;
        Self::new(*salt, value)
    }
}

impl From<SaltedValue> for String {
    fn from(value: SaltedValue) -> Self {
        STANDARD.encode(value.0)
    }
}

impl std::fmt::Debug for SaltedValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SaltedValue(..)")
    }
}
