//! Message queues. A queue is an object in the register. Its **home** is the cloud that accepts, orders and delivers its messages
//! (`serve.rs`). The other clouds forward requests to the home (`route.rs`) and hold **copies** (`copies.rs`), so either can take over.
//!
//! Copies may arrive late, twice, or from two homes at once: an ended message stays ended, and otherwise the later stamp wins
//! (`stamps.rs`). A new home knows every change that its predecessors have confirmed (`fence.rs`).
//!
//! A message in a `global-quorum` queue is also an event, and waits until that event is FINAL (`quorum.rs`). Queues therefore depend
//! on finality and on the register, and form a layer above both.

#[doc(hidden)]
pub mod admission;
mod catch_up;
mod causes;
mod clock;
#[doc(hidden)]
pub mod copies;
mod declared;
mod erased;
mod fence;
#[doc(hidden)]
pub mod forget;
mod index;
mod merge;
#[doc(hidden)]
pub mod message;
mod policy;
mod purge;
mod quorum;
mod read;
mod receive;
mod recent;
mod request;
#[doc(hidden)]
pub mod route;
mod serve;
mod stamps;
mod store;
mod tables;
mod targets;
mod unconfirmed;
mod work;

#[doc(hidden)]
pub use clock::Readings;
pub use declared::Guarantee;
#[doc(hidden)]
pub use declared::{Declaration, HOME, HomeSpec, QUEUE, QueueSpec};
pub use index::Stage;
#[doc(hidden)]
pub use index::Totals;
pub use message::{QueueId, QueueName};
#[doc(hidden)]
pub use policy::{QUEUE_POLICY, QueuePolicySpec};
#[doc(hidden)]
pub use read::{Shown, Stats};
#[doc(hidden)]
pub use request::{Done, Options, Receipt, Request, Settlement, Signed, lease_within_limits};
#[doc(hidden)]
pub use stamps::Stamp;
#[doc(hidden)]
pub use store::Queues;

use crate::base::declared::ObjectId;
use crate::base::ids::{CloudId, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection};
use crate::base::time::{DAY_MS, Millis, WallMillis};
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;
use crate::register::Stateful;
use serde::{Deserialize, Serialize};

/// The maximum number of messages or receipts in one request to a queue.
#[doc(hidden)]
pub const MAX_BATCH: usize = 1_024;
/// The size in bytes at which a batch of messages is full.
#[doc(hidden)]
pub const MAX_BATCH_BYTES: usize = 4 << 20;
/// The maximum lease (visibility timeout) of one delivery, including all its extensions.
#[doc(hidden)]
pub const MAX_LEASE_MS: u64 = DAY_MS / 2;
const MIN_LEASE_MS: u64 = 100;
/// The maximum delay, TTL or `max_wait` of a message: one year.
#[doc(hidden)]
pub const MAX_TIME_MS: u64 = 365 * DAY_MS;
/// The cluster's limit on queues that store messages. A queue counts from its first message on, until it is deleted and empty.
#[doc(hidden)]
pub const MAX_QUEUES: usize = 10_000;
/// The maximum number of messages that all queues together may hold. Each takes about 500 bytes of memory.
#[doc(hidden)]
pub const MAX_HELD: u64 = 4_000_000;

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// A number that the proposing Raft leader chose to identify its leadership. It tells apart the pages of the
    /// replication journal whose numbers a restored or renewed cloud reuses: see [`copies::Mark`].
    pub session: u64,
    pub step: Step,
}

/// The work that one queue command does.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// A batch of client requests. Each one succeeds or fails independently.
    Requests { at: WallMillis, requests: Vec<(QueueName, Request)> },
    /// Stores the copies of messages that another cloud sent. If `from` is this cloud itself, the step instead deletes
    /// old pages of this cloud's replication journal: see [`Queues::trim`].
    Copy { from: CloudId, parcel: copies::CopyBatch },
    /// Applies the timeouts, delays and expiries that are due.
    Tick,
    /// Records that every node of this cloud supports the steps `Clocks` and `Retarget`. From this Raft entry on, a
    /// message's retry backoff is replicated to other clouds, and a message that can never fit its queue is refused as
    /// too large. Earlier entries are applied without either, so that replaying them gives the same result.
    Upgrade,
    /// The clouds' wall clocks, read after the Raft log time `asked`. That time stands still while this cloud has no
    /// leader, so downtime that two of the clocks confirm is added to the clock that times messages' delays and TTLs.
    Clocks { asked: Millis, readings: Readings },
    /// Stops these messages from waiting for delivery by clouds that were removed from the queue's targets. Does
    /// nothing if the queue's fencing token is no longer `fencing`.
    Retarget { queue: QueueName, fencing: u64, seqs: Vec<u64> },
    /// Purges these messages, unless they have become dead letters: see [`Queues::purge_redriven`]. Such messages exist only under
    /// rules 10, so every node can read the step.
    Purge { queue: QueueName, seqs: Vec<u64> },
    /// Like `Requests`, from rules 11 on.
    Serve { at: WallMillis, requests: Vec<(QueueName, Request, Options)> },
    /// Records that this cloud has stored the journal of a cloud whose register had reached the height `token`. With 0, it ends the
    /// recovery of a renewed cloud.
    Merged { token: u64 },
    /// Removes the dead letters that two clouds hold in the dead-letter queue, unless they were redriven meanwhile.
    Moved { queue: QueueName, seqs: Vec<u64> },
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// A message became a dead letter, expired, or got no quorum in time.
    MessageFailed { tenant: TenantId, queue: QueueId, id: String, stage: Stage },
}

impl Fact {
    /// The tenant that owns the queue.
    pub fn tenant(&self) -> Option<&TenantId> {
        let Self::MessageFailed { tenant, .. } = self;
        Some(tenant)
    }
}

impl Stateful for Queues {
    type Command = Command;
    type Fact = Fact;
    type Reply = Vec<Result<Done, Rejection>>;

    fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Self::rebuild(records)
    }

    fn apply(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>, command: &Command) -> Answer<Self::Reply> {
        self.take((tx, facts), command)
    }

    fn object_changed(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, id: &ObjectId) -> Result<(), Fatal> {
        self.declare(tx.records, id)
    }

    fn after_finality(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>) -> Result<(), Fatal> {
        self.settle((tx, facts))
    }
}

fn refusal(code: Code, detail: impl Into<String>) -> Rejection {
    Rejection::Refused { code, detail: detail.into() }
}
