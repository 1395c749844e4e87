//! The register's state and commands: records new changes and links, and votes on valid links. `round.rs` orders these
//! steps.

use super::change::{self, Change};
use super::link::{self, Link, Place, Results};
use super::objects::{LINKS as WRITTEN, OUTCOMES, Written, key_of_link};
use super::order::{self, Known};
use super::{
    CHANGES, Command, Fact, Kinds, LINKS, MAX_CHANGES, MAX_JUMP, MOTIONS, SECRETS, SYSTEM, Stateful, VALIDATED_SINCE,
    expiry, motion, restore, rules, values,
};
use crate::base::content::Content;
use crate::base::genesis::CloudSet;
use crate::base::ids::{CloudId, EventKey, Hash, Tag, TenantId};
use crate::base::records::{Broken, ByTag, Records, Row};
use crate::base::rejection::Answer;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::{Millis, WallMillis};
use crate::base::transparency::Verdict;
use crate::domains::scope::Facts;
use crate::finality::events;
use crate::finality::ledger::{self, Tx};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The delay before voting for a block that omits a change which has itself waited longer than this. It gives another
/// cloud time to write a block that includes the change.
const VOTE_DELAY_MS: u64 = 2_000;

/// The number of executed blocks whose votes are still tracked, to find out when every cloud has audited them and they
/// can no longer be rolled back.
const MAX_WATCHED: usize = 16;

const REGISTER_ROW: Table<Register> = Table::new(Prefix::RegisterProgress);

impl Record for Register {}

/// One cloud's in-memory state of the register. Objects, blocks and outcomes are in the key-value store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Register {
    /// The most recently executed blocks, oldest first. The last one is the head.
    pub(super) recent: VecDeque<Head>,
    /// The height up to which every cloud has audited the register, so that no block can be rolled back.
    pub(super) sealed: u64,
    /// The changes and FINAL proposals that have not been executed yet, by id.
    pub(super) waiting: BTreeMap<Hash, Waiting>,
    /// The time, by the Raft log's clock, at which this cloud last received a block of the register.
    pub(super) moved: Millis,
    /// The time, by the Raft log's clock, at which the register next has work, such as a block to write or a delayed
    /// vote, even if no message arrives.
    pub(super) due: Option<Millis>,
    around: Around,
    #[serde(skip)]
    pub(super) index: Index,
}

/// An executed block, and the hash of the outcomes of all changes up to and including that block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub place: Place,
    pub results: Results,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub since: Millis,
    pub bytes: u32,
    /// The ids of the secrets that the change names. This cloud must hold them before it votes for the change's block.
    pub secrets: Vec<Hash>,
}

/// The state outside the register that affects its decisions, as the register last saw it: whether this cloud may vote,
/// and how many clouds were convicted or renewed. When any of these changes, the register checks again whether it can
/// write, vote on or execute a block. The values are stored, so that a restarted replica does so at the same Raft
/// entries as the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Around {
    may_vote: bool,
    convicted: usize,
    floor: u64,
}

/// The register's in-memory index of blocks. It is not stored, but rebuilt from the stored rows after a start, and is
/// empty until the first block arrives.
#[derive(Debug, Clone, Default)]
pub(super) struct Index {
    /// Maps the event tags of upcoming blocks to their block numbers. A vote names only a tag, and may arrive before
    /// its block.
    pub tags: Arc<ByTag<u64>>,
    /// The block numbers for which a vote or a block's body has arrived, with their event tags.
    pub heard: BTreeMap<u64, Tag>,
    pub parents: BTreeMap<Place, Place>,
    /// A vote names only its block's tag, so this cloud computes the tags of upcoming block numbers in advance. This is
    /// the highest block number whose tag is computed, for each count of cloud renewals. That count forms the upper 32
    /// bits of a block number.
    listening: BTreeMap<u64, u64>,
    /// Whether the current command may allow the register to write a block, vote on one or execute one.
    pub has_work: bool,
    /// Whether the current command adopted newer register rules. Waiting changes may then contain objects that could
    /// not be parsed before, so the secrets that those changes refer to must be determined again.
    pub knows_more_kinds: bool,
    /// Whether blocks in force remain to be executed by a later command.
    pub is_behind: bool,
    /// The reason why this cloud has stopped executing blocks, if it has.
    pub stopped: Option<String>,
}

