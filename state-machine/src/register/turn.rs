//! Decides which cloud writes the next link, and its content. The writer of the last link continues at once. The others wait for
//! staggered delays, so two rarely write at the same time. This affects only progress, with one exception: a
//! renewed cloud writes nothing until it has its history back.

use super::apply::{Register, Waiting, has_secrets};
use super::link::{Link, Place};
use super::objects::{LINKS, key_of_link};
use super::order::{Known, tip};
use super::{Kinds, MAX_CHANGES, MAX_JUMP, MAX_LINK_BYTES, VALIDATED_SINCE, accounts, rules, values};
use crate::base::genesis::CLOUDS;
use crate::base::ids::Hash;
use crate::base::records::Broken;
use crate::base::rules::{BRANCH_RESULTS_SINCE, FAR_VOTES_SINCE, RESTORED_SINCE};
use crate::base::time::{Millis, WallMillis};
use crate::finality::ledger::Tx;
use std::collections::BTreeSet;

/// How long a change waits for the cloud whose turn it is to write a block, before the next cloud writes one.
const TURN_MS: u64 = 500;
/// The maximum number of consecutive blocks that a cloud writes while none of them gets a quorum of votes. A
/// partitioned cloud would otherwise write forever.
const MAX_IN_A_ROW: u32 = 4;
/// Caps the exponential backoff after clouds wrote competing blocks at the same time: at 4 s for the cloud whose turn
/// to write comes first, and 12 s for the one whose turn comes last.
const MAX_DOUBLINGS: u32 = 3;

/// The next block that this cloud would write.
pub(super) struct Turn {
    /// The time, by the Raft log's clock, from which this cloud may write the block.
    pub from: Millis,
    pub number: u64,
    tip: Place,
    changes: Vec<Hash>,
    /// The other blocks that extend the tip.
    rivals: Vec<Place>,
}

/// Ignores the blocks by which one other cloud is far ahead, once half of the numbers allowed above `base` are used. A
/// single vote on the last of them would otherwise leave none to write. A quorum does not need that cloud.
fn drop_far_votes(above: &mut Vec<&Known>, base: u64, me: usize) {
    let highest = |cloud: usize| above.iter().rfind(|it| it.votes[cloud].is_some()).map_or(base, |it| it.place.number);
    if above.last().is_some_and(|link| link.place.number > base + MAX_JUMP / 2) {
        let lower_peer = (0..CLOUDS).filter(|cloud| *cloud != me).map(highest).min().unwrap_or(base);
        let limit = lower_peer.max(highest(me)).max(base) + u64::from(MAX_IN_A_ROW);
        above.retain(|link| link.place.number <= limit);
    }
}

