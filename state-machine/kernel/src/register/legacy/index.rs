//! The window of block numbers that a cloud watches, and the votes that it knows for them. The window is a function of
//! the stored rows, so that a restarted replica votes like the others.

use super::LINKS;
use super::apply::{Register, has_peer_rules, has_seal_rules, own};
use super::link::{self, Place};
use super::objects::{LINKS as WRITTEN, key_of_link};
use super::order::Known;
use super::pace::position;
use crate::base::genesis::CloudSet;
use crate::base::ids::{CloudId, Hash, Tag};
use crate::base::records::{ByTag, Fatal};
use crate::base::rules::PEERS_SINCE;
use crate::base::transparency::Verdict;
use crate::finality::epochs::adopted;
use crate::finality::events::RecordedVote;
use crate::finality::ledger::{Ledger, Tx};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// From rules 11 on, the most backed numbers that a cloud watches above its last executed block. Beyond that it keeps
/// the higher half. A correct cloud votes on at most `MAX_JUMP` numbers above its tip, so that half includes the tip.
fn window(ledger: &Ledger) -> usize {
    4 * ledger.limits.jump as usize
}

/// The register's in-memory index of blocks. It is not stored, but rebuilt from the stored rows after a start, and is
/// empty until the first block arrives.
#[derive(Debug, Clone, Default)]
pub(in crate::register) struct Index {
    /// Maps the event tags of upcoming blocks to their block numbers. A vote names only a tag, and may arrive before
    /// its block.
    pub tags: Arc<ByTag<u64>>,
    /// The block numbers for which a vote or a block's body has arrived, with their event tags. Until a restart it also
    /// has those that a `held` leaf named, so nothing in `apply` may decide by the numbers alone.
    pub heard: BTreeMap<u64, Tag>,
    /// The numbers in `heard` that rest on more than one other cloud's vote. From rules 11 on, only they extend the
    /// window.
    backed: BTreeSet<u64>,
    /// The parent and the rules of each stored block in the window.
    parents: BTreeMap<Place, (Place, u32)>,
    /// Whether the window was built under rules 11 or later.
    has_peer_rules: bool,
    /// From rules 12 on, the state of the replacements under which the window was built. It decides which votes are
    /// void.
    replacements: Option<u64>,
    /// A vote names only its block's tag, so this cloud computes the tags of upcoming block numbers in advance. This is
    /// the highest block number whose tag is computed, for each count of cloud renewals. That count forms the upper 32
    /// bits of a block number.
    listening: BTreeMap<u64, u64>,
    /// Whether the current command is the register's timer tick.
    pub is_tick: bool,
}

impl Index {
    /// Whether a block is sealed by audits alone, and so locks every cloud that knows its quorum. A block whose
    /// content is missing may be one of those.
    pub fn has_older_rules(&self, place: Place) -> bool {
        !self.has_peer_rules || self.parents.get(&place).is_none_or(|(_, rules)| *rules < PEERS_SINCE)
    }

    /// The first number of the highest range that is watched.
    pub fn floor(&self, tx: &Tx<'_>) -> u64 {
        if self.replacements.is_some() { tx.ledger.floor_with_successors() } else { tx.ledger.cloud().renewals_floor() }
    }

    /// The rules that a stored block in the window names.
    pub fn rules_of(&self, place: Place) -> Option<u32> {
        self.parents.get(&place).map(|(_, rules)| *rules)
    }

    /// Stops watching the numbers below `first`.
    pub fn forget_below(&mut self, first: u64) {
        Arc::make_mut(&mut self.tags).retain(|_, number| *number >= first);
        self.heard = self.heard.split_off(&first);
        self.backed = self.backed.split_off(&first);
        self.parents = self.parents.split_off(&Place { number: first, link: Hash([0; 32]) });
    }

    /// Whether a block above this number is stored. Unlike `heard`, that is the same after a restart.
    pub fn has_block_above(&self, number: u64) -> bool {
        self.parents.keys().next_back().is_some_and(|place| place.number > number)
    }

    /// Empties the window, which is then rebuilt as after a start.
    pub fn clear_window(&mut self) {
        (self.tags, self.heard, self.backed, self.parents, self.listening) = Default::default();
    }

