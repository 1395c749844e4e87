//! Plans a leader's blocks, from rules 12 on (ordering.md, "Progress").
//!
//! The leader does not know which of its peers is correct, nor what the other has shown to it. So any block with
//! changes may fail: the follower may lack a change, or refuse the time. After such an *attempt* the leader writes a
//! *fallback*, an empty block that claims nothing. The follower can always vote for that, which moves the tip and frees
//! the numbers for a more cautious attempt.

use super::apply::{Register, age, has_seal_rules, own};
use super::link::{Block, Place};
use super::order::Known;
use super::pace::{OVERDUE_MS, position};
use super::turn::{RETRY_MS, Turn, base, held_by_a_peer};
use super::vote::lacks_administrators;
use super::{CHANGES, LINKS, MOTIONS, SECRETS, SYSTEM, accounts, change, link_at};
use crate::base::ids::{CloudId, Hash};
use crate::base::records::Fatal;
use crate::base::time::Millis;
use crate::finality::events::RecordedVote;
use crate::finality::ledger::Tx;

/// The last numbers of the allowed jump, which no ordinary block uses. Each of the two clouds that can lead has one for
/// an attempt, the next for a fallback, and a spare. Those of the first cloud are the higher, because the second can
/// follow it.
pub(super) const RESERVED_NUMBERS: u64 = 2 * NUMBERS_PER_LEADER;
const NUMBERS_PER_LEADER: u64 = 3;

/// After this many failed attempts in a row, each peer has refused changes that it holds, so the cause may be the time.
const FAILURES_BEFORE_OLD_TIME: usize = 3;

impl Register {
    /// Plans the leader's next block. It writes one attempt for each tip, and writes again if that fails or a peer has
    /// voted as high.
    pub(super) fn leaders_turn(
        &self,
        tx: &Tx<'_>,
        known: &[Known],
        tip: Place,
        above: &[&Known],
        changes: &[Hash],
    ) -> Result<Option<Turn>, Fatal> {
        // Progress, "Numbers": the leader writes above all known votes, but no higher than its own reserved numbers. An
        // attempt stops at `last - 1` and a fallback at `last`.
        let me = position(tx);
        let next = self.next_number(tx, tip, above)?;
        let spare = base(tx, tip) + tx.ledger.limits.jump - NUMBERS_PER_LEADER * me as u64;
        let last = spare - 1;

        // Progress, "Fallback" and "Attempt": both start from the parent's sealed height.
        let fallback = Turn {
            from: Millis(self.pace.wrote.0 + RETRY_MS),
            number: next.min(last),
            tip,
            changes: Vec::new(),
            rivals: Vec::new(),
            leader_sealed: Some(link_at(tx.records, &tip)?.map_or(0, |parent| parent.sealed)),
            repeats_time: false,
        };
        let mut attempt = Turn { number: next.min(last - 1), ..self.attempt(tx, known, changes, &fallback)? };

        // This cloud has not voted above the tip yet, so its first block is an attempt.
        let Some(own) = above.iter().rfind(|block| block.votes[me].is_some()) else {
            // The previous block has succeeded, so there is nothing to wait for.
            if above.is_empty() && tip == self.head().place && !attempt.changes.is_empty() {
                attempt.from = self.pace.wrote;
            }
            return Ok(Some(attempt));
        };

        // After a fork, the tip can change to a block with the same number, which frees no number.
        if own.place.number >= last && own.parent != Some(tip) {
            let has_follower = !self.pace.responsive(tx).is_empty();
            return Ok((has_follower && spare > own.place.number).then_some(Turn { number: spare, ..fallback }));
        }

        // A peer that has audited the vote has had the block. Without its vote, another such attempt would fail as
        // well.
        let is_alike = |it: &Block| (it.parent, it.results.height, Some(it.sealed)) == (tip, 0, attempt.leader_sealed);
        let written = link_at(tx.records, &own.place)?.filter(is_alike);
        let has_failed = written.as_ref().is_some_and(|written| !written.changes.is_empty())
            && own.votes[me].is_some_and(|auditors| !auditors.is_empty())
            && self.is_urgent(tx)?;

        // The last block may still succeed, unless it has failed or a peer has voted as high.
        let has_rival = above.iter().any(|block| block.place != own.place && block.place.number >= own.place.number);
        if written.is_some() && !has_rival && !has_failed {
            return Ok(None);
        }

        // The last number is never spent on an attempt, or one far vote and one refusal would stop the register.
        let turn = if has_failed || attempt.number <= own.place.number { fallback } else { attempt };

        // Rule 1: writing is a vote, so the number must be above this cloud's last one.
        Ok(Some(turn).filter(|turn| turn.number > own.place.number))
    }

    /// Whether this cloud's vote would use up a leader's number without moving the tip. With unequal weights, a light
    /// cloud's block could otherwise leave the heavy one no number that its follower can vote on.
    pub(super) fn wastes_a_reserved_number(&self, tx: &Tx<'_>, block: &Known, link: &Block) -> Result<bool, Fatal> {
        let is_reserved = block.place.number + RESERVED_NUMBERS > base(tx, link.parent) + tx.ledger.limits.jump;
        let gives_quorum = tx.ledger.genesis.is_quorum(block.voters().with(position(tx)));
        Ok(is_reserved && !gives_quorum && has_seal_rules(tx.records)?)
    }