impl Register {
    /// Plans this cloud's next block. Returns `None` if there is nothing to write, or this cloud may not write now.
    pub(super) fn turn(&self, tx: &Tx<'_>, known: &[Known]) -> Result<Option<Turn>, Broken> {
        if self.waiting.is_empty() || !tx.ledger.may_vote() {
            return Ok(None);
        }
        let genesis = &tx.ledger.genesis;
        let tip = tip(genesis, known, self.head().place);
        let Some(listed) = self.listed_up_to(tx, tip)? else { return Ok(None) };
        let (changes, oldest) = self.left_out(tx, &listed)?;
        // All waiting changes may already be in blocks that are not in force, because a voter also voted for a higher,
        // competing block. An empty child block brings those blocks into force.
        let since = match oldest {
            Some(oldest) => oldest,
            None if tip != self.head().place => Millis(self.moved.0 + TURN_MS),
            None => return Ok(None),
        };
        let me = genesis.position(&tx.ledger.me).unwrap_or(0);
        let last = self.writer(tx, tip)?.unwrap_or(0);
        let mut rank = ((me + genesis.voters.len() - last) % genesis.voters.len()) as u64;
        // A renewed cloud has forgotten its votes. Link numbers restart above all earlier ones after each renewal, so
        // that the cloud cannot vote twice on one number (ordering.md, rule 1).
        let base = tip.number.max(tx.ledger.cloud().renewals_floor());
        let mut above: Vec<&Known> = known.iter().filter(|link| link.place.number > tip.number).collect();
        if rules::learnt(tx.records)? >= FAR_VOTES_SINCE {
            drop_far_votes(&mut above, base, me);
        }
        let numbers = above.iter().map(|link| link.place.number).collect::<BTreeSet<_>>().len() as u32;
        let mut in_a_row = 0;
        for link in above.iter().rev() {
            if self.writer(tx, link.place)? != Some(me) {
                break;
            }
            in_a_row += 1;
        }
        if in_a_row >= MAX_IN_A_ROW {
            return Ok(None);
        }
        // This cloud's last block has no quorum, perhaps because the other clouds do not know its version of the
        // register rules. They get the next turn to write a block, so that they can use a version that they know.
        if in_a_row > 0 && self.raises_rules(tx, tip)? {
            rank = genesis.voters.len() as u64;
        }
        if self.would_refuse_administrators(tx)? {
            rank += genesis.voters.len() as u64;
        }
        let from = match above.is_empty() {
            true => since.0 + TURN_MS * rank,
            // A block above the highest one with a quorum is still collecting votes, or two clouds wrote competing
            // blocks and neither has a quorum. The delay before this cloud writes a block doubles with each attempt, so
            // collisions end once the delay exceeds the network latency.
            false => since.max(self.moved).0 + ((TURN_MS * (rank + 1)) << numbers.min(MAX_DOUBLINGS)),
        };
        // A renewed cloud that has not recovered its history may have forgotten that a block is in force. Its own block
        // would compete with the forgotten one, and break rule 2 of ordering.md.
        let may_have_forgotten = rules::learnt(tx.records)? >= RESTORED_SINCE
            && tx.ledger.lacks_history(tx.records)?
            && !mutant!(LinkWrittenWithoutHistory);
        let from = if may_have_forgotten { from.max(tx.ledger.now().0 + TURN_MS) } else { from };
        let highest = above.last().map_or(tip.number, |link| link.place.number);
        let next = highest.max(base) + 1;
        // A successor cannot vote on a number that its predecessor voted on, so such numbers are skipped. Half of the
        // allowed jump stays free for collisions.
        let mut number = next;
        for candidate in next..=base + MAX_JUMP / 2 {
            if self.retired_voters(tx, candidate)?.is_empty() {
                number = candidate;
                break;
            }
        }
        let is_allowed = number <= base + MAX_JUMP && self.is_open_to_me(tx, number)?;
        let rivals = above.iter().filter(|link| link.parent == Some(tip)).map(|link| link.place).collect();
        Ok(is_allowed.then_some(Turn { from: Millis(from), number, tip, changes, rivals }))
    }

    /// The lowest height whose results the competing children of the tip name. Their writers may be unable to execute
    /// further, and cannot vote for later results (ordering.md, "Byzantine and renewed clouds").
    fn lowest_results(&self, tx: &Tx<'_>, rivals: &[Place]) -> Result<u64, Broken> {
        let mut lowest = u64::MAX;
        if rules::learnt(tx.records)? >= BRANCH_RESULTS_SINCE {
            for rival in rivals {
                let written = LINKS.get(tx.records, &key_of_link(rival))?;
                lowest = written.map_or(lowest, |it| it.link.results.height.min(lowest));
            }
        }
        Ok(lowest)
    }

    /// Whether this cloud was renewed, and does not know yet that the block which named the administrators is sealed. A
    /// block written by this cloud would then treat the administrators as not yet effective and refuse their changes,
    /// so the other clouds write first.
    fn would_refuse_administrators(&self, tx: &Tx<'_>) -> Result<bool, Broken> {
        let is_renewed = tx.ledger.opening(&tx.ledger.me).is_some_and(|opening| opening.number > 0);
        Ok(is_renewed
            && rules::learnt(tx.records)? >= RESTORED_SINCE
            && self.sealed < accounts::administrators(tx.records)?.height.max(1))
    }

