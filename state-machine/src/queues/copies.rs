//! Replication between clouds. Each cloud appends the keys of changed messages to a **journal**, and sends the other
//! clouds **parcels** with the current state of the messages on the next journal pages. The receiver stores its read position, so a
//! cloud that lost its state receives everything again, except the payloads of ended messages. It also appends what it receives to its
//! own journal, which relays it to the third cloud.
//!
//! Pages that both other clouds have read are trimmed. A cloud that needs them again gets a scan of all messages (`catch_up.rs`).

use super::MAX_BATCH;
use super::index::{Held, QueueIndex};
use super::message::{Key, QueueName};
use super::recent::Recent;
use super::stamps::Delivery;
use super::tables::Ended;
use crate::base::codec::{self, CodecError, list};
use crate::base::content::Content;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::records::{ByHash, Fatal, Records, RecordsMut};
use crate::base::table::{Prefix, Record, Table, read_extended};
use crate::base::time::{DAY_MS, Millis};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page of the queues' replication journal, or a batch of messages for another cloud, is full once its messages reach
/// this many bytes.
pub(super) const FULL_BYTES: u64 = 512 << 10;
/// The delay before this cloud relays to the third cloud the updates of queue messages that it received from another.
/// By then the third cloud normally has them directly, unless it is partitioned from their source.
const RELAY_MS: u64 = 500;
/// A message's retry backoff up to this long is not replicated to the other clouds, because it ends before one of them
/// could become the queue's home.
pub(super) const LOCAL_BACKOFF_MS: u64 = 1_000;

pub(super) const JOURNAL: Table<Journal> = Table::new(Prefix::JournalPositions);
const PAGES: Table<Page> = Table::new(Prefix::JournalPages);
/// The last page that was deleted from the queues' replication journal. The row does not exist before the first
/// deletion.
const TRIMMED: Table<Mark> = Table::new(Prefix::JournalTrimmed);
/// The most pages that one command deletes from the queues' replication journal.
const MAX_TRIMMED: u64 = 1_024;
/// The journal keeps a page for a cloud that does not read it for at least this long, and at most twice as long.
pub const MAX_UNREAD_MS: u64 = 7 * DAY_MS;

impl Record for Mark {}
impl Record for Journal {}
impl Record for Page {
    fn read_earlier(format: u8, fields: &[u8]) -> Result<Self, CodecError> {
        if format == Self::FORMAT + 2 {
            return codec::decode_body(fields).map(|(page, token)| Self { carries: Carries::Dropped(token), ..page });
        }

        read_extended(format, fields).map(|(page, ())| Self { carries: Carries::States, ..page })
    }
}

/// Identifies a page of a cloud's journal of changed queue messages. A cloud that was restored from a backup or renewed
/// reuses page numbers, so a `Mark` also has the time of writing and the `session`, a number that identifies the Raft
/// leadership under which the page was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub page: u64,
    pub(super) session: u64,
    pub(super) at: Millis,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Journal {
    pub session: u64,
    pub end: Mark,
    /// The last page of the queues' replication journal that lists messages changed by this cloud, as opposed to
    /// updates relayed from another cloud.
    pub own: u64,
    /// This cloud's read position in each other cloud's journal of changed queue messages.
    pub read: [Mark; CLOUDS],
    /// The last page that was deleted from the queues' replication journal. This field is stored in its own table.
    #[serde(skip)]
    pub trimmed: Mark,
}

#[derive(Serialize, Deserialize)]
struct Page {
    mark: Mark,
    queue: QueueName,
    keys: Vec<Key>,
    /// For a journal page that relays another cloud's updates of queue messages, the end of that cloud's journal when
    /// it sent them. A receiver that has read that journal this far does not need the page.
    known_by: Option<Mark>,
    #[serde(skip)]
    carries: Carries,
}

/// What another cloud gets for the keys of a journal page.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Carries {
    #[default]
    Messages,
    /// Only their states, because earlier pages carry the contents.
    States,
    /// A [`Copied::Dropped`] with this token.
    Dropped(u64),
}

