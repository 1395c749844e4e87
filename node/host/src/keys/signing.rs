//! This node's signing key, and its replacement when the cloud commits a new signer set.
//!
//! The key of the next set is derived from a random seed (`signing.next`) and from that set's epoch, serial and nodes. Asking again
//! therefore gives the same key, and two different proposals share none. The switch writes the set, then the key, and then deletes the
//! seed; after a crash between two steps, the node repeats it.

use super::{KeyError, SIGNING_KEY, files, load_signing_key, make_signing_key, write_private, write_signing_key};
use crate::env::Entropy;
use crate::mutex::lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tercet_core::epochs::SignerSet;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::wire::Writer;

/// The seed of the next signing key. It exists only while a change of signers is prepared.
pub const NEXT_SEED: &str = "signing.next";
/// The signer set that this node switched to last. It lets the node check its key before it opens its state.
pub const SIGNER_SET: &str = "signer-set.json";

/// Where a node's signing keys are stored. Each change is atomic, and durable on return.
pub trait KeyStore: Send + Sync {
    fn read(&self, name: &str) -> Result<Option<SigningKey>, KeyError>;

    /// Destroys the key of that name, and stores `key` in its place.
    fn replace(&self, name: &str, key: Option<&SigningKey>) -> Result<(), KeyError>;

    fn record(&self, set: &SignerSet) -> Result<(), KeyError>;
}

/// A node's data directory.
#[doc(hidden)]
pub struct KeyFolder(pub PathBuf);

