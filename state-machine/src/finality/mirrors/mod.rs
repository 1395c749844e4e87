//! Mirrors: this cloud's audited copies of the other clouds' logs, each extended from a cursor. The same chunks are
//! used for replication, catch-up, relaying and fork detection.

mod apply;
mod serve;

pub(crate) use apply::{apply, drop_void_claims, keep_forked_note, take_forked_notes, touch};
pub use serve::Dispute;

use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::transparency::{Leaf, SignedNote};
use crate::finality::epochs::Opening;
use crate::finality::events::PackedBody;
use serde::{Deserialize, Serialize};

/// The most leaves and body bytes of one chunk.
pub const MAX_CHUNK_LEAVES: usize = 2048;
pub const MAX_CHUNK_BYTES: usize = 4 << 20;
/// The most chunks and loose bodies of one command.
pub const MAX_CHUNKS: usize = 8;
pub const MAX_BODIES: usize = 2048;

/// A run of leaves of one log, verifiable against the note that comes with it: the leaves lead from
/// the receiver's root to the root at the run's end, and `consistency` from there to the note's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub first_index: u64,
    /// May be empty: then only the note is news.
    #[serde(deserialize_with = "crate::base::codec::list::<MAX_CHUNK_LEAVES, _, _>")]
    pub leaves: Vec<Leaf>,
    pub note: SignedNote,
    /// Consistency proof from the run's end to the note's size; empty if they are equal.
    pub consistency: Vec<Hash>,
    /// Bodies of the events among the leaves that were submitted at this log's own cloud.
    #[serde(deserialize_with = "crate::base::codec::list::<MAX_BODIES, _, _>")]
    pub bodies: Vec<PackedBody>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Chunks whose note signatures, and bodies whose tenant signatures, the proposing leader has
    /// verified. Apply recomputes every root itself.
    Ingest { chunks: Vec<LogChunk>, bodies: Vec<PackedBody> },
    /// An epoch of another cloud, certified by its root key (verified again by apply).
    Introduce(Opening),
}

/// The result of applying one chunk to a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkOutcome {
    /// The mirror now has this many leaves.
    Extended { size: u64 },
    /// The chunk contained nothing new.
    Known,
    /// The chunk starts beyond the mirror's end; fetch from `have` instead.
    Gap { have: u64 },
    /// The leaves do not lead to the note's root: drop it and ask another cloud.
    Mismatch,
    /// The epoch is unknown, closed or not yet open for this cloud.
    WrongEpoch,
}
