//! The state machine's access to stored records: an ordered byte map, read through a trait and written to an overlay
//! that the node flushes.

use crate::base::ids::Tag;
pub use crate::base::prefix::Prefix;
#[allow(clippy::disallowed_types, reason = "only for what is found by its tag, and never gone through in order")]
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};
use std::sync::LazyLock;

/// A local storage failure or a broken invariant met while a Raft entry is applied. It stops the node, because neither
/// is a result that replicas could agree on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(pub String);

impl From<crate::base::codec::CodecError> for Fatal {
    fn from(error: crate::base::codec::CodecError) -> Self {
        Fatal(error.to_string())
    }
}

pub type Row = (Vec<u8>, Vec<u8>);

/// The storage key prefixes of the logs' leaves, their Merkle hashes, and the tenants' event lists. These rows are
/// written in key order, and never change once they are full.
pub const LEDGER: [u8; 3] = [Prefix::Leaves as u8, Prefix::MerkleNodes as u8, Prefix::EventLists as u8];

/// The key prefix of event bodies. Each new body's key sorts after all earlier ones.
pub const BODIES: u8 = Prefix::Bodies as u8;

/// The key prefix of the rows with each event's stored state. The rest of the key is the event's tag (a hash), so these
/// rows are never scanned in order.
pub const EVENTS: u8 = Prefix::Events as u8;

/// A fast hasher for tags and for keys that end with one. A Byzantine cloud could choose colliding tags, so all bytes
/// are mixed with a random per-process seed. The seed affects only the speed of lookups.
pub struct TagHasher(u64);
pub type TagHashes = BuildHasherDefault<TagHasher>;

/// A hash map whose keys are already hashes. Its iteration order differs between replicas, so no result may depend on
/// that order.
#[allow(clippy::disallowed_types, reason = "only for what is found by its tag, and never gone through in order")]
#[doc(hidden)]
pub type ByHash<K, T> = HashMap<K, T, TagHashes>;
#[doc(hidden)]
pub type ByTag<T> = ByHash<Tag, T>;

impl Default for TagHasher {
    #[inline]
    fn default() -> Self {
        static DRAWN: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));
        Self(*DRAWN)
    }
}

impl Hasher for TagHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        let rest = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
        for word in words.iter().map(|word| u64::from_le_bytes(*word)).chain([rest]) {
            // Multiply by 2^64 divided by the golden ratio and fold the two halves, so that each input bit affects many
            // output bits.
            let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
            self.0 = (product >> 64) as u64 ^ product as u64;
        }
    }

    /// The hasher ignores the length that precedes a key's bytes, because at most eight keys of different lengths
    /// give the same words.
    fn write_usize(&mut self, _: usize) {}
}

/// The number of rows that a range deletion reads per scan.
const DELETE_ROWS: usize = 256;

/// Read access to the state machine's ordered key-value store. A row with an empty value is a tombstone: readers treat
/// it as absent.
pub trait Records {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal>;

    /// Rows with `from <= key < to` in ascending order, at most `limit` of them.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal>;
}

/// Write access to the state machine's key-value store, used while a Raft entry is applied.
pub trait RecordsMut: Records {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>);

    /// Deletes a row. The default implementation writes a tombstone (an empty value), which a node's store turns into a
    /// real deletion.
    fn delete(&mut self, key: Vec<u8>) {
        self.put(key, Vec::new());
    }

    /// Deletes the first `limit` rows with `from <= key < to`, and returns how many there were.
    fn delete_range(&mut self, from: &[u8], to: &[u8], limit: usize) -> Result<usize, Fatal> {
        let mut from = from.to_vec();
        let mut deleted = 0;
        while deleted < limit {
            let rows = self.scan(&from, to, DELETE_ROWS.min(limit - deleted))?;
            let Some((last, _)) = rows.last() else { break };
            from = [last, &[0][..]].concat();
            for (key, value) in rows {
                // Count only live rows as deleted. Replicas differ in the tombstones (empty rows) that they still hold,
                // and must all get the same count.
                deleted += usize::from(!value.is_empty());
                self.delete(key);
            }
        }
        Ok(deleted)
    }

    /// Appends bytes to a row's value. A missing row counts as empty.
    fn append(&mut self, key: Vec<u8>, more: &[u8]) -> Result<(), Fatal> {
        let mut value = self.get(&key)?.unwrap_or_default();
        value.extend_from_slice(more);
        self.put(key, value);
        Ok(())
    }
}

/// A key-value store in memory, used by simulations and tests.
#[derive(Debug, Default, Clone)]
pub struct MemoryRecords(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl Records for MemoryRecords {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        if from >= to {
            return Ok(Vec::new());
        }
        let range = self.0.range(from.to_vec()..to.to_vec());
        Ok(range.take(limit).map(|(k, v)| (k.clone(), v.clone())).collect())
    }
}

impl RecordsMut for MemoryRecords {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.0.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.0.remove(&key);
    }
}
