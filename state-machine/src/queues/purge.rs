//! Purges. A purged message ends, and its tombstone removes it from the other clouds.
//!
//! In a queue with targets, only a target itself knows its dead letters, and a purge must not remove them. The target stores the
//! tombstone and also keeps the message, which is then **local**: it has ended for the other clouds, and no copy changes that.

use super::index::{Held, Stage};
use super::message::QueueName;
use super::request::{Done, Options};
use super::store::Queues;
use super::tables::{ENDED, Ended};
use super::work::Work;
use super::{MAX_BATCH, Step};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::LOCAL_DEAD_LETTERS_SINCE;
use std::collections::BTreeSet;

impl Held {
    /// Whether this message is or was a dead letter here, and has ended for the other clouds.
    pub(super) fn is_local(&self, records: &dyn Records, queue: &QueueName) -> Result<bool, Fatal> {
        Ok(self.turns > 0 && !self.targets.is_empty() && queue.ended(records, self.key)?.is_some())
    }
}

impl Queues {
    /// The steps that purge the redriven messages that only this cloud holds. Another cloud's tombstones leave them.
    pub fn purge_redriven(&self, records: &dyn Records, queue: &QueueName) -> Result<Vec<Step>, Fatal> {
        let held = self.lines.get(queue).into_iter().flat_map(|line| line.held.values());
        let mut seqs = Vec::new();
        for held in held.filter(|held| !held.is_dead()) {
            seqs.extend(held.is_local(records, queue)?.then_some(held.seq));
        }
        Ok(seqs.chunks(MAX_BATCH).map(|seqs| Step::Purge { queue: queue.clone(), seqs: seqs.to_vec() }).collect())
    }
}

impl Work<'_, '_> {
    /// Purges one batch of dead letters. In a queue with targets, that concerns only this cloud.
    pub(super) fn purge_dead(&mut self, options: &Options) -> Result<Done, Fatal> {
        let (batch, done) = self.purged(&[self.line.at(Stage::Dead)], options);
        for seq in batch {
            self.fail_effects_at_target(seq)?;
            self.finish(seq, Stage::Purged);
        }
        Ok(done)
    }

    /// The next batch of a purge, and its result. Until the last batch, `left` includes the messages that will be spared.
    fn purged(&self, sets: &[&BTreeSet<u64>], options: &Options) -> (Vec<u64>, Done) {
        let is_meant = |seq: &u64| options.upto.is_none_or(|upto| self.line.held[seq].stamps.placed <= upto);
        let mut meant = sets.iter().copied().flatten().copied().filter(is_meant);
        let batch = Vec::from_iter(meant.by_ref().take(if options.dry_run { 0 } else { MAX_BATCH }));
        let left = meant.next().map_or(0, |_| sets.iter().map(|set| set.len()).sum::<usize>() - batch.len());
        let done = Done::Moved { count: batch.len() as u64, left: left as u64 };
        (batch, done)
    }

    /// Purges one batch of the messages that any cloud may still deliver. Messages that wait for others go first, because
    /// purging those others would make them dead letters.
    pub(super) fn purge(&mut self, options: &Options) -> Result<Done, Fatal> {
        let stages = [Stage::Waiting, Stage::Delayed, Stage::Ready, Stage::InFlight, Stage::Elsewhere];
        let mut sets = Vec::from(stages.map(|stage| self.line.at(stage)));
        sets.extend(self.keeps_dead_letters()?.then_some(&self.line.dead_with_other_targets));
        let (batch, done) = self.purged(&sets, options);
        for &seq in &batch {
            let held = self.line.remove(seq);
            if held.stage == Stage::Dead {
                let ended = held.tombstone(Stage::Purged);
                self.make_local(held, &ended);
            } else {
                self.end(&held, Stage::Purged);
            }
        }
        Ok(done)
    }

    /// Applies [`Step::Purge`].
    pub(super) fn purge_listed(&mut self, seqs: &[u64]) -> Done {
        let mut count = 0;
        for seq in seqs {
            if self.line.held.get(seq).is_some_and(|held| !held.is_dead()) {
                let held = self.line.remove(*seq);
                self.end(&held, Stage::Purged);
                count += 1;
            }
        }
        Done::Moved { count, left: 0 }
    }

    /// Keeps a message despite another cloud's tombstone if it is or was this target's dead letter. Returns whether it did.
    pub(super) fn keep_despite(&mut self, seq: u64, ended: &Ended) -> Result<bool, Fatal> {
        let held = &self.line.held[&seq];
        if held.is_local(self.tx.records, self.name)? {
            return Ok(true);
        }
        // A redrive may be later than the purge, if this cloud was cut off. The tombstone need not say `Purged`, because its sender
        // may have acknowledged a local message since.
        let is_kept = held.turns > 0
            && !held.targets.is_empty()
            && ended.stage != Stage::Expired
            && !ended.reached.contains(self.me)
            && self.keeps_dead_letters()?;
        if is_kept {
            let held = self.line.remove(seq);
            self.make_local(held, ended);
        }
        Ok(is_kept)
    }

    fn make_local(&mut self, mut held: Box<Held>, ended: &Ended) {
        held.done = held.done.union(ended.reached);
        held.targets = held.done.with(self.me);
        ENDED.put(self.tx.records, &self.name.row(&held.key.0.to_be_bytes()), ended);
        self.news.push(held.key);
        self.keep(held);
    }

    fn keeps_dead_letters(&self) -> Result<bool, Fatal> {
        Ok(learnt(self.tx.records)? >= LOCAL_DEAD_LETTERS_SINCE)
    }
}