impl KeyStore for KeyFolder {
    fn read(&self, name: &str) -> Result<Option<SigningKey>, KeyError> {
        match load_signing_key(&self.0.join(name)) {
            Err(KeyError::Missing { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    fn replace(&self, name: &str, key: Option<&SigningKey>) -> Result<(), KeyError> {
        let path = self.0.join(name);
        files::shredding(&path, || key.map_or_else(|| files::remove(&path), |key| write_signing_key(&path, key)))
    }

    fn record(&self, set: &SignerSet) -> Result<(), KeyError> {
        write_private(&self.0.join(SIGNER_SET), &serde_json::to_vec_pretty(set).expect("a signer set is plain JSON"))
    }
}

/// Keys in memory, for tests and the simulation. They outlive a node that shares them.
pub struct MemoryKeys(Mutex<BTreeMap<String, SigningKey>>);

impl MemoryKeys {
    pub fn new(key: SigningKey) -> Arc<Self> {
        Arc::new(Self(Mutex::new(BTreeMap::from([(SIGNING_KEY.to_owned(), key)]))))
    }

    /// Returns an independent copy of the keys, which simulates a copied disk.
    pub fn copy(&self) -> Arc<Self> {
        Arc::new(Self(Mutex::new(lock(&self.0).clone())))
    }
}

impl KeyStore for MemoryKeys {
    fn read(&self, name: &str) -> Result<Option<SigningKey>, KeyError> {
        Ok(lock(&self.0).get(name).cloned())
    }

    fn replace(&self, name: &str, key: Option<&SigningKey>) -> Result<(), KeyError> {
        let mut keys = lock(&self.0);
        keys.remove(name);
        keys.extend(key.map(|key| (name.to_owned(), key.clone())));
        Ok(())
    }

    fn record(&self, _: &SignerSet) -> Result<(), KeyError> {
        Ok(())
    }
}

/// The key that a running node signs with.
#[doc(hidden)]
pub struct SigningKeys {
    store: Arc<dyn KeyStore>,
    /// The current key. Its lock also serialises all changes to the store.
    current: Mutex<Arc<SigningKey>>,
}

impl SigningKeys {
    /// `key` must be the signing key that `store` holds.
    pub fn new(key: SigningKey, store: Arc<dyn KeyStore>) -> Self {
        Self { store, current: Mutex::new(Arc::new(key)) }
    }

    pub fn in_memory(key: SigningKey) -> Self {
        Self::new(key.clone(), MemoryKeys::new(key))
    }

    pub fn current(&self) -> Arc<SigningKey> {
        lock(&self.current).clone()
    }

    /// This node's key for a proposed set. It is durable on return.
    pub fn next(
        &self,
        epoch: u32,
        serial: u32,
        nodes: &[NodeId],
        entropy: &dyn Entropy,
    ) -> Result<PublicKey, KeyError> {
        let _exclusive = lock(&self.current);
        let seed = match self.store.read(NEXT_SEED)? {
            Some(seed) => seed,
            None => {
                let seed = make_signing_key(entropy);
                self.store.replace(NEXT_SEED, Some(&seed))?;
                seed
            }
        };
        Ok(derive(&seed, epoch, serial, nodes.iter()).public())
    }

    /// Switches to this node's key in a committed signer set, if that key derives from the stored seed. Returns whether
    /// it switched.
    pub fn switch_to(&self, set: &SignerSet, node: &NodeId) -> Result<bool, KeyError> {
        let mut current = lock(&self.current);
        let Some(key) = prepared(&*self.store, set, node)? else { return Ok(false) };
        // The seed is durable, so the node may sign even if a write below fails.
        *current = Arc::new(key);
        self.store.record(set)?;
        if !mutant!(NextKeyNotStored) {
            self.store.replace(SIGNING_KEY, Some(&current))?;
        }
        self.store.replace(NEXT_SEED, None).map(|()| true)
    }

    /// Destroys the keys of a node that a committed set omits. It keeps a random key that nobody trusts.
    pub fn retire(&self, set: &SignerSet, entropy: &dyn Entropy) -> Result<(), KeyError> {
        let (mut current, unused) = (lock(&self.current), make_signing_key(entropy));
        self.store.record(set)?;
        self.store.replace(NEXT_SEED, None)?;
        self.store.replace(SIGNING_KEY, Some(&unused))?;
        *current = Arc::new(unused);
        Ok(())
    }
}

/// Whether a node's directory holds its key for this signer set, or the seed of that key. A node outside the set needs
/// neither.
#[doc(hidden)]
pub fn fits(data_dir: &Path, key: &SigningKey, set: &SignerSet, node: &NodeId) -> Result<bool, KeyError> {
    Ok(set.key(node).is_none_or(|wanted| *wanted == key.public())
        || prepared(&KeyFolder(data_dir.into()), set, node)?.is_some())
}

/// Deletes the seed and the signer set of an ended epoch from a node's directory.
#[doc(hidden)]
pub fn forget_signer_sets(data_dir: &Path) -> Result<(), KeyError> {
    KeyFolder(data_dir.into()).replace(NEXT_SEED, None)?;
    files::remove(&data_dir.join(SIGNER_SET))
}

fn prepared(store: &dyn KeyStore, set: &SignerSet, node: &NodeId) -> Result<Option<SigningKey>, KeyError> {
    let key = store.read(NEXT_SEED)?.map(|seed| derive(&seed, set.epoch, set.serial, set.nodes()));
    Ok(key.filter(|key| set.key(node) == Some(&key.public())))
}

/// Derives a node's key for a signer set from its seed. `nodes` must be sorted.
fn derive<'a>(seed: &SigningKey, epoch: u32, serial: u32, nodes: impl Iterator<Item = &'a NodeId>) -> SigningKey {
    let start = Writer::new("tercet/v1/next-key").raw(&seed.seed()).u32(epoch).u32(serial);
    SigningKey::from_seed(&nodes.fold(start, |bytes, node| bytes.lp(node.as_str().as_bytes())).hash().0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Os;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use tercet_core::ids::CloudId;

    /// A directory whose writes fail from some point on, as if the node had died there.
    struct Dying(KeyFolder, AtomicUsize);

    impl Dying {
        fn write(&self) -> Result<(), KeyError> {
            let left = self.1.load(SeqCst).checked_sub(1).ok_or(KeyError::OtherAuthority)?;
            self.1.store(left, SeqCst);
            Ok(())
        }
    }

    impl KeyStore for Dying {
        fn read(&self, name: &str) -> Result<Option<SigningKey>, KeyError> {
            self.0.read(name)
        }

        fn replace(&self, name: &str, key: Option<&SigningKey>) -> Result<(), KeyError> {
            self.write().and_then(|()| self.0.replace(name, key))
        }

        fn record(&self, set: &SignerSet) -> Result<(), KeyError> {
            self.write().and_then(|()| self.0.record(set))
        }
    }

    fn started(folder: &Path, writes: usize) -> SigningKeys {
        let key = load_signing_key(&folder.join(SIGNING_KEY)).unwrap();
        SigningKeys::new(key, Arc::new(Dying(KeyFolder(folder.into()), writes.into())))
    }

    #[test]
    fn a_switch_that_dies_after_any_write_is_completed_at_the_next_start() {
        let node = NodeId::new("aws-1").unwrap();
        for writes in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            let (folder, old) = (folder.path(), make_signing_key(&Os));
            write_signing_key(&folder.join(SIGNING_KEY), &old).unwrap();
            let next = started(folder, 1).next(0, 1, std::slice::from_ref(&node), &Os).unwrap();
            let set = SignerSet::unsigned(CloudId::new("aws").unwrap(), 0, 1, vec![(node.clone(), next)]);
            assert!(started(folder, writes).switch_to(&set, &node).is_err());
            let again = started(folder, usize::MAX);
            assert!(fits(folder, &again.current(), &set, &node).unwrap(), "after {writes} writes");
            assert!(again.switch_to(&set, &node).unwrap());
            assert_eq!(started(folder, 0).current().public(), next);
            assert!(!folder.join(NEXT_SEED).exists());
        }
    }

    #[test]
    fn a_proposal_always_gets_the_same_key_and_shares_it_with_no_other() {
        let keys = SigningKeys::in_memory(make_signing_key(&Os));
        let nodes = ["aws-1", "aws-2", "aws-3"].map(|name| NodeId::new(name).unwrap());
        let next = |serial, nodes| keys.next(0, serial, nodes, &Os).unwrap();
        assert_eq!(next(1, &nodes), next(1, &nodes));
        assert_ne!(next(1, &nodes), next(1, &nodes[..2]));
        assert_ne!(next(1, &nodes), next(2, &nodes));
    }

    #[test]
    fn the_bytes_of_a_replaced_key_are_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (store, same_blocks) = (KeyFolder(folder.path().into()), folder.path().join("link"));
        store.replace(SIGNING_KEY, Some(&make_signing_key(&Os))).unwrap();
        std::fs::hard_link(folder.path().join(SIGNING_KEY), &same_blocks).unwrap();
        store.replace(SIGNING_KEY, Some(&make_signing_key(&Os))).unwrap();
        assert_eq!(std::fs::read(same_blocks).unwrap(), [0; 65]);
    }
}
