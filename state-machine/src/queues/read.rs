//! Read-only queries on the queues of one cloud. Times in arguments and results are logged time.

use super::copies::{CopyBatch, Has, Mark};
use super::declared::Declaration;
use super::index::{Held, QueueIndex, Stage, Totals};
use super::message::{Key, QueueName};
use super::request::{Receipt, Request};
use super::stamps::Stamp;
use super::store::{Queues, has_rules_12};
use super::{MAX_BATCH, MAX_BATCH_BYTES, Step, catch_up, refusal};
use crate::base::content::Content;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::CloudId;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Code, Rejection};
use crate::base::time::{Millis, WallMillis};
use crate::finality::ledger::Ledger;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A message and its delivery state, as queries return it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shown {
    /// The message's stage in this cloud.
    pub stage: Stage,
    /// The message's sequence number in this cloud, and its content. It is `None` once the message has ended.
    pub message: Option<(u64, Content)>,
    /// The number of the message's latest delivery, or 0 if it has had none.
    pub deliveries: u64,
    /// The ids of the messages that this one names in `after`, and for which its delivery still waits.
    pub waits_for: Vec<String>,
    /// The target clouds that have delivered the message. If the message timed out waiting for a quorum: the clouds
    /// that had voted for it by then.
    pub reached: CloudSet,
    /// The target clouds that have not delivered the message. If the message timed out waiting for a quorum: the clouds
    /// that had not voted for it by then.
    pub missing: CloudSet,
}

/// One queue's depth and totals, as this cloud knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stats {
    /// The number of messages in each stage, in the order of [`Stage::HELD`].
    pub held: [u64; Stage::HELD.len()],
    /// The total size of the held messages, which counts towards `max_bytes`.
    pub bytes: u64,
    /// The numbers of ended messages, by outcome.
    pub totals: Totals,
    /// The time for which the next deliverable message has been ready.
    pub oldest_ms: Option<u64>,
    /// For each cloud, the number of this queue's messages that it has yet to deliver, if each target cloud delivers
    /// them all.
    pub behind: [u64; CLOUDS],
    /// The time that a new message of a `global-quorum` queue currently gets to become FINAL as an event.
    pub timeout_ms: u64,
}

impl Queues {
    /// Every declared queue, with its current home.
    pub fn declared(&self) -> &BTreeMap<QueueName, Declaration> {
        &self.declared
    }

    /// Whether no queue is declared and none has ever held a message.
    pub fn is_unused(&self) -> bool {
        self.declared.is_empty() && self.lines.is_empty()
    }

    /// Whether this cloud has applied [`Step::Upgrade`](super::Step::Upgrade), which records that all its nodes support
    /// the newer queue features, such as counting downtime towards deadlines.
    pub fn is_upgraded(&self) -> bool {
        self.clock.is_some()
    }

    /// Whether the Raft leader identified by `session` should compare the clouds' wall clocks before it delivers from
    /// `queue`, or before it sends any copies of messages if `queue` is `None`. That is so if its own wall clock shows
    /// downtime that no second cloud's clock has confirmed yet, and that could affect a message's deadline.
    pub fn awaits_clocks(
        &self,
        ledger: &Ledger,
        queue: Option<&QueueName>,
        session: u64,
        (wall, now): (WallMillis, Millis),
    ) -> bool {
        let clock = self.clock.filter(|clock| clock.is_interrupted || self.journal.session != session);
        let gap = clock.zip(ledger.genesis().position(ledger.me())).and_then(|(clock, me)| clock.gap_by(me, wall, now));
        gap.filter(|gap| *gap > 0).is_some_and(|gap| match queue {
            Some(name) => {
                let first = self.lines.get(name).and_then(|line| line.next_timer(true));
                first.is_some_and(|(due, _)| due.0 <= self.time(now).0 + gap)
            }
            None => self.due().is_some(),
        })
    }

    /// The queue's spec and home, or the rejection `unknown_queue`.
    pub fn declaration(&self, name: &QueueName) -> Result<&Declaration, Rejection> {
        let unknown = || format!("queue {name} does not exist; `tercet queue list` shows the declared queues");
        self.declared.get(name).ok_or_else(|| refusal(Code::UnknownQueue, unknown()))
    }

