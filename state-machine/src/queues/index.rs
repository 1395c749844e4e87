//! The in-memory index of one queue in one cloud: message metadata without payloads. Every index is derived from the set of messages
//! alone, so a restarted replica behaves exactly like the others.

use super::MAX_BATCH;
use super::declared::QueueSpec;
use super::message::Key;
use super::request::Receipt;
use super::stamps::{Stamp, Stamps};
use super::tables::Ended;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::Hash;
use crate::base::records::ByHash;
use crate::base::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The capacity that an empty queue's key index keeps. It is shrunk explicitly, because a hash table never shrinks by
/// itself.
const KEPT_KEYS: usize = 1024;

/// A message's stage in its life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The message of a `global-quorum` queue is also an event, and waits for that event to become FINAL.
    Voting,
    /// The message waits for its causes, the messages named in its `after`.
    Waiting,
    /// The message waits for its delay to end.
    Delayed,
    /// The message waits for a consumer.
    Ready,
    /// A consumer holds the message until its lease ends.
    InFlight,
    /// The message is a dead letter: it is kept, but not delivered unless it is redriven.
    Dead,
    /// This cloud has no delivery of the message left to make, but other clouds that must each deliver it still do.
    Elsewhere,
    // The remaining stages are terminal: the message has ended.
    /// A consumer has processed the message.
    Acknowledged,
    /// The message's TTL ended before it was acknowledged.
    Expired,
    /// A purge deleted the message.
    Purged,
    /// The message of a `global-quorum` queue is also an event, which did not become FINAL in time.
    TimeoutExceeded,
}

impl Stage {
    /// The stages of a message that is still held, that is, has not ended.
    pub const HELD: [Self; 7] =
        [Self::Voting, Self::Waiting, Self::Delayed, Self::Ready, Self::InFlight, Self::Dead, Self::Elsewhere];

    /// Whether a message in this stage no longer blocks the rest of its FIFO group.
    pub fn is_done(self) -> bool {
        self >= Self::Dead
    }

    /// The stage's name, as the API writes it.
    pub fn as_str(self) -> &'static str {
        let held = ["voting", "waiting", "delayed", "ready", "in-flight", "dead", "elsewhere"];
        let ended = ["acknowledged", "expired", "purged", "timeout-exceeded"];
        held.get(self as usize).unwrap_or_else(|| &ended[self as usize - held.len()])
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Held {
    pub key: Key,
    pub content: Hash,
    pub bytes: u64,
    /// The message's position in this cloud's order of the queue.
    pub seq: u64,
    /// The storage slot that keys the message's rows. Free slots are reused.
    pub slot: u32,
    pub stage: Stage,
    /// `since` is the time at which the message entered its current stage, and `until` the time at which that stage
    /// times out.
    pub since: Millis,
    pub until: Option<Millis>,
    pub not_before: Millis,
    pub expires: Option<Millis>,
    /// The keys of the messages that this one names in `after`, and for which its delivery still waits.
    pub after: Vec<Key>,
    pub group: Option<Key>,
    /// The receipt of the message's latest delivery.
    pub receipt: Option<Receipt>,
    /// The number of deliveries since the message was published or redriven.
    pub tries: u64,
    /// How often the message has moved into or out of the dead letters. It is a dead letter while this count is odd.
    pub turns: u32,
    /// Whether this cloud has seen the message's event become FINAL.
    pub has_quorum: bool,
    /// For a message that each target cloud delivers: the clouds that must deliver it, and those that have done so.
    pub targets: CloudSet,
    pub done: CloudSet,
    /// The number under which this replica has kept the content in memory (`recent.rs`).
    #[serde(skip)]
    pub recent: Option<u64>,
    /// A row has them only from rules 11 on.
    #[serde(skip)]
    pub stamps: Stamps,
    /// Set while no publish of it can be answered without a second cloud's copy: the count of renewals at that publish
    /// (`unconfirmed.rs`). A row has it only from rules 12 on.
    #[serde(skip)]
    pub never_alone: Option<u64>,
}

/// The numbers of ended messages since the queue was created, by outcome, as far as this cloud knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The messages that consumers processed.
    pub acknowledged: u64,
    /// The messages whose TTL ended.
    pub expired: u64,
    /// The messages that a purge deleted.
    pub purged: u64,
    /// The messages of a `global-quorum` queue whose events did not become FINAL in time.
    pub timed_out: u64,
}

