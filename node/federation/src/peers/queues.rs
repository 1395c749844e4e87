//! The queue requests that clouds forward to each other, and their answers. [Frames](super::frames) carry these types; `domains/queues/`
//! routes and serves the requests.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::CloudId;
use tercet_core::queues::message::Key;
use tercet_core::queues::route::Route;
use tercet_core::queues::{self, Done, Options, QueueName, Receipt, Request, Shown, Stage, Stamp};
use tercet_core::records::Fatal;
use tercet_core::rejection::Rejection;
use tercetd_raft::ProposeError;

/// The longest time that one request waits for messages. A client that has more time sends another.
pub const MAX_POLL: Duration = Duration::from_secs(5);

/// A client's request to a queue, with its route through the clouds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    pub queue: QueueName,
    pub route: Route,
    pub task: Task,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    Change(Request, Waiting, Options),
    Show(Key),
    Peek { stage: Option<Stage>, after: u64, limit: usize },
    Stats,
}

/// The conditions that a request waits for before it is answered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Whether to wait until another cloud holds a copy of the published messages.
    pub copied: bool,
    /// The long-poll time of a receive. A message that arrives meanwhile is not delivered, because the caller may have
    /// disconnected; the caller asks again instead.
    pub poll: Duration,
    /// The receipts of earlier deliveries. While their leases last, they count towards the maximum number to receive.
    pub holding: Vec<Receipt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The clouds that the request passed through. The last one served it.
    pub path: Vec<CloudId>,
    pub found: Found,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    Published {
        results: Vec<Result<Published, Rejection>>,
        held_by: CloudSet,
    },
    Received {
        messages: Vec<(Receipt, Shown)>,
        holding: Vec<Receipt>,
    },
    Messages(Vec<Shown>),
    Stats(Box<queues::Stats>),
    /// Like `Received`, if no second cloud has stored the leases.
    ReceivedAlone {
        messages: Vec<(Receipt, Shown)>,
        holding: Vec<Receipt>,
    },
    Changed {
        done: Done,
        is_alone: bool,
        /// The position up to which a purge discards, and the targets that it did not reach.
        upto: Option<Stamp>,
        missing: CloudSet,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Published {
    Accepted { new: bool },
    TimedOut { voted: CloudSet, missing: CloudSet },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failed {
    #[error(transparent)]
    Refused(#[from] Rejection),
    #[error(transparent)]
    Raft(#[from] ProposeError),
}

/// A fatal error has stopped the replica, which reports the reason. The request's outcome is unknown.
impl From<Fatal> for Failed {
    fn from(_: Fatal) -> Self {
        ProposeError::OutcomeUnknown.into()
    }
}
