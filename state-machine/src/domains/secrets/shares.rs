//! The objects that prevent any single cloud from reading a secret: the sealed shares of a value's key, and the clouds'
//! public keys.
//!
//! All of them are public. This module only checks their form; `tercet-sealing` splits, seals and opens.

use super::SecretSpec;
use crate::base::declared::{Declared, Needs, ObjectId, Objects, other_spec};
use crate::base::genesis::{CLOUDS, Genesis};
use crate::base::ids::{CloudId, FedId, Hash};
use crate::base::rejection::{Answer, Code, refuse};
pub use crate::base::rules::SHARED_SINCE;
use crate::base::signature::{Signature, SigningKey};
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The object kinds of the clouds' sealing keys and of reshared values.
pub const SEALING_KEY: &str = "sealing-key";
pub const RESHARE: &str = "reshare";
/// The most keys of one cloud that are in use at once. Each unfinished rotation adds one.
pub const MAX_SEALING_KEYS: usize = 8;
/// The highest serial of a cloud's key.
pub const MAX_SERIAL: u32 = 1_000;
/// The most values in one `reshare` object.
pub const MAX_RESHARED: usize = 64;
/// The size of a sealed share: HPKE's encapsulated key, the share with its index, and the authentication tag.
const SEALED_BYTES: usize = 32 + 33 + 16;

/// One share for each cloud. Any two give the key of a value.
pub type Shares = BTreeMap<CloudId, SealedShare>;

/// A share that only one cloud can open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SealedShare {
    /// The serial of the cloud's sealing key to which the share is sealed.
    pub serial: u32,
    #[serde(with = "hex::serde")]
    pub sealed: Vec<u8>,
}

impl SealedShare {
    pub fn new(serial: u32, sealed: Vec<u8>) -> Self {
        Self { serial, sealed }
    }
}

/// An opened share: its index, and 32 bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share(#[serde(with = "hex::serde")] pub Vec<u8>);

debug_redacted!(Share);

/// The public HPKE keys of one cloud, certified by its root key. New shares are sealed to the last one. The others stay in use
/// until a rotation has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SealingKey {
    pub cloud: CloudId,
    /// The serial of the first key. Each further key has the next one.
    pub first: u32,
    /// X25519 public keys.
    pub keys: Vec<Hash>,
    pub signature: Signature,
}

impl SealingKey {
    pub fn signed(fed: &FedId, cloud: CloudId, first: u32, keys: Vec<Hash>, root: &SigningKey) -> Self {
        let unsigned = Self { cloud, first, keys, signature: Signature([0; 64]) };
        Self { signature: root.sign(&unsigned.message(fed)), ..unsigned }
    }

    /// Whether the key list is well-formed and signed by its cloud's root key.
    pub fn verifies(&self, genesis: &Genesis) -> bool {
        let Some(voter) = genesis.voter(&self.cloud).filter(|_| self.is_well_formed()) else { return false };
        voter.root_key.verify(&self.message(&genesis.fed_id()), &self.signature).is_ok()
    }

    /// The serial of the last key.
    pub fn serial(&self) -> u32 {
        self.first.saturating_add(self.keys.len() as u32).saturating_sub(1)
    }

    /// A sort key that increases with each step of a key rotation.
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

/// The register does not verify the root signature, because each client does so before it seals to a key.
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

/// Newer shares for values of the secret of the same name. They are an object of their own, because a new version of the secret
/// would restart its services.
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
        // A `reshare` object does not depend on its secret, because that would block the secret's deletion.
        Ok(Needs { tenant: Some(id.in_tenant()?.0), ..Needs::default() })
    }

    fn check_delegated(_: Option<&Self>, _: Option<&Self>) -> Result<(), String> {
        Err("reshare a secret".into())
    }
}

impl SecretSpec {
    /// The shares currently in use for this value: those of `reshare` if it has any for it, or else its own. They are
    /// empty for an unencrypted value.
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

/// Refuses shares for a key that was replaced. That key may have leaked, and its cloud destroys it when the rotation finishes.
pub(super) fn check_current(id: &ObjectId, spec: &SecretSpec, objects: &dyn Objects) -> Answer {
    if spec.shares.is_empty() {
        return Ok(());
    }
    let reshare: Option<ReshareSpec> = other_spec(objects, &ObjectId::new(RESHARE, &id.name))?;
    for (cloud, share) in spec.shares_in_use(reshare.as_ref()) {
        let key: Option<SealingKey> = other_spec(objects, &ObjectId::new(SEALING_KEY, cloud.as_str()))?;
        if key.is_some_and(|key| share.serial < key.serial()) {
            let detail = format!(
                "{id}: that value is sealed to a former key of {cloud}; set it again with `tercet secret set {} --file -`",
                id.name
            );
            return refuse(Code::ChangeConflict, detail);
        }
    }
    Ok(())
}