    /// The cloud that must serve a request, or a read-only query if `request` is `None`.
    pub fn goal<'a>(
        &'a self,
        ledger: &'a Ledger,
        name: &QueueName,
        request: Option<&Request>,
    ) -> Result<&'a CloudId, Rejection> {
        if !ledger.may_vote() {
            return Err(Rejection::EpochNotOpen);
        }
        let (declared, me) = (self.declaration(name)?, ledger.me());
        match request {
            _ if !declared.spec.fans_out() => Ok(&declared.home),
            Some(Request::Publish { .. } | Request::PublishSalted { .. }) => Ok(&declared.home),
            Some(Request::Settle { receipts, .. }) => {
                Ok(receipts.first().and_then(|first| ledger.genesis().clouds().nth(first.cloud.into())).unwrap_or(me))
            }
            Some(Request::Receive { .. }) if !declared.delivers_at(me) => Err(Rejection::InvalidContent(format!(
                "cloud {me} is not a target of queue {name}; consume at one of {:?}",
                Vec::from_iter(&declared.spec.targets)
            ))),
            _ => Ok(me),
        }
    }

    /// The Raft log time of the next deadline of any message.
    pub fn due(&self) -> Option<Millis> {
        self.first_timer(|_| true)
    }

    /// The Raft log time at which the cloud `me` needs a [`Step::Tick`](super::Step::Tick).
    #[doc(hidden)]
    pub fn tick_due(&self, records: &dyn Records, me: &CloudId) -> Result<Option<Millis>, Fatal> {
        let has_rules_12 = has_rules_12(records)?;
        Ok(self.first_timer(|name| self.expires_all(name, me, has_rules_12)))
    }

    fn first_timer(&self, expires_all: impl Fn(&QueueName) -> bool) -> Option<Millis> {
        let timed = self.lines.iter().filter(|(_, line)| line.next_timer(true).is_some());
        let (due, _) = timed.filter_map(|(name, line)| line.next_timer(expires_all(name))).min()?;
        Some(Millis(due.0.saturating_sub(self.clock.map_or(0, |clock| clock.downtime_ms))))
    }

    /// The number of messages that could be delivered now.
    pub fn deliverable(&self, name: &QueueName) -> usize {
        self.lines.get(name).zip(self.declared.get(name)).map_or(0, |(line, it)| line.deliverable(&it.spec))
    }

    /// Whether any cloud may have forgotten the id of one of the queue's ended messages.
    #[doc(hidden)]
    pub fn forgets_ids(&self, name: &QueueName) -> bool {
        self.forgetting.contains(name)
    }

    /// Whether a receive with this attempt ID has messages in flight.
    #[doc(hidden)]
    pub fn was_attempted(&self, name: &QueueName, attempt: Option<u64>) -> bool {
        self.lines.get(name).is_some_and(|line| !line.attempted(attempt, 1).is_empty())
    }

    /// The position of the queue's latest message, if this cloud is its home.
    #[doc(hidden)]
    pub fn position(&self, ledger: &Ledger, name: &QueueName) -> Option<Stamp> {
        let epoch =
            ledger.opening(ledger.me()).filter(|_| self.fence.is_some() && self.is_home(name, ledger.me()))?.number;
        Some(Stamp {
            token: self.token(name),
            epoch,
            position: self.lines.get(name).map_or(0, |line| line.counters.seq),
        })
    }

    /// Whether the receipt's delivery is still in flight, with an unexpired lease.
    pub fn is_leased(&self, name: &QueueName, receipt: &Receipt, now: Millis) -> bool {
        self.lines.get(name).is_some_and(|line| line.leased(receipt, self.time(now)).is_some())
    }

    /// A held message's stage; `None` if the message is unknown or has ended.
    pub fn stage(&self, name: &QueueName, key: Key) -> Option<Stage> {
        Some(self.lines.get(name)?.find(key)?.stage)
    }

    /// Whether a message of any queue awaits its quorum.
    pub fn awaits_any_quorum(&self) -> bool {
        self.lines.values().any(|line| !line.at(Stage::Voting).is_empty())
    }

    pub fn message(&self, records: &dyn Records, name: &QueueName, key: Key) -> Result<Option<Shown>, Fatal> {
        if let Some(held) = self.lines.get(name).and_then(|line| line.find(key)) {
            return Ok(self.show(records, name, &[held])?.pop());
        }
        Ok(name.ended(records, key)?.map(|ended| Shown {
            stage: ended.stage,
            message: None,
            deliveries: ended.receipt.map_or(0, |last| last.delivery),
            waits_for: Vec::new(),
            reached: ended.reached,
            missing: ended.missing,
        }))
    }

    /// The messages of these deliveries, each with its receipt, except those that have ended since.
    pub fn delivered(
        &self,
        records: &dyn Records,
        name: &QueueName,
        receipts: &[Receipt],
    ) -> Result<Vec<(Receipt, Shown)>, Fatal> {
        let line = self.lines.get(name);
        let (receipts, held): (Vec<Receipt>, Vec<&Held>) =
            receipts.iter().filter_map(|receipt| Some((*receipt, line?.find(receipt.key)?))).unzip();
        Ok(receipts.into_iter().zip(self.show(records, name, &held)?).collect())
    }

    /// Lists up to `limit` of a queue's messages with a sequence number above `after`, within the count and size limits
    /// of a batch. Without `stage`, it lists all but the dead letters.
    pub fn peek(
        &self,
        records: &dyn Records,
        name: &QueueName,
        stage: Option<Stage>,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Shown>, Fatal> {
        let (Some(line), limit) = (self.lines.get(name), limit.min(MAX_BATCH)) else { return Ok(Vec::new()) };
        let stages = Stage::HELD.into_iter().filter(|it| stage.map_or(*it != Stage::Dead, |stage| stage == *it));
        let mut seqs: Vec<&u64> =
            stages.flat_map(|it| line.at(it).range(after.saturating_add(1)..).take(limit)).collect();
        seqs.sort_unstable();
        let mut bytes = 0;
        let fitting = seqs.into_iter().take(limit).map(|seq| &line.held[seq]).take_while(|held| {
            bytes += held.bytes;
            bytes <= MAX_BATCH_BYTES as u64
        });
        self.show(records, name, &Vec::from_iter(fitting.map(Box::as_ref)))
    }

    /// The queue's depth and totals at the Raft log time `now`. An unknown queue gives zeros.
    pub fn stats(&self, name: &QueueName, now: Millis) -> Stats {
        let empty = QueueIndex::default();
        let line = self.lines.get(name).unwrap_or(&empty);
        Stats {
            held: Stage::HELD.map(|stage| line.at(stage).len() as u64),
            bytes: line.bytes,
            totals: line.counters.totals,
            oldest_ms: line.next.first().map(|seq| self.time(now).0.saturating_sub(line.held[seq].since.0)),
            behind: line.behind,
            timeout_ms: self.declared.get(name).map_or(0, |declared| line.timeout_ms(&declared.spec)),
        }
    }

    /// The number of pages ever written to the journal from which this cloud replicates changed messages to the other
    /// clouds.
    pub fn pages(&self) -> u64 {
        self.journal.end.page
    }

    /// The number of pages deleted from this cloud's message replication journal, once both other clouds had read them.
    pub fn trimmed_pages(&self) -> u64 {
        self.journal.trimmed.page
    }

    /// The last page of the replication journal that is too old to be kept for a cloud that has not read it.
    pub fn stale_pages(&self, records: &dyn Records, now: Millis) -> Result<u64, Fatal> {
        self.journal.last_stale(records, now)
    }

    /// The step that deletes the next batch of the replication journal's pages up to `upto`; `None` if they are all
    /// deleted.
    pub fn trim(&self, records: &dyn Records, me: &CloudId, upto: u64) -> Result<Option<Step>, Fatal> {
        Ok(self.journal.next_trim(records, upto)?.map(|parcel| Step::Copy { from: me.clone(), parcel }))
    }

    /// The last page of the replication journal that records this cloud's own updates of messages, as opposed to
    /// updates that it relays from another cloud.
    pub fn own_pages(&self) -> u64 {
        self.journal.own
    }

    /// How many pages of this cloud's message replication journal another cloud has read, given its read position
    /// `mark`.
    pub fn pages_upto(&self, records: &dyn Records, mark: &Mark) -> Result<u64, Fatal> {
        self.journal.pages_upto(records, mark)
    }

    /// Whether it is overdue to send the next page of this cloud's message replication journal to a cloud that has read
    /// `pages` pages.
    pub fn is_overdue(&self, records: &dyn Records, pages: u64, now: Millis) -> Result<bool, Fatal> {
        self.journal.is_overdue(records, pages, now)
    }

    /// How far this cloud has read each other cloud's message replication journal. Its Raft leader reports this to
    /// them.
    pub fn has(&self, session: u64) -> Has {
        Has { session, read: self.journal.read }
    }

    /// The next batch of message copies for a cloud that has read `pages` pages of this cloud's replication journal;
    /// `None` if nothing is due.
    pub fn parcel(
        &self,
        records: &dyn Records,
        pages: u64,
        has: &Has,
        now: Millis,
    ) -> Result<Option<CopyBatch>, Fatal> {
        self.pack(records, (pages, has), (now, self.time(now)))
    }

    pub(super) fn pack(
        &self,
        records: &dyn Records,
        (pages, has): (u64, &Has),
        (now, queue_time): (Millis, Millis),
    ) -> Result<Option<CopyBatch>, Fatal> {
        if pages < self.journal.trimmed.page {
            return catch_up::pack(records, (&self.journal, &self.lines), has, queue_time).map(Some);
        }
        self.journal.pack(records, (&self.lines, &self.recent), (pages, has), (now, queue_time))
    }

    fn show(&self, records: &dyn Records, name: &QueueName, all: &[&Held]) -> Result<Vec<Shown>, Fatal> {
        let contents = name.contents(records, &self.recent, all)?;
        all.iter().zip(contents).map(|(held, message)| shown(name, held, message)).collect()
    }
}

fn shown(name: &QueueName, held: &Held, message: Content) -> Result<Shown, Fatal> {
    let causes = if held.after.is_empty() { Vec::new() } else { name.terms(&message).map_err(Fatal)?.after };
    Ok(Shown {
        stage: held.stage,
        deliveries: held.receipt.map_or(0, |last| last.delivery),
        waits_for: causes.into_iter().filter(|id| held.after.contains(&Key::of(id))).map(str::to_owned).collect(),
        message: Some((held.seq, message)),
        reached: held.done,
        missing: held.missing(),
    })
}
