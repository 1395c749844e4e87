//! Signer sets: the node keys that sign for a cloud within one epoch. The epoch's opening is set 0. Each rotation or membership change
//! adds a set with new keys, signed by the cloud's root key, and the log continues.
//!
//! Verifiers take one list of [`Opening`]s, so a set also converts to that type, with its serial in the upper bits of the number.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, FedId, NodeId};
use crate::base::opening::{Opening, OpeningError};
use crate::base::roots::Roots;
use crate::base::signature::{PublicKey, Signature, SigningKey};
use serde::{Deserialize, Serialize};

/// The most signer sets that a cloud may add, over all of its epochs.
pub const MAX_SIGNER_SETS: u32 = 1_000;

/// How many low bits of [`Opening::number`] hold the epoch's number. The higher bits hold a signer set's serial number.
const EPOCH_BITS: u32 = 8;
const EPOCH_MASK: u32 = (1 << EPOCH_BITS) - 1;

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
}

/// Packs a signer set's epoch and serial numbers into `Opening::number`. A number that is out of range stays out of
/// range, so that `check` refuses it.
impl From<SignerSet> for Opening {
    fn from(SignerSet { cloud, epoch, serial, keys, threshold, root_signature }: SignerSet) -> Self {
        let number = (serial.min(MAX_SIGNER_SETS + 1) << EPOCH_BITS) | epoch.min(EPOCH_MASK);
        Self { cloud, number, keys, threshold, root_signature }
    }
}

impl From<&Opening> for SignerSet {
    fn from(opening: &Opening) -> Self {
        let Opening { cloud, keys, threshold, root_signature, .. } = opening.clone();
        Self { cloud, epoch: opening.epoch_number(), serial: opening.serial(), keys, threshold, root_signature }
    }
}

impl Opening {
    /// Whether this value is an epoch certificate. Otherwise it is a later [`SignerSet`] of an epoch, or a root
    /// update.
    pub fn is_epoch(&self) -> bool {
        self.serial() == 0
    }

    /// The number of the epoch that this epoch certificate or signer set belongs to.
    pub fn epoch_number(&self) -> u32 {
        self.number & EPOCH_MASK
    }

    /// The number of the signer set within its epoch, or 0 for the epoch's first keys.
    pub fn serial(&self) -> u32 {
        self.number >> EPOCH_BITS
    }

    /// The signer sets of this epoch among `known`, newest first, followed by the epoch certificate itself.
    pub fn with_signer_sets<'a>(&'a self, known: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        let is_set = |set: &&Self| !set.is_epoch() && set.epoch_number() == self.number && set.cloud == self.cloud;
        known.iter().rev().filter(is_set).chain([self])
    }
}
