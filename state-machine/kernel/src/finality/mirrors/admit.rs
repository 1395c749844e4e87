//! What a Raft leader fetches from other clouds, and which chunks it proposes. The node and the search
//! (docs/internals/search.md) both decide by these functions.

use super::LogChunk;
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, EpochId};
use crate::base::records::{Fatal, Records};
use crate::base::transparency::{SignedNote, verify_consistency};
use crate::finality::epochs::Opening;
use crate::finality::ledger::Ledger;
use crate::finality::logs::Log;

/// The result of checking a chunk.
#[derive(Debug)]
pub enum Checked {
    /// The chunk should be proposed, with those of its bodies that are admitted.
    Good(Box<LogChunk>),
    /// The chunk contains nothing new.
    Known,
    UnknownEpoch,
    /// No known signer set signed the chunk's note. The sender may hold one that did, even if the key ids are known.
    UnknownSigners(String),
    /// The chunk's note is validly signed, but contradicts the mirror.
    Contradiction(Box<SignedNote>),
    Bad(String),
}

impl Ledger {
    /// The checks of a chunk that precede that of its signatures. Returns the keys for
    /// [`SignedNote::verify_trusted`].
    pub fn keys_for(&self, chunk: &LogChunk) -> Result<Vec<Opening>, Checked> {
        // A checkpoint authenticates only its own log. Otherwise one cloud's signatures could vouch for another's
        // leaves.
        let origin = &chunk.note.body.origin;
        if origin.fed != self.fed || origin.cloud != chunk.cloud || origin.epoch != chunk.epoch {
            return Err(Checked::Bad("its checkpoint is of another log".into()));
        }

        let opening = self.opening_of(&chunk.epoch).filter(|opening| opening.cloud == chunk.cloud);
        let opening = opening.ok_or(Checked::UnknownEpoch)?;

        // A chunk needs no verification if its checkpoint is held already, and it adds no leaf, body or newer signer
        // set.
        let is_held = |note: &SignedNote| {
            note.body == chunk.note.body
                && self.serial_of(&chunk.note).is_some_and(|serial| serial <= self.serial_of(note).unwrap_or(0))
        };
        let is_known = self.note_in(&chunk.cloud, &chunk.epoch).is_some_and(is_held);
        let end = chunk.first_index.saturating_add(chunk.leaves.len() as u64);
        if is_known && end <= self.log_size(&chunk.cloud, &chunk.epoch).unwrap_or(0) && chunk.bodies.is_empty() {
            return Err(Checked::Known);
        }

        let keys = self.keys_of(&chunk.note);
        Ok(if keys.is_empty() { vec![opening.clone()] } else { keys })
    }

    /// Checks a validly signed chunk, which the cloud `from` sent, against the mirror and that cloud's budget.
    pub fn check_chunk(&self, records: &dyn Records, from: &CloudId, chunk: LogChunk) -> Result<Checked, Fatal> {
        let have = self.log_size(&chunk.cloud, &chunk.epoch).unwrap_or(0);
        let end = chunk.first_index.saturating_add(chunk.leaves.len() as u64);
        let is_tail = end <= have && have < chunk.note.body.size;

        // A signed checkpoint that contradicts the mirror shows a fork. Report it before the budget could discard the
        // chunk.
        if self.is_contradicted_by(records, &chunk.note)? || (is_tail && self.tail_differs(records, &chunk, end)?) {
            return Ok(Checked::Contradiction(Box::new(chunk.note)));
        }

        let is_frozen = self.is_frozen(&chunk.cloud);
        if is_tail && !is_frozen {
            return Ok(Checked::Known);
        }

        // Only a log's own cloud is charged, so that it cannot fill this cloud's disk with invented votes. Relayed
        // leaves have passed the third cloud's budget, and so have audited ones. A chunk may end beyond the budget, but
        // not beyond an audit: each correct cloud's audit would otherwise let the other take one more chunk.
        let budget = self.leaf_budget(&chunk.cloud, &chunk.epoch);
        let is_charged = chunk.cloud == *from && end > have.max(self.most_audited(&chunk.cloud, &chunk.epoch));
        Ok(if is_charged && is_frozen {
            // A convicted cloud's audits still count, and so do the signatures of its clients.
            Checked::Good(Box::new(LogChunk { bodies: chunk.bodies, ..LogChunk::of_note(chunk.note) }))
        } else if is_charged && chunk.first_index.max(have) >= budget {
            Checked::Bad(format!("it has used up its budget of {budget} leaves with votes that no other cloud shares"))
        } else {
            Checked::Good(Box::new(chunk))
        })
    }