impl Stateful for Register {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(records: &dyn Records) -> Result<Self, Broken> {
        Ok(REGISTER_ROW.get(records, &[])?.unwrap_or_default())
    }

    fn apply(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, command: &Command) -> Answer {
        match command {
            Command::Go { .. } => {}
            Command::Learn { rules } => {
                self.index.has_work = true;
                self.index.knows_more_kinds = *rules > rules::learnt(tx.records)?.max(VALIDATED_SINCE);
                rules::learn(tx.records, *rules)?;
            }
            Command::Move { at, wishes } => motion::make(tx, *at, wishes)?,
            Command::Answer { at, wishes } => motion::answer(tx, *at, wishes)?,
            Command::KeepSwitch(switch) => switch.keep(tx.records)?,
        }
        Ok(())
    }

    fn flushed_row(&self) -> Option<Row> {
        (!self.is_unused()).then(|| REGISTER_ROW.row(&[], self))
    }
}

impl Register {
    fn is_unused(&self) -> bool {
        self.waiting.is_empty() && self.moved == Millis(0)
    }

    /// The last executed block.
    pub fn head(&self) -> Head {
        self.recent.back().copied().unwrap_or_default()
    }

    /// The lowest block number whose votes this cloud still tracks. It lies below the last executed block, because a
    /// slower cloud's votes and audits may still arrive, and are needed to make executed blocks safe from rollback.
    pub(super) fn first(&self) -> u64 {
        let at = self.recent.len().saturating_sub(MAX_WATCHED);
        self.recent.get(at).map_or(0, |head| head.place.number)
    }

    /// The height up to which every cloud has audited the register, so that no block can be rolled back.
    pub fn sealed(&self) -> u64 {
        self.sealed
    }

    /// The number of changes and proposals that wait to be executed.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The ids of the changes and proposals that wait to be executed.
    pub fn waiting_ids(&self) -> impl Iterator<Item = &Hash> {
        self.waiting.keys()
    }

    pub fn is_waiting(&self, change: &Hash) -> bool {
        self.waiting.contains_key(change)
    }

    /// The time, by the Raft log's clock, at which the node should propose the next
    /// [`Command::Go`](super::Command::Go).
    pub fn due(&self) -> Option<Millis> {
        self.due
    }

    /// The reason why this cloud has stopped executing blocks, such as execution results that differ from the other
    /// clouds', or an unknown version of the register rules.
    pub fn stopped(&self) -> Option<&str> {
        self.index.stopped.as_deref()
    }

    /// Queues a proposal for the next block, if it is FINAL and has not been executed.
    pub(super) fn take_motion(&mut self, tx: &Tx<'_>, id: Hash) -> Result<(), Broken> {
        if !motion::is_carried(tx, &id)? || OUTCOMES.get(tx.records, &id.0)?.is_some() {
            return Ok(());
        }
        if let Some(motion) = motion::held(tx, &id)? {
            let bytes = motion.operation.spec.map_or(0, |spec| spec.get().len() as u32);
            self.waiting.entry(id).or_insert(Waiting { since: tx.ledger.now(), bytes, secrets: Vec::new() });
        }
        Ok(())
    }

    /// Marks the register as having work if its timer is due, or if this cloud's right to vote, the number of convicted
    /// clouds or the count of cloud renewals changed.
    pub(super) fn wake_if_due(&mut self, tx: &Tx<'_>) {
        if self.is_unused() {
            return;
        }
        let around = Around {
            may_vote: tx.ledger.may_vote(),
            convicted: tx.ledger.memory.flagged.len(),
            floor: tx.ledger.cloud().renewals_floor(),
        };
        let is_due = self.due.is_some_and(|due| due <= tx.ledger.now());
        self.index.has_work |= is_due || around != self.around;
        self.around = around;
    }

