//! Casts this cloud's votes on blocks. `order.rs` says which votes are safe. This module checks a block's content, and
//! delays the votes that would let a Byzantine writer stop or bend the register (ordering.md, "Progress").
//!
//! Comments cite the rules of docs/internals/ordering.md by number, or by their section and the row of its table.

use super::apply::{Register, Waiting, has_peer_rules, has_seal_rules, own};
use super::link::{self, Block, Place};
use super::objects::{LINKS as WRITTEN, OUTCOMES, Written, key_of_link};
use super::order::{self, Known};
use super::{Kinds, LINKS, MAX_CHANGES, accounts, restore, rules};
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE};
use crate::base::time::{Millis, WallMillis};
use crate::finality::events;
use crate::finality::ledger::Tx;

/// The delay before voting for a block that omits a change which has itself waited longer than this. It gives another
/// cloud time to write a block that includes the change.
const VOTE_DELAY_MS: u64 = 2_000;

/// A block that is dated further behind this cloud's clock waits for another cloud to write a better one.
pub(super) const MAX_BEHIND_MS: u64 = 300_000;

/// Why a cloud does not vote for a block. Nothing decides by its words.
type Objection = &'static str;

impl Register {
    /// Whether this cloud writes blocks and votes on them now.
    pub(super) fn may_vote(&self, tx: &Tx<'_>) -> bool {
        tx.ledger.may_vote() && !self.replay.is_running()
    }

    /// Votes for the first of the votable blocks that is valid and not delayed. Returns whether this cloud voted.
    pub(super) fn vote(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, now: Option<WallMillis>) -> Result<bool, Fatal> {
        if !self.may_vote(tx) {
            return Ok(false);
        }

        let known = self.counted(tx)?;
        self.note_rules_of_peers(tx, &known)?;

        // Rules 1 and 2 choose the candidates. An objection only withholds the vote for now, because rule 2 lets no
        // cloud reject a block.
        for (block, written) in self.votable(tx, &known)? {
            let place = block.place;
            if self.objection(tx, kinds, block, &written, now)?.is_some() {
                continue;
            }

            let has_voted = events::confirm(tx, &own(LINKS), &link::key(place.number), &place.link)?;

            // From rules 11 on, a vote restarts the time for which this cloud is bound to a leader, and may extend the
            // window of watched numbers.
            if has_voted && has_peer_rules(tx.records)? {
                self.pace.voted = Some(tx.ledger.now());
                self.follow_votes(tx)?;
            }

            // The vote changes what rules 1 and 2 allow, so the remaining candidates must be computed again.
            return Ok(has_voted);
        }

        Ok(false)
    }

    /// Why this cloud does not vote now for a block that rules 1 and 2 allow.
    fn objection(
        &mut self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        block: &Known,
        written: &Written,
        now: Option<WallMillis>,
    ) -> Result<Option<Objection>, Fatal> {
        let link = &written.link;
        let has_peer_rules = has_peer_rules(tx.records)?;

        // A correct cloud has accepted the claims of a block with a quorum, and a delay would only put off the sealing.
        let is_agreed = has_peer_rules && block.has_quorum(&tx.ledger.genesis);
        let flaw = self.flaw(tx, kinds, &block.place, link, is_agreed)?;
        if flaw.is_some() || is_agreed {
            return Ok(flaw);
        }

        // Progress, "Numbers": by rule 1 this cloud can vote on a number only once, and a leader needs the last ones.
        if self.wastes_a_reserved_number(tx, block, link)? {
            return Ok(Some("its number is reserved for a leader, and this cloud's vote would give it no quorum"));
        }

        // A writer must not be able to starve a change. Under a leader, the leader answers for that.
        if self.pace.binds_to(tx).is_none() && self.waits_until(tx, written)?.is_some() {
            return Ok(Some("it leaves out a change that has waited long"));
        }

        // The first block after a restore decides whether invoices are held, so its writer must not choose its number
        // and its day alone.
        if !restore::allows(tx, block.place.number, link, now)? {
            return Ok(Some("it is the first block after a restore, and its number or its day is too early"));
        }

        // A writer's claims, "An old proposal": votes stay in the logs, so a Byzantine cloud could otherwise have a
        // proposal executed long after its cause has ended.
        if self.passes_an_old_proposal(tx, link)? {
            return Ok(Some("its early date or older rules would let an old proposal pass"));
        }

        // Rules 10 and older check none of the remaining claims.
        if !has_peer_rules {
            return Ok(None);
        }

        // A writer's claims, "An old `sealed` or `time`": otherwise one cloud could choose the time and the
        // administrators of a change.
        if self.lists_news(tx, link)? {
            let waits = self.is_outdated(tx, link)? && self.expects_better(tx, block.voters())?;
            return Ok(waits.then_some("its time, rules or sealed height are old, and a better block may come"));
        }

        // A writer's claims, "A block without a new change": otherwise one cloud could fill the disks with empty
        // blocks.
        let is_allowed = self.pace.take_empty_vote(tx, block.voters());
        Ok((!is_allowed).then_some("its writer has used up its budget of empty blocks"))
    }

