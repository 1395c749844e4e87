//! Keeps a writer from having an old proposal executed, by a block with an early date or older rules.

use super::apply::{Register, has_seal_rules};
use super::link::Block;
use super::motion::{self, Motion};
use super::objects::OUTCOMES;
use super::proposal_age::{MAX_AGE_MS, is_refused};
use super::vote::MAX_BEHIND_MS;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::FINAL_SEALS_SINCE;
use crate::base::time::WallMillis;
use crate::finality::ledger::Tx;

impl Register {
    /// Whether a block's early date or older rules would let it execute a proposal that is too old by this cloud's
    /// clock. Without a recent reading of the clock, any proposal may be. The next tick brings one.
    pub(super) fn passes_an_old_proposal(&self, tx: &Tx<'_>, link: &Block) -> Result<bool, Fatal> {
        let has_clock = self.pace.has_clock(tx);
        let checks_itself = has_clock && !self.is_backdated(tx, link) && link.rules >= FINAL_SEALS_SINCE;
        if checks_itself || !has_seal_rules(tx.records)? {
            return Ok(false);
        }

        for id in &link.changes {
            let doubtful = if has_clock { self.old_proposal(tx, id)? } else { motion::held(tx, id)? };
            if doubtful.is_some_and(|motion| !is_refused(&motion, link.time, link.rules)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a block above the last executed one may wait for a reading of the clock.
    pub(super) fn awaits_clock(&self, tx: &Tx<'_>) -> Result<bool, Fatal> {
        let has_next = self.index.has_block_above(self.head().place.number);
        Ok(has_next && !self.pace.has_clock(tx) && has_seal_rules(tx.records)?)
    }

    /// The proposal with this id, if it has not been executed, and no block that is not backdated would execute it.
    pub(super) fn old_proposal(&self, tx: &Tx<'_>, id: &Hash) -> Result<Option<Motion>, Fatal> {
        let now = self.pace.wall(tx);
        let held = motion::held(tx, id)?;
        let Some(now) = now else { return Ok(None) };
        let Some(motion) = held else { return Ok(None) };

        let earliest_block = WallMillis(now.0.saturating_sub(MAX_BEHIND_MS));
        if !is_refused(&motion, earliest_block, FINAL_SEALS_SINCE) || OUTCOMES.get(tx.records, &id.0)?.is_some() {
            return Ok(None);
        }

        // This cloud answers a peer whose clock is far behind under that peer's date.
        let is_recent_answer = motion::written_ago(tx, &motion)?.is_some_and(|ms| ms <= MAX_AGE_MS);
        Ok((!is_recent_answer).then_some(motion))
    }
}
