//! Ends the old protocol, and gives the new one its first lock (ordering.md, rule 11).

use super::apply::{Register, own};
use super::link::{self, Place};
use super::pace::position;
use super::{LINKS, order};
use crate::base::records::Fatal;
use crate::base::time::Millis;
use crate::finality::ledger::Tx;

impl Register {
    pub(super) fn hand_over(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        if self.is_unused() {
            return Ok(());
        }

        // A restarted replica has yet to build its window.
        if self.moved > Millis(0) {
            self.follow_votes(tx)?;
        }

        // A cloud that does not know its own votes learns its lock from both peers.
        let must_recover = self.is_far_behind() || self.may_have_lost_blocks(tx)?;
        let lock = if must_recover { self.head().place } else { self.highest_own_block(tx)? };

        while self.replay.is_running() {
            self.replay.pop_page(tx);
        }
        self.replay.window_start = 0;
        self.replay.store(tx);
        (self.index, self.pace) = Default::default();

        self.take_over(tx, lock, must_recover);
        Ok(())
    }

    /// The highest block that this cloud has executed, or has voted for and knows a quorum for. Two clouds voted for
    /// each block in force and knew both votes, so any two clouds include one that is locked on it.
    fn highest_own_block(&self, tx: &Tx<'_>) -> Result<Place, Fatal> {
        let mut known = self.counted(tx)?;
        known.retain(|block| block.votes[position(tx)].is_some() && block.parent.is_some());
        Ok(order::tip(&tx.ledger.genesis, &known, self.head().place))
    }

    /// Whether this cloud may have executed more blocks before it was renewed than it has now.
    fn may_have_lost_blocks(&self, tx: &Tx<'_>) -> Result<bool, Fatal> {
        let ledger = &*tx.ledger;
        if !ledger.may_vote() {
            return Ok(true);
        }

        // A cloud that was never renewed has forgotten nothing. A block of the latest range is higher than any that it
        // executed before a renewal.
        let head = self.head().place.number;
        let floor = ledger.cloud().renewals_floor();
        if head >= floor || ledger.opening(&ledger.me).is_none_or(|opening| opening.number == 0) {
            return Ok(false);
        }

        // Without the votes from before its renewal, this cloud cannot tell what was in force.
        if ledger.lacks_history(tx.records)? {
            return Ok(true);
        }

        // The votes from before the renewal are back. If a later block was in force, a child of the head has a quorum
        // among them.
        let bases = ((head >> 32)..(floor >> 32)).map(|renewals| head.max(renewals << 32));
        for number in bases.flat_map(|base| base + 1..=base + ledger.limits.jump) {
            let Some(tag) = ledger.tag(&own(LINKS), &link::key(number)) else { return Ok(true) };
            let Some(record) = tx.record(&tag)? else { continue };
            for first in &record.votes {
                let alike = record.votes.iter().filter(|it| it.vote.content == first.vote.content);
                if ledger.genesis.is_quorum(ledger.genesis.set(alike.map(|it| &it.cloud))) {
                    return Ok(true);
                }
            }
        }

        Ok(false)
    }
}