    /// The blocks that this cloud may vote for (ordering.md, rules 1 and 2), in the order of its preference.
    pub(super) fn votable<'a>(&self, tx: &Tx<'_>, known: &'a [Known]) -> Result<Vec<(&'a Known, Written)>, Fatal> {
        let genesis = &tx.ledger.genesis;
        let head = self.head().place;
        let Some(me) = genesis.position(&tx.ledger.me).filter(|_| self.may_vote(tx)) else {
            return Ok(Vec::new());
        };

        // Rules 1 and 2. After a renewal, a cloud cannot rely on knowing what it or its predecessor voted for, so any
        // earlier block with a quorum locks it. So does a block of rules 10 or older, which is sealed without its vote.
        let floor = tx.ledger.cloud().renewals_floor();
        let locks_all = |place: Place| place.number < floor || self.index.has_older_rules(place);
        let mut blocks = order::votable_from_lock(genesis, known, head, me, &locks_all);
        if has_peer_rules(tx.records)? {
            self.choose_for_progress(tx, known, me, &mut blocks);
        }

        // The lock may be among the numbers below the window, so only a parent within it is sure to respect rule 2.
        blocks.retain(|block| block.parent.is_none_or(|parent| parent.number >= self.replay.window_start));

        // Rule 1 across a replacement: a successor and its predecessor must not count as one cloud that votes twice.
        let mut votable = Vec::new();
        for block in blocks {
            if self.is_open_to_me(tx, block.place.number)? {
                votable.extend(WRITTEN.get(tx.records, &key_of_link(&block.place))?.map(|it| (block, it)));
            }
        }
        Ok(votable)
    }

    /// From rules 11 on, narrows and orders the `blocks` that rules 1 and 2 allow (ordering.md, "Progress"). It adds
    /// only the tip, which rule 2 allows too.
    fn choose_for_progress<'a>(&self, tx: &Tx<'_>, known: &'a [Known], me: usize, blocks: &mut Vec<&'a Known>) {
        let genesis = &tx.ledger.genesis;
        let head = self.head().place;
        let tip = order::tip(genesis, known, head);
        blocks.retain(|block| block.place.number > tip.number || block.place == tip);

        // A writer of several blocks has passed over all but the highest.
        blocks.reverse();

        match self.pace.binds_to(tx) {
            // Progress, "Following": otherwise the third cloud could keep raising this cloud's votes and its lock above
            // the leader's blocks.
            Some(cloud) => blocks.retain(|block| block.votes[cloud].is_some()),
            // Audits alone seal a tip of rules 10 or older. A newer one needs this cloud's vote.
            None if self.index.has_older_rules(tip) => {}
            None => blocks.extend(order::votable_tip(genesis, known, head, me)),
        }
    }

    /// Why a block is invalid (PROTOCOL.md section 18, "A block"), or what this cloud lacks to judge it. The cloud then
    /// waits, and never votes against the block (ordering.md, rule 2): the missing parts may still arrive.
    fn flaw(
        &self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        place: &Place,
        link: &Block,
        is_agreed: bool,
    ) -> Result<Option<Objection>, Fatal> {
        // Rule 2: if the parent is missing, the cloud waits.
        let (parent_height, parent_time, parent_rules, parent_sealed) = match link.parent == Place::default() {
            true => (0, WallMillis(0), 0, 0),
            false => match WRITTEN.get(tx.records, &key_of_link(&link.parent))? {
                Some(parent) => (parent.link.height, parent.link.time, parent.link.rules, parent.link.sealed),
                None => return Ok(Some("its parent has not arrived")),
            },
        };

        // A rollback finds the common ancestor by heights, so they must have no gaps. Execution takes the block's time
        // as the current time, which must not go back.
        if link.height != parent_height + 1 || link.time < parent_time {
            return Ok(Some("its height or its time does not follow its parent's"));
        }

        // A block must not name older register rules than its parent (PROTOCOL.md section 18), or a Byzantine cloud
        // could get valid changes refused under the older rules. Versions up to 2 are exempt, because stored registers
        // contain blocks that alternate between them.
        if link.rules > rules::learnt(tx.records)? || (link.rules < parent_rules && parent_rules > rules::LEAST) {
            return Ok(Some("it names rules that this cloud has not adopted, or older ones than its parent"));
        }

        // A number further above its parent's, or above the start of its range, could hide a vote beyond the numbers
        // that the other clouds watch (ordering.md, "No vote can hide").
        let jump = tx.ledger.limits.jump;
        let is_near = place.number <= link.parent.number.max(tx.ledger.cloud().renewals_floor()).saturating_add(jump);
        let is_watched = place.number - link.parent.number.max(place.number >> u32::BITS << u32::BITS) <= jump;
        let has_peer_rules = has_peer_rules(tx.records)?;
        if !is_near || (has_peer_rules && !is_agreed && !is_watched) {
            return Ok(Some("its number is too far above its parent's"));
        }

        // The sealed height decides who counts as an administrator.
        let is_sealed_sound = match has_peer_rules {
            true => self.is_sealed_sound(tx, link, parent_sealed, is_agreed)?,
            false => self.is_sealed_sound_before_rules_11(link),
        };
        if !is_sealed_sound {
            return Ok(Some(
                "it names a sealed height that this cloud has not reached, or a lower one than its parent",
            ));
        }

        // False results would stop every cloud that executes the block.
        if self.agrees(link) != Some(true) || !self.names_an_ancestor(tx, link)? {
            return Ok(Some("it names results that this cloud has not computed on its branch"));
        }

        // The last defence of "No vote can hide": a sealed block is never rolled back, so this cloud could not execute
        // a block of another branch.
        if !self.extends_sealed(tx, link)? {
            return Ok(Some("it does not descend from this cloud's sealed block"));
        }

        // Rule 2: if a change is missing, the cloud waits. Otherwise a block that no cloud can execute could come into
        // force.
        let is_whole = self.is_whole(tx, kinds, link, false)?;
        Ok((!is_whole)
            .then_some("this cloud lacks one of its changes or secrets, or a quorum for one of its proposals"))
    }

    /// Whether this cloud accepts the sealed height that a block names (ordering.md, "A writer's claims"). A height
    /// below the parent's could stop an administrator from counting. One that neither this cloud nor the parent vouches
    /// for could let an administrator count whose block may still be rolled back.
    fn is_sealed_sound(&self, tx: &Tx<'_>, link: &Block, parent_sealed: u64, is_agreed: bool) -> Result<bool, Fatal> {
        // Under older rules, a correct writer may name a lower height than the parent does.
        let unseals = link.sealed < parent_sealed
            && (link.rules >= PEERS_SINCE || lacks_administrators(tx, link.sealed, parent_sealed)?);

        Ok(is_agreed || (!unseals && link.sealed <= self.sealed.max(parent_sealed)))
    }

    /// Whether a block descends from this cloud's sealed block. The lock ensures that, unless clouds have lost their
    /// state. Without it, this cloud could help to seal a block that it can never execute.
    fn extends_sealed(&self, tx: &Tx<'_>, link: &Block) -> Result<bool, Fatal> {
        let Some(sealed) = self.recent.iter().find(|head| head.results.height == self.sealed) else { return Ok(true) };
        if self.is_far_behind() || !has_seal_rules(tx.records)? {
            return Ok(true);
        }

        let mut ancestor = link.parent;
        while ancestor.number > sealed.place.number {
            // A cloud must be able to vote before it has every ancestor, because a quorum vouches for the parent.
            let Some(written) = WRITTEN.get(tx.records, &key_of_link(&ancestor))? else { return Ok(true) };
            ancestor = written.link.parent;
        }
        Ok(ancestor == sealed.place)
    }

    /// The time until which the vote for a block is delayed, if the block omits a change that has waited long. The
    /// delay gives another cloud time to write a block that includes the change.
    fn waits_until(&self, tx: &Tx<'_>, written: &Written) -> Result<Option<Millis>, Fatal> {
        let now = tx.ledger.now();
        let until = Millis(written.since.0 + VOTE_DELAY_MS);
        if now >= until || written.link.changes.len() >= MAX_CHANGES {
            return Ok(None);
        }

        let listed = self.listed_up_to(tx, written.link.parent)?.unwrap_or_default();
        let is_left_out = |(change, waiting): (&Hash, &Waiting)| {
            waiting.since.0 + VOTE_DELAY_MS < now.0
                && !written.link.changes.contains(change)
                && !listed.contains(change)
        };
        Ok(self.listable(tx)?.into_iter().any(is_left_out).then_some(until))
    }

    /// The earliest time at which this cloud casts a vote that it delays because the block omits a long-waiting change.
    pub(super) fn held_back(&self, tx: &Tx<'_>, known: &[Known]) -> Result<Option<Millis>, Fatal> {
        let mut until = None;
        for (_, written) in self.votable(tx, known)? {
            until = until.into_iter().chain(self.waits_until(tx, &written)?).min();
        }
        Ok(until)
    }

    /// Whether a block lists a change that none of its ancestors lists. Any other block counts as empty.
    fn lists_news(&self, tx: &Tx<'_>, link: &Block) -> Result<bool, Fatal> {
        let Some(listed) = self.listed_up_to(tx, link.parent)? else { return Ok(false) };
        for change in link.changes.iter().filter(|change| !listed.contains(change)) {
            if self.is_waiting(change) || OUTCOMES.get(tx.records, &change.0)?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a block would execute its changes at an old time, without the checks of rules 12, or without an
    /// administrator who counts here.
    fn is_outdated(&self, tx: &Tx<'_>, link: &Block) -> Result<bool, Fatal> {
        let skips_checks = link.rules < FINAL_SEALS_SINCE && has_seal_rules(tx.records)?;
        Ok(self.is_backdated(tx, link) || skips_checks || lacks_administrators(tx, link.sealed, self.sealed)?)
    }

    pub(super) fn is_backdated(&self, tx: &Tx<'_>, link: &Block) -> bool {
        self.pace.wall(tx).is_some_and(|now| now.0.saturating_sub(link.time.0) > MAX_BEHIND_MS)
    }
}

// Rules 10 and older.
impl Register {
    /// A block may name any height that this cloud has sealed, even one below its parent's.
    fn is_sealed_sound_before_rules_11(&self, link: &Block) -> bool {
        link.sealed <= self.sealed
    }
}

/// Whether fewer administrators count under the sealed height `named` than under `known`.
pub(super) fn lacks_administrators(tx: &Tx<'_>, named: u64, known: u64) -> Result<bool, Fatal> {
    Ok(named < known && accounts::administrators(tx.records).map(|all| all.at(named) != all.at(known))?)
}
