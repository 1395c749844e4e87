//! The in-memory index of one queue in one cloud: message metadata without payloads. Every index is derived from the set of messages
//! alone, so a restarted replica behaves exactly like the others.

use super::declared::QueueSpec;
use super::message::Key;
use super::request::Receipt;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::Hash;
use crate::base::records::ByHash;
use crate::base::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An empty queue keeps room for this many keys. A hash table does not shrink by itself.
const KEPT_KEYS: usize = 1024;

/// Where a message is on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// It waits for its quorum.
    Voting,
    /// It waits for messages that come first.
    Waiting,
    Delayed,
    Ready,
    InFlight,
    Dead,
    /// A broadcast that only other clouds have yet to deliver.
    Elsewhere,
    // From here on it has ended.
    Acknowledged,
    Expired,
    Purged,
    TimeoutExceeded,
}

impl Stage {
    /// Those of a message that is held.
    pub const HELD: [Self; 7] =
        [Self::Voting, Self::Waiting, Self::Delayed, Self::Ready, Self::InFlight, Self::Dead, Self::Elsewhere];

    /// Whether what comes after it may go.
    pub fn is_done(self) -> bool {
        self >= Self::Dead
    }

    pub fn as_str(self) -> &'static str {
        let held = ["voting", "waiting", "delayed", "ready", "in-flight", "dead", "elsewhere"];
        let ended = ["acknowledged", "expired", "purged", "timeout-exceeded"];
        held.get(self as usize).unwrap_or_else(|| &ended[self as usize - held.len()])
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Held {
    pub key: Key,
    pub content: Hash,
    pub bytes: u64,
    /// Its place in this cloud's order.
    pub seq: u64,
    /// Where it is stored. Free slots are used again.
    pub slot: u32,
    pub stage: Stage,
    /// When that stage began, and when it is over by itself.
    pub since: Millis,
    pub until: Option<Millis>,
    pub not_before: Millis,
    pub expires: Option<Millis>,
    /// Messages that come first and are not done.
    pub after: Vec<Key>,
    pub group: Option<Key>,
    /// Of its latest delivery.
    pub receipt: Option<Receipt>,
    /// Deliveries since it was published, or sent again.
    pub tries: u64,
    /// How often it went to the dead letters and came back: it is there while this is odd.
    pub turns: u32,
    /// Whether this cloud has seen its event FINAL.
    pub has_quorum: bool,
    /// Of a broadcast: who delivers it, and who has.
    pub targets: CloudSet,
    pub done: CloudSet,
}

/// Messages since the queue began, as far as this cloud knows of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub acknowledged: u64,
    pub expired: u64,
    pub purged: u64,
    pub timed_out: u64,
}

/// What is stored of a queue beside its messages.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Counters {
    pub seq: u64,
    pub totals: Totals,
    /// How long quorums took of late.
    pub quorum_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    pub counters: Counters,
    pub held: BTreeMap<u64, Box<Held>>,
    pub bytes: u64,
    pub waiting_bytes: u64,
    /// Broadcasts that each cloud has yet to deliver.
    pub behind: [u64; CLOUDS],
    /// Those that are ready, and first in their groups.
    pub next: BTreeSet<u64>,
    pub timers: BTreeSet<(Millis, u64)>,
    seqs: ByHash<Key, u64>,
    stages: [BTreeSet<u64>; Stage::HELD.len()],
    groups: BTreeSet<(Key, u64)>,
    /// A message, and one that comes after it.
    effects: BTreeSet<(Key, u64)>,
    /// Slots below `slots` that are not in use.
    free: BTreeSet<u32>,
    slots: u32,
}

impl Held {
    /// What is voted on or worked on does not expire meanwhile.
    fn due(&self) -> Option<Millis> {
        let expires = self.expires.filter(|_| !matches!(self.stage, Stage::Voting | Stage::InFlight));
        self.until.into_iter().chain(expires).min()
    }

    pub fn is_dead(&self) -> bool {
        self.turns % 2 == 1
    }

    pub fn missing(&self) -> CloudSet {
        self.targets.iter().filter(|cloud| !self.done.contains(*cloud)).collect()
    }