/// The counters that are stored for a queue in addition to its messages.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Counters {
    pub seq: u64,
    pub totals: Totals,
    /// How long this queue's recent messages took to become FINAL as events. The default timeout for that is derived
    /// from it.
    pub quorum_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct QueueIndex {
    pub counters: Counters,
    pub held: BTreeMap<u64, Box<Held>>,
    pub bytes: u64,
    pub waiting_bytes: u64,
    /// For each cloud, the number of this queue's messages that it has yet to deliver, if each target cloud delivers
    /// them all.
    pub behind: [u64; CLOUDS],
    /// The sequence numbers of deliverable messages: they are ready, and first in their group if they have one.
    pub next: BTreeSet<u64>,
    /// The sequence numbers of this cloud's dead letters that another target has not acknowledged.
    pub dead_with_other_targets: BTreeSet<u64>,
    timers: BTreeSet<(Millis, u64)>,
    /// The ends of the TTLs of messages without targets. They are apart from `timers`, because only the home acts on them.
    expiries: BTreeSet<(Millis, u64)>,
    seqs: ByHash<Key, u64>,
    stages: [BTreeSet<u64>; Stage::HELD.len()],
    groups: BTreeSet<(Key, (Stamp, u64))>,
    /// The stamped messages in flight, by their group and by their attempt ID. Any of them blocks its group.
    leased: BTreeSet<(Key, u64)>,
    attempts: BTreeSet<(u64, u64)>,
    /// Which message waits for which: pairs of the key of a message named in an `after`, and the sequence number of the
    /// message that waits for it.
    effects: BTreeSet<(Key, u64)>,
    /// The storage slots for messages that are free for reuse. All are below `slots`, the first slot that was never
    /// used.
    free: BTreeSet<u32>,
    slots: u32,
}

impl Held {
    /// When the message expires. It does not while it awaits its quorum or is in flight.
    fn expiry(&self) -> Option<Millis> {
        self.expires.filter(|_| !matches!(self.stage, Stage::Voting | Stage::InFlight))
    }

    /// The time of the message's next timer that every cloud runs.
    fn due(&self) -> Option<Millis> {
        let expiry = self.expiry().filter(|_| !self.targets.is_empty());
        self.until.into_iter().chain(expiry).min()
    }

    pub fn is_dead(&self) -> bool {
        self.turns % 2 == 1
    }

    pub fn missing(&self) -> CloudSet {
        self.targets.iter().filter(|cloud| !self.done.contains(*cloud)).collect()
    }