    /// Records the changes, blocks and proposals that the command accepted, and wakes the register if votes on a block
    /// changed. `read` counts the entries of `tx.facts` that were already scanned.
    pub(super) fn notice(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, read: &mut usize) -> Result<(), Broken> {
        while let Some(fact) = tx.facts.get(*read) {
            *read += 1;
            let ledger::Fact::EventAccepted { tenant, key, content_hash, .. } = fact else { continue };
            if !tenant.is_reserved() {
                continue;
            }
            let (key, content_hash) = (key.clone(), *content_hash);
            match (tenant.as_str(), key.source()) {
                (LINKS, MOTIONS) => {
                    let Ok(id) = key.id().parse() else { continue };
                    motion::hear(tx, id, content_hash)?;
                    // A proposal can become FINAL before its body arrives here, because votes travel separately. Its
                    // level will not change again to announce it, so it is queued for the next block now. The register
                    // is woken too, since a block may have waited for this body.
                    self.take_motion(tx, id)?;
                    self.index.has_work = true;
                }
                (LINKS, _) => self.take_link(tx, &key, content_hash)?,
                (SYSTEM, CHANGES) => self.take_change(tx, kinds, &key)?,
                (SYSTEM, _) => self.index.has_work = true,
                _ => {}
            }
        }
        if self.moved > Millis(0) {
            self.listen(tx)?;
            for tag in &tx.touched {
                if let Some(number) = self.index.tags.get(tag) {
                    self.index.heard.insert(*number, *tag);
                    self.index.has_work = true;
                }
            }
            self.listen(tx)?;
        }
        Ok(())
    }

    fn take_link(&mut self, tx: &mut Tx<'_>, key: &EventKey, content_hash: Hash) -> Result<(), Broken> {
        let Some((content, by)) = content(tx, LINKS, key, Some(content_hash))? else { return Ok(()) };
        let Some((number, link)) = Link::read(&content) else { return Ok(()) };
        if self.moved == Millis(0) {
            self.moved = Millis(1);
        }
        let place = Place { number, link: content_hash };
        self.index.parents.insert(place, link.parent);
        self.moved = self.moved.max(tx.ledger.now());
        self.index.has_work = true;
        WRITTEN.put(tx.records, &key_of_link(&place), &Written { link, by, since: tx.ledger.now() });
        Ok(())
    }

    pub(super) fn take_change(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, key: &EventKey) -> Result<(), Broken> {
        let Some((content, _)) = content(tx, SYSTEM, key, None)? else { return Ok(()) };
        let (Ok(change), Ok(hash)) = (Change::read(&content), key.id().parse::<Hash>()) else { return Ok(()) };
        let secrets = rules::secrets_of(kinds, &change, rules::learnt(tx.records)?);
        let waiting = Waiting { since: tx.ledger.now(), bytes: content.payload.len() as u32, secrets };
        self.waiting.insert(hash, waiting);
        values::note(tx, &hash, &change)?;
        self.index.has_work = true;
        Ok(())
    }

