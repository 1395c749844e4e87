//! Tokens that work at one cloud. A token is the seed of an Ed25519 key, and stays with its owner. Each cloud receives
//! a *bound value*: a signature that names that cloud, so the cloud cannot use it at the others. The value is constant,
//! which lets `curl` send it.
//!
//! Tokens without the prefix [`PREFIX`] are older ones. They are *unbound*: every cloud receives and accepts the same
//! text.

use crate::base::declared::{Declared, Needs, ObjectId, singleton};
use crate::base::ids::{CloudId, FedId, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::wire::{Writer, domain, sha256};
use hex::FromHex;
use serde::{Deserialize, Serialize};

/// The prefix of a token's text. `FED_ID.SEED` follows, both in hexadecimal.
pub const PREFIX: &str = "tercet-token.";
/// The prefix of a bound value's text. `CLOUD.KEY.SIGNATURE` follows.
const BOUND_PREFIX: &str = "tercet-bound.";
/// The version of the register rules that introduced the kind [`AUTHENTICATION`], and let an account store a public key
/// for each of its 64 tokens without counting those keys as tokens.
pub(super) const SINCE: u32 = crate::base::rules::AUTHENTICATION_SINCE;

/// The object kind of the cluster's settings for tokens. Its one object is named [`CLUSTER`](super::accounts::CLUSTER).
pub const AUTHENTICATION: &str = "authentication";

/// A token as its owner holds it: a signing key and the federation's id. A client can therefore derive the token's
/// bound values without a trust bundle.
#[derive(Debug, Clone)]
pub struct SecretToken {
    fed: FedId,
    key: SigningKey,
}

/// The public part of a token, which the clouds store. The file `admin.pub` holds one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PublicToken {
    /// SHA-256 of the token's text.
    pub hash: Hash,
    /// The public key that verifies the token's bound values, or `None` for an unbound token, which is not a signing
    /// key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PublicKey>,
}

/// The bearer credential that is sent to one cloud in place of a token: the token's signature over that cloud's name.
#[derive(Clone, PartialEq, Eq)]
pub struct BoundValue {
    cloud: CloudId,
    /// The public key that verifies `signature`, as raw bytes. Checking that the key is a curve point is too costly for
    /// every request.
    key: [u8; 32],
    signature: Signature,
}

/// The cluster's settings for tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AuthenticationSpec {
    /// If set, nodes accept only tokens and passes (bearer tokens signed by root keys) that are bound to their cloud.
    pub refuse_unbound_tokens: bool,
}

impl SecretToken {
    /// Creates a token. `seed` must come from a cryptographic random source.
    pub fn new(fed: FedId, seed: &[u8; 32]) -> Self {
        Self { fed, key: SigningKey::from_seed(seed) }
    }

    /// Parses a token. Returns `None` for an unbound token, and for any other text.
    pub fn read(text: &str) -> Option<Self> {
        let (fed, seed) = text.strip_prefix(PREFIX)?.split_once('.')?;
        Some(Self::new(FedId(FromHex::from_hex(fed).ok()?), &FromHex::from_hex(seed).ok()?))
    }

    pub fn to_text(&self) -> String {
        format!("{PREFIX}{}.{}", self.fed, hex::encode(self.key.seed()))
    }

    /// The token's value for a cloud that has been replaced so many times. A successor thus refuses every value that
    /// its predecessor received.
    pub fn bind(&self, cloud: &CloudId, replacements: u32) -> BoundValue {
        let signature = self.key.sign(&BoundValue::message(&self.fed, cloud, replacements));
        BoundValue { cloud: cloud.clone(), key: self.key.public().to_bytes(), signature }
    }
}

impl PublicToken {
    /// Derives from a token's text the data that clouds store: its hash, and its public key if the token is a signing
    /// key.
    pub fn of(token: &str) -> Self {
        Self { hash: sha256(token.as_bytes()), key: SecretToken::read(token).map(|token| token.key.public()) }
    }

    /// The stored form of an unbound token, which consists of the token's hash alone.
    pub fn unbound(hash: Hash) -> Self {
        Self { hash, key: None }
    }
}

impl BoundValue {
    /// The message that a token, which is a signing key, signs to produce its bound value for `cloud`.
    pub fn message(fed: &FedId, cloud: &CloudId, replacements: u32) -> Vec<u8> {
        let name = if mutant!(TokenNotBound) { "" } else { cloud.as_str() };
        Writer::new(domain::BOUND_TOKEN).raw(&fed.0).lp(name.as_bytes()).u32(replacements).finish()
    }

    /// Parses a bound value, without verifying its signature. Returns `None` for any other text.
    pub fn read(text: &str) -> Option<Self> {
        let (cloud, rest) = text.strip_prefix(BOUND_PREFIX)?.split_once('.')?;
        let (key, signature) = rest.split_once('.')?;
        Some(Self {
            cloud: CloudId::new(cloud).ok()?,
            key: FromHex::from_hex(key).ok()?,
            signature: Signature(FromHex::from_hex(signature).ok()?),
        })
    }

    pub fn to_text(&self) -> String {
        format!("{BOUND_PREFIX}{}.{}.{}", self.cloud, hex::encode(self.key), hex::encode(self.signature.0))
    }

    /// The cloud that this bound value claims to be for.
    pub fn cloud(&self) -> &CloudId {
        &self.cloud
    }

    /// The public key of the token, itself a signing key, that signed this bound value.
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// Whether this bound value names `cloud` and has a valid signature by the token's key.
    pub fn is_valid_at(&self, fed: &FedId, cloud: &CloudId, replacements: u32) -> bool {
        let verify = |key: PublicKey| key.verify(&Self::message(fed, cloud, replacements), &self.signature);
        self.cloud == *cloud && PublicKey::from_bytes(&self.key).and_then(verify).is_ok()
    }
}

impl AuthenticationSpec {
    /// The cluster's current token settings, if any are declared.
    pub fn current(records: &dyn Records) -> Result<Option<Self>, Fatal> {
        let object = super::object(records, &ObjectId::new(AUTHENTICATION, super::accounts::CLUSTER))?;
        Ok(object.and_then(|object| serde_json::from_slice(&object.spec?).ok()))
    }
}

impl Declared for AuthenticationSpec {
    const KIND: &'static str = AUTHENTICATION;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        singleton(id, super::accounts::CLUSTER)
    }
}
