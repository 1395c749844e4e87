//! The tail of a mirror: its leaves beyond the last audited checkpoint. They came in a chunk that ended before its own
//! checkpoint. That checkpoint and the chunk's proof are kept, so that this cloud can pass the leaves on, and prove a
//! fork among them, even if their sender never returns. The checkpoint's audits do not count.

use super::{LogChunk, LogId};
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::{PartialTree, SignedNote};
use crate::finality::epochs;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{Log, StoredNodes};
use serde::{Deserialize, Serialize};

/// The latest tail of each epoch's log. A row stays after an audit has passed it, and is then ignored.
const TAILS: Table<Tail> = Table::new(Prefix::Tails);

#[derive(Serialize, Deserialize)]
struct Tail {
    /// The size of the mirror after the chunk.
    held: u64,
    note: SignedNote,
    consistency: Vec<Hash>,
}

impl Record for Tail {}

/// Whether this cloud's rules keep tails.
pub(super) fn are_kept(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? >= PEERS_SINCE && !mutant!(TailDropped))
}

/// Keeps the checkpoint of a verified chunk that extended the mirror to `held` leaves.
pub(super) fn keep(tx: &mut Tx<'_>, chunk: &LogChunk, held: u64) -> Result<(), Fatal> {
    if are_kept(tx.records)? {
        let tail = Tail { held, note: chunk.note.clone(), consistency: chunk.consistency.clone() };
        TAILS.put(tx.records, &chunk.epoch.0, &tail);
    }
    Ok(())
}

/// From rules 12 on, keeps the checkpoint of a whole mirror that this cloud must not audit. Without it, a fork among
/// those leaves could not be proven, and this cloud would never learn of the votes that the third one has counted.
pub(super) fn keep_unaudited(tx: &mut Tx<'_>, at: &(CloudId, EpochId), note: &SignedNote) -> Result<(), Fatal> {
    let is_whole = tx.ledger.log_size(&at.0, &at.1) == Some(note.body.size);
    if is_whole && learnt(tx.records)? >= FINAL_SEALS_SINCE && !mutant!(UnauditedCheckpointDropped) {
        TAILS.put(tx.records, &at.1.0, &Tail { held: note.body.size, note: note.clone(), consistency: Vec::new() });
    }
    Ok(())
}

impl Ledger {
    /// The checkpoint that covers the tail of a mirror, if it has one.
    pub fn tail_note(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        epoch: &EpochId,
    ) -> Result<Option<SignedNote>, Fatal> {
        Ok(self.tail(records, &(cloud.clone(), *epoch))?.map(|tail| tail.note))
    }

    /// The checkpoint that covers the most of the mirror of another cloud's current log.
    pub fn longest_note(&self, records: &dyn Records, cloud: &CloudId) -> Result<Option<SignedNote>, Fatal> {
        self.memory.current.get(cloud).map_or(Ok(None), |epoch| self.longest_note_in(records, (cloud, epoch)))
    }

    /// Like [`Self::longest_note`], for any epoch.
    pub fn longest_note_in(
        &self,
        records: &dyn Records,
        (cloud, epoch): LogId<'_>,
    ) -> Result<Option<SignedNote>, Fatal> {
        Ok(self.tail_note(records, cloud, epoch)?.or_else(|| self.note_in(cloud, epoch).cloned()))
    }

    fn tail(&self, records: &dyn Records, at: &(CloudId, EpochId)) -> Result<Option<Tail>, Fatal> {
        let covered = |log: &Log| log.note.as_ref().map_or(0, |note| note.body.size);
        let Some(log) = self.memory.logs.get(at).filter(|log| log.size() > covered(log)) else { return Ok(None) };

        // A convicted cloud's unaudited votes count for nothing, and a retired log is served under its heads.
        if self.memory.frozen.contains(at) || self.is_retired(&at.1) {
            return Ok(None);
        }
        Ok(TAILS.get(records, &at.1.0)?.filter(|tail| tail.held > covered(log)))
    }

    /// Calls `prove` with a log's tree of `size` leaves, and with the number of its leaves that may be passed on.
    /// Returns `None` if that size is beyond the mirror, and is not that of the tail's checkpoint.
    pub(super) fn with_tree<T>(
        &self,
        nodes: &StoredNodes<'_>,
        size: u64,
        prove: impl FnOnce(&PartialTree<'_>, u64) -> Result<Option<T>, Fatal>,
    ) -> Result<Option<T>, Fatal> {
        let StoredNodes { records, cloud, epoch } = *nodes;
        if self.log_size(cloud, epoch).is_some_and(|held| size <= held) {
            return prove(&PartialTree { nodes, held: size, size, consistency: &[] }, size);
        }

        let tail = self.tail(records, &(cloud.clone(), *epoch))?.filter(|tail| tail.note.body.size == size);
        let Some(Tail { held, consistency, .. }) = tail else { return Ok(None) };

        // A restored cloud closes a log before its tail. Those leaves are void, unless a later epoch adopts them.
        let closed = self.memory.closings.iter().find(|closing| closing.epoch == *epoch).map(|closing| closing.size);
        let end = epochs::adopted(self, records, cloud, epoch)?.map(|head| head.size).or(closed);
        prove(&PartialTree { nodes, held, size, consistency: &consistency }, end.map_or(held, |end| end.min(held)))
    }
}
