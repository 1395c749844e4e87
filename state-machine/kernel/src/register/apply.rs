//! The register's state and commands: records new changes, proposals and blocks. `round.rs` orders the steps that
//! follow.

use super::change::{self, Change};
use super::index::Index;
use super::link::{Block, Place, Results};
use super::objects::{LINKS as WRITTEN, Written, key_of_link};
use super::pace::Pace;
use super::replay::Replay;
use super::{CHANGES, Command, Fact, Kinds, LINKS, MOTIONS, SECRETS, SYSTEM, Stateful, VALIDATED_SINCE, motion, rules};
use crate::base::content::Content;
use crate::base::ids::{CloudId, EventKey, Hash, TenantId};
use crate::base::records::{Fatal, Records, Row};
use crate::base::rejection::Answer;
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::Millis;
use crate::domains::view::Facts;
use crate::finality::events;
use crate::finality::ledger::{self, Tx};
use crate::finality::mirrors::double_votes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of executed blocks whose votes are still tracked, to find out when they are sealed.
const MAX_WATCHED: usize = 16;

const REGISTER_ROW: Table<Register> = Table::new(Prefix::RegisterProgress);

impl Record for Register {}

/// One cloud's in-memory state of the register. Objects, blocks and outcomes are in the key-value store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Register {
    /// The most recently executed blocks, oldest first. The last one is the head.
    pub(super) recent: VecDeque<Head>,
    /// The height of the highest sealed block. No block up to it can be rolled back.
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
    /// Stored in its own row, which exists only from rules 11 on.
    #[serde(skip)]
    pub(super) pace: Pace,
    /// Likewise.
    #[serde(skip)]
    pub(super) replay: Replay,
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

impl Stateful for Register {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(records: &dyn Records) -> Result<Self, Fatal> {
        let pace = Pace::load(records)?;
        let replay = Replay::load(records)?;
        Ok(Self { pace, replay, ..REGISTER_ROW.get(records, &[])?.unwrap_or_default() })
    }

    fn apply(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, command: &Command) -> Answer {
        match command {
            Command::Go { .. } => self.index.is_tick = true,
            Command::Learn { rules } => {
                self.index.has_work = true;
                self.index.knows_more_kinds = *rules > rules::learnt(tx.records)?.max(VALIDATED_SINCE);

                let had_seal_rules = has_seal_rules(tx.records)?;
                let had_vote_rules = double_votes::is_enforced(tx.records)?;
                rules::learn(tx.records, *rules)?;

                // These steps run once, when this cloud reaches rules 12.
                if !had_seal_rules && has_seal_rules(tx.records)? {
                    self.reset_window(tx);
                    events::announce_quarantines(tx);
                    events::repeat_earlier_votes(tx);
                }

                // And these when it reaches rules 13.
                if !had_vote_rules && double_votes::is_enforced(tx.records)? {
                    double_votes::find_dropped(tx)?;
                    events::review_double_votes(tx)?;
                }
            }
            Command::Move { at, wishes } => motion::make(tx, self.proposal_time(tx.records, *at)?, wishes)?,
            Command::Answer { at, wishes } => motion::answer(tx, self.proposal_time(tx.records, *at)?, wishes)?,
            Command::KeepSwitch(switch) => switch.keep(tx.records)?,
        }
        Ok(())
    }

    fn flushed_row(&self) -> Option<Row> {
        (!self.is_unused()).then(|| REGISTER_ROW.row(&[], self))
    }
}

impl Register {
    pub(super) fn is_unused(&self) -> bool {
        self.waiting.is_empty() && self.moved == Millis(0)
    }

    /// The last executed block.
    pub fn head(&self) -> Head {
        self.recent.back().copied().unwrap_or_default()
    }

    /// The lowest block number whose votes this cloud still tracks. It normally lies below the last executed block: a
    /// slower cloud's votes and audits may still arrive, and are needed to make executed blocks safe from rollback.
    pub(super) fn first(&self) -> u64 {
        let at = self.recent.len().saturating_sub(MAX_WATCHED);
        self.recent.get(at).map_or(0, |head| head.place.number).max(self.replay.window_start)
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
        self.index.stopped.as_deref()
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
            floor: self.index.floor(tx),
        };

        let is_due = self.due.is_some_and(|due| due <= tx.ledger.now());
        self.index.has_work |= is_due || around != self.around;
        if around != self.around {
            self.pace.refill();
        }
        self.around = around;
    }

    /// Records the changes, blocks and proposals that the command accepted, and wakes the register if votes on a block
    /// changed. `read` counts the entries of `tx.facts` that were already scanned.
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

        // An unused register watches no numbers.
        if self.moved > Millis(0) {
            self.follow_votes(tx)?;
        }
        Ok(())
    }

    fn take_link(&mut self, tx: &mut Tx<'_>, key: &EventKey, content_hash: Hash) -> Result<(), Fatal> {
        let Some((content, by)) = content(tx, LINKS, key, Some(content_hash))? else { return Ok(()) };
        let Some((number, link)) = Block::read(&content) else { return Ok(()) };

        // A time of 0 means that no block has arrived yet.
        if self.moved == Millis(0) {
            self.moved = Millis(1);
        }

        let place = Place { number, link: content_hash };
        self.moved = self.moved.max(tx.ledger.now());
        self.index.has_work = true;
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
