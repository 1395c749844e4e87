//! Secrets of services: passwords, keys and registry credentials.
//!
//! A `secret` object is public within its tenant. It holds the id of a value, and the sealed shares of that value's key (`shares.rs`).
//! The encrypted value is an event of its own that no route returns (`register/values.rs`). A device gets it, and a share from each
//! cloud, by proving that it holds its agent's key (`proof.rs`).

mod proof;
mod shares;

pub use proof::{Proof, Purpose};
pub use shares::{
    MAX_RESHARED, MAX_SEALING_KEYS, MAX_SERIAL, RESHARE, ReshareSpec, SEALING_KEY, SHARED_SINCE, SealedShare,
    SealingKey, Share, Shares,
};

use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, since_unless};
use crate::base::ids::{Hash, HolderId};
use crate::base::rejection::Answer;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The object kind of secrets.
pub const SECRET: &str = "secret";
/// The maximum size of a secret's value, in bytes.
pub const MAX_VALUE_BYTES: usize = 64 << 10;
/// The most secrets of one tenant.
pub const MAX_SECRETS: usize = 1_000;
const SALT_BYTES: usize = 32;
/// The prefix that marks a stored secret value as encrypted. This prefix and the authentication tag take the place of
/// an unencrypted value's salt, so both forms have the same layout.
const ENCRYPTED: &[u8; 16] = b"tercet/encrypted";
/// The version of the register's rules that introduced secrets.
pub(crate) const SINCE: u32 = crate::base::rules::SECRETS_SINCE;

/// The spec of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretSpec {
    /// The id of the event that holds the secret's value.
    pub value_id: Hash,
    /// The key that encrypts the secret's value, split into one encrypted share for each cloud. Empty if the value is
    /// stored unencrypted, in which case every cloud can read it.
    #[serde(default, skip_serializing_if = "Shares::is_empty")]
    pub shares: Shares,
}

/// A secret's spec as Tercet versions before register rules 9 read it: without key shares.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct WholeSpec {
    #[serde(rename = "valueId")]
    _value_id: Hash,
}

impl SecretSpec {
    pub fn new(value_id: Hash) -> Self {
        Self { value_id, shares: Shares::new() }
    }
}

impl Declared for SecretSpec {
    const KIND: &'static str = SECRET;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        since_unless::<WholeSpec>(spec, SHARED_SINCE)
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        let mut puts = edits.iter().filter_map(|edit| Some((edit.id, edit.after.as_ref()?)));
        puts.try_for_each(|(id, spec)| shares::check_current(id, spec, objects))
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        HolderId::new(name)
            .map_err(|_| "a secret's name has 1 to 64 lowercase letters, digits and '-', as in shop/db-password")?;
        if !self.shares.is_empty() {
            shares::check_form(&self.shares)?;
        }
        let other_clouds = self.shares.keys().cloned().collect();
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, other_clouds, ..Needs::default() })
    }
}

/// A secret's value as the clouds store it: either encrypted, or in plain text after 32 random bytes. In both cases its
/// hash does not let anyone test a guess. In JSON it is one base64 string.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SaltedValue(Vec<u8>);

impl SaltedValue {
    /// Prefixes a secret's value with a salt, which must be random and new for each value.
    pub fn new(salt: [u8; SALT_BYTES], value: &[u8]) -> Result<Self, String> {
        match value.len() {
            0 => Err("the value is empty; check the file, or the command that should have printed it".into()),
            1..=MAX_VALUE_BYTES => Ok(Self([&salt[..], value].concat())),
            _ => Err(format!("the value is larger than the limit of {} KiB", MAX_VALUE_BYTES >> 10)),
        }
    }

    pub fn encrypted(tag: [u8; 16], ciphertext: &[u8]) -> Result<Self, String> {
        Self::new([*ENCRYPTED, tag].as_flattened().try_into().expect("32 bytes"), ciphertext)
    }

    /// The authentication tag of a secret's value if it is encrypted, or else `None`.
    pub fn tag(&self) -> Option<&[u8]> {
        self.0[..SALT_BYTES].strip_prefix(ENCRYPTED)
    }

    /// The secret's value without its salt or authentication tag. It is the ciphertext if the value is encrypted.
    pub fn value(&self) -> &[u8] {
        &self.0[SALT_BYTES..]
    }
}

impl TryFrom<String> for SaltedValue {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // Discard the decoder's error, because it would quote a byte of the secret.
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

debug_redacted!(SaltedValue);
