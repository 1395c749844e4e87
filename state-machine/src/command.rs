//! The Raft log entry: a command, the leader's timestamp, and the client's request ID. New variants go at the end and
//! are never reordered (a test pins the encoding).

pub use crate::parts::{Command, Lane};

use crate::base::ids::RequestId;
use crate::base::rejection::Rejection;
use crate::base::time::Millis;
use crate::domains::leases::Vote;
use crate::finality::events::Receipt;
use crate::finality::mirrors::ChunkOutcome;
use crate::queues::Done;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The Raft leader's timestamp for this Raft log entry. It is never earlier than the previous entry's.
    pub at: Millis,
    /// The client's idempotency key. A retry with the same id gets the cached reply of the first attempt.
    pub request_id: Option<RequestId>,
    pub command: Command,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Submitted(Vec<Result<Receipt, Rejection>>),
    Ingested(Vec<ChunkOutcome>),
    LeaseVote(Box<Vote>),
    Queued(Vec<Result<Done, Rejection>>),
    Decided(Vec<Result<(), Rejection>>),
}

impl From<()> for Reply {
    fn from((): ()) -> Self {
        Self::Done
    }
}

impl From<Option<Vec<Result<Receipt, Rejection>>>> for Reply {
    fn from(receipts: Option<Vec<Result<Receipt, Rejection>>>) -> Self {
        receipts.map_or(Self::Done, Self::Submitted)
    }
}

impl From<Option<Vec<ChunkOutcome>>> for Reply {
    fn from(outcomes: Option<Vec<ChunkOutcome>>) -> Self {
        outcomes.map_or(Self::Done, Self::Ingested)
    }
}

impl From<Option<Box<Vote>>> for Reply {
    fn from(vote: Option<Box<Vote>>) -> Self {
        vote.map_or(Self::Done, Self::LeaseVote)
    }
}

impl From<Vec<Result<Done, Rejection>>> for Reply {
    fn from(results: Vec<Result<Done, Rejection>>) -> Self {
        Self::Queued(results)
    }
}

impl From<Vec<Result<(), Rejection>>> for Reply {
    fn from(results: Vec<Result<(), Rejection>>) -> Self {
        Self::Decided(results)
    }
}
