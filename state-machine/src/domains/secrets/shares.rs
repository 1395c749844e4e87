//! The objects that prevent any single cloud from reading a secret: the sealed shares of a value's key, and the clouds'
//! public keys.
//!
//! All of them are public. This module only checks their form; `tercet-sealing` splits, seals and opens.

use super::SecretSpec;
use crate::base::declared::{Declared, Needs, ObjectId, Objects, other_spec};
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, FedId, Hash};
use crate::base::quote::Command;
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::roots::Roots;
use crate::base::rules::SHARED_SINCE;
use crate::base::signature::{Signature, SigningKey};
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The object kind of a cloud's sealing keys: the public keys to which its shares of secrets' keys are encrypted.
/// `RESHARE` is the kind that holds newer shares for a secret.
pub const SEALING_KEY: &str = "sealing-key";
pub const RESHARE: &str = "reshare";
/// The maximum number of sealing keys (public keys for secrets) that one cloud has in use at once. Each unfinished key
/// rotation adds one.
pub const MAX_SEALING_KEYS: usize = 8;
/// The highest serial number of a cloud's sealing key (its public key for secrets).
pub const MAX_SERIAL: u32 = 1_000;
/// The maximum number of a secret's values for which one `reshare` object holds newer key shares.
pub const MAX_RESHARED: usize = 64;
/// The size in bytes of one cloud's encrypted share of a secret's key: HPKE's encapsulated key, the share with its
/// index, and the authentication tag.
const SEALED_BYTES: usize = 32 + 33 + 16;

/// The key that encrypts a secret's value, split into one share for each cloud. Any two shares reconstruct the key.
pub type Shares = BTreeMap<CloudId, SealedShare>;

/// One share of a secret's key, encrypted so that only one cloud can read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SealedShare {
    /// The serial number of the cloud's public key to which this share of a secret's key is encrypted.
    pub serial: u32,
    #[serde(with = "hex::serde")]
    pub sealed: Vec<u8>,
}

impl SealedShare {
    pub fn new(serial: u32, sealed: Vec<u8>) -> Self {
        Self { serial, sealed }
    }
}

/// A decrypted share of a secret's key: the share's index, followed by 32 bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share(#[serde(with = "hex::serde")] pub Vec<u8>);

debug_redacted!(Share);

/// A cloud's sealing keys: the public HPKE keys to which its shares of secrets' keys are encrypted, certified by its
/// root key. New shares use the last key. The earlier keys stay in use until a key rotation has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SealingKey {
    pub cloud: CloudId,
    /// The serial number of the first public key in `keys`. The following keys are numbered consecutively.
    pub first: u32,
    /// The cloud's X25519 public keys for secrets, oldest first.
    pub keys: Vec<Hash>,
    pub signature: Signature,
}

impl SealingKey {
    pub fn signed(fed: &FedId, cloud: CloudId, first: u32, keys: Vec<Hash>, root: &SigningKey) -> Self {
        let unsigned = Self { cloud, first, keys, signature: Signature([0; 64]) };
        Self { signature: root.sign(&unsigned.message(fed)), ..unsigned }
    }

    /// Whether this list of a cloud's public keys for secrets is well-formed and signed by the cloud's root key in
    /// force. No root update keeps such a list, because the old root key derives its private keys.
    pub fn verifies(&self, roots: &Roots) -> bool {
        self.is_well_formed() && roots.is_signed(&self.cloud, &self.message(roots.fed_id()), &self.signature)
    }

    /// Whether any of the cloud's root keys signed this list. Shares may exist for its keys, but no new one may be made.
    pub fn was_signed(&self, roots: &Roots) -> bool {
        self.is_well_formed() && roots.was_signed(&self.cloud, &self.message(roots.fed_id()), &self.signature)
    }

    /// The serial number of the cloud's newest public key for secrets.
    pub fn serial(&self) -> u32 {
        self.first.saturating_add(self.keys.len() as u32).saturating_sub(1)
    }

    /// Orders the versions of a cloud's list of public keys for secrets: the result increases with each step of a
    /// rotation.
    pub fn order(&self) -> (u32, u32) {
        (self.serial(), self.first)
    }

