//! The signed opening of a cloud's epoch, and the closing statements that other clouds make when it ends. Every
//! signature of a cloud is verified against an opening.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, EpochId, FedId, Hash, NodeId};
use crate::base::roots::Roots;
use crate::base::signature::{PublicKey, Signature};
use crate::base::signer_set::MAX_SIGNER_SETS;
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

/// The most nodes that a cloud may have.
pub const MAX_NODES_PER_CLOUD: usize = 9;

/// The maximum number of epochs of one cloud. A checkpoint names all epochs of both other clouds, so this limit bounds
/// a checkpoint's size.
pub const MAX_EPOCHS: u32 = 60;
/// The maximum number of epochs of a cloud that was replaced after it had reached [`MAX_EPOCHS`]. Programs before 0.5.0
/// refuse a trust bundle with these further epochs.
pub const MAX_SUCCESSOR_EPOCHS: u32 = 64;

/// An epoch certificate (PROTOCOL.md section 3): the node keys with which a cloud starts an epoch, signed by its root
/// key. The epoch's id is a hash over these new keys, so an id cannot be reused.
///
/// The lists of keys that verifiers take also use this type for later signer sets and for root updates;
/// [`Opening::is_epoch`] and [`Opening::is_root_update`] tell them apart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    /// The cloud for which the nodes in this epoch certificate sign.
    pub cloud: CloudId,
    /// The epoch's number: 0 for a cloud's first epoch, then one more for each renewal.
    pub number: u32,
    /// The public keys of the nodes that sign the cloud's checkpoints in this epoch, sorted by node id.
    #[serde(deserialize_with = "crate::base::signature::node_keys")]
    pub keys: Vec<(NodeId, PublicKey)>,
    /// The exact number of node signatures that a checkpoint must carry.
    pub threshold: u32,
    /// The signature of the epoch certificate's other fields by the cloud's root key.
    pub root_signature: Signature,
}

/// The three statements of root keys that a list of [`Opening`]s holds.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RootStatement {
    /// An epoch certificate.
    Epoch { number: u32 },
    /// A later signer set of an epoch. Its serial is at least 1.
    SignerSet { epoch: u32, serial: u32 },
    /// A root update, which has no node keys. [`Opening::root_update`] decodes it, unless it is malformed.
    RootUpdate,
}

/// The reason why an epoch certificate or a signer set is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpeningError {
    /// The genesis does not list this cloud.
    #[error("cloud {0} is not a voter of this federation")]
    UnknownCloud(CloudId),
    /// The signer set has no nodes or too many, its nodes are not sorted, or two of them share a key.
    #[error("an epoch has 1 to {MAX_NODES_PER_CLOUD} nodes with distinct keys, sorted by id")]
    BadKeys,
    /// The number of signatures that the signer set requires is not a majority of its nodes, or exceeds their number.
    #[error("the threshold {threshold} is not a majority of {nodes} nodes, or more than all of them")]
    BadThreshold { threshold: u32, nodes: usize },
    /// The epoch's number, or the signer set's serial number within its epoch, exceeds its limit.
    #[error("a cloud has at most {MAX_EPOCHS} epochs; this would be number {0}, counting from 0")]
    TooMany(u32),
    /// The named cloud's root key did not sign the epoch certificate or signer set.
    #[error("the epoch is not signed by the root key of cloud {0}")]
    BadSignature(CloudId),
}

impl Opening {
    /// The bytes of the epoch certificate that the root key signs. The epoch's id is derived from their hash.
    pub fn bytes(&self, fed: &FedId) -> Vec<u8> {
        let start =
            |domain| Writer::new(domain).raw(&fed.0).lp(self.cloud.as_str().as_bytes()).u32(self.epoch_number());
        let out = if self.is_epoch() { start(domain::EPOCH) } else { start(domain::SIGNER_SET).u32(self.serial()) };
        out.u32(self.threshold)
            .list(&self.keys, |out, (node, key)| out.lp(node.as_bytes()).raw(&key.to_bytes()))
            .finish()
    }

    /// The epoch's id: the first 16 bytes of the SHA-256 of the encoded epoch certificate.
    pub fn id(&self, fed: &FedId) -> EpochId {
        let hash = crate::base::wire::sha256(&self.bytes(fed));
        EpochId(hash.0[..16].try_into().expect("16 of 32 bytes"))
    }

    /// A node's public key in this epoch.
    pub fn key(&self, node: &NodeId) -> Option<&PublicKey> {
        self.keys.iter().find(|(id, _)| id == node).map(|(_, key)| key)
    }

    /// Validates an epoch certificate or signer set: its epoch and serial numbers, its node keys, the number of
    /// signatures that it requires, and the signature of the cloud's root key in the genesis. That key may have been
    /// replaced, so prefer [`Self::check_under`].
    pub fn check(&self, genesis: &Genesis) -> Result<(), OpeningError> {
        self.check_under(&Roots::new(genesis))
    }

    /// Like [`Self::check`], under the root keys in force.
    pub fn check_under(&self, roots: &Roots) -> Result<(), OpeningError> {
        roots.genesis().voter(&self.cloud).ok_or_else(|| OpeningError::UnknownCloud(self.cloud.clone()))?;

        // Epoch numbers and serials are bounded (PROTOCOL.md section 3).
        let epochs = if roots.first_epoch(&self.cloud) < MAX_EPOCHS { MAX_EPOCHS } else { MAX_SUCCESSOR_EPOCHS };
        match self.statement() {
            RootStatement::Epoch { number } if number < epochs => {}
            RootStatement::SignerSet { epoch, serial } if epoch < epochs && serial <= MAX_SIGNER_SETS => {}
            // This also refuses every root update, which only `Roots::check` can verify.
            _ => return Err(OpeningError::TooMany(self.number)),
        }

        // The keys must differ, or one key's signature could count for several nodes.
        let nodes = self.keys.len();
        let sorted = self.keys.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let mut keys: Vec<_> = self.keys.iter().map(|(_, key)| key.to_bytes()).collect();
        keys.sort_unstable();
        keys.dedup();
        if nodes == 0 || nodes > MAX_NODES_PER_CLOUD || !sorted || keys.len() != nodes {
            return Err(OpeningError::BadKeys);
        }

        let threshold = self.threshold;
        // The number of signatures that a checkpoint needs must be a majority of the nodes (PROTOCOL.md section 3), or
        // two disjoint groups of nodes could sign conflicting checkpoints for the cloud.
        if 2 * threshold as usize <= nodes || threshold as usize > nodes {
            return Err(OpeningError::BadThreshold { threshold, nodes });
        }

        let cloud = &self.cloud;
        let message = self.bytes(roots.fed_id());
        // A successor's root key must not add keys to its predecessor's epochs.
        let is_late = roots.is_retired(self) && !roots.keeps(cloud, &message);
        match roots.certifies(cloud, &message, &self.root_signature) && !is_late {
            true => Ok(()),
            false => Err(OpeningError::BadSignature(cloud.clone())),
        }
    }
}

/// A closing: a cloud's signed promise about an old epoch of another cloud. It holds that epoch's log at this size and
/// root, and accepts no leaves beyond the point from which the next epoch continues. The promise is a `closed` line in
/// the promising cloud's checkpoint (PROTOCOL.md section 9).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The cloud whose old log the closing is about.
    pub cloud: CloudId,
    /// The id of the old epoch whose log the closing is about.
    pub epoch: EpochId,
    /// The number of leaves of the closed log that the cloud which signs the closing holds.
    pub size: u64,
    /// The Merkle root of the log's first `size` leaves.
    pub root: Hash,
}