    /// Computes the event tags of the next `MAX_JUMP` block numbers, because a vote names only a tag, and records which
    /// of those blocks already have votes or contents. Block numbers jump to a new range whenever a cloud is renewed. A
    /// cloud that is catching up can receive blocks of several ranges at once, so this covers each range.
    fn listen(&mut self, tx: &Tx<'_>) -> Result<(), Broken> {
        let (links, first) = (own(LINKS), self.first());
        if self.index.listening.is_empty() {
            for (key, written) in WRITTEN.starting(tx.records, &[], Some(&first.to_be_bytes()), usize::MAX)? {
                let (number, hash) = key.split_at(8);
                let number = u64::from_be_bytes(number.try_into().expect("eight bytes"));
                let link = Hash(hash.try_into().map_err(|_| Broken("a link's key is cut short".into()))?);
                self.index.parents.insert(Place { number, link }, written.link.parent);
            }
        }
        let latest = tx.ledger.cloud().renewals_floor().max(self.head().place.number) >> 32;
        for renewals in first >> 32..=latest {
            let begin = first.max(renewals << 32);
            let end = begin | u64::from(u32::MAX);
            loop {
                let highest = self.index.heard.range(begin..=end).next_back().map_or(begin, |(number, _)| *number);
                let upto = end.min(highest + MAX_JUMP);
                let from = self.index.listening.get(&renewals).map_or(begin, |upto| begin.max(upto + 1));
                if from > upto {
                    break;
                }
                let tags = Arc::make_mut(&mut self.index.tags);
                for number in from..=upto {
                    let Some(tag) = tx.ledger.tag(&links, &link::key(number)) else { return Ok(()) };
                    tags.insert(tag, number);
                    if tx.record(&tag)?.is_some() {
                        self.index.heard.insert(number, tag);
                    }
                }
                self.index.listening.insert(renewals, upto);
            }
        }
        Ok(())
    }

