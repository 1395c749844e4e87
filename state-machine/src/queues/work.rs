//! Stage transitions and timers of one queue while a command is applied. A message is removed from the index (`index.rs`), changed, and
//! then either stored again or ended.

use super::Fact;
use super::declared::Declaration;
use super::fence::Fence;
use super::index::{Held, QueueIndex, Stage};
use super::message::{Key, QueueName, Terms, size};
use super::recent::Recent;
use super::stamps::{Stamp, Stamps};
use super::tables::{CONTENTS, ENDED, Ended, HELD};
use crate::base::content::Content;
use crate::base::genesis::CloudSet;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::time::Millis;
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;
use std::collections::BTreeMap;

/// The interval at which a message that waits for others is rechecked if its queue is not declared in this cloud.
const UNDECLARED_WAIT_MS: u64 = 3_600_000;

pub(super) struct Work<'a, 't> {
    pub tx: &'a mut Tx<'t>,
    pub facts: &'a mut dyn Facts<Fact>,
    pub name: &'a QueueName,
    /// The queue's spec and home. They may be absent, because copies of messages can arrive before the queue is
    /// declared here, and messages outlast the queue's deletion.
    pub declared: Option<&'a Declaration>,
    pub line: &'a mut QueueIndex,
    pub recent: &'a mut Recent,
    /// The current time by the clock for messages' deadlines: Raft log time plus confirmed downtime (`clock.rs`).
    pub now: Millis,
    /// Whether this cloud has applied [`Step::Upgrade`](super::Step::Upgrade). Only then is retry backoff replicated,
    /// and a message that can never fit its queue refused as too large.
    pub is_upgraded: bool,
    /// Whether the queue may have forgotten the ids of ended messages, because it has or had a `queue-retention`
    /// object.
    pub forgets_ids: bool,
    /// This cloud's position in the genesis.
    pub me: usize,
    /// The keys of the changed messages that must be replicated to the other clouds.
    pub news: Vec<Key>,
    /// The same, for messages whose content the other clouds already get from an earlier journal page.
    pub states: Vec<Key>,
    /// Whether the journal needs a page that no cloud skips, even if nothing changed. Its copy confirms this home's token.
    pub needs_page: bool,
    /// The stamp of this command's changes, if this cloud is the home and stamps them.
    pub stamp: Option<Stamp>,
    /// Whether this cloud is the home, and knows all that its predecessors have confirmed.
    pub has_merged: bool,
    pub fence: Option<Fence>,
    pub has_rules_12: bool,
    pub has_rules_13: bool,
    /// Whether this cloud also expires the messages without targets.
    pub expires_all: bool,
    /// The time at which downtime that is not yet measured would have begun (`clock.rs`).
    pub gap_at: Option<Millis>,
    /// The unconfirmed messages that the other clouds must drop, by the token of their home (`unconfirmed.rs`).
    pub dropped: BTreeMap<u64, Vec<Key>>,
    /// The new tombstones, if they are to be kept in memory (`recent.rs`).
    pub tombstones: Option<Vec<(Key, Ended)>>,
    /// While dependents are being released: the causes that are done, each with a message that still waits for it.
    pub unblocking: Option<Vec<(Key, u64)>>,
}

impl Work<'_, '_> {
    pub fn after(&self, ms: u64) -> Millis {
        Millis(self.now.0.saturating_add(ms))
    }

    /// Stage and content hash of a message that is held or has ended.
    pub fn known(&self, key: Key) -> Result<Option<(Stage, Hash)>, Fatal> {
        match self.line.find(key) {
            Some(held) => Ok(Some((held.stage, held.content))),
            None => Ok(self.name.ended(self.tx.records, key)?.map(|ended| (ended.stage, ended.content))),
        }
    }

    /// Builds the metadata of a new message, without storing anything.
    pub fn draft(&self, key: Key, content: Hash, message: &Content, terms: &Terms<'_>) -> Result<Box<Held>, Fatal> {
        let mut after = Vec::new();
        for cause in terms.after.iter().map(|id| Key::of(id)) {
            after.extend((!self.is_cause_done(cause)?).then_some(cause));
        }
        Ok(Box::new(Held {
            key,
            content,
            bytes: size(message) as u64,
            seq: 0,
            slot: self.line.free_slot(),
            stage: Stage::Voting,
            since: self.now,
            until: None,
            not_before: self.after(terms.delay_ms),
            expires: None,
            after,
            group: terms.group.map(Key::of),
            receipt: None,
            tries: 0,
            turns: 0,
            has_quorum: false,
            targets: CloudSet::default(),
            done: CloudSet::default(),
            recent: None,
            stamps: Stamps::default(),
            never_alone: None,
        }))
    }

    /// Assigns a new message its sequence number, and stores its content.
    pub fn admit(&mut self, held: &mut Held, message: &Content) {
        held.seq = self.line.next_seq();
        let (key, row) = CONTENTS.row(&self.name.row(&held.slot.to_be_bytes()), message);
        // A cloud that only holds a copy rarely reads it.
        let is_read = held.targets.contains(self.me) || self.declared.is_some_and(|it| it.home == *self.tx.ledger.me());
        held.recent = is_read.then(|| self.recent.insert(&row));
        self.tx.records.put(key, row);
    }

    pub fn keep(&mut self, held: Box<Held>) {
        let stamps = Some(&held.stamps).filter(|it| **it != Stamps::default());
        let row = self.name.row(&held.slot.to_be_bytes());
        match held.never_alone {
            Some(mark) => HELD.put_extended_twice(self.tx.records, &row, &held, (&held.stamps, mark)),
            None => HELD.put_extended(self.tx.records, &row, &held, stamps),
        }
        self.line.insert(held);
    }

