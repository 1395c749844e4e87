//! Remembers the leaf hashes of the latest votes. Clouds that agree on an event append the same bytes to their logs, so a
//! node needs to hash them only once. The cache only saves work, and no result depends on what it holds.

use crate::base::genesis::CLOUDS;
use crate::base::ids::Hash;
use crate::base::records::ByTag;
use crate::base::transparency::{Leaf, Vote, leaf_hash};
use std::collections::hash_map::Entry;

/// The votes that some log still lacks, of 170 bytes each. A full cache is cleared, which happens while a cloud is down.
const MAX_VOTES: usize = 14_000;

#[derive(Clone, Default)]
pub(crate) struct LeafHashes(ByTag<Known>);

#[derive(Clone)]
struct Known {
    vote: Vote,
    hash: Hash,
    uses: u8,
}

impl LeafHashes {
    /// The hash of a leaf, whose encoding is `bytes`.
    pub fn of(&mut self, leaf: &Leaf, bytes: &[u8]) -> Hash {
        let Leaf::Vote(vote) = leaf else { return leaf_hash(bytes) };
        if self.0.len() == MAX_VOTES {
            self.0.clear();
        }
        match self.0.entry(vote.tag) {
            Entry::Vacant(new) => new.insert(Known { vote: vote.clone(), hash: leaf_hash(bytes), uses: 1 }).hash,
            Entry::Occupied(known) if known.get().vote != *vote => leaf_hash(bytes),
            Entry::Occupied(mut known) => {
                known.get_mut().uses += 1;
                if usize::from(known.get().uses) == CLOUDS { known.remove().hash } else { known.get().hash }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Tag;
    use crate::base::transparency::Verdict;

    fn vote(event: usize) -> Vote {
        let (tag, hash) = (Tag(leaf_hash(&event.to_be_bytes()).0), Hash([0; 32]));
        Vote { config: 0, tag, verdict: Verdict::Confirm, content: hash, envelope: hash }
    }

    fn check(hashes: &mut LeafHashes, vote: Vote) {
        let leaf = Leaf::Vote(vote);
        assert_eq!(hashes.of(&leaf, &leaf.bytes()), leaf_hash(&leaf.bytes()));
    }

    #[test]
    fn a_vote_that_differs_in_any_field_gets_its_own_hash() {
        let (mut hashes, other) = (LeafHashes::default(), Hash([1; 32]));
        check(&mut hashes, vote(0));
        check(&mut hashes, Vote { config: 1, ..vote(0) });
        check(&mut hashes, Vote { verdict: Verdict::RejectOperator, ..vote(0) });
        check(&mut hashes, Vote { content: other, ..vote(0) });
        check(&mut hashes, Vote { envelope: other, ..vote(0) });
        (1..CLOUDS).for_each(|_| check(&mut hashes, vote(0)));
        assert!(hashes.0.is_empty(), "every log has the vote");
    }

    #[test]
    fn the_cache_stays_bounded_while_a_cloud_does_not_vote() {
        let mut hashes = LeafHashes::default();
        (0..=MAX_VOTES).for_each(|event| check(&mut hashes, vote(event)));
        assert!(hashes.0.len() <= MAX_VOTES);
    }
}
