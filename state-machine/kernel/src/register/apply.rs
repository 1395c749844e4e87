//! The register's state and commands: records new changes, proposals and blocks. `settle.rs` runs what follows.

use super::change::{self, Change};
use super::driver::{Driver, Input};
use super::legacy::{self, Around, Index, Pace};
use super::link::{Block, Place, Results};
use super::objects::{LINKS as WRITTEN, Written, key_of_link};
use super::waiting::Replay;
use super::{CHANGES, Command, Fact, Kinds, LINKS, MOTIONS, SECRETS, SYSTEM, Stateful, VALIDATED_SINCE, motion, rules};
use crate::base::content::Content;
use crate::base::ids::{CloudId, EventKey, Hash, TenantId};
use crate::base::records::{Fatal, Records, Row};
use crate::base::rejection::Answer;
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE, TERMS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::Millis;
use crate::domains::view::Facts;
use crate::finality::events;
use crate::finality::ledger::{self, Tx};
use crate::finality::mirrors::double_votes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

const REGISTER_ROW: Table<Register> = Table::new(Prefix::RegisterProgress);

impl Record for Register {}

/// One cloud's in-memory state of the register. Objects, blocks and outcomes are in the key-value store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Register {
    /// The most recently executed blocks, oldest first. The last one is the head.
    pub(super) recent: VecDeque<Head>,
    /// The height of the highest sealed block. No block up to it can be rolled back.
    pub(super) sealed: u64,
    /// The changes and agreed proposals that have not been executed yet, by id.
    pub(super) waiting: BTreeMap<Hash, Waiting>,
    /// It is 0 while the register is unused. `legacy/` keeps here the time at which the last block arrived.
    pub(super) moved: Millis,
    /// The time, by the Raft log's clock, at which the register next has work, even if no message arrives.
    pub(super) due: Option<Millis>,
    /// Only `legacy/` uses this and the next two fields.
    pub(super) around: Around,
    #[serde(skip)]
    pub(super) index: Index,
    #[serde(skip)]
    pub(super) pace: Pace,
    /// This and the next field have rows of their own.
    #[serde(skip)]
    pub(super) replay: Replay,
    #[serde(skip)]
    pub(super) driver: Driver,
    #[serde(skip)]
    pub(super) work: Work,
}

/// What the current command has brought about. It is not stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Work {
    /// Whether the command may allow the register to go on.
    pub is_due: bool,
    pub input: Option<Input>,
    /// Whether the command adopted newer rules, under which a waiting change may name further secrets.
    pub knows_more_kinds: bool,
    pub has_rolled_back: bool,
    /// Whether a change or a proposal was executed.
    pub has_executed: bool,
    /// Whether blocks in force remain to be executed by a later command.
    pub is_behind: bool,
    /// The reason why the last attempt to execute a block has failed, if it has.
    pub stopped: Option<String>,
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
    /// The ids of the secrets that the change names. This cloud must hold them before it accepts the change's block.
    pub secrets: Vec<Hash>,
}

impl Stateful for Register {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(records: &dyn Records) -> Result<Self, Fatal> {
        let pace = Pace::load(records)?;
        let replay = Replay::load(records)?;
        let driver = Driver::load(records)?;
        Ok(Self { pace, replay, driver, ..REGISTER_ROW.get(records, &[])?.unwrap_or_default() })
    }

    fn apply(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, command: &Command) -> Answer {
        match command {
            Command::Learn { rules } => self.learn(tx, *rules)?,
            Command::Move { at, wishes } => motion::make(tx, self.proposal_time(tx.records, *at)?, wishes)?,
            _ if !has_terms(tx.records)? => legacy::apply(self, tx, command)?,
            Command::Go { .. } => self.work.is_due = true,
            Command::Order { input, .. } => self.take_input(tx, input)?,
            Command::Answer { .. } | Command::KeepSwitch(_) => {}
        }
        Ok(())
    }

    fn flushed_row(&self) -> Option<Row> {
        (!self.is_unused()).then(|| REGISTER_ROW.row(&[], self))
    }
}

impl Register {
    /// Adopts a version of the rules, and runs the steps that begin each new one.
    fn learn(&mut self, tx: &mut Tx<'_>, rules: u32) -> Result<(), Fatal> {
        let had_seal_rules = has_seal_rules(tx.records)?;
        let had_vote_rules = double_votes::is_enforced(tx.records)?;

        self.work.is_due = true;
        self.work.knows_more_kinds = rules > rules::learnt(tx.records)?.max(VALIDATED_SINCE);
        if !has_terms(tx.records)? {
            legacy::before_learning(self, tx, rules)?;
        }
        rules::learn(tx.records, rules)?;

        // These steps run once, when this cloud reaches rules 12.
        if !had_seal_rules && has_seal_rules(tx.records)? {
            events::announce_quarantines(tx);
            events::repeat_earlier_votes(tx);
        }

        // And these when it reaches rules 13.
        if !had_vote_rules && double_votes::is_enforced(tx.records)? {
            double_votes::find_dropped(tx)?;
            events::review_double_votes(tx)?;
        }
        Ok(())
    }

