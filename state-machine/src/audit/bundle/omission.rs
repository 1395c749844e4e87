//! Proofs that a certified event is missing from the audit log. The certificate's votes determine the range of cuts
//! that must list the event. A cut's entries are sorted, so two adjacent entries prove that the event is not between
//! them.

use super::{BundleError, is_in_log, require};
use crate::audit::snapshot::Snapshot;
use crate::audit::{Cut, Entry};
use crate::base::ids::Hash;
use crate::base::transparency::root_from_inclusion;
use crate::finality::certificate::ProvenVote;

/// The maximum number of cuts in one proof of omission.
pub const MAX_CUTS: usize = 4_096;

/// A proof that the audit log lacks an event which it had to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Omission {
    /// The event's certificate.
    pub certificate: Vec<u8>,
    /// The last cut that contains none of the votes in the omitted event's certificate, or `None` if cut 1 already
    /// contains one.
    pub before: Option<ProvenCut>,
    /// A proof of the event's absence for each cut after `before`, up to the first that contains all of the
    /// certificate's votes.
    pub gaps: Vec<Gap>,
}

/// A cut with its Merkle inclusion proof against the snapshot's `cuts_root`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvenCut {
    /// The cut, whose hash is a leaf of the tree of cuts.
    pub cut: Cut,
    /// The sibling hashes from the cut to `cuts_root`.
    pub path: Vec<Hash>,
}

/// The place among a cut's sorted entries where the omitted event would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// One of the cuts that could have added the omitted event to the audit log.
    pub cut: ProvenCut,
    /// The audit log position of the cut's first entry that sorts after the omitted event, or the cut's `size` if there
    /// is none.
    pub position: u64,
    /// The audit log entry just before the place where the omitted event would be, if that entry belongs to this cut.
    pub lower: Option<Neighbour>,
    /// The audit log entry just after the place where the omitted event would be, if that entry belongs to this cut.
    pub upper: Option<Neighbour>,
}

/// An audit log entry with its Merkle inclusion proof against the snapshot's `log_root`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    /// An audit log entry next to the place where the omitted event would be.
    pub entry: Entry,
    /// The Merkle path from the audit log entry to the snapshot's `log_root`.
    pub path: Vec<Hash>,
}

pub(super) fn contains(cut: &Cut, vote: &ProvenVote) -> bool {
    cut.size_of(&vote.epoch) > vote.index
}

impl Omission {
    /// Checks that an event's entry is absent from every cut that could add it to the audit log (PROTOCOL.md section
    /// 22, "An omission"). If one cut were skipped, an included event could be shown as omitted. Returns the numbers of
    /// the first and last cut.
    pub(super) fn check(
        &self,
        snapshot: &Snapshot,
        votes: &[ProvenVote],
        entry: &Entry,
    ) -> Result<[u64; 2], BundleError> {
        let held = |cut: &Cut| votes.iter().filter(|vote| contains(cut, vote)).count();
        let mut before = &Cut::default();
        if let Some(proven) = &self.before {
            proven.check(snapshot)?;
            before = &proven.cut;
        }
        require(held(before) == 0, "the cut before the proof already contains a vote of the certificate")?;
        let first = before.number + 1;
        for gap in &self.gaps {
            gap.cut.check(snapshot)?;
            let cut = &gap.cut.cut;
            require(cut.number == before.number + 1, "the cuts are not consecutive")?;
            require(held(cut) > 0 && held(before) < votes.len(), "a cut is not needed")?;
            gap.check(snapshot, before.size, entry)?;
            before = cut;
        }
        let is_whole = held(before) == votes.len() || mutant!(OmissionEndsEarly);
        require(is_whole, "the last cut does not contain all votes of the certificate")?;
        Ok([first, before.number])
    }
}

impl ProvenCut {
    fn check(&self, snapshot: &Snapshot) -> Result<(), BundleError> {
        let index = self.cut.number.checked_sub(1);
        let root = index.and_then(|index| root_from_inclusion(self.cut.hash(), index, snapshot.cut, &self.path));
        require(root == Some(snapshot.cuts_root), "a cut is not in the snapshot")
    }
}

impl Gap {
    /// Proves that a cut lacks `entry`, by checking that the cut's adjacent entries `lower` and `upper` sort before and
    /// after it (PROTOCOL.md section 22, "An omission", step 4). `first` is the position of the cut's first entry.
    fn check(&self, snapshot: &Snapshot, first: u64, entry: &Entry) -> Result<(), BundleError> {
        let Self { cut: ProvenCut { cut, .. }, position, lower, upper } = self;
        require((first..=cut.size).contains(position), "a gap lies outside its cut")?;
        let are_there = lower.is_some() == (*position > first) && upper.is_some() == (*position < cut.size);
        require(are_there, "a neighbour is missing or not needed")?;
        let is_at = |it: &Neighbour, position| is_in_log(snapshot, position, &it.entry, &it.path);
        let is_lower = |it: &Neighbour| is_at(it, position - 1) && it.entry.bytes() < entry.bytes();
        let is_upper = |it: &Neighbour| is_at(it, *position) && it.entry.bytes() > entry.bytes();
        let encloses = lower.as_ref().is_none_or(is_lower) && upper.as_ref().is_none_or(is_upper);
        require(encloses, "the neighbours are not in the snapshot's log on both sides of the event")
    }
}
