//! The stored tables of queues: counters, held messages, payloads, and tombstones of ended messages.

use super::index::{Counters, Held, Stage};
use super::message::{Key, QueueName};
use super::recent::Recent;
use super::request::Receipt;
use crate::base::codec;
use crate::base::content::Content;
use crate::base::genesis::CloudSet;
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table, read_extended};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The key of a queue's row. With names of the usual length it needs no allocation.
pub(super) type RowKey = SmallVec<u8, 64>;

pub(super) const LINES: Table<StoredQueue> = Table::new(Prefix::Queues);
/// The metadata and the contents of the messages that have not ended, by queue and storage slot.
pub(super) const HELD: Table<Held> = Table::new(Prefix::Messages);
pub(super) const CONTENTS: Table<Content> = Table::new(Prefix::Payloads);
/// The tombstones of ended messages, by queue and message key.
pub(super) const ENDED: Table<Ended> = Table::new(Prefix::FinishedMessages);

/// The fewest consecutive messages that are read with one range scan, which costs about as much to start as this many
/// lookups.
const MIN_SCANNED: usize = 32;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredQueue(pub QueueName, pub Counters);

impl Record for StoredQueue {}
impl Record for Held {
    fn read_earlier(format: u8, fields: &[u8]) -> Result<Self, codec::CodecError> {
        if format == Self::FORMAT + 2 {
            let (held, (stamps, mark)) = codec::decode_body(fields)?;
            return Ok(Self { stamps, never_alone: Some(mark), ..held });
        }

        read_extended(format, fields).map(|(held, stamps)| Self { stamps, ..held })
    }
}
impl Record for Ended {}

/// The tombstone of an ended message. It lets a duplicate publish, a late copy or a dependent message find that the
/// message has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    pub(super) stage: Stage,
    pub(super) content: Hash,
    pub(super) receipt: Option<Receipt>,
    /// `reached` has the target clouds that delivered the message or, if it timed out waiting for a quorum, the clouds
    /// that had voted for it. `missing` has the other targets or clouds.
    pub(super) reached: CloudSet,
    pub(super) missing: CloudSet,
}

impl QueueName {
    pub(super) fn row(&self, of: &[u8]) -> RowKey {
        let mut row = RowKey::new();
        for name in [self.tenant.as_bytes(), self.queue.as_bytes()] {
            row.extend_from_slice_copy(name);
            row.push(b'/');
        }
        row.extend_from_slice_copy(of);
        row
    }

    pub(super) fn content(&self, records: &dyn Records, held: &Held) -> Result<Content, Fatal> {
        let content = CONTENTS.get(records, &self.row(&held.slot.to_be_bytes()))?;
        content.ok_or_else(|| Fatal(format!("queue {self} lacks the content in slot {}", held.slot)))
    }

    /// The contents of these messages, in their order, from memory where possible.
    pub(super) fn contents(
        &self,
        records: &dyn Records,
        recent: &Recent,
        all: &[&Held],
    ) -> Result<Vec<Content>, Fatal> {
        let older = Vec::from_iter(all.iter().copied().filter(|held| recent.get(held.recent).is_none()));
        let mut stored = self.stored_contents(records, &older)?.into_iter();
        let mut contents = Vec::with_capacity(all.len());
        for held in all {
            match recent.get(held.recent) {
                // This program wrote the row, so its first byte is the current format.
                Some(row) => contents.push(codec::decode_body(&row[1..])?),
                None => contents.extend(stored.next()),
            }
        }
        Ok(contents)
    }

    /// A batch of messages mostly has consecutive storage slots, which one range scan reads faster than single lookups.
    fn stored_contents(&self, records: &dyn Records, all: &[&Held]) -> Result<Vec<Content>, Fatal> {
        let mut contents = Vec::with_capacity(all.len());
        for run in all.chunk_by(|one, next| one.slot + 1 == next.slot) {
            let done = contents.len();
            if run.len() >= MIN_SCANNED {
                let [from, to] = [0, run.len() as u32].map(|offset| self.row(&(run[0].slot + offset).to_be_bytes()));
                let rows = CONTENTS.range(records, &from, &to, run.len())?;
                // If the scan lacks a message's row, fall back to one lookup per message, whose error names the missing
                // storage slot.
                if rows.len() == run.len() {
                    contents.extend(rows.into_iter().map(|(_, content)| content));
                }
            }
            for held in &run[contents.len() - done..] {
                contents.push(self.content(records, held)?);
            }
        }
        Ok(contents)
    }

    pub(super) fn ended(&self, records: &dyn Records, key: Key) -> Result<Option<Ended>, Fatal> {
        ENDED.get(records, &self.row(&key.0.to_be_bytes()))
    }
}
