//! A root update: a quorum of root keys replaces one cloud's root key, and may admit a successor of that cloud.
//!
//! Verifiers take one list of [`Opening`]s, and programs depend on that type. So an update also converts to an `Opening`,
//! and reaches every verifier together with the keys that it authorizes.

use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, FedId, Hash, NodeId};
use crate::base::opening::Opening;
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::wire::{Reader, WireError, Writer, domain, sha256};
use serde::{Deserialize, Serialize};

/// The most root updates of one cluster.
pub const MAX_ROOT_UPDATES: u32 = 100;
/// The most statements that one root update keeps valid. It is above all epochs and signer sets that a cloud may have.
pub const MAX_KEPT: usize = 2_048;

/// The [`Opening::number`] of a converted root update. No epoch certificate or signer set has it.
const NUMBER: u32 = u32::MAX;

/// A signature by one cloud's root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RootSignature {
    /// The cloud whose root key signed.
    pub cloud: CloudId,
    /// The root key's Ed25519 signature. For a change, it covers `Change::root_message`.
    pub signature: Signature,
}

/// The replacement of one cloud's root key (PROTOCOL.md section 24). [`Roots::draft`](super::roots::Roots::draft)
/// creates one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RootUpdate {
    /// The update's position among all updates of the cluster, from 1.
    pub serial: u32,
    /// The hash of the previous update, or the federation's id in the first one.
    pub previous: Hash,
    /// The cloud whose root key is replaced.
    pub cloud: CloudId,
    /// The cloud's next root key.
    pub key: PublicKey,
    /// The hashes of the epoch certificates, signer sets and member lists that stay valid under the signature of one of
    /// the cloud's earlier root keys, in ascending order.
    pub kept: Vec<Hash>,
    /// If the cloud itself is replaced, the number of its successor's first epoch.
    pub successor: Option<u32>,
    /// The signatures of the root keys that were in force before this update, sorted by cloud.
    pub signatures: Vec<RootSignature>,
}

impl RootUpdate {
    /// The bytes that the root keys sign.
    pub fn message(&self, fed: &FedId) -> Vec<u8> {
        self.write_fields(Writer::new(domain::ROOT_UPDATE).raw(&fed.0)).finish()
    }

    /// The hash by which the next update names this one. It does not cover the signatures.
    pub fn hash(&self, fed: &FedId) -> Hash {
        sha256(&self.message(fed))
    }

    /// Adds the signature of the root key of cloud `by`, in place of an earlier one of that cloud.
    pub fn sign(&mut self, fed: &FedId, by: &CloudId, root: &SigningKey) {
        let signature = root.sign(&self.message(fed));
        self.signatures.retain(|signed| signed.cloud != *by);
        self.signatures.push(RootSignature { cloud: by.clone(), signature });
        self.signatures.sort_by(|a, b| a.cloud.cmp(&b.cloud));
    }

    fn write_fields(&self, out: Writer) -> Writer {
        let out = out.u32(self.serial).raw(&self.previous.0).lp(self.cloud.as_bytes()).raw(&self.key.to_bytes());
        out.list(&self.kept, |out, hash| out.raw(&hash.0)).option(self.successor, Writer::u32)
    }

    fn encode(&self) -> Vec<u8> {
        let signed = |out: Writer, it: &RootSignature| out.lp(it.cloud.as_bytes()).raw(&it.signature.0);
        self.write_fields(Writer::new(domain::ROOT_UPDATE)).list(&self.signatures, signed).finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::ROOT_UPDATE)?;
        let update = Self {
            serial: reader.u32()?,
            previous: Hash(reader.array()?),
            cloud: reader.name(CloudId::MAX_BYTES)?,
            key: PublicKey::from_bytes(&reader.array()?).map_err(|error| WireError(error.to_string()))?,
            kept: reader.list("kept statements", MAX_KEPT, |reader| reader.array().map(Hash))?,
            successor: reader.option("a successor", Reader::u32)?,
            signatures: reader.list("signatures", CLOUDS, |reader| {
                Ok(RootSignature { cloud: reader.name(CloudId::MAX_BYTES)?, signature: Signature(reader.array()?) })
            })?,
        };
        reader.finish().map(|()| update)
    }
}

/// Puts the update's bytes, in hexadecimal, where an epoch certificate has the names of its nodes.
impl From<&RootUpdate> for Opening {
    fn from(update: &RootUpdate) -> Self {
        let name = |bytes: &[u8]| NodeId::new(hex::encode(bytes)).expect("hexadecimal digits form a name");
        let keys = update.encode().chunks(NodeId::MAX_BYTES / 2).map(|bytes| (name(bytes), update.key)).collect();
        Self { cloud: update.cloud.clone(), number: NUMBER, keys, threshold: 0, root_signature: Signature([0; 64]) }
    }
}

impl Opening {
    /// Whether this value stands for a [`RootUpdate`], and not for an epoch certificate or a signer set.
    pub fn is_root_update(&self) -> bool {
        self.number == NUMBER
    }

    /// The root update that this value stands for, if any. It is not verified.
    pub fn root_update(&self) -> Option<RootUpdate> {
        let names = self.is_root_update().then_some(&self.keys)?.iter().map(|(name, _)| name.as_str());
        RootUpdate::decode(&hex::decode(names.collect::<String>()).ok()?).ok()
    }
}
