//! Signer sets: the node keys that sign for a cloud within one epoch. The epoch's opening is set 0. Each rotation or
//! membership change adds a set with new keys, signed by the cloud's root key, and the log continues.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, FedId, NodeId};
use crate::base::opening::{MAX_NODES_PER_CLOUD, Opening, OpeningError};
use crate::base::roots::Roots;
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::wire::{Reader, WireError, Writer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most signer sets that a cloud may add, over all of its epochs.
pub const MAX_SIGNER_SETS: u32 = 1_000;

/// The nodes that sign for a cloud, and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignerSet {
    /// The cloud for which the nodes of this signer set sign.
    pub cloud: CloudId,
    /// The number of the epoch in which this signer set signs.
    pub epoch: u32,
    /// The signer set's serial number within its epoch: 0 for the keys in the epoch certificate, then one more for each
    /// set.
    pub serial: u32,
    /// The nodes' public keys, sorted by node.
    #[serde(deserialize_with = "crate::base::signature::node_keys")]
    pub keys: Vec<(NodeId, PublicKey)>,
    /// The exact number of node signatures that a checkpoint or a vote on a role must carry.
    pub threshold: u32,
    /// The signature of the signer set's other fields by the cloud's root key.
    pub root_signature: Signature,
}

impl SignerSet {
    /// Creates a signer set that the root key has not signed yet. The set requires signatures by a majority of its
    /// nodes.
    pub fn unsigned(cloud: CloudId, epoch: u32, serial: u32, mut keys: Vec<(NodeId, PublicKey)>) -> Self {
        keys.sort_by(|a, b| a.0.cmp(&b.0));
        let threshold = keys.len() as u32 / 2 + 1;
        Self { cloud, epoch, serial, keys, threshold, root_signature: Signature([0; 64]) }
    }

    /// Signs the signer set with its cloud's root key.
    #[must_use]
    pub fn signed_by(self, fed: &FedId, root: &SigningKey) -> Self {
        Self { root_signature: root.sign(&self.bytes(fed)), ..self }
    }

    /// The bytes of the signer set that the root key signs.
    pub fn bytes(&self, fed: &FedId) -> Vec<u8> {
        Opening::from(self.clone()).bytes(fed)
    }

    /// Validates the signer set: the ranges of its epoch and serial numbers, its keys, its signing threshold, and the
    /// root key's signature.
    pub fn check(&self, genesis: &Genesis) -> Result<(), OpeningError> {
        Opening::from(self.clone()).check(genesis)
    }

    /// Like [`Self::check`], under the root keys in force.
    pub fn check_under(&self, roots: &Roots) -> Result<(), OpeningError> {
        Opening::from(self.clone()).check_under(roots)
    }

    /// The nodes that have a key in this signer set.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.keys.iter().map(|(node, _)| node)
    }

    /// A node's public key in this signer set.
    pub fn key(&self, node: &NodeId) -> Option<&PublicKey> {
        self.keys.iter().find(|(id, _)| id == node).map(|(_, key)| key)
    }

    pub(crate) fn write(&self, out: Writer) -> Writer {
        let out = out.lp(self.cloud.as_bytes()).u32(self.epoch).u32(self.serial).u32(self.threshold);
        out.list(&self.keys, |out, (node, key)| out.lp(node.as_bytes()).raw(&key.to_bytes()))
            .raw(&self.root_signature.0)
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        // A signer set may name an invalid key beside those that sign. Refusing it here would void a liar's statements.
        let key = |it: &mut Reader<'_>| Ok((it.name(NodeId::MAX_BYTES)?, PublicKey::unchecked(it.array()?)));
        Ok(Self {
            cloud: reader.name(CloudId::MAX_BYTES)?,
            epoch: reader.u32()?,
            serial: reader.u32()?,
            threshold: reader.u32()?,
            keys: reader.list("keys", MAX_NODES_PER_CLOUD, key)?,
            root_signature: Signature(reader.array()?),
        })
    }
}

/// A cloud's signature of a message, with the keys that verify it.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudSignature {
    pub signers: SignerSet,
    /// The signatures of exactly the set's threshold of nodes, sorted by node.
    pub signatures: Vec<(NodeId, Signature)>,
}

impl CloudSignature {
    /// Whether the cloud has signed the message, in one of the epochs that the verifier knows.
    pub fn is_valid(&self, roots: &Roots, known: &[Opening], message: &[u8]) -> bool {
        let signers = Opening::from(self.signers.clone());
        let is_its_epoch = |it: &Opening| it.is_epoch() && it.cloud == signers.cloud && it.number == self.signers.epoch;
        let signatures = Vec::from_iter(self.signatures.iter().map(|(node, signature)| (node, signature)));
        known.iter().any(is_its_epoch)
            && signers.check_under(roots).is_ok()
            && signers_among([&signers].into_iter(), message, &signatures).next().is_some()
    }

    pub fn write(&self, out: Writer) -> Writer {
        write_signatures(self.signers.write(out), &self.signatures)
    }

    pub fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { signers: SignerSet::read(reader)?, signatures: read_signatures(reader)? })
    }
}

/// The sets among `sets` that signed a statement: exactly their threshold of nodes signed it, each once and in order
/// (PROTOCOL.md section 3). With fewer, a minority of a cloud's nodes could speak for it. Checkpoints and votes on roles
/// are verified here, and so is everything that contains them.
///
/// A set that fails says nothing about the next. Otherwise a Byzantine cloud could disown its statements with a further
/// set that repeats a key, or that has another key with the same id.
pub(crate) fn signers_among<'a>(
    sets: impl Iterator<Item = &'a Opening>,
    message: &[u8],
    signatures: &[(&NodeId, &Signature)],
) -> impl Iterator<Item = &'a Opening> {
    let is_sorted = signatures.is_sorted_by(|a, b| a.0 < b.0);

    // A signature is verified once for each key, however many sets repeat that key.
    let mut verdicts = BTreeMap::new();
    sets.filter(move |set| is_sorted && signatures.len() == set.threshold as usize).filter(move |set| {
        signatures.iter().all(|&(node, signature)| {
            let Some(key) = set.key(node) else { return false };
            *verdicts.entry((node, key.to_bytes())).or_insert_with(|| key.verify(message, signature).is_ok())
        })
    })
}

pub(crate) fn write_signatures(out: Writer, signatures: &[(NodeId, Signature)]) -> Writer {
    out.list(signatures, |out, (node, signature)| out.lp(node.as_str().as_bytes()).raw(&signature.0))
}

pub(crate) fn read_signatures(reader: &mut Reader<'_>) -> Result<Vec<(NodeId, Signature)>, WireError> {
    reader.list("signatures", MAX_NODES_PER_CLOUD, |reader| {
        Ok((reader.name(NodeId::MAX_BYTES)?, Signature(reader.array()?)))
    })
}
