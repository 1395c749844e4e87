//! Decides which cloud writes the next block, and its content. The writer of the last block continues at once. The
//! others wait for staggered delays, so two rarely write at the same time. This affects only progress, with one
//! exception: a renewed cloud writes nothing until it has its history back. While a change is overdue, a leader writes
//! instead (`pace.rs`, `leader.rs`).

use super::apply::{Register, Waiting, age, has_peer_rules, has_seal_rules, own};
use super::link::{Block, Place, Results};
use super::objects::{LINKS, key_of_link};
use super::order::{Known, passed_over, tip};
use super::pace::{OVERDUE_MS, position};
use super::vote::lacks_administrators;
use super::{CHANGES, SYSTEM, answers, change, leader, restore};
use super::{Kinds, MAX_CHANGES, MAX_LINK_BYTES, VALIDATED_SINCE, accounts, link_at, rules, versions};
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::{BRANCH_RESULTS_SINCE, FAR_VOTES_SINCE, RESTORED_SINCE};
use crate::base::time::{DAY_MS, Millis, WallMillis};
use crate::finality::events;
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
/// How many of the waiting changes are searched for a failover.
const MAX_SEARCHED: usize = 4;
/// How long a leader waits for votes before it writes again.
pub(super) const RETRY_MS: u64 = 2_500;
/// Under rules 11, the last numbers of the allowed jump are reserved, one for each cloud that can lead.
const RESERVED_UNDER_RULES_11: u64 = 2;

/// The next block that this cloud would write.
pub(super) struct Turn {
    /// The time, by the Raft log's clock, from which this cloud may write the block.
    pub from: Millis,
    pub number: u64,
    pub tip: Place,
    pub changes: Vec<Hash>,
    /// The other blocks that extend the tip.
    pub rivals: Vec<Place>,
    /// The sealed height to name, if this cloud writes as the leader. It then names no results.
    pub leader_sealed: Option<u64>,
    /// Whether the block repeats its parent's time although it lists changes.
    pub repeats_time: bool,
}

/// The number above which a child of `tip` is written. A renewed cloud has forgotten its votes, so numbers restart
/// above all earlier ones after each renewal, and it cannot vote twice on one (ordering.md, rule 1).
pub(super) fn base(tx: &Tx<'_>, tip: Place) -> u64 {
    tip.number.max(tx.ledger.cloud().renewals_floor())
}

/// Whether a leader keeps its last number for a block that cannot fail.
fn has_fallback(tx: &Tx<'_>) -> Result<bool, Fatal> {
    has_seal_rules(tx.records)
}

/// How many of the last numbers of the allowed jump only a leader uses. It can thus always write above its follower's
/// blocks.
fn reserved_numbers(tx: &Tx<'_>) -> Result<u64, Fatal> {
    if has_fallback(tx)? {
        return Ok(leader::RESERVED_NUMBERS);
    }
    Ok(if has_peer_rules(tx.records)? { RESERVED_UNDER_RULES_11 } else { 0 })
}

/// Ignores the blocks by which one other cloud is far ahead, once half of the numbers allowed above `base` are used. A
/// single vote on the last of them would otherwise leave none to write. A quorum does not need that cloud.
fn drop_far_votes(above: &mut Vec<&Known>, base: u64, me: usize, jump: u64) {
    let highest = |cloud: usize| above.iter().rfind(|it| it.votes[cloud].is_some()).map_or(base, |it| it.place.number);
    if above.last().is_some_and(|block| block.place.number > base + jump / 2) {
        let lower_peer = (0..CLOUDS).filter(|cloud| *cloud != me).map(highest).min().unwrap_or(base);
        let limit = lower_peer.max(highest(me)).max(base) + u64::from(MAX_IN_A_ROW);
        above.retain(|block| block.place.number <= limit);
    }
}