    /// Whether a valid note names another root for a size that the mirror has reached.
    pub fn is_contradicted_by(&self, records: &dyn Records, note: &SignedNote) -> Result<bool, Fatal> {
        let cloud = &note.body.origin.cloud;
        let size = note.body.size;
        let Some(head) = self.head(cloud).filter(|head| head.epoch == note.body.origin.epoch && size <= head.size)
        else {
            return Ok(false);
        };

        let root = if size == head.size { Some(head.root) } else { self.root_at(records, cloud, size)? };
        Ok(root.is_some_and(|root| root != note.body.root))
    }

    /// Whether a chunk's proof leads to its checkpoint from other leaves than the first `end` of the mirror.
    fn tail_differs(&self, records: &dyn Records, chunk: &LogChunk, end: u64) -> Result<bool, Fatal> {
        let note = &chunk.note.body;
        let is_current = self.memory.current.get(&chunk.cloud) == Some(&chunk.epoch);
        let root = self.root_at(records, &chunk.cloud, end)?.filter(|_| is_current);
        Ok(root.is_some_and(|root| !verify_consistency(end, note.size, &root, &note.root, &chunk.consistency)))
    }

    /// The epoch of another cloud's log to read from the cloud `via`: its current one. For a relayed log, an incomplete
    /// closed epoch comes first, because the log's own cloud may have lost it, unless `via` has more of the current
    /// one.
    pub fn epoch_to_pull(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        via: &CloudId,
    ) -> Result<Option<EpochId>, Fatal> {
        // A Byzantine cloud can continue from leaves that nobody has. Waiting for those must not end the relaying of
        // its votes.
        let waits_for_current = self.is_behind(cloud, via) && !mutant!(PastBlocksRelaying);
        let past = if cloud == via || waits_for_current { None } else { self.unfinished_past(records, cloud)? };
        Ok(past.or_else(|| self.memory.current.get(cloud).copied().filter(|epoch| !self.is_retired(epoch))))
    }

    /// Whether `third` has audited more of a cloud's log than is mirrored here, so that it should relay that log.
    pub fn is_behind(&self, cloud: &CloudId, third: &CloudId) -> bool {
        let have = self.log(cloud).map_or(0, Log::size);
        // Only audits of the current epoch count. Notes also name closed epochs, whose logs are at first longer than a
        // renewed cloud's.
        let current = self.memory.current.get(cloud);
        let mut audits = self.note(third).into_iter().flat_map(|note| &note.body.audits);
        audits.any(|audit| audit.cloud == *cloud && current.is_none_or(|it| *it == audit.epoch) && audit.size > have)
    }

    /// The size of each log, and how much of it the checkpoints of `cloud` cover here.
    pub fn coverage(&self, cloud: &CloudId, third: &CloudId) -> [(u64, u64); CLOUDS] {
        let pairs = [(&self.me, cloud), (third, cloud), (cloud, &self.me)];
        pairs.map(|(log, by)| (self.log(log).map_or(0, Log::size), self.audited(log, by)))
    }

    /// Whether a checkpoint of `cloud`, which the third cloud has passed on without leaves, is worth proposing.
    pub fn is_news(&self, cloud: &CloudId, note: &SignedNote) -> bool {
        // An earlier checkpoint still matters if the audits of the later one are false.
        let is_known = |known: &SignedNote| {
            known.body == note.body || (known.body.grew_from(&note.body) && !self.has_unverified_audit(cloud))
        };
        self.log_size(cloud, &note.body.origin.epoch) >= Some(note.body.size) && !self.note(cloud).is_some_and(is_known)
    }
}
