//! A tenant's signature on an event's content. Clouds vote only on content that the tenant authorized.

use crate::base::ids::{FedId, Hash};
use crate::base::records::Broken;
use crate::base::signature::{PublicKey, Signature, SignatureError, SigningKey};
use crate::base::transparency::{Frontier, Nodes, Paths, inclusion_proof, leaf_hash};
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most events that one batch signature covers.
pub const MAX_BATCH: u64 = 1 << 20;

/// A tenant's authorization of an event's content: a signature of that content alone, or a signature of a batch's
/// Merkle root with the content's inclusion path (PROTOCOL.md section 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum TenantSignature {
    /// A tenant's signature of the content hash of a single event.
    Single { key: PublicKey, signature: Signature },
    /// A tenant's signature of the Merkle root over a batch of `size` event contents. `path` proves that this event's
    /// content is at `index` in the batch.
    Batch { key: PublicKey, signature: Signature, index: u64, size: u64, path: Vec<Hash> },
}

/// The bytes that a tenant signs to authorize a single event's content.
pub fn single_message(fed: &FedId, content: &Hash) -> Vec<u8> {
    Writer::new(domain::SUBMIT).raw(&fed.0).raw(&content.0).finish()
}

/// The bytes that a tenant signs for a batch of events. `root` is the RFC 6962 root over the content hashes.
pub fn batch_message(fed: &FedId, size: u64, root: &Hash) -> Vec<u8> {
    Writer::new(domain::SUBMIT_BATCH).raw(&fed.0).u64(size).raw(&root.0).finish()
}

impl TenantSignature {
    /// Signs one event's content hash with a tenant's key. The signature is valid only in the given cluster.
    pub fn sign(fed: &FedId, content: &Hash, key: &SigningKey) -> Self {
        Self::Single { key: key.public(), signature: key.sign(&single_message(fed, content)) }
    }

    /// Expands a tenant's signature of a batch into one `TenantSignature` per event, each with its Merkle inclusion
    /// path.
    pub fn of_batch(contents: &[Hash], key: &PublicKey, signature: &Signature) -> impl Iterator<Item = Self> {
        let (mut frontier, mut tree) = (Frontier::default(), Tree::default());
        for content in contents {
            frontier.append_to(leaf_hash(&content.0), |level, index, hash| {
                tree.0.insert((level, index), hash);
            });
        }
        let size = contents.len() as u64;
        (0..size).map(move |index| {
            let path = inclusion_proof(&tree, index, size).expect("the tree is whole");
            Self::Batch { key: *key, signature: *signature, index, size, path }
        })
    }

    /// The public key with which the tenant signed the event.
    pub fn key(&self) -> &PublicKey {
        match self {
            Self::Single { key, .. } | Self::Batch { key, .. } => key,
        }
    }

    /// The Ed25519 signature. All events of a batch share it.
    pub fn signature(&self) -> &Signature {
        match self {
            Self::Single { signature, .. } | Self::Batch { signature, .. } => signature,
        }
    }

    /// The bytes that the tenant must have signed for this content; `None` if the batch's inclusion path is malformed.
    /// All events of one batch have the same bytes, so a verifier may cache the result of verifying them.
    pub fn message(&self, fed: &FedId, content: &Hash) -> Option<Vec<u8>> {
        self.message_along(&mut Paths::default(), fed, content)
    }

    /// The bytes that the tenant must have signed for an event's content, as `message` returns them. Inner Merkle
    /// hashes are cached in `paths`, which is faster when the events of a batch are checked in order.
    pub fn message_along(&self, paths: &mut Paths, fed: &FedId, content: &Hash) -> Option<Vec<u8>> {
        match self {
            Self::Single { .. } => Some(single_message(fed, content)),
            Self::Batch { index, size, path, .. } => {
                if *size > MAX_BATCH {
                    return None;
                }
                let leaf = leaf_hash(&content.0);
                paths.root(leaf, *index, *size, path).map(|root| batch_message(fed, *size, &root))
            }
        }
    }

    /// Verifies a tenant's signature on an event's content hash. The caller must check that the key is the tenant's.
    pub fn verify(&self, fed: &FedId, content: &Hash) -> Result<(), SignatureError> {
        let message = self.message(fed, content).ok_or(SignatureError::BadSignature)?;
        self.key().verify(&message, self.signature())
    }
}

/// The hashes of the complete Merkle subtrees over one batch of events, by level and index.
#[derive(Default)]
struct Tree(BTreeMap<(u8, u64), Hash>);

impl Nodes for Tree {
    fn node(&self, level: u8, index: u64) -> Result<Hash, Broken> {
        self.0.get(&(level, index)).copied().ok_or_else(|| Broken(format!("no node {index} of level {level}")))
    }
}