    pub(super) fn is_unused(&self) -> bool {
        self.waiting.is_empty() && self.moved == Millis(0)
    }

    /// The last executed block.
    pub fn head(&self) -> Head {
        self.recent.back().copied().unwrap_or_default()
    }

    /// The height of the highest sealed block. No block up to it can be rolled back.
    pub fn sealed(&self) -> u64 {
        self.sealed
    }

    /// The number of changes and proposals that wait to be executed.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.replay.deferred
    }

    /// The ids of the waiting changes and proposals that are in memory.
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
        self.work.stopped.as_deref()
    }

    /// Records the changes, blocks and proposals that the command accepted. `read` counts the entries of `tx.facts` that
    /// were already scanned.
    pub(super) fn notice(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, read: &mut usize) -> Result<(), Fatal> {
        while let Some(fact) = tx.facts.get(*read) {
            *read += 1;
            let ledger::Fact::EventAccepted { tenant, key, content_hash, .. } = fact else { continue };
            if !tenant.is_reserved() {
                continue;
            }

            let key = key.clone();
            let content_hash = *content_hash;
            match (tenant.as_str(), key.source()) {
                (LINKS, MOTIONS) => {
                    let Ok(id) = key.id().parse() else { continue };
                    if !self.is_far_behind() {
                        motion::hear(tx, id, content_hash)?;
                    }

                    // A proposal can have its quorum before its body arrives here, because votes travel separately. No
                    // further vote may come, so it is queued for the next block now. The register is woken too, since
                    // a block may have waited for this body.
                    self.take_motion(tx, id)?;
                    self.work.is_due = true;
                }
                (LINKS, _) => self.take_link(tx, &key, content_hash)?,
                (SYSTEM, CHANGES) => self.take_change(tx, kinds, &key)?,
                (SYSTEM, _) => self.work.is_due = true,
                _ => {}
            }
        }
        Ok(())
    }

    /// Stores a block that was ordered as an event. Later blocks may have it as an ancestor.
    fn take_link(&mut self, tx: &mut Tx<'_>, key: &EventKey, content_hash: Hash) -> Result<(), Fatal> {
        let Some((content, by)) = content(tx, LINKS, key, Some(content_hash))? else { return Ok(()) };
        let Some((number, link)) = Block::read(&content) else { return Ok(()) };

        // A time of 0 means that no block has arrived yet.
        if self.moved == Millis(0) {
            self.moved = Millis(1);
        }

        let place = Place { number, link: content_hash };
        self.moved = self.moved.max(tx.ledger.now());
        self.work.is_due = true;
        WRITTEN.put(tx.records, &key_of_link(&place), &Written { link, by, since: tx.ledger.now() });
        Ok(())
    }
}

/// The ids of the secrets that a change names under this version of the register rules. A proposal names none.
pub(super) fn named_secrets(tx: &Tx<'_>, kinds: &dyn Kinds, change: &Hash, rules: u32) -> Result<Vec<Hash>, Fatal> {
    let found = content(tx, SYSTEM, &change::key(CHANGES, change), None)?;
    let change = found.and_then(|(content, _)| Change::read(&content).ok());
    Ok(change.map_or_else(Vec::new, |change| rules::secrets_of(kinds, &change, rules)))
}

/// Whether this cloud holds all of these secrets.
pub(super) fn has_secrets(tx: &Tx<'_>, secrets: &[Hash]) -> Result<bool, Fatal> {
    for secret in secrets {
        if content(tx, SYSTEM, &change::key(SECRETS, secret), None)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether this cloud has learnt the rules under which two correct clouds make progress whatever the third sends.
pub(super) fn has_peer_rules(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(rules::learnt(records)? >= PEERS_SINCE)
}

/// Whether this cloud has learnt the rules under which no cloud can hide a vote or a block from a correct one.
pub(super) fn has_seal_rules(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(rules::learnt(records)? >= FINAL_SEALS_SINCE)
}

/// Whether this cloud has learnt the rules under which leaders order the blocks in terms. Before those, `legacy/` does.
pub(super) fn has_terms(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(rules::learnt(records)? >= TERMS_SINCE)
}

pub(super) fn age(tx: &Tx<'_>, since: Millis) -> u64 {
    tx.ledger.now().0.saturating_sub(since.0)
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
) -> Result<Option<(Content, CloudId)>, Fatal> {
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
