//! The IDs that the importer derives. No derivation may ever change, or files that were imported before would count again.

use serde_json::Value;
use std::hash::{DefaultHasher, Hash, Hasher};
use tercet_core::wire::sha256;

pub type Fingerprint = [u8; 16];

pub fn derived_id(fingerprint: Fingerprint, number: u64) -> String {
    format!("{}-{number}", hex::encode(fingerprint))
}

/// Whether an ID was generated for a row that has none.
pub fn is_derived(id: &str) -> bool {
    let is_fingerprint = |text: &str| hex::decode(text).is_ok_and(|bytes| bytes.len() == size_of::<Fingerprint>());
    id.split_once('-').is_some_and(|(fingerprint, number)| is_fingerprint(fingerprint) && number.parse::<u64>().is_ok())
}

pub fn fingerprint(value: &Value) -> Fingerprint {
    *sha256(value.to_string().as_bytes()).0.first_chunk().expect("a hash has 32 bytes")
}

/// Stands for a value in memory. It is never stored.
pub fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
