//! The order that `after` gives. A message is an **effect** of the messages that it names there, its **causes**.
//!
//! Only an acknowledgement releases an effect. It waits while a cause is a dead letter, so that one redrive delivers both. If a cause
//! ends in any other way, the effect becomes a dead letter.

use super::index::{Held, Stage};
use super::message::Key;
use super::work::Work;
use crate::base::records::Fatal;

impl Work<'_, '_> {
    /// Whether a cause in this stage no longer holds up its effects.
    pub(super) fn releases_effects(&self, stage: Stage) -> bool {
        if self.has_rules_13 { matches!(stage, Stage::Elsewhere | Stage::Acknowledged) } else { stage.is_done() }
    }

    pub(super) fn is_cause_done(&self, cause: Key) -> Result<bool, Fatal> {
        if let Some(held) = self.line.find(cause) {
            return Ok(self.releases_effects(held.stage));
        }
        let Some(ended) = self.name.ended(self.tx.records, cause)? else {
            return Ok(mutant!(QueueUnknownCausesAreDone));
        };

        // This target may have delivered it before it ended for another.
        let was_delivered = ended.stage != Stage::TimeoutExceeded && ended.reached.contains(self.me);
        Ok(self.releases_effects(ended.stage) || was_delivered)
    }

    /// Releases the messages that wait for `cause`. A released message may be done at once and release others, in a chain as
    /// long as the queue. So a nested call only adds to the work list, which the outermost call processes depth first.
    pub(super) fn unblock_dependents(&mut self, cause: Key) {
        let effects = self.line.effects_of(cause).into_iter().rev().map(|seq| (cause, seq));
        if let Some(list) = self.unblocking.as_mut().filter(|_| !mutant!(CopiesRecurse)) {
            return list.extend(effects);
        }
        let outer = self.unblocking.replace(effects.collect());
        while let Some((cause, seq)) = self.unblocking.as_mut().and_then(Vec::pop) {
            let mut held = self.line.remove(seq);
            held.after.retain(|key| *key != cause);
            if held.stage == Stage::Waiting && held.after.is_empty() { self.place(held) } else { self.keep(held) }
        }
        self.unblocking = outer;
    }

    /// Makes the timer of a waiting message due, because a cause has failed. The cloud that delivers it then finds it stuck.
    pub(super) fn end_wait(&mut self, seq: u64) {
        if self.line.at(Stage::Waiting).contains(&seq) {
            let mut held = self.line.remove(seq);
            held.until = Some(self.now);
            self.keep(held);
        }
    }

    /// The same for a new message, whose cause may have failed before it came.
    pub(super) fn end_wait_if_hopeless(&mut self, key: Key) -> Result<(), Fatal> {
        let Some(held) = self.line.find(key).filter(|_| self.has_rules_13) else { return Ok(()) };
        for cause in held.after.iter().filter(|cause| self.line.find(**cause).is_none()) {
            if self.name.ended(self.tx.records, *cause)?.is_some() {
                self.end_wait(held.seq);
                break;
            }
        }
        Ok(())
    }

    /// Makes dead letters of the effects of one that this target is about to purge. Its stage will not differ from an acknowledged one's.
    pub(super) fn fail_effects_at_target(&mut self, seq: u64) -> Result<(), Fatal> {
        let cause = &self.line.held[&seq];
        if !self.has_rules_13 || cause.targets.is_empty() {
            return Ok(());
        }

        for effect in self.line.effects_of(cause.key) {
            if self.line.at(Stage::Waiting).contains(&effect) {
                let held = self.line.remove(effect);
                self.dead_letter(held)?;
            }
        }
        Ok(())
    }

    /// Whether a message that waits for others (its `after`) should become a dead letter: one of them is missing or has failed, or is
    /// a later message that is itself blocked, as happens in every cycle. A message that only waits behind others is
    /// not stuck, so that a period without consumers does not break the queue's order.
    pub(super) fn is_stuck(&self, held: &Held) -> bool {
        let moves = |cause: &Held| {
            let is_held_up =
                matches!(cause.stage, Stage::Waiting | Stage::Ready) && !self.line.next.contains(&cause.seq);
            cause.seq < held.seq || !is_held_up
        };
        self.declared.is_some_and(|it| it.delivers_at(self.tx.ledger.me()))
            && (self.has_merged || !held.follows_stamps())
            && !held.after.iter().all(|cause| self.line.find(*cause).is_some_and(moves))
    }
}