    /// Starts to watch a number, which may have votes already.
    fn watch(&mut self, tx: &Tx<'_>, number: u64, tag: Tag) -> Result<(), Fatal> {
        Arc::make_mut(&mut self.tags).insert(tag, number);
        self.read(tx, number, tag)
    }

    /// Indexes the votes and contents of a watched number.
    fn read(&mut self, tx: &Tx<'_>, number: u64, tag: Tag) -> Result<(), Fatal> {
        let Some(record) = tx.record(&tag)? else { return Ok(()) };
        self.heard.insert(number, tag);

        // A predecessor's void votes are not this cloud's own, and must not move the window beyond the register.
        let counts = |vote: &&RecordedVote| self.replacements.is_none() || tx.ledger.counts_for_block(vote, number);
        let voters = tx.ledger.genesis.set(record.votes.iter().filter(counts).map(|vote| &vote.cloud));
        if voters.iter().count() > 1 || tx.ledger.genesis.is_quorum(voters) || voters.contains(position(tx)) {
            self.backed.insert(number);
        }

        for place in record.contents.iter().map(|link| Place { number, link: *link }) {
            if !self.parents.contains_key(&place) {
                let written = WRITTEN.get(tx.records, &key_of_link(&place))?;
                self.parents.extend(written.map(|it| (place, (it.link.parent, it.link.rules))));
            }
        }
        Ok(())
    }

    /// The number from which the window extends under rules 10 and older: the highest that any cloud has named.
    fn highest_before_rules_11(&self, begin: u64, end: u64) -> Option<u64> {
        self.heard.range(begin..=end).next_back().map(|(number, _)| *number)
    }
}

impl Register {
    /// Updates the window after the votes, audits and contents that this command has brought so far.
    pub(super) fn follow_votes(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        // The window depends on the rules and on the replacements. When either changes it is built again, so that it
        // equals the window of a restarted replica.
        if !self.index.has_peer_rules && has_peer_rules(tx.records)? {
            self.index.has_peer_rules = true;
            self.index.clear_window();
        }
        let has_seal_rules = self.index.replacements.is_some() || has_seal_rules(tx.records)?;
        let replacements = has_seal_rules.then(|| tx.ledger.sum_of_retired_ranges());
        if self.index.replacements != replacements {
            self.index.replacements = replacements;
            self.index.clear_window();
        }

        // Read this command's votes. They may extend the window, so its tags are computed both before and after.
        self.listen(tx)?;
        let touched = tx.touched.iter().filter_map(|tag| Some((*self.index.tags.get(tag)?, *tag)));
        for (number, tag) in BTreeMap::from_iter(touched) {
            self.index.heard.insert(number, tag);
            self.index.read(tx, number, tag)?;
            self.work.is_due = true;

            // A parent beyond the window leads no further, or one cloud could have a whole tree of blocks watched.
            if self.index.listening.get(&(number >> 32)).is_some_and(|upto| number <= *upto) {
                self.watch_parents(tx, number)?;
            }
        }
        self.listen(tx)?;
        self.slide_window(tx);
        Ok(())
    }

    /// Stops watching the lower numbers of a window that has grown too long. Whether a block is in force depends only
    /// on the votes at and above its number, and `replay.rs` finds its ancestors by their hashes.
    fn slide_window(&mut self, tx: &mut Tx<'_>) {
        let from_top = |count| self.index.backed.range(self.head().place.number..).nth_back(count).copied();
        if self.index.has_peer_rules
            && self.index.backed.len() > window(tx.ledger)
            && let Some(start) = from_top(window(tx.ledger)).and(from_top(window(tx.ledger) / 2))
        {
            self.replay.window_start = start;
            self.replay.store(tx);
            self.index.forget_below(start);
        }
    }

