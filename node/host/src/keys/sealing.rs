//! The keys with which a node opens its cloud's shares of secrets. They are a file in the node's directory, and never enter Raft or a
//! backup: a backup of one cloud and a disk of another would give two shares.

use super::{KeyError, files, read_private, write_private};
use crate::mutex::lock;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tercet_core::secrets::SealingKey;
use tercet_sealing::{PrivateKey, PrivateKeys};

/// The name of the file that holds a node's sealing keys.
pub const SEALING_KEYS: &str = "sealing.json";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct SealingFile {
    /// The public keys of all clouds when the node was prepared. Those in the register replace them.
    pub certificates: Vec<SealingKey>,
    pub private_keys: PrivateKeys,
}

impl SealingFile {
    /// Reads a node's sealing keys. A missing file, as in an older cluster, counts as empty.
    pub fn read(dir: &Path) -> Result<Self, KeyError> {
        let path = dir.join(SEALING_KEYS);
        match read_private(&path) {
            Err(KeyError::Missing { .. }) => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes?)
                .map_err(|_| KeyError::Malformed { path, what: "the sealing keys of a cloud".into() }),
        }
    }

    pub fn write(&self, dir: &Path) -> Result<(), KeyError> {
        let (path, json) = (dir.join(SEALING_KEYS), serde_json::to_vec_pretty(self).expect("plain JSON"));
        files::shredding(&path, || write_private(&path, &json))
    }
}

/// The keys of a running node. The default keeps them in memory only.
#[derive(Default)]
#[doc(hidden)]
pub struct SealingKeys {
    dir: Option<PathBuf>,
    held: Mutex<SealingFile>,
}

impl SealingKeys {
    pub fn open(dir: &Path) -> Result<Self, KeyError> {
        Ok(Self { dir: Some(dir.into()), held: Mutex::new(SealingFile::read(dir)?) })
    }

    pub fn certificates(&self) -> Vec<SealingKey> {
        lock(&self.held).certificates.clone()
    }

    pub fn private_key(&self, serial: u32) -> Option<PrivateKey> {
        lock(&self.held).private_keys.get(&serial).cloned()
    }

    /// Destroys the keys before `first`, if there are any.
    pub fn retire(&self, first: u32) -> Result<(), KeyError> {
        let has_retired = lock(&self.held).private_keys.keys().any(|serial| *serial < first);
        if has_retired { self.install(first, Vec::new()) } else { Ok(()) }
    }

    /// Stores keys durably, and destroys those before `first`. Later ones stay, so a repeated old request removes no current key.
    ///
    /// Only the last of `keys` replaces a key that is held. After a root update the others derive from the new root key, while
    /// the existing shares need the keys from the old one.
    pub fn install(&self, first: u32, keys: Vec<PrivateKey>) -> Result<(), KeyError> {
        let mut held = lock(&self.held);
        let mut next = held.clone();
        next.private_keys.retain(|serial, _| *serial >= first);
        let end = first + keys.len() as u32;
        for (serial, key) in (first..).zip(keys) {
            if serial + 1 == end || !next.private_keys.contains_key(&serial) {
                next.private_keys.insert(serial, key);
            }
        }
        if let Some(dir) = &self.dir {
            next.write(dir)?;
        }
        *held = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_the_old_root_key_stays_until_the_secrets_are_reshared() {
        let (keys, key) = (SealingKeys::default(), |byte| PrivateKey([byte; 32]));
        let held = || [0, 1].map(|serial| keys.private_key(serial).map(|key| key.0[0]));
        keys.install(0, vec![key(1), key(2)]).unwrap();
        keys.install(0, vec![key(3), key(4)]).unwrap();
        assert_eq!(held(), [Some(1), Some(4)]);
        keys.install(1, vec![key(4)]).unwrap();
        assert_eq!(held(), [None, Some(4)]);
    }
}
