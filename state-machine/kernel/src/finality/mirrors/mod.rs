//! Mirrors: this cloud's audited copies of the other clouds' logs, each extended from a cursor. The same chunks are
//! used for replication, catch-up, relaying and fork detection.

mod admit;
mod apply;
pub(crate) mod double_votes;
mod kept;
mod limits;
mod missing;
mod serve;
mod tail;

pub use admit::Checked;
#[doc(hidden)]
pub use apply::apply;
pub(crate) use apply::{
    check_claims, drop_void_claims, keep_forked_note, take_forked_notes, take_last_audits, take_leaves, touch,
};
pub(crate) use kept::KeptCheckpoints;
pub use limits::{MAX_JUMP, MAX_UNBACKED_BYTES, MAX_UNBACKED_LEAVES, PeerLimits};
pub(crate) use missing::{Reserves, take_body};
pub use serve::{Dispute, LogId};

use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::transparency::{Leaf, SignedNote};
use crate::finality::epochs::Opening;
use crate::finality::events::PackedBody;
use serde::{Deserialize, Serialize};

/// A cloud sends its log to the others in chunks of consecutive leaves. This is the maximum number of leaves in one
/// chunk.
pub const MAX_CHUNK_LEAVES: usize = 2048;
/// The size in bytes at which a cloud stops adding leaves and event bodies to one chunk of a log that it sends.
pub const MAX_CHUNK_BYTES: usize = 4 << 20;
/// The maximum number of chunks (runs of consecutive leaves from another cloud's log) that one Raft command adds to
/// this cloud's mirrors.
pub const MAX_CHUNKS: usize = 8;
/// The maximum number of event bodies that one cloud sends to another in one message, with or without a chunk of its
/// log.
pub const MAX_BODIES: usize = 2048;

/// Consecutive leaves of one log, with the signed checkpoint that authenticates them. The receiver appends the leaves
/// to its mirror, and checks with `consistency` that the checkpoint's root extends the resulting root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub first_index: u64,
    /// The leaves from `first_index` on. The list is empty if the chunk only delivers a newer checkpoint.
    #[serde(deserialize_with = "crate::base::codec::list::<MAX_CHUNK_LEAVES, _, _>")]
    pub leaves: Vec<Leaf>,
    pub note: SignedNote,
    /// The Merkle consistency proof from the end of these leaves to the checkpoint's size. It is empty if both sizes
    /// are equal.
    pub consistency: Vec<Hash>,
    /// The bodies of those events in `leaves` that were submitted to the cloud that owns this log.
    #[serde(deserialize_with = "crate::base::codec::list::<MAX_BODIES, _, _>")]
    pub bodies: Vec<PackedBody>,
}

impl LogChunk {
    /// A chunk that only delivers a checkpoint.
    pub fn of_note(note: SignedNote) -> Self {
        let cloud = note.body.origin.cloud.clone();
        let epoch = note.body.origin.epoch;
        Self { cloud, epoch, first_index: 0, leaves: Vec::new(), note, consistency: Vec::new(), bodies: Vec::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds log chunks and event bodies from other clouds. The Raft leader has verified the signatures of checkpoints
    /// and tenants. Every replica recomputes the Merkle roots itself.
    Ingest { chunks: Vec<LogChunk>, bodies: Vec<PackedBody> },
    /// Learns an epoch of another cloud. Every replica verifies the root key's signature on the epoch certificate.
    Introduce(Opening),
}

/// The result of applying one chunk of log leaves to a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkOutcome {
    /// The chunk of log leaves was accepted, and this cloud's mirror of that log now has this many leaves.
    Extended { size: u64 },
    /// The received chunk of a log contained no leaf or checkpoint that this cloud's mirror lacked.
    Known,
    /// The received chunk of a log starts beyond the end of this cloud's mirror. The caller should fetch the leaves
    /// from index `have` on instead.
    Gap { have: u64 },
    /// The chunk's leaves do not hash to the checkpoint's root. The caller should drop the chunk and ask another cloud.
    Mismatch,
    /// This cloud does not accept leaves of the chunk's epoch: it does not know the epoch, has closed it, or has not
    /// opened it yet.
    WrongEpoch,
}