    /// Computes the event tags of the next `MAX_JUMP` block numbers, because a vote names only a tag, and records which
    /// of those blocks already have votes or contents. Block numbers jump to a new range whenever a cloud is renewed. A
    /// cloud that is catching up can receive blocks of several ranges at once, so this covers each range.
    fn listen(&mut self, tx: &Tx<'_>) -> Result<(), Fatal> {
        let links = own(LINKS);
        let first = self.first();
        let latest = self.index.floor(tx).max(self.head().place.number) >> 32;

        // The highest range comes first, because the parents of its blocks may extend the window of a lower one.
        for renewals in (first >> 32..=latest).rev() {
            let begin = first.max(renewals << 32);
            let end = begin | u64::from(u32::MAX);
            let head = Some(self.head().place.number).filter(|head| (begin..=end).contains(head));

            // "No vote can hide": rule 3 must see every vote that passes over a block, so the window reaches a whole
            // jump above the highest number. The new numbers may have votes already, and then extend it again.
            loop {
                // A writer's claims, "A high number": only backed numbers count, or one cloud could extend the window
                // without limit.
                let highest = match self.index.has_peer_rules {
                    true => self.index.backed.range(begin..=end).next_back().copied().max(head),
                    false => self.index.highest_before_rules_11(begin, end),
                };
                let upto = end.min(highest.unwrap_or(begin).saturating_add(tx.ledger.limits.jump));
                let from = self.index.listening.get(&renewals).map_or(begin, |upto| begin.max(upto + 1));
                if from > upto {
                    break;
                }

                for number in from..=upto {
                    let Some(tag) = tx.ledger.tag(&links, &link::key(number)) else { return Ok(()) };
                    self.index.watch(tx, number, tag)?;
                    self.watch_parents(tx, number)?;
                }
                self.index.listening.insert(renewals, upto);
            }
        }
        Ok(())
    }

    /// From rules 12 on, also watches the parents that the blocks with this number have in an earlier range. Under
    /// rules 10, a cloud may have given its vote to a block there that is beyond the window. It stays locked on that
    /// block, and no cloud could vote for its children without knowing the quorum (ordering.md, rule 2).
    fn watch_parents(&mut self, tx: &Tx<'_>, number: u64) -> Result<(), Fatal> {
        if self.index.replacements.is_none() {
            return Ok(());
        }

        let blocks = Place { number, link: Hash([0; 32]) }..=Place { number, link: Hash([u8::MAX; 32]) };
        let earlier = self.first()..number >> 32 << 32;
        let parents = Vec::from_iter(self.index.parents.range(blocks).map(|(_, (parent, _))| parent.number));

        for parent in parents.into_iter().filter(|parent| earlier.contains(parent)) {
            let Some(tag) = tx.ledger.tag(&own(LINKS), &link::key(parent)) else { break };
            self.index.watch(tx, parent, tag)?;
        }
        Ok(())
    }

    /// The votes and parents of the recent and upcoming blocks, in ascending order of block number. `order.rs` decides
    /// from them which blocks are in force.
    pub(super) fn known(&self, tx: &Tx<'_>) -> Result<Vec<Known>, Fatal> {
        self.votes(tx, false)
    }

    /// The part of [`Self::known`] by which this cloud writes and votes. From rules 11 on, it lacks the votes that the
    /// third cloud might never count, and the blocks that only a convicted cloud has voted for.
    pub(super) fn counted(&self, tx: &Tx<'_>) -> Result<Vec<Known>, Fatal> {
        // Rule 2: a lock on a vote that the third cloud never counts could keep this cloud from voting for any of that
        // cloud's blocks.
        let mut known = self.votes(tx, self.index.has_peer_rules)?;

        // A writer's claims, "Who wrote a block".
        if self.index.has_peer_rules {
            let genesis = &tx.ledger.genesis;
            let convicted = genesis.set(tx.ledger.memory.flagged.iter().filter(|cloud| **cloud != tx.ledger.me));
            known.retain(|link| !convicted.holds_all(link.voters()) || link.has_quorum(genesis));
        }
        Ok(known)
    }