    /// The votes and parents of the recent and upcoming blocks, in ascending order of block number. `order.rs` decides
    /// from them which blocks may get a vote and which are in force.
    pub(super) fn known(&self, tx: &Tx<'_>) -> Result<Vec<Known>, Broken> {
        let Some(tenant) = tx.ledger.tenants.get(&own(LINKS)).cloned() else { return Ok(Vec::new()) };
        let convicted = tx.ledger.genesis.set(&tx.ledger.memory.flagged);
        let me = tx.ledger.genesis.position(&tx.ledger.me);
        let mut all = Vec::new();
        for (number, tag) in self.index.heard.range(self.first()..) {
            let Some(mut record) = tx.record(tag)? else { continue };
            let salted = record.salted_contents(&tenant.secret).to_vec();
            let mut links: BTreeMap<Hash, Known> = BTreeMap::new();
            for recorded in record.votes.iter().filter(|vote| tx.ledger.counts_for_block(vote, *number)) {
                let Some(vote) = tx.ledger.vote_fact(recorded) else { continue };
                let counts = !convicted.contains(vote.cloud) || !vote.audited_by.is_empty() || Some(vote.cloud) == me;
                if vote.verdict != Verdict::Confirm || !counts {
                    continue;
                }
                let held = salted.iter().position(|content| *content == vote.content);
                let place = Place { number: *number, link: held.map_or(vote.content, |at| record.contents[at]) };
                let parent = held.and_then(|_| self.index.parents.get(&place).copied());
                let link = links.entry(vote.content).or_insert(Known { place, parent, votes: Default::default() });
                // While this cloud recovers from lost data, it does not know yet which of its earlier votes its new
                // epoch will keep (PROTOCOL.md section 7). Those votes must not bring a block into force, so their
                // audits are ignored until the recovery ends.
                let is_sure = Some(vote.cloud) != me || !tx.ledger.is_recovering();
                let audited_by = if is_sure {
                    tx.ledger.auditors_for_block(&record, recorded, *number)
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

    /// Writes the register's next block if it is this cloud's turn to do so.
    pub(super) fn write(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, at: WallMillis) -> Result<(), Broken> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let known = self.known(tx)?;
        let Some(turn) = self.turn(tx, &known)?.filter(|turn| turn.from <= tx.ledger.now()) else { return Ok(()) };
        let content = self.next_link(tx, kinds, &turn, at)?.content(turn.number);
        events::write(tx, &content, at)
    }

    /// Votes for the lowest-numbered valid block, skipping those whose vote is delayed because they omit a long-waiting
    /// change. Returns whether this cloud voted.
    pub(super) fn vote(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, now: Option<WallMillis>) -> Result<bool, Broken> {
        for (place, written) in self.votable(tx, &self.known(tx)?)? {
            if self.fits(tx, kinds, &place, &written)?
                && restore::allows(tx, place.number, &written.link, now)?
                && self.waits_until(tx, &written)?.is_none()
            {
                return events::confirm(tx, &own(LINKS), &link::key(place.number), &place.link);
            }
        }
        Ok(false)
    }

    /// The blocks that this cloud may vote for (ordering.md, rules 1 and 2): those numbered above all that it has voted
    /// for, whose parent is the highest block with a quorum of votes.
    pub(super) fn votable(&self, tx: &Tx<'_>, known: &[Known]) -> Result<Vec<(Place, Written)>, Broken> {
        let Some(me) = tx.ledger.genesis.position(&tx.ledger.me).filter(|_| tx.ledger.may_vote()) else {
            return Ok(Vec::new());
        };
        let mut votable = Vec::new();
        for link in order::votable(&tx.ledger.genesis, known, self.head().place, me) {
            if self.is_open_to_me(tx, link.place.number)? {
                votable.extend(WRITTEN.get(tx.records, &key_of_link(&link.place))?.map(|it| (link.place, it)));
            }
        }
        Ok(votable)
    }

    /// Whether this cloud may vote on this block number at all. A successor votes only in its own range of numbers, and
    /// never on one that its predecessor voted on ahead of time (ordering.md, "Replaced clouds").
    pub(super) fn is_open_to_me(&self, tx: &Tx<'_>, number: u64) -> Result<bool, Broken> {
        Ok(number >= tx.ledger.first_block_number() && !self.retired_voters(tx, number)?.contains(&tx.ledger.me))
    }

    /// The replaced clouds that voted on this block number.
    pub(super) fn retired_voters(&self, tx: &Tx<'_>, number: u64) -> Result<Vec<CloudId>, Broken> {
        let tag = self.index.heard.get(&number).filter(|_| tx.ledger.has_retired());
        let votes = tag.map(|tag| tx.record(tag)).transpose()?.flatten().into_iter().flat_map(|record| record.votes);
        Ok(votes.filter(|vote| tx.ledger.is_retired(&vote.epoch)).map(|vote| vote.cloud).collect())
    }

    /// Whether a block is valid (PROTOCOL.md section 18, "A block") and this cloud holds its parent, changes and
    /// secrets. On `false` the cloud waits, and never votes against the block (ordering.md, rule 2): the missing parts
    /// may still arrive.
    fn fits(&self, tx: &Tx<'_>, kinds: &dyn Kinds, place: &Place, written: &Written) -> Result<bool, Broken> {
        let link = &written.link;
        let (height, time, before) = match link.parent == Place::default() {
            true => (0, WallMillis(0), 0),
            false => match WRITTEN.get(tx.records, &key_of_link(&link.parent))? {
                Some(parent) => (parent.link.height, parent.link.time, parent.link.rules),
                None => return Ok(false),
            },
        };
        // A block must not name older register rules than its parent (PROTOCOL.md section 18), or a Byzantine cloud
        // could get valid changes refused under the older rules. Versions up to 2 are exempt, because stored registers
        // contain blocks that alternate between them.
        let has_rules = link.rules <= rules::learnt(tx.records)? && (link.rules >= before || before <= rules::LEAST);
        let is_next = has_rules && link.height == height + 1 && link.time >= time;
        let floor = tx.ledger.cloud().renewals_floor();
        // A block number more than `MAX_JUMP` above its parent's could hide a vote beyond the numbers that other clouds
        // watch (ordering.md, "Byzantine and renewed clouds").
        let is_near = place.number <= link.parent.number.max(floor) + MAX_JUMP;
        Ok(is_next
            && is_near
            && link.sealed <= self.sealed
            && self.agrees(link) == Some(true)
            && self.names_an_ancestor(tx, link)?
            && self.is_whole(tx, kinds, link, false)?)
    }

    /// Whether the hash of execution results in a block matches this cloud's hash at the same height. Returns `None` if
    /// this cloud has not executed that height yet, and `true` if the height is too old to compare.
    pub(super) fn agrees(&self, link: &Link) -> Option<bool> {
        if link.results.height > self.head().results.height {
            return None;
        }
        let known = self.recent.iter().find(|head| head.results.height == link.results.height);
        Some(known.is_none_or(|head| head.results == link.results))
    }

    /// Whether this cloud holds all of a block's changes, and their secrets. A vote without them could commit a block
    /// that no cloud can execute (ordering.md, rule 2). If the block `is_in_force`, its proposals need not be FINAL
    /// here, because an honest voter has checked that.
    pub(super) fn is_whole(
        &self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        link: &Link,
        is_in_force: bool,
    ) -> Result<bool, Broken> {
        for change in &link.changes {
            let waiting = self.waiting.get(change);
            if waiting.is_none() {
                if OUTCOMES.get(tx.records, &change.0)?.is_some()
                    || (is_in_force && motion::held(tx, change)?.is_some())
                {
                    continue;
                }
                if !expiry::has_expired(tx, change)? {
                    return Ok(false);
                }
            }
            if !is_in_force && !values::are_held(tx, change, link.rules)? {
                return Ok(false);
            }
            // Under the block's older register rules, some of the change's objects may be unknown, and the secrets that
            // they refer to are not required. Older versions of Tercet vote without those secrets, so this version must
            // not wait for them either.
            if !waiting.map_or(Ok(false), |waiting| has_secrets(tx, &waiting.secrets))?
                && !has_secrets(tx, &named_secrets(tx, kinds, change, rules::of_link(tx.records, link.rules)?)?)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The time until which the vote for a block is delayed, if the block omits a change that has waited long. The
    /// delay gives another cloud time to write a block that includes the change.
    fn waits_until(&self, tx: &Tx<'_>, written: &Written) -> Result<Option<Millis>, Broken> {
        let (now, until) = (tx.ledger.now(), Millis(written.since.0 + VOTE_DELAY_MS));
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
    pub(super) fn held_back(&self, tx: &Tx<'_>, known: &[Known]) -> Result<Option<Millis>, Broken> {
        let mut until = None;
        for (_, written) in self.votable(tx, known)? {
            until = until.into_iter().chain(self.waits_until(tx, &written)?).min();
        }
        Ok(until)
    }
}

/// The ids of the secrets that a change names under this version of the register rules. A proposal names none.
pub(super) fn named_secrets(tx: &Tx<'_>, kinds: &dyn Kinds, change: &Hash, rules: u32) -> Result<Vec<Hash>, Broken> {
    let found = content(tx, SYSTEM, &change::key(CHANGES, change), None)?;
    let change = found.and_then(|(content, _)| Change::read(&content).ok());
    Ok(change.map_or_else(Vec::new, |change| rules::secrets_of(kinds, &change, rules)))
}

/// Whether this cloud holds all of these secrets.
pub(super) fn has_secrets(tx: &Tx<'_>, secrets: &[Hash]) -> Result<bool, Broken> {
    for secret in secrets {
        if content(tx, SYSTEM, &change::key(SECRETS, secret), None)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn own(name: &str) -> TenantId {
    TenantId::new(name).expect("a sound name")
}

/// Loads the content of one of the register's events, and its origin cloud. `wanted` selects a content by its hash; the
/// default is the first one received.
pub(super) fn content(
    tx: &Tx<'_>,
    tenant: &str,
    key: &EventKey,
    wanted: Option<Hash>,
) -> Result<Option<(Content, CloudId)>, Broken> {
    let Some(tag) = tx.ledger.tag(&own(tenant), key) else { return Ok(None) };
    let Some(record) = tx.record(&tag)? else { return Ok(None) };
    let at = match wanted {
        Some(wanted) => record.contents.iter().position(|held| *held == wanted),
        None => (!record.contents.is_empty()).then_some(0),
    };
    let Some(at) = at else { return Ok(None) };
    let body = tx.ledger.body(tx.records, &record, at)?;
    Ok(Some((body.content, body.envelope.origin_cloud)))
}