/// From rules 12 on, the clouds that have voted for a failover among the oldest of these changes.
fn failover_voters(tx: &Tx<'_>, changes: &[Hash]) -> Result<Option<CloudSet>, Fatal> {
    if changes.is_empty() || !has_seal_rules(tx.records)? {
        return Ok(None);
    }

    for change in changes.iter().take(MAX_SEARCHED) {
        if let Some(voters) = answers::failover_voters(tx, change)? {
            return Ok(Some(voters));
        }
    }
    Ok(None)
}

/// Leaves out the changes for which no peer's vote can be passed on. The follower admits such a change only once it has
/// executed the block that created its account, and it may need the leader's next block for that.
pub(super) fn held_by_a_peer(tx: &Tx<'_>, changes: Vec<Hash>) -> Result<Vec<Hash>, Fatal> {
    let ledger = &*tx.ledger;
    let is_passed_on = |vote: &events::RecordedVote| {
        vote.cloud != ledger.me
            && (!ledger.audited_by(vote).is_empty() || ledger.memory.current.get(&vote.cloud) != Some(&vote.epoch))
    };

    let mut held = Vec::new();
    for id in changes {
        let record = ledger.tag(&own(SYSTEM), &change::key(CHANGES, &id)).map(|tag| tx.record(&tag)).transpose()?;
        // A proposal has no body under that key, and waits only once it is FINAL.
        if record.flatten().is_none_or(|it| it.contents.is_empty() || it.votes.iter().any(is_passed_on)) {
            held.push(id);
        }
    }
    Ok(held)
}

impl Register {
    /// Writes the register's next block if it is this cloud's turn to do so.
    pub(super) fn write(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, at: WallMillis) -> Result<(), Fatal> {
        if !self.may_need_block(tx) {
            return Ok(());
        }

        let known = self.counted(tx)?;
        let now = tx.ledger.now();
        let Some(turn) = self.turn(tx, &known)?.filter(|turn| turn.from <= now) else { return Ok(()) };
        let Some(content) = self.next_link(tx, kinds, &turn, at)?.encode(turn.number) else { return Ok(()) };

        // From rules 11 on, writing counts as a vote for the timers, and an ordinary empty block as a vote for an empty
        // block (ordering.md, "A writer's claims").
        if has_peer_rules(tx.records)? {
            if turn.changes.is_empty() && turn.leader_sealed.is_none() {
                self.pace.take_empty_vote(tx, CloudSet::default().with(position(tx)));
            }
            self.pace.wrote = now;
            self.pace.voted = Some(now);

            // Another cloud may have written the same bytes.
            if events::confirm(tx, &content.tenant, &content.key, &content.hash())? {
                return Ok(());
            }
        }

        events::write(tx, &content, at)?;

        // Writing casts no vote on a number that a predecessor has voted on.
        if self.retired_voters(tx, turn.number)?.contains(&tx.ledger.me) {
            events::confirm(tx, &content.tenant, &content.key, &content.hash())?;
        }
        Ok(())
    }

    /// Whether this cloud may have to write a block or delay a vote.
    pub(super) fn may_need_block(&self, tx: &Tx<'_>) -> bool {
        self.may_vote(tx) && (self.awaits_block() || self.pace.leader(tx).is_some() || self.may_write_to_seal(tx))
    }

    /// Whether this cloud needs a block to come into force.
    fn awaits_block(&self) -> bool {
        !self.waiting.is_empty() || self.is_far_behind()
    }

    /// Whether the last executed block awaits every cloud's vote, and this cloud may write an empty block to that end.
    fn may_write_to_seal(&self, tx: &Tx<'_>) -> bool {
        self.sealed < self.head().results.height
            && !self.index.has_older_rules(self.head().place)
            && self.pace.allows_empty_block(position(tx))
            && !tx.ledger.is_flagged(&tx.ledger.me)
    }