    /// Stores a message that is neither awaiting its quorum nor in flight, in the stage that its other fields imply. A
    /// message that all its target clouds have delivered ends instead.
    pub fn place(&mut self, mut held: Box<Held>) {
        let is_broadcast = !held.targets.is_empty();
        if is_broadcast && (held.missing().is_empty() || mutant!(QueueBroadcastOfOne) && !held.done.is_empty()) {
            return self.end(&held, Stage::Acknowledged);
        }
        let (stage, until) = if is_broadcast && !held.missing().contains(self.me) {
            (Stage::Elsewhere, None)
        } else if held.is_dead() {
            (Stage::Dead, None)
        } else if !held.after.is_empty() {
            (Stage::Waiting, Some(self.after(self.declared.map_or(UNDECLARED_WAIT_MS, |it| it.spec.max_wait_ms))))
        } else if held.not_before > self.now {
            (Stage::Delayed, Some(held.not_before))
        } else {
            (Stage::Ready, None)
        };
        held.enter(stage, self.now, until);
        let key = held.key;
        self.keep(held);
        if self.releases_effects(stage) {
            self.unblock_dependents(key);
        }
    }

    pub fn end(&mut self, held: &Held, stage: Stage) {
        self.forget(held);
        self.note_end(held.key, &held.tombstone(stage));
    }

    pub fn forget(&mut self, held: &Held) {
        let row = self.name.row(&held.slot.to_be_bytes());
        HELD.remove(self.tx.records, &row);
        CONTENTS.remove(self.tx.records, &row);
        self.recent.remove(held.recent);
        self.close_gap(held);
    }

    pub fn note_end(&mut self, key: Key, ended: &Ended) {
        ENDED.put(self.tx.records, &self.name.row(&key.0.to_be_bytes()), ended);
        if let Some(tombstones) = &mut self.tombstones {
            tombstones.push((key, ended.clone()));
        }
        *self.line.counters.totals.of(ended.stage) += 1;
        self.news.push(key);
        match self.releases_effects(ended.stage) {
            true => self.unblock_dependents(key),
            false => self.line.effects_of(key).into_iter().for_each(|seq| self.end_wait(seq)),
        }
    }

    /// Requeues a message whose delivery was not acknowledged, or makes it a dead letter after `max_deliveries`.
    pub fn take_back(&mut self, held: Box<Held>) -> Result<(), Fatal> {
        // Any other cloud may have missed an extension. It makes the dead letter if it takes over.
        let decides = self.has_merged || !held.follows_stamps();
        if decides && self.is_exhausted(&held) {
            return self.dead_letter(held);
        }
        self.place(held);
        Ok(())
    }

    pub fn is_exhausted(&self, held: &Held) -> bool {
        self.declared.is_some_and(|it| held.tries >= it.spec.max_deliveries)
    }

    pub fn dead_letter(&mut self, mut held: Box<Held>) -> Result<(), Fatal> {
        self.tell(&held, Stage::Dead)?;
        self.close_gap(&held);
        held.turns |= 1;
        if !self.stamp(&mut held) {
            self.news.push(held.key);
        }
        self.place(held);
        Ok(())
    }

    /// Moves a message into or out of the dead letters. A redriven message goes to the end of the queue and stops
    /// waiting for the messages in its `after`, because a missing one may be why it became a dead letter.
    pub fn turn(&mut self, held: &mut Held, turns: u32) {
        held.turns = turns;
        if !held.is_dead() {
            (held.seq, held.tries, held.after, held.not_before) = (self.line.next_seq(), 0, Vec::new(), self.now);
        }
    }

    pub fn tell(&mut self, held: &Held, stage: Stage) -> Result<(), Fatal> {
        let id = self.name.content(self.tx.records, held)?.key.id().to_owned();
        let QueueName { tenant, queue } = self.name.clone();
        self.facts.tell(Fact::MessageFailed { tenant, queue, id, stage });
        Ok(())
    }

    /// Processes the timers that are due, for at most `most` messages.
    pub fn pass_time(&mut self, most: usize) -> Result<(), Fatal> {
        for _ in 0..most {
            let Some((_, seq)) = self.line.next_timer(self.expires_all).filter(|(due, _)| *due <= self.now) else {
                break;
            };
            let is_stuck = self.is_stuck(&self.line.held[&seq]);
            let held = self.line.remove(seq);
            match held.stage {
                Stage::Voting => self.time_out(held)?,
                _ if self.has_expired(&held) && self.decides_expiry(&held) => self.expire(&held)?,
                Stage::InFlight if mutant!(QueueLapseAcknowledges) => self.end(&held, Stage::Acknowledged),
                Stage::InFlight => self.take_back(held)?,
                Stage::Waiting if is_stuck => self.dead_letter(held)?,
                _ => self.place(held),
            }
        }
        Ok(())
    }

    /// Whether the message expires by this cloud's clock. Otherwise the home's tombstone ends it.
    pub fn decides_expiry(&self, held: &Held) -> bool {
        self.expires_all || !held.targets.is_empty()
    }

    pub fn has_expired(&self, held: &Held) -> bool {
        held.expires.is_some_and(|expires| expires <= self.now)
    }

    pub fn expire(&mut self, held: &Held) -> Result<(), Fatal> {
        self.tell(held, Stage::Expired)?;
        self.end(held, Stage::Expired);
        Ok(())
    }
}