    fn is_well_formed(&self) -> bool {
        (1..=MAX_SEALING_KEYS).contains(&self.keys.len()) && self.serial() <= MAX_SERIAL
    }

    fn message(&self, fed: &FedId) -> Vec<u8> {
        let head = Writer::new(domain::SEALING_KEY).raw(&fed.0).lp(self.cloud.as_str().as_bytes());
        head.u32(self.first).list(&self.keys, |out, key| out.raw(&key.0)).finish()
    }
}

/// The register does not verify the root key's signature on a cloud's public keys for secrets, because each client does
/// so before it encrypts to one of them.
impl Declared for SealingKey {
    const KIND: &'static str = SEALING_KEY;
    const SINCE: u32 = SHARED_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if id.name != self.cloud.as_str() || !self.is_well_formed() {
            return Err(format!(
                "it has its cloud's name and 1 to {MAX_SEALING_KEYS} keys, with serials up to {MAX_SERIAL}; let \
                 `tercet secret reshare` write it"
            ));
        }
        Ok(Needs { cloud: Some(self.cloud.clone()), ..Needs::default() })
    }
}

/// Newer key shares for the values of the secret that has the same name as this object. They are a separate object,
/// because a new version of the secret would restart the services that use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReshareSpec {
    pub values: Vec<SecretSpec>,
}

impl ReshareSpec {
    pub fn new(values: Vec<SecretSpec>) -> Self {
        Self { values }
    }
}

impl Declared for ReshareSpec {
    const KIND: &'static str = RESHARE;
    const SINCE: u32 = SHARED_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.values.len() > MAX_RESHARED {
            return Err(format!("it may have at most {MAX_RESHARED} values"));
        }
        self.values.iter().try_for_each(|value| check_form(&value.shares))?;
        // A `reshare` object, which holds newer key shares for a secret, does not list that secret as a dependency,
        // because that would block the secret's deletion.
        Ok(Needs { tenant: Some(id.in_tenant()?.0), ..Needs::default() })
    }

    fn check_delegated(_: Option<&Self>, _: Option<&Self>) -> Result<(), String> {
        Err("reshare a secret".into())
    }
}

impl SecretSpec {
    /// The key shares currently in use for this value of a secret: the newer ones in `reshare` if it has any for the
    /// value, or else those in the secret's spec. They are empty for an unencrypted value.
    pub fn shares_in_use<'a>(&'a self, reshare: Option<&'a ReshareSpec>) -> &'a Shares {
        let newer = reshare.and_then(|reshare| reshare.values.iter().find(|it| it.value_id == self.value_id));
        &newer.unwrap_or(self).shares
    }
}

pub(super) fn check_form(shares: &Shares) -> Result<(), String> {
    match shares.len() == CLOUDS && shares.values().all(|share| share.sealed.len() == SEALED_BYTES) {
        true => Ok(()),
        false => Err(format!("shares must have {SEALED_BYTES} bytes for each cloud; use `tercet secret set`")),
    }
}

/// Refuses a secret if one of its key shares is encrypted to a public key that the share's cloud has since replaced.
/// The old private key may have leaked, and the cloud destroys it when the key rotation finishes.
pub(super) fn check_current(id: &ObjectId, spec: &SecretSpec, objects: &dyn Objects) -> Answer {
    if spec.shares.is_empty() {
        return Ok(());
    }
    let reshare: Option<ReshareSpec> = other_spec(objects, &ObjectId::new(RESHARE, &id.name))?;
    for (cloud, share) in spec.shares_in_use(reshare.as_ref()) {
        let key: Option<SealingKey> = other_spec(objects, &ObjectId::new(SEALING_KEY, cloud.as_str()))?;
        if key.is_some_and(|key| share.serial < key.serial()) {
            let detail = format!(
                "{id}: that value is sealed to a former key of {cloud}; set it again with `{}`",
                Command::new("tercet secret set").arg(&id.name).words("--file -")
            );
            return refuse(Code::ChangeConflict, detail);
        }
    }
    Ok(())
}