    /// Plans this cloud's next block. Returns `None` if there is nothing to write, or this cloud may not write now.
    pub(super) fn turn(&self, tx: &Tx<'_>, known: &[Known]) -> Result<Option<Turn>, Fatal> {
        if !self.may_need_block(tx) {
            return Ok(None);
        }

        // Rule 2: a writer extends its tip. The real tip, and this cloud's lock, may be among the numbers below the
        // window (ordering.md, "Catching up").
        let tip = tip(&tx.ledger.genesis, known, self.head().place);
        if tip.number < self.replay.window_start {
            return Ok(None);
        }

        let Some(listed) = self.listed_up_to(tx, tip)? else { return Ok(None) };
        let (changes, oldest) = self.left_out(tx, &listed)?;
        let above: Vec<&Known> = known.iter().filter(|block| block.place.number > tip.number).collect();

        // A leader plans first. If it has no block to write as the leader, it takes an ordinary turn like the others.
        let mut turn = match self.pace.leader(tx) == Some(position(tx)) {
            false => None,
            true if has_fallback(tx)? => self.leaders_turn(tx, known, tip, &above, &changes)?,
            true => self.leaders_turn_under_rules_11(tx, tip, &above, &changes)?,
        };
        if turn.is_none() && (oldest.is_some() || self.needs_child(tx, known, tip)) {
            turn = self.ordinary_turn(tx, tip, above, changes, oldest)?;
        }
        let Some(mut turn) = turn else { return Ok(None) };

        // A renewed cloud that has not recovered its history may have forgotten that a block is in force. Its own block
        // would compete with the forgotten one, and break rule 2 of ordering.md.
        if rules::learnt(tx.records)? >= RESTORED_SINCE && tx.ledger.lacks_history(tx.records)? {
            turn.from = turn.from.max(Millis(tx.ledger.now().0 + TURN_MS));
        }

        // Writing is a vote, so a successor writes only on numbers that it may vote on.
        Ok(self.is_open_to_me(tx, turn.number)?.then_some(turn))
    }

    /// Whether the tip needs a child, if only an empty one. A block that a voter has passed over comes into force only
    /// with a child. Likewise, only a child seals a block that this cloud passed over or could not vote for.
    fn needs_child(&self, tx: &Tx<'_>, known: &[Known], tip: Place) -> bool {
        if tip != self.head().place {
            return self.awaits_block() || self.may_write_to_seal(tx);
        }

        let me = position(tx);
        let has_voted = known.iter().any(|block| block.place == tip && block.votes[me].is_some());
        self.may_write_to_seal(tx) && (!has_voted || passed_over(known, tip).contains(me))
    }