    pub fn enter(&mut self, stage: Stage, now: Millis, until: Option<Millis>) {
        (self.stage, self.since, self.until) = (stage, now, until);
    }
}

impl Totals {
    pub(super) fn of(&mut self, ended: Stage) -> &mut u64 {
        match ended {
            Stage::Expired => &mut self.expired,
            Stage::Purged => &mut self.purged,
            Stage::TimeoutExceeded => &mut self.timed_out,
            _ => &mut self.acknowledged,
        }
    }
}

impl Line {
    pub fn find(&self, key: Key) -> Option<&Held> {
        self.seqs.get(&key).map(|seq| &*self.held[seq])
    }

    /// The places of the messages of a stage that is held.
    pub fn at(&self, stage: Stage) -> &BTreeSet<u64> {
        &self.stages[stage as usize]
    }

    /// How many could be handed out now.
    pub fn deliverable(&self, spec: &QueueSpec) -> usize {
        self.next.len().min((spec.max_in_flight as usize).saturating_sub(self.at(Stage::InFlight).len()))
    }

    /// The message of a delivery that still lasts.
    pub fn leased(&self, receipt: &Receipt, now: Millis) -> Option<&Held> {
        let held = self.find(receipt.key).filter(|held| held.stage == Stage::InFlight && held.until > Some(now))?;
        (held.receipt == Some(*receipt) || mutant!(QueueAnyReceiptCounts)).then_some(held)
    }

    pub fn effects_of(&self, key: Key) -> Vec<u64> {
        self.effects.range((key, 0)..=(key, u64::MAX)).map(|(_, seq)| *seq).collect()
    }

    pub fn next_seq(&mut self) -> u64 {
        self.counters.seq += 1;
        self.counters.seq
    }

    /// The lowest one.
    pub fn free_slot(&self) -> u32 {
        self.free.first().copied().unwrap_or(self.slots)
    }

    pub fn insert(&mut self, held: Box<Held>) {
        self.free.extend(self.slots..held.slot);
        self.free.remove(&held.slot);
        self.slots = self.slots.max(held.slot + 1);
        self.seqs.insert(held.key, held.seq);
        self.index(&held, true);
        self.held.insert(held.seq, held);
    }

    /// It has to be there.
    pub fn remove(&mut self, seq: u64) -> Box<Held> {
        let held = self.held.remove(&seq).expect("indexes name what is held");
        self.free.insert(held.slot);
        self.seqs.remove(&held.key);
        if self.held.is_empty() {
            self.seqs.shrink_to(KEPT_KEYS);
        }
        self.index(&held, false);
        held
    }

    /// Puts a message into all indexes, or takes it out.
    fn index(&mut self, held: &Held, is_in: bool) {
        fn mark<T: Ord>(set: &mut BTreeSet<T>, item: T, is_in: bool) {
            if is_in {
                set.insert(item)
            } else {
                set.remove(&item)
            };
        }
        let count = |sum: &mut u64, by: u64| *sum = if is_in { *sum + by } else { *sum - by };
        count(&mut self.bytes, held.bytes);
        count(&mut self.waiting_bytes, if held.stage == Stage::Waiting { held.bytes } else { 0 });
        held.missing().iter().for_each(|cloud| count(&mut self.behind[cloud], 1));
        mark(&mut self.stages[held.stage as usize], held.seq, is_in);
        held.due().into_iter().for_each(|due| mark(&mut self.timers, (due, held.seq), is_in));
        held.after.iter().for_each(|cause| mark(&mut self.effects, (*cause, held.seq), is_in));
        match held.group.filter(|_| !held.stage.is_done() && !mutant!(QueueGroupsOvertake)) {
            Some(group) => {
                self.first_of(group).into_iter().for_each(|first| mark(&mut self.next, first, false));
                mark(&mut self.groups, (group, held.seq), is_in);
                self.next.extend(self.first_of(group).filter(|first| self.at(Stage::Ready).contains(first)));
            }
            None if held.stage == Stage::Ready => mark(&mut self.next, held.seq, is_in),
            None => {}
        }
    }

    fn first_of(&self, group: Key) -> Option<u64> {
        self.groups.range((group, 0)..=(group, u64::MAX)).next().map(|(_, seq)| *seq)
    }
}