/// A receiving cloud's read positions in the clouds' journals of changed queue messages. They are valid only under the
/// receiver's Raft leadership that `session` identifies, because its next leader may start from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Has {
    pub session: u64,
    pub read: [Mark; CLOUDS],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyBatch {
    /// Identifies the Raft leadership of the receiving cloud for which this batch of queue messages was packed.
    pub session: u64,
    /// `upto` is the last page of the sender's replication journal that this batch of queue messages covers, and `end`
    /// the last page of that journal.
    pub upto: Mark,
    pub(super) end: Mark,
    #[serde(deserialize_with = "list::<MAX_BATCH, _, _>")]
    pub(super) queues: Vec<Copies>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Copies {
    pub queue: QueueName,
    #[serde(deserialize_with = "list::<{ 2 * MAX_BATCH }, _, _>")]
    pub copies: Vec<Copied>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Copied {
    Held(HeldCopy),
    Ended(Key, Ended),
    // The remaining variants exist from rules 11 on.
    Stamped(HeldCopy, Delivery),
    State(Key, Delivery),
    /// The token under which the sender is the queue's home. It is the last of the queue's copies.
    Token(u64),
    // The remaining variants exist from rules 12 on (`unconfirmed.rs`).
    /// Like `Stamped`, with the message's `never_alone` mark.
    NeverAlone(HeldCopy, Delivery, u64),
    /// The sender has dropped this message of a home with at most this token.
    Dropped(Key, u64),
}

/// A copy, for another cloud, of a message that is still in its queue. Its delay and TTL are the remaining
/// durations, because clouds share no clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeldCopy {
    pub message: Box<Content>,
    pub turns: u32,
    pub targets: CloudSet,
    pub done: CloudSet,
    pub delay_ms: u64,
    pub ttl_ms: Option<u64>,
}

impl Has {
    /// Keeps only the position in one cloud's journal. A scan of all messages must start from that, because the third cloud
    /// chooses the position that is stored for its own journal, and could make it look like one of the scan.
    #[must_use]
    pub fn only_of(self, cloud: usize) -> Self {
        Self { read: std::array::from_fn(|at| if at == cloud { self.read[at] } else { Mark::default() }), ..self }
    }

    fn covers(&self, mark: &Mark) -> bool {
        mark.session == self.session || self.read.iter().any(|it| it.session == mark.session && it.page >= mark.page)
    }
}

impl Copied {
    pub fn held(message: Content, held: &Held, queue_time: Millis) -> Self {
        let copy = HeldCopy {
            message: Box::new(message),
            // A message that each of several target clouds delivers becomes a dead letter in each separately, so its
            // moves into and out of the dead letters (`turns`) are not replicated.
            turns: if held.targets.is_empty() { held.turns } else { 0 },
            targets: held.targets,
            done: held.done,
            delay_ms: held.not_before.0.saturating_sub(queue_time.0),
            ttl_ms: held.expires.map(|expires| expires.0.saturating_sub(queue_time.0)),
        };
        match held.never_alone {
            Some(mark) => Self::NeverAlone(copy, held.delivery(queue_time), mark),
            None if held.is_stamped() => Self::Stamped(copy, held.delivery(queue_time)),
            None => Self::Held(copy),
        }
    }

    pub fn message(&self) -> Option<&Content> {
        match self {
            Self::Held(copy) | Self::Stamped(copy, _) | Self::NeverAlone(copy, ..) => Some(&copy.message),
            Self::Ended(..) | Self::State(..) | Self::Token(_) | Self::Dropped(..) => None,
        }
    }

    /// The highest token that it names.
    pub fn token(&self) -> Option<u64> {
        match self {
            Self::Stamped(_, it) | Self::NeverAlone(_, it, _) | Self::State(_, it) => {
                Some(it.stamps.changed.max(it.stamps.placed).token)
            }
            Self::Token(token) | Self::Dropped(_, token) => Some(*token),
            Self::Held(_) | Self::Ended(..) => None,
        }
    }
}

impl Journal {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        let trimmed = TRIMMED.get(records, &[])?.unwrap_or_default();
        Ok(Self { trimmed, ..JOURNAL.get(records, &[])?.unwrap_or_default() })
    }

    /// Prepares the next deletion of pages from the queues' replication journal, not beyond page `upto`. Returns a
    /// `CopyBatch` without messages whose `upto` is the last page to delete, or `None` if there is no such page.
    pub fn next_trim(&self, records: &dyn Records, upto: u64) -> Result<Option<CopyBatch>, Fatal> {
        let last = PAGES.get(records, &upto.min(self.trimmed.page + MAX_TRIMMED).to_be_bytes())?;
        Ok(last.map(|last| CopyBatch { session: self.session, upto: last.mark, end: self.end, queues: Vec::new() }))
    }

    /// The last page that is too old to be kept for a cloud that has not read it. It advances only once in `MAX_UNREAD_MS`,
    /// because each trim restarts the scan by which such a cloud catches up.
    pub fn last_stale(&self, records: &dyn Records, now: Millis) -> Result<u64, Fatal> {
        let before = (now.0 / MAX_UNREAD_MS).saturating_sub(1) * MAX_UNREAD_MS;
        let (mut stale, mut fresh) = (self.trimmed.page, self.end.page + 1);
        while stale + 1 < fresh {
            let middle = stale.midpoint(fresh);
            match PAGES.get(records, &middle.to_be_bytes())?.is_some_and(|page| page.mark.at.0 < before) {
                true => stale = middle,
                false => fresh = middle,
            }
        }
        Ok(stale)
    }

    /// Deletes the pages of the queues' replication journal up to and including `upto`.
    pub fn trim(&mut self, records: &mut dyn RecordsMut, upto: Mark) -> Result<(), Fatal> {
        if self.pages_upto(records, &upto)? > self.trimmed.page {
            let [from, to] = [self.trimmed.page + 1, upto.page + 1].map(u64::to_be_bytes);
            PAGES.remove_range(records, &from, &to, usize::MAX)?;
            self.trimmed = upto;
            TRIMMED.put(records, &[], &upto);
        }
        Ok(())
    }

    /// Appends pages with the keys of a queue's changed messages (`news`) to the replication journal, in queue order.
    /// It writes at least one page.
    pub fn write(
        &mut self,
        records: &mut dyn RecordsMut,
        (queue, line): (&QueueName, &QueueIndex),
        (news, carries): (&[Key], Carries),
        known_by: Option<Mark>,
        at: Millis,
    ) {
        let placed = |key: &Key| line.find(*key).map_or((0, *key, 0), |held| (held.seq, *key, held.bytes));
        let mut news = Vec::from_iter(news.iter().map(placed));
        news.sort_unstable();
        news.dedup();
        let mut news = news.into_iter().peekable();
        loop {
            let (mut keys, mut bytes) = (Vec::new(), 0);
            while let Some((_, key, size)) = news.next_if(|_| keys.len() < MAX_BATCH && bytes < FULL_BYTES) {
                keys.push(key);
                bytes += if carries == Carries::Messages { size } else { 0 };
            }
            self.end = Mark { page: self.end.page + 1, session: self.session, at };
            self.own = known_by.map_or(self.end.page, |_| self.own);
            let page = Page { mark: self.end, queue: queue.clone(), keys, known_by, carries };
            let row = self.end.page.to_be_bytes();
            match carries {
                Carries::Messages => PAGES.put(records, &row, &page),
                Carries::States => PAGES.put_extended(records, &row, &page, Some(())),
                Carries::Dropped(token) => PAGES.put_extended_twice(records, &row, &page, token),
            }
            if news.peek().is_none() {
                return;
            }
        }
    }

    /// The number of pages of this cloud's queue replication journal that another cloud has read, given its read
    /// position `mark`. Returns 0 if the position belongs to another journal, such as one from before a restore, or
    /// lies before the last deleted page.
    pub fn pages_upto(&self, records: &dyn Records, mark: &Mark) -> Result<u64, Fatal> {
        let is_ours = [self.end, self.trimmed].contains(mark)
            || PAGES.get(records, &mark.page.to_be_bytes())?.is_some_and(|it| it.mark == *mark);
        Ok(if is_ours || mutant!(QueueOldMarksCount) { mark.page } else { 0 })
    }

    /// Whether the replication journal's page following `after` must be sent to another cloud now, even if it only
    /// relays the third cloud's updates of queue messages. Such a page may be sent after `RELAY_MS` and must be after
    /// twice that, so that relayed pages are combined into few batches.
    pub fn is_overdue(&self, records: &dyn Records, after: u64, now: Millis) -> Result<bool, Fatal> {
        let next = if after < self.end.page { PAGES.get(records, &(after + 1).to_be_bytes())? } else { None };
        Ok(after < self.trimmed.page || next.is_some_and(|page| page.mark.at.0 + 2 * RELAY_MS <= now.0))
    }

    /// Packs the current state of the queue messages on the journal pages following `after` into one batch for another
    /// cloud; `None` if no page is due to be sent.
    pub fn pack(
        &self,
        records: &dyn Records,
        (lines, recent): (&BTreeMap<QueueName, QueueIndex>, &Recent),
        (after, has): (u64, &Has),
        (now, queue_time): (Millis, Millis),
    ) -> Result<Option<CopyBatch>, Fatal> {
        let mut queues = BTreeMap::<QueueName, (ByHash<Key, bool>, Vec<Copied>)>::new();
        let (mut upto, mut count, mut bytes) = (None, 0, 0);
        for number in (after + 1..=self.end.page).take(MAX_BATCH) {
            let page = PAGES.get(records, &number.to_be_bytes())?;
            let page = page.ok_or_else(|| Fatal(format!("the journal of queues lacks page {number}")))?;
            if count >= MAX_BATCH || bytes >= FULL_BYTES || (number > self.own && now.0 < page.mark.at.0 + RELAY_MS) {
                break;
            }
            upto = Some(page.mark);
            if page.known_by.is_some_and(|mark| has.covers(&mark) || mutant!(QueueCopiesNotPassedOn)) {
                continue;
            }
            let (packed, copies) = queues.entry(page.queue.clone()).or_default();
            if let Carries::Dropped(token) = page.carries {
                count += page.keys.len();
                copies.extend(page.keys.into_iter().map(|key| Copied::Dropped(key, token)));
                continue;
            }
            let states_only = page.carries == Carries::States;
            let new = page.keys.into_iter().filter(|key| {
                let is_new = packed.get(key).is_none_or(|only_state| *only_state && !states_only);
                packed.extend(is_new.then_some((*key, states_only)));
                is_new
            });
            let (line, tombstones) = (&lines[&page.queue], recent.tombstones(&page.queue));
            let find = |key| match line.find(key) {
                Some(held) if held.is_local(records, &page.queue)? => Ok((key, None)),
                held => Ok((key, held)),
            };
            let mut found = new.map(find).collect::<Result<Vec<_>, Fatal>>()?;
            let mut contents = Vec::new().into_iter();
            if !states_only {
                fit_page(&mut found);
                let held = Vec::from_iter(found.iter().filter_map(|(_, held)| *held));
                contents = page.queue.contents(records, recent, &held)?.into_iter();
            }
            for (key, held) in found {
                count += 1;
                let Some(held) = held else {
                    let kept = tombstones.and_then(|kept| kept.get(&key)).cloned();
                    let ended = if kept.is_some() { kept } else { page.queue.ended(records, key)? };
                    copies.extend(ended.map(|ended| Copied::Ended(key, ended)));
                    continue;
                };
                copies.push(match contents.next() {
                    Some(content) => {
                        bytes += held.bytes;
                        Copied::held(content, held, queue_time)
                    }
                    None => Copied::State(key, held.delivery(queue_time)),
                });
            }
        }
        let queues = queues.into_iter().map(|(queue, (_, copies))| Copies { queue, copies }).collect();
        Ok(upto.map(|upto| CopyBatch { session: has.session, upto, end: self.end, queues }))
    }
}

/// Leaves out the newest messages of a page that has outgrown a parcel. That happens when messages replace its tombstones, and
/// each such message is on a later page too.
fn fit_page(found: &mut Vec<(Key, Option<&Held>)>) {
    let mut sizes = Vec::from_iter(found.iter().filter_map(|(_, held)| held.map(|it| (it.seq, it.bytes))));
    sizes.sort_unstable();
    let mut bytes = 0;
    for (seq, size) in sizes {
        if bytes >= 2 * FULL_BYTES {
            return found.retain(|(_, held)| held.is_none_or(|it| it.seq < seq));
        }
        bytes += size;
    }
}
