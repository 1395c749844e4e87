//! The signed opening of a cloud's epoch, and the closing statements that other clouds make when it ends. Every
//! signature of a cloud is verified against an opening.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, EpochId, FedId, Hash, NodeId};
use crate::base::signature::{PublicKey, Signature};
use crate::base::signer_set::MAX_SIGNER_SETS;
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

/// The most nodes that a cloud may have.
pub const MAX_NODES_PER_CLOUD: usize = 9;

/// The maximum number of epochs of one cloud. A note names all epochs of both other clouds, so this limit bounds a
/// note's size.
pub const MAX_EPOCHS: u32 = 60;

/// The root-signed record that starts an epoch (PROTOCOL.md section 3). The epoch's id is a hash over its new keys, so
/// an id cannot be reused.
///
/// The lists of keys that verifiers take also use this type for later signer sets; [`Opening::is_epoch`] tells the two
/// apart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    /// The cloud for which these nodes sign.
    pub cloud: CloudId,
    /// The epoch's number: 0 for a cloud's first epoch, then one more for each renewal.
    pub number: u32,
    /// Keys of the nodes that sign notes in this epoch, sorted by node id.
    pub keys: Vec<(NodeId, PublicKey)>,
    /// The exact number of node signatures that a note must carry.
    pub threshold: u32,
    /// The signature of the other fields by the cloud's root key.
    pub root_signature: Signature,
}

/// The reason why an epoch certificate or a signer set is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpeningError {
    /// The genesis does not list this cloud.
    #[error("cloud {0} is not a voter of this federation")]
    UnknownCloud(CloudId),
    /// There are no nodes or too many, they are not sorted, or two share a key.
    #[error("an epoch has 1 to {MAX_NODES_PER_CLOUD} nodes with distinct keys, sorted by id")]
    BadKeys,
    /// The threshold is not a majority of the nodes, or exceeds their number.
    #[error("the threshold {threshold} is not a majority of {nodes} nodes, or more than all of them")]
    BadThreshold { threshold: u32, nodes: usize },
    /// The epoch's number or the signer set's serial exceeds its limit.
    #[error("a cloud has at most {MAX_EPOCHS} epochs; this would be number {0}, counting from 0")]
    TooMany(u32),
    /// This cloud's root key did not sign the record.
    #[error("the epoch is not signed by the root key of cloud {0}")]
    BadSignature(CloudId),
}

impl Opening {
    /// The bytes of the opening that the root key signs. The epoch's id is derived from their hash.
    pub fn bytes(&self, fed: &FedId) -> Vec<u8> {
        let start =
            |domain| Writer::new(domain).raw(&fed.0).lp(self.cloud.as_str().as_bytes()).u32(self.epoch_number());
        let out = if self.is_epoch() { start(domain::EPOCH) } else { start(domain::SIGNER_SET).u32(self.serial()) };
        out.u32(self.threshold)
            .list(&self.keys, |out, (node, key)| out.lp(node.as_bytes()).raw(&key.to_bytes()))
            .finish()
    }

    /// The epoch's id: the first 16 bytes of the SHA-256 of its encoding.
    pub fn id(&self, fed: &FedId) -> EpochId {
        let hash = crate::base::wire::sha256(&self.bytes(fed));
        EpochId(hash.0[..16].try_into().expect("16 of 32 bytes"))
    }

    /// A node's public key in this epoch.
    pub fn key(&self, node: &NodeId) -> Option<&PublicKey> {
        self.keys.iter().find(|(id, _)| id == node).map(|(_, key)| key)
    }

    /// Checks the limits, the list of keys and the signature of the cloud's root key.
    pub fn check(&self, genesis: &Genesis) -> Result<(), OpeningError> {
        let voter = genesis.voter(&self.cloud).ok_or_else(|| OpeningError::UnknownCloud(self.cloud.clone()))?;
        if self.epoch_number() >= MAX_EPOCHS || self.serial() > MAX_SIGNER_SETS {
            return Err(OpeningError::TooMany(self.number));
        }
        let nodes = self.keys.len();
        let sorted = self.keys.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let mut keys: Vec<_> = self.keys.iter().map(|(_, key)| key.to_bytes()).collect();
        keys.sort_unstable();
        keys.dedup();
        if nodes == 0 || nodes > MAX_NODES_PER_CLOUD || !sorted || keys.len() != nodes {
            return Err(OpeningError::BadKeys);
        }
        let threshold = self.threshold;
        // The number of signatures that a note needs must be a majority of the nodes (PROTOCOL.md section 3), or two
        // disjoint groups of nodes could sign conflicting notes for the cloud.
        if 2 * threshold as usize <= nodes || threshold as usize > nodes {
            return Err(OpeningError::BadThreshold { threshold, nodes });
        }
        let signed = voter.root_key.verify(&self.bytes(&genesis.fed_id()), &self.root_signature);
        signed.map_err(|_| OpeningError::BadSignature(self.cloud.clone()))
    }
}

/// A cloud's signed promise about an old epoch of another cloud: it holds that epoch's log at this size and root, and
/// accepts no leaves beyond the point from which the next epoch continues. The promise is a `closed` line in the
/// promising cloud's note (PROTOCOL.md section 9).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The cloud whose log is closed.
    pub cloud: CloudId,
    /// The epoch that names the closed log.
    pub epoch: EpochId,
    /// The number of leaves that the promising cloud holds.
    pub size: u64,
    /// The Merkle root of the log's first `size` leaves.
    pub root: Hash,
}
