//! The changes and agreed proposals that have not been executed. Every command reads those in memory, so from rules 11
//! on their number is bounded, and the ids of further ones are in a table. A cloud votes for and executes both alike,
//! but puts only those in memory into its own blocks.

use super::apply::{Register, Waiting, content, has_peer_rules, has_secrets, has_terms, named_secrets};
use super::change::{self, Change};
use super::driver::votes;
use super::objects::OUTCOMES;
use super::{CHANGES, Kinds, MAX_WAITING, SYSTEM, VALIDATED_SINCE, motion, rules, secret_values};
use crate::base::ids::{EventKey, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::finality::ledger::Tx;
use serde::{Deserialize, Serialize};

/// The most waiting changes in memory.
const IN_MEMORY: usize = 4 * MAX_WAITING as usize;
/// The same while this cloud is far behind, when nearly all of them are in old blocks.
const IN_MEMORY_BEHIND: usize = 256;

const DEFERRED: Table<Deferred> = Table::new(Prefix::DeferredChanges);

#[derive(Serialize, Deserialize)]
struct Deferred(Hash);

impl Record for Deferred {}

const REPLAY: Table<Replay> = Table::new(Prefix::Replay);

/// The row that counts the deferred changes. Its other fields belong to `legacy/replay.rs`, and are 0 from rules 13 on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Replay {
    /// No lower block number is watched.
    pub window_start: u64,
    /// The number of pages of blocks that remain to be executed.
    pub pages: u64,
    /// The number of waiting changes that are not in memory.
    pub deferred: usize,
}

impl Record for Replay {}

impl Replay {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(REPLAY.get(records, &[])?.unwrap_or_default())
    }

    pub fn store(&self, tx: &mut Tx<'_>) {
        REPLAY.put(tx.records, &[], self);
    }
}

impl Register {
    pub(super) fn take_change(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, key: &EventKey) -> Result<(), Fatal> {
        let Some((content, _)) = content(tx, SYSTEM, key, None)? else { return Ok(()) };
        let Ok(change) = Change::read(&content) else { return Ok(()) };
        let Ok(hash) = key.id().parse::<Hash>() else { return Ok(()) };

        if !self.defer(tx, hash)? {
            let secrets = rules::secrets_of(kinds, &change, rules::learnt(tx.records)?);
            self.waiting.insert(hash, Waiting { since: tx.ledger.now(), bytes: content.payload.len() as u32, secrets });
        }

        secret_values::note(tx, kinds, &hash, &change)?;
        self.work.is_due = true;
        Ok(())
    }

    /// Queues a proposal for the next block, if a quorum has agreed to it.
    pub(super) fn take_motion(&mut self, tx: &mut Tx<'_>, id: Hash) -> Result<(), Fatal> {
        let is_agreed = match has_terms(tx.records)? {
            true => votes::has_quorum(tx, &id, &[])?,
            false => motion::is_carried(tx, &id)?,
        };
        if is_agreed { self.take_agreed_motion(tx, id) } else { Ok(()) }
    }

    /// Queues a proposal whose votes the caller has checked, unless it has been executed.
    pub(super) fn take_agreed_motion(&mut self, tx: &mut Tx<'_>, id: Hash) -> Result<(), Fatal> {
        if OUTCOMES.get(tx.records, &id.0)?.is_some() || self.waits(tx.records, &id)? {
            return Ok(());
        }

        if let Some(motion) = motion::held(tx, &id)?
            && !self.defer(tx, id)?
        {
            let bytes = motion.operation.spec.map_or(0, |spec| spec.get().len() as u32);
            self.waiting.insert(id, Waiting { since: tx.ledger.now(), bytes, secrets: Vec::new() });
        }
        Ok(())
    }

    /// Under newer rules, a waiting change may name secrets that this cloud could not parse before.
    pub(super) fn update_named_secrets(&mut self, tx: &Tx<'_>, kinds: &dyn Kinds) -> Result<(), Fatal> {
        if std::mem::take(&mut self.work.knows_more_kinds) {
            let learnt = rules::learnt(tx.records)?;
            for (change, waiting) in &mut self.waiting {
                waiting.secrets = named_secrets(tx, kinds, change, learnt)?;
            }
        }
        Ok(())
    }

    /// The waiting changes that may go into a block. No cloud votes for a block whose secrets it lacks, so since
    /// version 5 of the register rules, a change with a missing secret is left out: it would hold up all other changes.
    pub(super) fn listable(&self, tx: &Tx<'_>) -> Result<Vec<(&Hash, &Waiting)>, Fatal> {
        let learnt = rules::learnt(tx.records)?;
        let lists_all = learnt < VALIDATED_SINCE;
        let mut listable = Vec::with_capacity(self.waiting.len());
        for (change, waiting) in &self.waiting {
            if lists_all || (has_secrets(tx, &waiting.secrets)? && secret_values::are_held(tx, change, learnt)?) {
                listable.push((change, waiting));
            }
        }
        Ok(listable)
    }

    /// Whether a change waits, in memory or in the table.
    pub(super) fn waits(&self, records: &dyn Records, id: &Hash) -> Result<bool, Fatal> {
        Ok(self.is_waiting(id) || self.is_deferred(records, id)?)
    }

    pub(super) fn stop_waiting(&mut self, tx: &mut Tx<'_>, id: &Hash) -> Result<(), Fatal> {
        if self.waiting.remove(id).is_none() && self.is_deferred(tx.records, id)? {
            DEFERRED.remove(tx.records, &id.0);
            self.replay.deferred -= 1;
            self.replay.store(tx);
        }
        Ok(())
    }

    /// Moves changes from the table into memory, as far as they have room.
    pub(super) fn take_deferred(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds) -> Result<(), Fatal> {
        let count = self.room().min(self.replay.deferred);
        if count == 0 || self.replay.pages > 0 {
            return Ok(());
        }

        for Deferred(id) in DEFERRED.all(tx.records, count)? {
            self.stop_waiting(tx, &id)?;
            self.take_change(tx, kinds, &change::key(CHANGES, &id))?;
            self.take_motion(tx, id)?;
        }
        Ok(())
    }

    /// Puts a change into the table if the memory is full. Returns whether it is there.
    fn defer(&mut self, tx: &mut Tx<'_>, id: Hash) -> Result<bool, Fatal> {
        if self.is_deferred(tx.records, &id)? {
            return Ok(true);
        }
        if self.room() > 0 || self.is_waiting(&id) || !has_peer_rules(tx.records)? {
            return Ok(false);
        }

        DEFERRED.put(tx.records, &id.0, &Deferred(id));
        self.replay.deferred += 1;
        self.replay.store(tx);
        Ok(true)
    }

    fn is_deferred(&self, records: &dyn Records, id: &Hash) -> Result<bool, Fatal> {
        Ok(self.replay.deferred > 0 && DEFERRED.get(records, &id.0)?.is_some())
    }

    fn room(&self) -> usize {
        (if self.is_far_behind() { IN_MEMORY_BEHIND } else { IN_MEMORY }).saturating_sub(self.waiting.len())
    }
}