    /// Collects the votes on the watched numbers, with their audits, by block.
    fn votes(&self, tx: &Tx<'_>, only_attested: bool) -> Result<Vec<Known>, Fatal> {
        let Some(tenant) = tx.ledger.tenants.get(&own(LINKS)).cloned() else { return Ok(Vec::new()) };
        let convicted = tx.ledger.genesis.set(&tx.ledger.memory.flagged);
        let me = tx.ledger.genesis.position(&tx.ledger.me);

        // Rule 3 counts an audit on the premise that this cloud sees all earlier votes of the auditor. One that knows a
        // further renewal may have voted in a range of numbers that is not watched here, and so have passed a block
        // over.
        let may_hide_votes =
            |cloud: &CloudId| self.index.replacements.is_some() && tx.ledger.knows_more_renewals(cloud);
        let unwatched = tx.ledger.genesis.set(tx.ledger.genesis.clouds().filter(|cloud| may_hide_votes(cloud)));

        let mut all = Vec::new();
        for (number, tag) in self.index.heard.range(self.first()..) {
            let Some(mut record) = tx.record(tag)? else { continue };
            let salted = record.salted_contents(&tenant.secret).to_vec();
            let mut links: BTreeMap<Hash, Known> = BTreeMap::new();

            // A predecessor's votes and audits count only as "Replaced clouds" allows, or it and its successor would
            // count as one cloud that votes twice.
            for recorded in record.votes.iter().filter(|vote| tx.ledger.counts_for_block(vote, *number)) {
                let Some(vote) = tx.ledger.vote_fact(recorded) else { continue };

                // A convicted peer's vote counts only if a cloud has audited it. A convicted epoch is audited no more,
                // so its later votes give no block a quorum.
                let counts = !convicted.contains(vote.cloud) || !vote.audited_by.is_empty() || Some(vote.cloud) == me;
                if vote.verdict != Verdict::Confirm || !counts {
                    continue;
                }
                if only_attested && Some(vote.cloud) != me && !self.is_attested(tx, recorded)? {
                    continue;
                }

                // A vote names a salted hash. Until the content has arrived, that hash stands for the block, whose
                // parent is unknown.
                let held = salted.iter().position(|content| *content == vote.content);
                let place = Place { number: *number, link: held.map_or(vote.content, |at| record.contents[at]) };
                let parent = held.and_then(|_| self.index.parents.get(&place)).map(|(parent, _)| *parent);
                let link = links.entry(vote.content).or_insert(Known { place, parent, votes: Default::default() });

                // While this cloud recovers from lost data, it does not know yet which of its earlier votes its new
                // epoch will keep (PROTOCOL.md section 7). Those votes must not bring a block into force, so their
                // audits are ignored until the recovery ends.
                let is_sure = Some(vote.cloud) != me || !tx.ledger.is_recovering();
                let audited_by = if is_sure {
                    let auditors = tx.ledger.auditors_for_block(&record, recorded, *number);
                    auditors.iter().filter(|auditor| !unwatched.contains(*auditor)).collect()
                } else {
                    CloudSet::default()
                };

                let audits = &mut link.votes[vote.cloud];
                *audits = Some(audits.unwrap_or_default().union(audited_by));
            }
            all.extend(links.into_values());
        }
        Ok(all)
    }

    /// Whether another cloud has audited a vote, or a later epoch of its own cloud has adopted it.
    fn is_attested(&self, tx: &Tx<'_>, vote: &RecordedVote) -> Result<bool, Fatal> {
        if tx.ledger.genesis.names(tx.ledger.audited_by(vote)).any(|by| *by != vote.cloud) {
            return Ok(true);
        }

        let is_adopted =
            adopted(tx.ledger, tx.records, &vote.cloud, &vote.epoch)?.is_some_and(|head| vote.index < head.size);
        let always_counts = self.index.replacements.is_none();
        Ok(is_adopted && (always_counts || self.needs_adopted_votes(tx, &vote.cloud)?))
    }

    /// From rules 12 on, whether this cloud counts the votes that only the renewal of `renewed` vouches for. A correct
    /// renewed cloud is locked by them. But a Byzantine one can keep the third cloud from ever holding them, so they
    /// count only if this cloud cannot go on with the third (ordering.md, rule 2).
    fn needs_adopted_votes(&self, tx: &Tx<'_>, renewed: &CloudId) -> Result<bool, Fatal> {
        let ledger = &*tx.ledger;
        let third = ledger.genesis.names(self.pace.responsive(tx)).filter(|cloud| *cloud != renewed);
        if !ledger.genesis.is_quorum(ledger.genesis.set(third).with(position(tx))) {
            return Ok(true);
        }

        // After its own renewal, this cloud may be locked by a vote that the third does not count either.
        let is_own_earlier = |vote: &RecordedVote| {
            let is_current = ledger.memory.current.get(&vote.cloud) == Some(&vote.epoch);
            vote.cloud == ledger.me && !is_current && !ledger.is_retired(&vote.epoch)
        };
        for (_, tag) in self.index.heard.range(self.head().place.number + 1..) {
            if tx.record(tag)?.is_some_and(|record| record.votes.iter().any(is_own_earlier)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