    /// Whether this cloud's next block would name a higher version of the register rules than its parent, whatever
    /// changes it lists.
    fn raises_rules(&self, tx: &Tx<'_>, tip: Place) -> Result<bool, Broken> {
        let before = LINKS.get(tx.records, &key_of_link(&tip))?.map_or(0, |written| written.link.rules);
        let learnt = rules::learnt(tx.records)?;
        Ok(learnt >= VALIDATED_SINCE && before < learnt)
    }

    /// The waiting changes that may go into a block. No cloud votes for a block whose secrets it lacks, so since
    /// version 5 of the register rules, a change with a missing secret is left out: it would hold up all other changes.
    pub(super) fn listable(&self, tx: &Tx<'_>) -> Result<Vec<(&Hash, &Waiting)>, Broken> {
        let learnt = rules::learnt(tx.records)?;
        let lists_all = learnt < VALIDATED_SINCE;
        let mut listable = Vec::with_capacity(self.waiting.len());
        for (change, waiting) in &self.waiting {
            if lists_all || (has_secrets(tx, &waiting.secrets)? && values::are_held(tx, change, learnt)?) {
                listable.push((change, waiting));
            }
        }
        Ok(listable)
    }

    /// The waiting changes to put into the next block, oldest first, and the arrival time of the oldest. Skips those in
    /// `listed`, which the block's ancestors already contain.
    fn left_out(&self, tx: &Tx<'_>, listed: &BTreeSet<Hash>) -> Result<(Vec<Hash>, Option<Millis>), Broken> {
        let mut left = self.listable(tx)?;
        left.retain(|(change, _)| !listed.contains(*change));
        left.sort_unstable_by_key(|(change, waiting)| (waiting.since, **change));
        let mut bytes = 0;
        let fits = |(_, waiting): &&(&Hash, &Waiting)| {
            let is_first = bytes == 0;
            bytes += waiting.bytes as usize;
            is_first || bytes <= MAX_LINK_BYTES
        };
        let changes = left.iter().take_while(fits).take(MAX_CHANGES).map(|(change, _)| **change).collect();
        Ok((changes, left.first().map(|(_, waiting)| waiting.since)))
    }

    pub(super) fn next_link(
        &self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        turn: &Turn,
        at: WallMillis,
    ) -> Result<Link, Broken> {
        let parent = LINKS.get(tx.records, &key_of_link(&turn.tip))?.map(|written| written.link);
        let rules = rules::needed(tx, kinds, parent.as_ref().map_or(0, |parent| parent.rules), &turn.changes)?;
        let (height, time) = parent.map_or((0, WallMillis(0)), |parent| (parent.height, parent.time));
        let mut results = self.results_on_branch(tx, turn.tip)?;
        let lowest = self.lowest_results(tx, &turn.rivals)?;
        if results.height > lowest {
            let mut executed = self.recent.iter().map(|head| head.results);
            results = executed.find(|it| it.height == lowest).unwrap_or_default();
        }
        Ok(Link {
            changes: turn.changes.clone(),
            height: height + 1,
            parent: turn.tip,
            results,
            rules,
            sealed: self.sealed,
            time: at.max(time),
        })
    }

    /// The changes in the block `place` and in its ancestors after the last executed block. Returns `None` if one of
    /// those blocks is missing.
    pub(super) fn listed_up_to(&self, tx: &Tx<'_>, mut place: Place) -> Result<Option<BTreeSet<Hash>>, Broken> {
        let mut listed = BTreeSet::new();
        while place.number > self.head().place.number {
            let Some(written) = LINKS.get(tx.records, &key_of_link(&place))? else { return Ok(None) };
            listed.extend(written.link.changes);
            place = written.link.parent;
        }
        Ok(Some(listed))
    }

    /// The index in the genesis of the cloud that wrote a block.
    fn writer(&self, tx: &Tx<'_>, place: Place) -> Result<Option<usize>, Broken> {
        let written = LINKS.get(tx.records, &key_of_link(&place))?;
        Ok(written.and_then(|written| tx.ledger.genesis.position(&written.by)))
    }
}
