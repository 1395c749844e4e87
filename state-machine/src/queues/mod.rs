//! Queues. One is an object of the register, and has a **home**: the cloud that takes its messages, puts them in order and hands them
//! out (`serve.rs`). Other clouds pass requests on to it (`route.rs`), and hold **copies** (`copies.rs`), so any of them can be next.
//!
//! Clouds never have to agree on a queue's state. What they tell each other of a message only moves forward, from held to ended, so
//! copies may come late, twice and from two homes at once: the worst that follows is a second delivery.
//!
//! A message of a `global-quorum` queue is an event too, and waits for that to be FINAL (`quorum.rs`). So queues stand on finality and
//! on the register, and are a floor above them.

pub mod copies;
mod declared;
mod line;
pub mod message;
mod quorum;
mod read;
mod request;
pub mod route;
mod serve;
mod store;
mod tables;
mod work;

pub use declared::{Declaration, Guarantee, HOME, HomeSpec, QUEUE, QueueSpec};
pub use line::{Stage, Totals};
pub use message::{QueueId, QueueName};
pub use read::{Shown, Stats};
pub use request::{Done, Receipt, Request, Settlement, lease_within_limits};
pub use store::Queues;

use crate::base::ids::{CloudId, TenantId};
use crate::base::rejection::{Answer, Code, Rejection};
use crate::base::time::{DAY_MS, WallMillis};
use crate::domains::scope::Scope;
use serde::{Deserialize, Serialize};

/// The most messages or receipts of one request, and the most bytes of its messages.
pub const MAX_BATCH: usize = 1_024;
pub const MAX_BATCH_BYTES: usize = 4 << 20;
/// For so long one delivery may be kept, with all its extensions.
pub const MAX_LEASE_MS: u64 = DAY_MS / 2;
const MIN_LEASE_MS: u64 = 100;
/// The longest delay, life or wait of a message: a year.
pub const MAX_TIME_MS: u64 = 365 * DAY_MS;
/// The most queues that ever had a message, and the most messages of all together. Each takes some 400 bytes of memory.
pub const MAX_QUEUES: usize = 10_000;
pub const MAX_HELD: u64 = 4_000_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// A number that the proposing leader drew for its leadership: see [`copies::Mark`].
    pub session: u64,
    pub step: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// What clients want. Each is answered by itself.
    Requests { at: WallMillis, requests: Vec<(QueueName, Request)> },
    /// What another cloud holds.
    Copy { from: CloudId, parcel: copies::Parcel },
    /// Time has passed.
    Tick,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// A message went to the dead letters, expired, or got no quorum in time.
    MessageFailed { tenant: TenantId, queue: QueueId, id: String, stage: Stage },
}

impl Fact {
    /// Whose it is.
    pub fn tenant(&self) -> Option<&TenantId> {
        let Self::MessageFailed { tenant, .. } = self;
        Some(tenant)
    }
}

/// What a command asks for needs more than a scope: see [`Queues::take`].
pub(crate) fn apply(_: Scope<'_, Fact>, _: &Command) -> Answer {
    Ok(())
}

fn refusal(code: Code, detail: impl Into<String>) -> Rejection {
    Rejection::Refused { code, detail: detail.into() }
}
