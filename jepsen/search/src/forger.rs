//! A forged log: any leaves, with roots and proofs that pass the audit of a cloud that sees only this branch.

use std::collections::{BTreeMap, BTreeSet};
use tercet_core::content::TenantSecret;
use tercet_core::events::{Body, PackedBody};
use tercet_core::ids::{FedId, Hash, Tag};
use tercet_core::mirrors::{LogChunk, MAX_CHUNK_BYTES};
use tercet_core::records::Fatal;
use tercet_core::transparency::{Frontier, Leaf, Nodes, SignedNote, Verdict, Vote};
use tercet_core::transparency::{consistency_proof, inclusion_proof, leaf_hash, root_at};

/// A clone is a fork.
#[derive(Clone, Default)]
pub struct Branch {
    leaves: Vec<Leaf>,
    frontier: Frontier,
    subtrees: BTreeMap<(u8, u64), Hash>,
    /// The events that it has a vote on.
    pub voted: BTreeSet<Tag>,
}

impl Nodes for Branch {
    fn node(&self, level: u8, index: u64) -> Result<Hash, Fatal> {
        let found = self.subtrees.get(&(level, index)).copied();
        found.ok_or_else(|| Fatal(format!("the branch has no subtree {index} of level {level}")))
    }
}

impl Branch {
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    pub fn head(&self) -> (u64, Hash) {
        (self.size(), self.frontier.root())
    }

    pub fn push(&mut self, leaf: Leaf) {
        self.frontier.append_to(leaf_hash(&leaf.bytes()), |level, index, hash| {
            self.subtrees.insert((level, index), hash);
        });
        if let Leaf::Vote(vote) = &leaf {
            self.voted.insert(vote.tag);
        }
        self.leaves.push(leaf);
    }

    pub fn leaf(&self, index: u64) -> Option<&Leaf> {
        self.leaves.get(usize::try_from(index).ok()?)
    }

    pub fn root(&self, size: u64) -> Option<Hash> {
        (size <= self.size()).then(|| root_at(self, size).ok()).flatten()
    }

    pub fn proof(&self, index: u64, size: u64) -> Option<Vec<Hash>> {
        (size <= self.size()).then(|| inclusion_proof(self, index, size).ok()).flatten()
    }

    pub fn consistency(&self, from: u64, to: u64) -> Option<Vec<Hash>> {
        (to <= self.size()).then(|| consistency_proof(self, from, to).ok()).flatten()
    }

    /// The leaves from `from` on, and not beyond `end`, under a checkpoint of this branch.
    pub fn chunk(
        &self,
        note: SignedNote,
        (from, end): (u64, u64),
        mut bodies_of: impl FnMut(&Tag) -> Vec<PackedBody>,
    ) -> Option<LogChunk> {
        let mut chunk = LogChunk { first_index: from, ..LogChunk::of_note(note) };
        for leaf in (from..end).map_while(|index| self.leaf(index)) {
            chunk.bodies.extend(leaf.tag().iter().flat_map(&mut bodies_of));
            chunk.leaves.push(leaf.clone());
            if chunk.bodies.iter().map(PackedBody::size).sum::<usize>() > MAX_CHUNK_BYTES {
                break;
            }
        }
        chunk.consistency = self.consistency(from + chunk.leaves.len() as u64, chunk.note.body.size)?;
        Some(chunk)
    }
}

/// The vote that confirms a body.
pub fn vote_for(fed: &FedId, secret: &TenantSecret, body: &Body) -> Vote {
    let hash = body.content.hash();
    Vote {
        config: 0,
        tag: secret.tag(fed, &body.content.tenant, &body.content.key),
        verdict: Verdict::Confirm,
        content: secret.salted_content(&hash),
        envelope: secret.salted_envelope(&body.envelope.hash(&hash)),
    }
}