    pub fn tombstone(&self, stage: Stage) -> Ended {
        Ended { stage, content: self.content, receipt: self.receipt, reached: self.done, missing: self.missing() }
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

impl QueueIndex {
    pub fn find(&self, key: Key) -> Option<&Held> {
        self.seqs.get(&key).map(|seq| &*self.held[seq])
    }

    /// The sequence numbers of the messages in a stage, which must be one of `Stage::HELD`.
    pub fn at(&self, stage: Stage) -> &BTreeSet<u64> {
        &self.stages[stage as usize]
    }

    /// The time and the sequence number of the next timer. `expires_all` includes the TTLs of messages without targets.
    pub fn next_timer(&self, expires_all: bool) -> Option<(Millis, u64)> {
        let expiry = self.expiries.first().filter(|_| expires_all);
        self.timers.first().into_iter().chain(expiry).min().copied()
    }

    /// The number of messages that could be delivered now, within `max_in_flight`.
    pub fn deliverable(&self, spec: &QueueSpec) -> usize {
        self.next.len().min(self.room(spec))
    }

    /// How many more messages may be in flight.
    pub fn room(&self, spec: &QueueSpec) -> usize {
        (spec.max_in_flight as usize).saturating_sub(self.at(Stage::InFlight).len())
    }

    /// The message that a receipt names, if that delivery is still in flight and its lease has not expired.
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

    /// The lowest storage slot that is not in use.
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

    /// Removes a message from all indexes, and returns it. Panics if it is not held.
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

    /// Adds a message to all secondary indexes and counters if `is_in`, and otherwise removes it from them.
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
        if held.stage == Stage::Dead && held.missing().iter().count() > 1 {
            mark(&mut self.dead_with_other_targets, held.seq, is_in);
        }
        held.due().into_iter().for_each(|due| mark(&mut self.timers, (due, held.seq), is_in));
        if let Some(expiry) = held.expiry().filter(|_| held.targets.is_empty()) {
            mark(&mut self.expiries, (expiry, held.seq), is_in);
        }
        held.after.iter().for_each(|cause| mark(&mut self.effects, (*cause, held.seq), is_in));
        let is_leased = held.stage == Stage::InFlight && held.follows_stamps();
        if let Some(attempt) = held.stamps.attempt.filter(|_| held.stage == Stage::InFlight) {
            mark(&mut self.attempts, (attempt, held.seq), is_in);
        }
        match held.group.filter(|_| !held.stage.is_done() && !mutant!(QueueGroupsOvertake)) {
            Some(group) => {
                self.first_of(group).into_iter().for_each(|first| mark(&mut self.next, first, false));
                mark(&mut self.groups, (group, held.rank()), is_in);
                if is_leased {
                    mark(&mut self.leased, (group, held.seq), is_in);
                }
                if self.leased.range((group, 0)..=(group, u64::MAX)).next().is_none() {
                    self.next.extend(self.first_of(group).filter(|first| self.at(Stage::Ready).contains(first)));
                }
            }
            None if held.stage == Stage::Ready => mark(&mut self.next, held.seq, is_in),
            None => {}
        }
    }

    fn first_of(&self, group: Key) -> Option<u64> {
        self.seqs_of(group).next()
    }

    fn seqs_of(&self, group: Key) -> impl DoubleEndedIterator<Item = u64> {
        let last = Stamp { token: u64::MAX, epoch: u32::MAX, position: u64::MAX };
        self.groups.range((group, (Stamp::default(), 0))..=(group, (last, u64::MAX))).map(|(_, (_, seq))| *seq)
    }

    /// The messages of a group that are not done, in their order.
    pub fn group(&self, group: Key) -> impl DoubleEndedIterator<Item = &Held> {
        self.seqs_of(group).map(|seq| &*self.held[&seq])
    }

    /// The message that stands directly before this one in its group.
    pub fn before(&self, held: &Held) -> Option<&Held> {
        let group = held.group?;
        let (_, (_, seq)) = self.groups.range((group, (Stamp::default(), 0))..(group, held.rank())).next_back()?;
        Some(&self.held[seq])
    }

    /// The message that stands directly after this one in its group.
    pub fn behind(&self, held: &Held) -> Option<&Held> {
        let group = held.group?;
        let mut later = self.groups.range((group, held.rank())..).take_while(|(of, _)| *of == group);
        later.find(|(_, (_, seq))| *seq != held.seq).map(|(_, (_, seq))| &*self.held[seq])
    }

    /// The messages of all groups that are not done, one group after the other.
    pub fn grouped(&self) -> impl DoubleEndedIterator<Item = &Held> {
        self.groups.iter().map(|(_, (_, seq))| &*self.held[seq])
    }

    /// The messages that are in flight under an attempt ID, in their order. A new home may know only some leases of an attempt
    /// that was not answered, so a message counts only together with those before it in its group.
    pub fn attempted(&self, attempt: Option<u64>, max: usize) -> Vec<u64> {
        let Some(id) = attempt else { return Vec::new() };
        let is_leased = |held: &&Held| held.stage == Stage::InFlight && held.stamps.attempt == attempt;
        let (mut seqs, mut groups) = (Vec::new(), BTreeSet::new());
        for (_, seq) in self.attempts.range((id, 0)..=(id, u64::MAX)).take(MAX_BATCH) {
            match self.held[seq].group {
                Some(group) if !groups.insert(group) => {}
                Some(group) => seqs.extend(self.group(group).take_while(is_leased).map(|held| held.seq)),
                None => seqs.push(*seq),
            }
        }
        seqs.truncate(max.min(MAX_BATCH));
        seqs
    }
}
