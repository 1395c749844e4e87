//! Finds the ids that an import's input repeats. The cluster cannot: batches go to several clouds at once, and each cloud accepts
//! the content that it sees first.

use super::Prepared;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use tercet_core::ids::EventKey;

/// The first event of each source and id in one input. It takes about 60 bytes for each.
#[derive(Debug, Default)]
pub struct SeenIds(BTreeMap<[u64; 2], First>);

#[derive(Debug)]
struct First {
    line: u64,
    content: u64,
    is_counted_as_new: bool,
}

impl SeenIds {
    /// Records an event. If an earlier one has the same source and id but other content, returns its line.
    pub fn conflict(&mut self, event: &Prepared) -> Option<u64> {
        let (line, content) = (event.line, hash(event.item.content.0));
        let first = self.0.entry(fingerprint(&event.key)).or_insert(First { line, content, is_counted_as_new: false });
        (first.content != content).then_some(first.line)
    }

    /// Returns true only once for a recorded id, although several clouds may each report their copy as new.
    pub(super) fn count_as_new(&mut self, key: &EventKey) -> bool {
        self.0.get_mut(&fingerprint(key)).is_none_or(|first| !std::mem::replace(&mut first.is_counted_as_new, true))
    }
}

/// 128 bits, because a collision between any two ids would reject a valid event.
fn fingerprint(key: &EventKey) -> [u64; 2] {
    [0_u8, 1].map(|half| hash((half, key)))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
