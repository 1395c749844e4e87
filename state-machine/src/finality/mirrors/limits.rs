//! The sizes and budgets that apply between clouds. A simulation draws small ones, so that short runs reach them.

use super::MAX_CHUNK_LEAVES;
use crate::finality::events::MAX_MISSING;

/// The most leaves by which another cloud's logs may exceed what the known events explain.
pub const MAX_UNBACKED_LEAVES: u64 = 1 << 22;
/// The most bytes of proposals, and again of blocks, that are taken from one cloud in a day without a second cloud's vote.
pub const MAX_UNBACKED_BYTES: usize = 64 << 20;

/// The limits between clouds. All nodes of a cloud must use the same ones, for as long as it has its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerLimits {
    /// The most leaves that this cloud sends in one chunk.
    pub chunk_leaves: usize,
    /// The size in bytes at which this cloud stops adding items to an answer.
    pub answer_bytes: usize,
    /// The length of the shared list of missing bodies, and of each cloud's reserve beyond it.
    pub missing_bodies: usize,
    /// See [`MAX_UNBACKED_LEAVES`].
    pub unbacked_leaves: u64,
    /// See [`MAX_UNBACKED_BYTES`].
    pub unbacked_bytes: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            chunk_leaves: MAX_CHUNK_LEAVES,
            answer_bytes: 4 << 20,
            missing_bodies: MAX_MISSING,
            unbacked_leaves: MAX_UNBACKED_LEAVES,
            unbacked_bytes: MAX_UNBACKED_BYTES,
        }
    }
}
