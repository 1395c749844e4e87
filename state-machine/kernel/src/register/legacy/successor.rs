//! Decides on which block numbers a successor votes (ordering.md, "Replaced clouds").

use super::apply::{Register, has_seal_rules};
use super::order::Known;
use super::pace::position;
use crate::base::ids::CloudId;
use crate::base::learnt::{LEARNT, Learnt};
use crate::base::records::Fatal;
use crate::base::rules::FINAL_SEALS_SINCE;
use crate::finality::events::RecordedVote;
use crate::finality::ledger::Tx;

/// The key of a successor's row which says that both its peers have rules 12.
const PEERS: &[u8] = b"peers";

impl Register {
    /// Whether this cloud may vote on this block number at all. A successor votes only in its own range of numbers.
    pub(super) fn is_open_to_me(&self, tx: &Tx<'_>, number: u64) -> Result<bool, Fatal> {
        Ok(number >= tx.ledger.first_block_number()
            && (!self.retired_voters(tx, number)?.contains(&tx.ledger.me) || ignores_predecessor(tx)?))
    }

    /// The replaced clouds that voted on this block number.
    pub(super) fn retired_voters(&self, tx: &Tx<'_>, number: u64) -> Result<Vec<CloudId>, Fatal> {
        let tag = self.index.heard.get(&number).filter(|_| tx.ledger.has_retired());
        let votes = tag.map(|tag| tx.record(tag)).transpose()?.flatten().into_iter().flat_map(|record| record.votes);
        let is_retired = |vote: &RecordedVote| tx.ledger.is_retired(&vote.epoch);
        Ok(votes.filter(is_retired).map(|vote| vote.cloud).collect())
    }

    /// At a successor, records that both peers have rules 12, once they have voted for a block that names those rules.
    pub(super) fn note_rules_of_peers(&self, tx: &mut Tx<'_>, known: &[Known]) -> Result<(), Fatal> {
        if tx.ledger.first_block_number() == 0 || !has_seal_rules(tx.records)? || ignores_predecessor(tx)? {
            return Ok(());
        }

        // A cloud votes only for rules that it has learnt, so its vote is the proof. A convicted peer need not give
        // one.
        let genesis = &tx.ledger.genesis;
        let not_needed = genesis.set(&tx.ledger.memory.flagged).with(position(tx));
        let is_proof = |block: &Known| {
            self.index.rules_of(block.place) >= Some(FINAL_SEALS_SINCE)
                && block.voters().union(not_needed).holds_all(genesis.everybody())
        };
        if known.iter().any(is_proof) {
            LEARNT.put(tx.records, PEERS, &Learnt(FINAL_SEALS_SINCE));
        }
        Ok(())
    }

    /// At the switch, lets a successor watch the numbers above its last executed block again. Older rules took its
    /// predecessor's votes for its own, and so moved its window beyond the register.
    pub(super) fn reset_window(&mut self, tx: &mut Tx<'_>) {
        if tx.ledger.first_block_number() > 0 && self.is_far_behind() && !self.replay.is_running() {
            self.replay.window_start = 0;
            self.replay.store(tx);
            self.index.clear_window();
        }
    }
}

/// Whether this cloud votes on the numbers that its predecessor voted on ahead of time. A peer with older rules would
/// convict it for that.
fn ignores_predecessor(tx: &Tx<'_>) -> Result<bool, Fatal> {
    let peers_have_rules =
        tx.ledger.genesis.first_rules() >= Some(FINAL_SEALS_SINCE) || LEARNT.get(tx.records, PEERS)?.is_some();
    Ok(peers_have_rules && has_seal_rules(tx.records)?)
}