    /// Adds changes to the `fallback`. The longer they have waited, the less the block depends on what only this cloud
    /// knows.
    fn attempt(&self, tx: &Tx<'_>, known: &[Known], changes: &[Hash], fallback: &Turn) -> Result<Turn, Fatal> {
        let mut attempt = Turn { changes: changes.to_vec(), rivals: Vec::new(), ..*fallback };

        // A writer's claims, "An old `sealed` or `time`": until a change is urgent, the leader names the sealed height
        // that the administrators need. Otherwise a voter would wait for a better block.
        if !self.is_urgent(tx)? {
            if !changes.is_empty() && lacks_administrators(tx, attempt.leader_sealed.unwrap_or(0), self.sealed)? {
                attempt.leader_sealed = Some(accounts::administrators(tx.records)?.height);
            }
            return Ok(attempt);
        }

        // The third cloud may keep showing the newest changes to this cloud first.
        attempt.changes.retain(|change| self.waiting.get(change).is_some_and(|it| age(tx, it.since) >= OVERDUE_MS));
        attempt.changes = held_by_a_peer(tx, attempt.changes)?;

        // Progress, "After a fallback": each failure makes the next attempt ask less of the follower.
        let failures = failures_before(tx, known, attempt.tip)?;
        if failures >= FAILURES_BEFORE_OLD_TIME {
            // No correct cloud votes for a block whose early date would let an old proposal pass.
            attempt.repeats_time = true;
            attempt.changes = filter(&attempt.changes, |id| Ok(self.old_proposal(tx, id)?.is_none()))?;
        }
        if failures > 0 {
            attempt.changes = self.held_by_next_peer(tx, attempt.tip, attempt.changes)?;
        }
        Ok(attempt)
    }

    /// The changes that one responsive peer holds, or all if neither holds any. The peers take turns with each block,
    /// so every second attempt suits the correct one.
    fn held_by_next_peer(&self, tx: &Tx<'_>, tip: Place, changes: Vec<Hash>) -> Result<Vec<Hash>, Fatal> {
        let mut peers = Vec::from_iter(tx.ledger.genesis.names(self.pace.responsive(tx)));
        if link_at(tx.records, &tip)?.is_some_and(|parent| parent.height % 2 == 1) {
            peers.reverse();
        }

        for peer in peers {
            let held = filter(&changes, |id| self.is_held_by(tx, peer, id))?;
            if !held.is_empty() {
                return Ok(held);
            }
        }
        Ok(changes)
    }

    /// Whether a peer has voted for a proposal, or for a change and all its secrets.
    fn is_held_by(&self, tx: &Tx<'_>, peer: &CloudId, id: &Hash) -> Result<bool, Fatal> {
        // A successor may never learn of a vote on another branch of its predecessor's log.
        let is_its_own = |vote: &RecordedVote| vote.cloud == *peer && !tx.ledger.is_retired(&vote.epoch);
        let has_voted = |tenant: &str, source: &str, id: &Hash| -> Result<bool, Fatal> {
            let tag = tx.ledger.tag(&own(tenant), &change::key(source, id));
            let record = tag.map(|tag| tx.record(&tag)).transpose()?.flatten();
            Ok(record.is_some_and(|record| record.votes.iter().any(is_its_own)))
        };

        for secret in self.waiting.get(id).into_iter().flat_map(|waiting| &waiting.secrets) {
            if !has_voted(SYSTEM, SECRETS, secret)? {
                return Ok(false);
            }
        }
        Ok(has_voted(SYSTEM, CHANGES, id)? || has_voted(LINKS, MOTIONS, id)?)
    }
}

/// How many of the latest blocks up to `tip` are empty, and took the place of an attempt of this cloud.
fn failures_before(tx: &Tx<'_>, known: &[Known], mut tip: Place) -> Result<usize, Fatal> {
    let me = position(tx);
    for failures in 0..FAILURES_BEFORE_OLD_TIME {
        let Some(empty) = link_at(tx.records, &tip)?.filter(|link| link.changes.is_empty()) else {
            return Ok(failures);
        };

        let mut has_failed = false;
        for sibling in known.iter().filter(|block| block.parent == Some(empty.parent) && block.votes[me].is_some()) {
            has_failed |= link_at(tx.records, &sibling.place)?.is_some_and(|link| !link.changes.is_empty());
        }
        if !has_failed {
            return Ok(failures);
        }
        tip = empty.parent;
    }
    Ok(FAILURES_BEFORE_OLD_TIME)
}

fn filter(ids: &[Hash], keeps: impl Fn(&Hash) -> Result<bool, Fatal>) -> Result<Vec<Hash>, Fatal> {
    ids.iter().filter_map(|id| keeps(id).map(|keeps| keeps.then_some(*id)).transpose()).collect()
}
