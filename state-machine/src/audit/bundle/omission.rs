//! Proofs of omission. A certificate's votes bound the cuts that must list its event, and a cut's entries are sorted, so two
//! neighbouring entries prove that it is not between them.

use super::{BundleError, is_in_log, require};
use crate::audit::snapshot::Snapshot;
use crate::audit::{Cut, Entry};
use crate::base::ids::Hash;
use crate::base::transparency::root_from_inclusion;
use crate::finality::certificate::ProvenVote;

/// The most cuts of one proof.
pub const MAX_CUTS: usize = 4_096;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Omission {
    /// The event's certificate.
    pub certificate: Vec<u8>,
    /// The last cut that contains none of its votes; `None` if cut 1 contains one.
    pub before: Option<ProvenCut>,
    /// Each cut from there to the first one that contains them all.
    pub gaps: Vec<Gap>,
}

/// A cut with its path to the snapshot's root of cuts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvenCut {
    pub cut: Cut,
    pub path: Vec<Hash>,
}

/// The place among a cut's entries where the event would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    pub cut: ProvenCut,
    /// The position of the cut's first greater entry, or the cut's size.
    pub position: u64,
    /// The entries at `position - 1` and at `position`, if they belong to this cut.
    pub lower: Option<Neighbour>,
    pub upper: Option<Neighbour>,
}

/// An entry with its path to the snapshot's root of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    pub entry: Entry,
    pub path: Vec<Hash>,
}

pub(super) fn contains(cut: &Cut, vote: &ProvenVote) -> bool {
    cut.size_of(&vote.epoch) > vote.index
}

impl Omission {
    /// Checks that no cut which could list this entry does. Returns the first and the last of these cuts.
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
    /// The cut's entries start at `first`.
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