    /// Plans a block by the staggered delays. `oldest` is the arrival of the oldest of `changes`.
    fn ordinary_turn(
        &self,
        tx: &Tx<'_>,
        tip: Place,
        mut above: Vec<&Known>,
        changes: Vec<Hash>,
        oldest: Option<Millis>,
    ) -> Result<Option<Turn>, Fatal> {
        let genesis = &tx.ledger.genesis;
        let me = position(tx);
        let base = base(tx, tip);

        // The tip's writer has the first turn, and the others follow in the order of the genesis.
        let last = self.writer(tx, tip)?.unwrap_or(0);
        let mut rank = ((me + genesis.voters.len() - last) % genesis.voters.len()) as u64;

        // A failover does not wait for the turn of the cloud that has failed. That cloud's turn comes last.
        if let Some(voters) = failover_voters(tx, &changes)? {
            let earlier = (0..rank as usize).filter(|turn| voters.contains((last + turn) % CLOUDS));
            rank = if voters.contains(me) { earlier.count() } else { CLOUDS - 1 } as u64;
        }

        // One cloud's far votes must not use up the numbers (ordering.md, "Byzantine and renewed clouds").
        if rules::learnt(tx.records)? >= FAR_VOTES_SINCE {
            drop_far_votes(&mut above, base, me, tx.ledger.limits.jump);
        }
        let numbers = above.iter().map(|block| block.place.number).collect::<BTreeSet<_>>().len() as u32;

        // A partitioned cloud would otherwise write for ever.
        let in_a_row = self.in_a_row(tx, tip, &above)?;
        if in_a_row >= MAX_IN_A_ROW {
            return Ok(None);
        }

        // This cloud's last block has no quorum, perhaps because the other clouds do not know its version of the
        // register rules. They get the next turn to write a block, so that they can use a version that they know.
        if in_a_row > 0 && self.raises_rules(tx, tip)? {
            rank = genesis.voters.len() as u64;
        }

        // A block of this cloud would refuse the administrators' changes, so both other clouds go first.
        if self.would_refuse_administrators(tx)? {
            rank += genesis.voters.len() as u64;
        }

        let moved = self.last_arrival(tx, tip, &above)?;
        let since = oldest.unwrap_or(Millis(moved.0 + TURN_MS));
        let from = match above.is_empty() {
            true => since.0 + TURN_MS * rank,
            // A block above the highest one with a quorum is still collecting votes, or two clouds wrote competing
            // blocks and neither has a quorum. The delay before this cloud writes a block doubles with each attempt, so
            // collisions end once the delay exceeds the network latency.
            false => since.max(moved).0 + ((TURN_MS * (rank + 1)) << numbers.min(MAX_DOUBLINGS)),
        };

        // Progress, "Following": a cloud that is bound to a leader writes no ordinary block.
        let from = Millis(from).max(self.pace.bound_until());

        // Progress, "Numbers": ordinary blocks stop below the reserved numbers, so that a leader can write above them.
        let number = self.next_number(tx, tip, &above)?;
        let last = base + tx.ledger.limits.jump - reserved_numbers(tx)?;

        let rivals = above.iter().filter(|block| block.parent == Some(tip)).map(|block| block.place).collect();
        Ok((number <= last).then_some(Turn {
            from,
            number,
            tip,
            changes,
            rivals,
            leader_sealed: None,
            repeats_time: false,
        }))
    }

    /// The first number after the tip and the blocks above it.
    pub(super) fn next_number(&self, tx: &Tx<'_>, tip: Place, above: &[&Known]) -> Result<u64, Fatal> {
        let base = base(tx, tip);
        let next = above.last().map_or(base, |block| block.place.number.max(base)) + 1;

        // A successor cannot vote on a number that its predecessor voted on, so such numbers are skipped. Half of the
        // allowed jump stays free for collisions.
        for candidate in next..=base + tx.ledger.limits.jump / 2 {
            if self.retired_voters(tx, candidate)?.is_empty() {
                return Ok(candidate);
            }
        }
        Ok(next)
    }

    /// How many of the highest blocks are this cloud's attempts to extend the tip. From rules 11 on, its own log says
    /// so, because any cloud can put any writer's name into an envelope.
    fn in_a_row(&self, tx: &Tx<'_>, tip: Place, above: &[&Known]) -> Result<u32, Fatal> {
        let me = position(tx);
        if !has_peer_rules(tx.records)? {
            return self.in_a_row_before_rules_11(tx, me, above);
        }

        let own = above.iter().rev().take_while(|block| block.voters().iter().eq([me]) && block.parent == Some(tip));
        Ok(own.count() as u32)
    }

    /// The time from which the delays count. From rules 11 on, a block that does not compete does not restart them.
    fn last_arrival(&self, tx: &Tx<'_>, tip: Place, above: &[&Known]) -> Result<Millis, Fatal> {
        if !has_peer_rules(tx.records)? {
            return Ok(self.moved);
        }

        let mut last = self.pace.voted.unwrap_or_default();
        for place in above.iter().rev().take(CLOUDS).map(|block| block.place).chain([tip]) {
            last = LINKS.get(tx.records, &key_of_link(&place))?.map_or(last, |written| written.since.max(last));
        }
        Ok(last)
    }

