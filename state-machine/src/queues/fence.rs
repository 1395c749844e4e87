//! Keeps a former home from confirming changes that its successor does not know.
//!
//! A home answers a request once a second cloud has stored its journal up to the change. Each parcel names the home's **token**, and
//! a cloud refuses it if its own register has a higher one. So a cloud that has executed a move has promised, durably, to refuse the
//! former home. The new home **merges** the journal of such a cloud before it serves. Any two pairs of clouds share a cloud, so it then
//! knows every change that was answered.
//!
//! A renewed cloud has lost its promises and its copies. It **recovers** both from the other clouds before it counts as one of a pair.

use super::copies::{Copied, CopyBatch, Has, Mark};
use super::declared::{HOME, QUEUE, QueueSpec};
use super::message::QueueName;
use super::store::Queues;
use crate::base::codec::CodecError;
use crate::base::declared::{ObjectId, read_spec};
use crate::base::ids::CloudId;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::table::{Prefix, Record, Table, read_extended};
use crate::base::time::Millis;
use crate::finality::ledger::Ledger;
use crate::register::{history, object};
use serde::{Deserialize, Serialize};

/// The most versions of a queue that are searched for its last move. Beyond them each edit counts as one, which costs a merge.
const MAX_VERSIONS: usize = 64;

/// Its row exists from this cloud's first `Serve` or `Merged` step on. Earlier entries are applied without stamps.
pub(super) const FENCE: Table<Fence> = Table::new(Prefix::QueueFence);

impl Record for Fence {
    fn read_earlier(format: u8, fields: &[u8]) -> Result<Self, CodecError> {
        read_extended(format, fields).map(|(fence, renewals)| Self { renewals, ..fence })
    }
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Fence {
    /// The highest token for which this cloud has merged another's journal. It is `None` until a renewed cloud has recovered.
    pub merged: Option<u64>,
    /// The cluster's count of renewals at the latest merge. A row has it only from rules 12 on.
    #[serde(skip)]
    pub renewals: u64,
}

/// The height of the block that last created, moved or deleted the queue. Other edits keep it, so they fail no request in flight.
pub(super) fn read_token(records: &dyn Records, name: &QueueName) -> Result<Option<u64>, Fatal> {
    let [queue, home] = [QUEUE, HOME].map(|kind| ObjectId::new(kind, name.to_string()));
    let (mut token, mut latest) = (None, None);
    for version in history(records, &queue, MAX_VERSIONS)? {
        let declared = read_spec::<QueueSpec>(version.spec.as_deref()).map_err(Fatal)?.map(|spec| spec.home);
        if *latest.get_or_insert_with(|| declared.clone()) != declared {
            break;
        }
        token = Some(version.height);
    }
    Ok(token.max(object(records, &home)?.map(|moved| moved.height)))
}

#[doc(hidden)]
impl Queues {
    pub fn token(&self, name: &QueueName) -> u64 {
        self.tokens.get(name).copied().unwrap_or(0)
    }

    pub fn has_merged(&self, token: u64) -> bool {
        self.fence.is_some_and(|it| it.merged >= Some(token))
    }

    /// The queues of the home `me` for which it has yet to merge another cloud's journal.
    pub fn unmerged(&self, me: &CloudId) -> impl Iterator<Item = &QueueName> {
        self.declared.keys().filter(|name| self.is_home(name, me) && !self.has_merged(self.token(name)))
    }

    pub fn must_recover(&self, ledger: &Ledger) -> bool {
        !self.has_merged(0) && ledger.opening(ledger.me()).is_none_or(|opening| opening.number > 0)
    }

    pub fn journal_end(&self) -> Mark {
        self.journal.end
    }

    /// Whether this cloud has stored a cloud's journal up to `end`, where it ended under the leadership `session`.
    pub fn has_read(&self, cloud: usize, end: Mark, session: u64) -> bool {
        let read = self.journal.read[cloud];
        end.page == 0 || ([session, end.session].contains(&read.session) && read.page >= end.page)
    }

    /// Like [`Queues::parcel`], with the tokens of the queues whose home is the sender `me`. With `relays_now`, the third cloud's
    /// updates do not wait.
    pub fn parcel_from(
        &self,
        me: &CloudId,
        records: &dyn Records,
        read: (u64, &Has),
        now: Millis,
        relays_now: bool,
    ) -> Result<Option<CopyBatch>, Fatal> {
        let mut parcel = self.pack(records, read, (if relays_now { Millis(u64::MAX) } else { now }, self.time(now)))?;
        for of in parcel.iter_mut().flat_map(|parcel| &mut parcel.queues) {
            if self.fence.is_some() && self.is_home(&of.queue, me) {
                of.copies.push(Copied::Token(self.token(&of.queue)));
            }
        }
        Ok(parcel)
    }

    pub(super) fn is_home(&self, name: &QueueName, me: &CloudId) -> bool {
        self.declared.get(name).is_some_and(|it| it.home == *me)
    }

    /// Refuses the parcel of a former home. It sends the same copies without a token once it has executed the move.
    pub(super) fn expect_current(&self, parcel: &CopyBatch) -> Answer {
        for of in parcel.queues.iter().filter(|_| !mutant!(QueueFormerHomeConfirmed)) {
            if matches!(of.copies.last(), Some(Copied::Token(token)) if *token < self.token(&of.queue)) {
                return refuse(Code::HomeUnreachable, format!("queue {} has moved; try again", of.queue));
            }
        }
        Ok(())
    }

    /// Makes a state that is restored from a backup recover, like an empty one.
    pub(crate) fn drop_fence(&mut self, records: &mut dyn RecordsMut) {
        if self.fence.take().is_some() {
            FENCE.remove(records, &[]);
        }
    }
}

impl CopyBatch {
    /// Whether any of its copies carries the fencing token of a queue's home.
    pub fn is_fenced(&self) -> bool {
        self.queues.iter().flat_map(|of| &of.copies).any(|copied| copied.token().is_some())
    }
}
