//! Secrets of services: passwords, keys and registry credentials.
//!
//! A `secret` object is public within its tenant. It holds the id of a value, and the sealed shares of that value's key (`shares.rs`).
//! The encrypted value is an event of its own that no route returns (`register/secret_values.rs`). A device gets it, and a share from each
//! cloud, by proving that it holds its agent's key (`proof.rs`).

mod proof;
mod shares;

#[doc(hidden)]
pub use crate::base::salted_value::MAX_VALUE_BYTES;
pub use crate::base::salted_value::SaltedValue;
pub use proof::{Proof, Purpose};
#[doc(hidden)]
pub use shares::{MAX_RESHARED, MAX_SEALING_KEYS, MAX_SERIAL, RESHARE, ReshareSpec, SEALING_KEY, SealedShare, Shares};
pub use shares::{SealingKey, Share};

use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, since_unless};
use crate::base::ids::{Hash, HolderId};
use crate::base::rejection::Answer;
use crate::base::rules::SHARED_SINCE;
use serde::{Deserialize, Serialize};

/// The object kind of secrets.
#[doc(hidden)]
pub const SECRET: &str = "secret";
/// The most secrets of one tenant.
#[doc(hidden)]
pub const MAX_SECRETS: usize = 1_000;
/// The version of the register's rules that introduced secrets.
pub(crate) const SINCE: u32 = crate::base::rules::SECRETS_SINCE;

/// The spec of a secret.
#[doc(hidden)]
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
