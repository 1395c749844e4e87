//! Finds the blocks in force among those that were ordered as events, and checks the results that they name.

use super::apply::{Register, has_peer_rules};
use super::link::{Block, Place, Results};
use super::objects::{LINKS, key_of_link};
use super::{Changed, Fact, Kinds, order, rules};
use crate::base::records::Fatal;
use crate::base::rules::BRANCH_RESULTS_SINCE;
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;

impl Register {
    /// Executes the blocks that have come into force (rule 3). Returns whether the last executed block or
    /// the highest sealed block changed, which may let this cloud vote for more blocks.
    pub(super) fn execute_in_force(
        &mut self,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<bool, Fatal> {
        let (best, sealed) = self.in_force(tx)?;
        let before = (self.head(), self.sealed);
        self.work.is_behind = false;

        // Rule 3: only a block in force is executed. After a fork, every honest cloud chooses the same one: the higher
        // number, then the smaller hash.
        if let Some(best) = best.filter(|best| order::goes_before(*best, self.head().place)) {
            match self.is_far_behind() {
                true => self.replay.push_page(tx, best),
                false => self.move_window_to(tx, best, kinds, facts, changed)?,
            }
        }

        // Sealing takes effect only for a block that this cloud has executed.
        if let Some(sealed) = sealed.and_then(|sealed| self.recent.iter().find(|head| head.place == sealed)).copied() {
            self.seal(tx, sealed.results.height);
        }

        if self.head() != before.0 {
            self.index.forget_below(self.first());
        }

        Ok(before != (self.head(), self.sealed))
    }

    /// The highest block in force and the highest sealed block, by the votes that this cloud knows now.
    pub(super) fn in_force(&self, tx: &Tx<'_>) -> Result<(Option<Place>, Option<Place>), Fatal> {
        let genesis = &tx.ledger.genesis;
        let locks_all = |place| self.index.has_older_rules(place);
        Ok(order::in_force_with_locks(genesis, &self.known(tx)?, genesis.set(&tx.ledger.memory.flagged), &locks_all))
    }

    /// Makes `best` the last executed block, and adjusts the window and the budgets to that.
    pub(super) fn move_window_to(
        &mut self,
        tx: &mut Tx<'_>,
        best: Place,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<(), Fatal> {
        (self.work.has_rolled_back, self.work.has_executed) = (false, false);
        self.go_to(tx, best, kinds, facts, changed)?;

        // After a rollback, the window begins at a lower number.
        if self.work.has_rolled_back && has_peer_rules(tx.records)? {
            self.index.clear_window();
        }
        if self.work.has_executed {
            self.pace.refill();
        }
        Ok(())
    }

    /// The hash of the execution results up to the highest block that this cloud has executed among `place` and its
    /// ancestors, or the empty hash if that block is too old. After a fork, the last executed block may be on another
    /// branch than `place`.
    pub(super) fn results_on_branch(&self, tx: &Tx<'_>, mut place: Place) -> Result<Results, Fatal> {
        if rules::learnt(tx.records)? < BRANCH_RESULTS_SINCE {
            return Ok(self.head().results);
        }

        while self.recent.front().is_some_and(|oldest| place.number >= oldest.place.number) {
            if let Some(executed) = self.recent.iter().rev().find(|executed| executed.place == place) {
                return Ok(executed.results);
            }
            if place.number < self.replay.window_start {
                break;
            }
            let Some(written) = LINKS.get(tx.records, &key_of_link(&place))? else { break };
            place = written.link.parent;
        }

        Ok(Results::default())
    }

    /// Whether the hash of execution results in a block is empty, or is that of an ancestor of the block for which this
    /// cloud still has the hash (PROTOCOL.md section 18). A hash from another branch, or a false one, would stop every
    /// cloud that executes the block.
    pub(super) fn names_an_ancestor(&self, tx: &Tx<'_>, link: &Block) -> Result<bool, Fatal> {
        if link.results.height == 0 || rules::learnt(tx.records)? < BRANCH_RESULTS_SINCE {
            return Ok(true);
        }
        Ok(link.results.height <= self.results_on_branch(tx, link.parent)?.height
            && self.recent.iter().any(|executed| executed.results == link.results))
    }
}
