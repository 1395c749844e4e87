//! Removes an event's bodies, key and plain hashes. Its record stays with the tag, the votes and the level: without
//! them this cloud could vote on the same key again.

use super::{EventRecord, Level};
use crate::base::ids::EventKey;
use crate::base::rejection::{Code, Rejection};
use crate::finality::ledger::Tx;
use crate::finality::logs::keys;

/// The value of `seq`, an event's position in this cloud's event list, that marks the record of an erased event. Real
/// positions start at 1.
pub(super) const ERASED_SEQ: Option<u64> = Some(0);

impl EventRecord {
    /// Whether this cloud has erased the event. An erased record has no key or contents, and never accepts a body
    /// again.
    pub fn is_erased(&self) -> bool {
        self.key.is_none() && self.seq == ERASED_SEQ && !mutant!(ErasedEventsReturn)
    }
}

#[doc(hidden)]
pub fn erase(tx: &mut Tx<'_>, mut record: EventRecord) {
    let memory = &mut tx.ledger.memory;
    // Delete the bodies, and take the event out of the counts.
    if let (Some((tenant, key)), Some(seq)) = (record.key.take(), record.seq) {
        (0..record.contents.len()).for_each(|at| tx.records.delete(keys::body(seq, at)));
        memory.counts.removed(record.level);
        if record.level == Level::Pending
            && let Some(pending) = memory.pending_of(&tenant, &key)
        {
            *pending = pending.saturating_sub(1);
        }
    }

    tx.ledger.forget_missing(&record.tag);
    (record.seq, record.contents, record.salted) = (ERASED_SEQ, Vec::new(), Vec::new());
    tx.put_record(record);
}

/// The refusal of a submission under the key of an erased event.
#[doc(hidden)]
pub fn resubmitted(key: &EventKey) -> Rejection {
    let detail = format!(
        "event {key} was erased, and its id cannot be used again; it may have counted, so use a new id only for a new event"
    );
    Rejection::Refused { code: Code::IdReuse, detail }
}
