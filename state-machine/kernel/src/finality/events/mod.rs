//! Events: submissions, each cloud's vote, and the resulting level.

mod apply;
mod decisions;
mod erased;
mod in_flight;
mod level;
mod quarantine;
mod record;
mod repeats;
mod sealed;
#[doc(hidden)]
pub mod stored;

#[doc(hidden)]
pub use apply::{MAX_CONTENTS, MAX_MISSING};
#[doc(hidden)]
pub use apply::{apply, note, submit};
pub(crate) use apply::{confirm, receive, receive_listed, rewrite_void_leaves, vote_on_held, write};
#[doc(hidden)]
pub use decisions::{decide_as_signed, require_confirmers};
#[doc(hidden)]
pub use erased::{erase, resubmitted};
pub(crate) use in_flight::{InFlight, Touched};
pub(crate) use level::PerVote;
#[doc(hidden)]
pub use level::{Judgement, VoteFact, judge};
pub use level::{Level, Marks};
pub(crate) use quarantine::{QUARANTINED, announce_quarantines, review_double_votes, take_announcement};
pub(crate) use record::BodyRef;
#[doc(hidden)]
pub use record::{Body, Branch, EventRecord, PackedBody, RecordedVote};
pub(crate) use repeats::repeat_earlier_votes;
#[doc(hidden)]
pub use stored::erasable_end;
pub(crate) use stored::{decode, encode, level_in};

use crate::base::content::Content;
use crate::base::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use crate::base::time::WallMillis;
use crate::base::transparency::Verdict;
use crate::domains::tenants::TenantSignature;
use serde::{Deserialize, Serialize};

/// The maximum number of events in one `Submit` command.
#[doc(hidden)]
pub const MAX_SUBMIT: usize = 1024;

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Submits new events from clients. The Raft leader has verified the events' tenant signatures.
    Submit { created_at: WallMillis, items: Vec<Submission> },
    /// Casts this cloud's vote as an operator decided, for a tenant whose events are confirmed manually.
    Decide { tenant: TenantId, key: EventKey, content: Hash, verdict: Verdict },
}

/// One event that a client submits.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    /// The part of the event that the client determines.
    pub content: Content,
    /// The tenant's signature of the event's content. It may be absent if the tenant allows unsigned events.
    pub signature: Option<TenantSignature>,
}

/// The reply to the submission of one event.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The event's tag, which names it in the logs without revealing its key.
    pub tag: Tag,
    /// The unsalted hash of the event's content, which the tenant signs.
    pub content_hash: Hash,
    /// False if this cloud already had the same content, in which case the submission changed nothing.
    pub new: bool,
    /// The cloud that first accepted this content, according to its envelope.
    pub origin_cloud: CloudId,
    /// The event's hash, which covers its content and its envelope.
    pub hash: Hash,
    /// The level of the submitted content. It is QUARANTINED if a different content became FINAL or SEALED under this
    /// event key.
    pub level: Level,
}

/// The number of events that this cloud stores, in total and at each level.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The number of events at all levels.
    pub events: u64,
    /// The number of PENDING events.
    pub pending: u64,
    /// The number of QUARANTINED events.
    pub quarantined: u64,
    /// The number of events that are FINAL and not yet SEALED.
    pub r#final: u64,
    /// The number of SEALED events.
    pub sealed: u64,
}

impl Counts {
    fn of(&mut self, level: Level) -> &mut u64 {
        match level {
            Level::Pending => &mut self.pending,
            Level::Quarantined => &mut self.quarantined,
            Level::Final => &mut self.r#final,
            Level::Sealed => &mut self.sealed,
        }
    }

    pub(crate) fn added(&mut self, level: Level) {
        self.events += 1;
        *self.of(level) += 1;
    }

    pub(crate) fn removed(&mut self, level: Level) {
        self.events -= 1;
        *self.of(level) -= 1;
    }

    pub(crate) fn moved(&mut self, from: Level, to: Level) {
        *self.of(from) -= 1;
        *self.of(to) += 1;
    }
}