    /// The lowest height whose results the competing children of the tip name. Their writers may be unable to execute
    /// further, and cannot vote for later results (ordering.md, "Byzantine and renewed clouds").
    fn lowest_results(&self, tx: &Tx<'_>, rivals: &[Place]) -> Result<u64, Fatal> {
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
    fn would_refuse_administrators(&self, tx: &Tx<'_>) -> Result<bool, Fatal> {
        let is_renewed = tx.ledger.opening(&tx.ledger.me).is_some_and(|opening| opening.number > 0);
        Ok(is_renewed
            && rules::learnt(tx.records)? >= RESTORED_SINCE
            && self.sealed < accounts::administrators(tx.records)?.height.max(1))
    }

    /// Whether this cloud's next block would name a higher version of the register rules than its parent, whatever
    /// changes it lists.
    fn raises_rules(&self, tx: &Tx<'_>, tip: Place) -> Result<bool, Fatal> {
        let before = LINKS.get(tx.records, &key_of_link(&tip))?.map_or(0, |written| written.link.rules);
        let learnt = rules::learnt(tx.records)?;
        Ok(learnt >= VALIDATED_SINCE && before < learnt)
    }

    /// The waiting changes to put into the next block, oldest first, and the arrival time of the oldest. Skips those in
    /// `listed`, which the block's ancestors already contain.
    fn left_out(&self, tx: &Tx<'_>, listed: &BTreeSet<Hash>) -> Result<(Vec<Hash>, Option<Millis>), Fatal> {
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

    /// Builds the block that `turn` plans. Its claims are chosen so that the other clouds can vote for it.
    fn next_link(&self, tx: &Tx<'_>, kinds: &dyn Kinds, turn: &Turn, at: WallMillis) -> Result<Block, Fatal> {
        let parent = LINKS.get(tx.records, &key_of_link(&turn.tip))?.map(|written| written.link);
        let rules = versions::needed(tx, kinds, parent.as_ref().map_or(0, |parent| parent.rules), &turn.changes)?;
        let (height, time, sealed) = parent.map_or((0, WallMillis(0), 0), |it| (it.height, it.time, it.sealed));

        // While a change is overdue, the other cloud may have executed or sealed fewer blocks, and cannot vote for
        // more.
        let follows = self.pace.leader(tx).is_some() && has_seal_rules(tx.records)?;
        // An empty block is written to get the register sealed, so it must suit the clouds that have sealed less.
        let only_seals = turn.changes.is_empty() && has_seal_rules(tx.records)?;
        let sealed = match has_peer_rules(tx.records)? {
            true if only_seals || (follows && self.is_urgent(tx)?) => sealed,
            true => sealed.max(self.sealed),
            false => self.sealed,
        };

        // A cloud votes for no results that it has not computed, so the block names none later than its rivals do.
        let mut results = self.results_on_branch(tx, turn.tip)?;
        let lowest = self.lowest_results(tx, &turn.rivals)?;
        if results.height > lowest {
            let mut executed = self.recent.iter().map(|head| head.results);
            results = executed.find(|it| it.height == lowest).unwrap_or_default();
        }

        // An empty block needs no time of its own. A cloud whose clock is far ahead can then still seal the register.
        let keeps_time = (turn.changes.is_empty() || turn.repeats_time)
            && height > 0
            && has_peer_rules(tx.records)?
            && !restore::follows(tx, turn.tip)?;

        // After a restore a fallback needs today's date. It claims no more, because the follower's clock may be behind,
        // and it may have the leader's last number.
        let is_fallback = follows && turn.changes.is_empty();
        let at = if is_fallback { WallMillis(at.0 / DAY_MS * DAY_MS) } else { at };

        Ok(Block {
            changes: turn.changes.clone(),
            height: height + 1,
            parent: turn.tip,
            results: if turn.leader_sealed.is_some() || follows { Results::default() } else { results },
            rules,
            sealed: turn.leader_sealed.unwrap_or(sealed),
            time: if keeps_time { time } else { at.max(time) },
        })
    }

    /// The changes in the block `place` and in its watched ancestors after the last executed block. Returns `None` if
    /// one of those blocks is missing.
    pub(super) fn listed_up_to(&self, tx: &Tx<'_>, mut place: Place) -> Result<Option<BTreeSet<Hash>>, Fatal> {
        let mut listed = BTreeSet::new();
        while place.number > self.head().place.number && place.number >= self.replay.window_start {
            let Some(written) = LINKS.get(tx.records, &key_of_link(&place))? else { return Ok(None) };
            listed.extend(written.link.changes);
            place = written.link.parent;
        }
        Ok(Some(listed))
    }

    /// The index in the genesis of the cloud that a block's envelope names as its writer.
    fn writer(&self, tx: &Tx<'_>, place: Place) -> Result<Option<usize>, Fatal> {
        let written = LINKS.get(tx.records, &key_of_link(&place))?;
        Ok(written.and_then(|written| tx.ledger.genesis.position(&written.by)))
    }
}

// Older rules. A cloud runs these functions only until it has learnt the rules that replace them.
impl Register {
    /// Plans a leader's block under rules 11: one for each tip, and another whenever a peer has voted as high.
    /// `leader.rs` has today's rule.
    fn leaders_turn_under_rules_11(
        &self,
        tx: &Tx<'_>,
        tip: Place,
        above: &[&Known],
        changes: &[Hash],
    ) -> Result<Option<Turn>, Fatal> {
        let me = position(tx);
        let mut changes = changes.to_vec();
        let mut reserved = me as u64;
        let mut sealed = link_at(tx.records, &tip)?.map_or(0, |parent| parent.sealed);

        if self.is_urgent(tx)? {
            // The third cloud may keep showing the newest changes to this cloud first.
            changes.retain(|change| self.waiting.get(change).is_some_and(|it| age(tx, it.since) >= OVERDUE_MS));
            changes = held_by_a_peer(tx, changes)?;
        } else if !changes.is_empty() && lacks_administrators(tx, sealed, self.sealed)? {
            // The follower may not have sealed this height, so the reserved number stays free for another attempt.
            sealed = accounts::administrators(tx.records)?.height;
            reserved = RESERVED_UNDER_RULES_11;
        }

        // Rule 1 needs a number above this cloud's last vote. An equal block that has no rival is not written again.
        let number = self.next_number(tx, tip, above)?.min(base(tx, tip) + tx.ledger.limits.jump - reserved);
        if let Some(own) = above.iter().rfind(|block| block.votes[me].is_some()).map(|block| block.place) {
            let has_rival = above.iter().any(|block| block.place != own && block.place.number >= own.number);
            let is_alike = |it: Block| (it.parent, it.results.height, it.sealed) == (tip, 0, sealed);
            if number <= own.number || (!has_rival && link_at(tx.records, &own)?.is_some_and(is_alike)) {
                return Ok(None);
            }
        }

        // If the previous block has succeeded, there is nothing to wait for.
        let goes_on = above.is_empty() && tip == self.head().place && !changes.is_empty();
        let from = Millis(self.pace.wrote.0 + if goes_on { 0 } else { RETRY_MS });
        Ok(Some(Turn {
            from,
            number,
            tip,
            changes,
            rivals: Vec::new(),
            leader_sealed: Some(sealed),
            repeats_time: false,
        }))
    }

    /// [`Self::in_a_row`] under rules 10 and older, which believe the writer's name in a block's envelope.
    fn in_a_row_before_rules_11(&self, tx: &Tx<'_>, me: usize, above: &[&Known]) -> Result<u32, Fatal> {
        let mut count = 0;
        for block in above.iter().rev() {
            if self.writer(tx, block.place)? != Some(me) {
                break;
            }
            count += 1;
        }
        Ok(count)
    }
}
