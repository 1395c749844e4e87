//! The sizes and budgets that apply between clouds. A simulation draws small ones, so that short runs reach them.

use super::MAX_CHUNK_LEAVES;
use crate::base::ids::{CloudId, EpochId};
use crate::base::signer_set::MAX_SIGNER_SETS;
use crate::finality::events::MAX_MISSING;
use crate::finality::ledger::Ledger;

/// The most leaves by which another cloud's logs may exceed what the known events explain.
pub const MAX_UNBACKED_LEAVES: u64 = 1 << 22;
/// The most bytes of proposals, and again of blocks, that are taken from one cloud in a day without a second cloud's
/// vote.
pub const MAX_UNBACKED_BYTES: usize = 64 << 20;
/// The maximum gap between a legacy block's number and its parent's. Clouds watched only this many numbers ahead, so a
/// larger gap could hide a vote from them.
pub const MAX_JUMP: u64 = 256;

/// The limits between clouds. All nodes of a cloud must use the same ones, for as long as it has its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerLimits {
    /// The most leaves that this cloud sends in one chunk.
    pub chunk_leaves: usize,
    /// The size in bytes at which this cloud stops adding items to an answer.
    pub answer_bytes: usize,
    /// The length of the shared list of missing bodies, and of each log's reserve beyond it.
    pub missing_bodies: usize,
    /// See [`MAX_UNBACKED_LEAVES`].
    pub unbacked_leaves: u64,
    /// See [`MAX_UNBACKED_BYTES`].
    pub unbacked_bytes: usize,
    /// See [`MAX_JUMP`]. All clouds must use the same one. The window of watched numbers is four times as long.
    pub jump: u64,
    /// The most signer sets of one cloud that this cloud stores.
    pub signer_sets: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            chunk_leaves: MAX_CHUNK_LEAVES,
            answer_bytes: 4 << 20,
            missing_bodies: MAX_MISSING,
            unbacked_leaves: MAX_UNBACKED_LEAVES,
            unbacked_bytes: MAX_UNBACKED_BYTES,
            jump: MAX_JUMP,
            signer_sets: MAX_SIGNER_SETS as usize,
        }
    }
}

impl Ledger {
    pub fn limits(&self) -> PeerLimits {
        self.limits
    }

    /// The size up to which this cloud reads a log from the cloud that writes it, beyond what is audited. Leaves that
    /// the third cloud relays have passed that cloud's budget instead.
    ///
    /// A correct cloud writes one or two leaves for each event that it holds, so its log is at most twice as long as
    /// another cloud's, or as the list of events here. A proposal counts only once it is decided, because any cloud can
    /// write those. A convicted cloud has no budget.
    pub fn leaf_budget(&self, cloud: &CloudId, epoch: &EpochId) -> u64 {
        if self.memory.frozen.contains(&(cloud.clone(), *epoch)) {
            return 0;
        }

        let leaves = |of| self.memory.logs.iter().filter(|(at, _)| &at.0 == of).map(|(_, log)| log.size()).sum::<u64>();
        let events =
            self.genesis.clouds().filter(|other| *other != cloud).map(leaves).fold(self.counts().events, u64::max);
        (2 * events).saturating_add(self.limits.unbacked_leaves)
    }

    /// The most leaves of a log that any cloud has audited.
    pub(super) fn most_audited(&self, cloud: &CloudId, epoch: &EpochId) -> u64 {
        let log = self.memory.logs.get(&(cloud.clone(), *epoch));
        let audits = log.into_iter().flat_map(|log| log.claims.values().chain(log.audits.values()));
        audits.map(|(size, _)| *size).max().unwrap_or(0)
    }

    /// Whether a cloud was proven to lie in its current epoch.
    pub fn is_frozen(&self, cloud: &CloudId) -> bool {
        self.memory.current.get(cloud).is_some_and(|epoch| self.has_lied_in(cloud, epoch))
    }

    pub fn has_lied_in(&self, cloud: &CloudId, epoch: &EpochId) -> bool {
        self.memory.frozen.contains(&(cloud.clone(), *epoch))
    }
}
