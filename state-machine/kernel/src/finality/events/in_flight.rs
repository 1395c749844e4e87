//! A dense table of the latest regular events: those of a user's tenant with one content, which every vote confirms.
//!
//! An event gets three votes and six audits within a second. In this table each of them changes a few bytes, and an
//! audit finds its events by the positions of their leaves. The record is encoded when the event is SEALED, leaves the
//! table, or is flushed. The table only saves work: replicas may hold different events in it, and give the same
//! results.

use super::stored::{RecordRef, VoteRef};
use super::{EventRecord, Judgement, Level, Marks, PerVote, RecordedVote, VoteFact};
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::{CloudId, EpochId, EventKey, Hash, Tag, TenantId};
use crate::base::records::{ByTag, RecordsMut, Row};
use crate::base::transparency::{Verdict, Vote};
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::keys;
use std::collections::VecDeque;
use std::ops::Range;

/// The events in the table, of about 400 bytes each. The oldest makes room for a new one.
const MAX_SLOTS: usize = 16_384;

type Epochs = [(CloudId, EpochId)];

/// Where a vote is: the position of its log's epoch among the known epochs, and the index of its leaf.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Place {
    log: usize,
    index: u64,
}

/// A regular event's record.
#[derive(Clone)]
pub(crate) struct Slot {
    votes: PerVote<Place>,
    pub level: Level,
    marks: Marks,
    is_settled: bool,
    is_written: bool,
    /// What each of the votes says.
    vote: Vote,
    pub seq: u64,
    pub key: (TenantId, EventKey),
    content: Hash,
}

/// An event in the table whose level must be recomputed. The tag finds it if it has left the table by then.
pub(crate) type Touched = (u64, Tag);

#[derive(Clone, Default)]
pub(crate) struct InFlight {
    /// Slots are numbered in order of arrival. This is the number of the first.
    first: u64,
    /// A slot is empty if its event has become irregular.
    slots: VecDeque<Option<Slot>>,
    numbers: ByTag<u64>,
    /// For each log, the slots of its latest leaves, at their index modulo [`MAX_SLOTS`]. An entry may be stale.
    tails: Vec<Vec<u64>>,
    /// Every slot with a lower number is written.
    written_below: u64,
    /// The slot after the one that got the latest mirrored vote. The next vote is mostly for it.
    expected: u64,
}

fn log_of(epochs: &Epochs, cloud: &CloudId, epoch: &EpochId) -> Option<usize> {
    epochs.iter().position(|known| (&known.1, &known.0) == (epoch, cloud))
}

/// Adds the place of a vote to those of the votes that say `said`, unless it would make their event irregular.
fn add_vote(places: &mut PerVote<Place>, said: &Vote, new: &RecordedVote, epochs: &Epochs) -> Option<Place> {
    let has_voted = places.iter().any(|known| epochs[known.log].0 == new.cloud);
    if has_voted || new.vote != *said || new.branch.is_some() {
        return None;
    }
    let place = Place { log: log_of(epochs, &new.cloud, &new.epoch)?, index: new.index };
    places.push(place);
    Some(place)
}

impl Slot {
    /// The slot for a record, into which the record's key is moved. An irregular event has none.
    fn of(record: &mut EventRecord, epochs: &Epochs) -> Option<Self> {
        let (&[content], &[salted], [first, ..]) = (&record.contents[..], &record.salted[..], &record.votes[..]) else {
            return None;
        };
        let vote = first.vote.clone();
        let seq = record.seq?;
        let mut votes = PerVote::new();

        let is_regular = (vote.verdict, vote.content) == (Verdict::Confirm, salted)
            && record.level != Level::Quarantined
            && record.settled.is_none_or(|settled| settled == salted)
            && record.votes.iter().all(|new| add_vote(&mut votes, &vote, new, epochs).is_some());
        let key = record.key.take_if(|(tenant, _)| is_regular && !tenant.is_reserved())?;

        let level = record.level;
        let marks = record.marks;
        let is_settled = record.settled.is_some();
        Some(Self { votes, level, marks, is_settled, is_written: false, vote, seq, key, content })
    }

    pub fn tag(&self) -> Tag {
        self.vote.tag
    }

    /// The level of the event, or of one content under its key. Any other than the settled one is QUARANTINED.
    pub fn level_of(&self, content: Option<&Hash>) -> Level {
        if self.is_settled && content.is_some_and(|it| *it != self.content) { Level::Quarantined } else { self.level }
    }

    pub fn record(&self, epochs: &Epochs) -> EventRecord {
        let vote = |&Place { log, index }| {
            let (cloud, epoch) = epochs[log].clone();
            RecordedVote { cloud, epoch, index, vote: self.vote.clone(), branch: None }
        };
        EventRecord {
            key: Some(self.key.clone()),
            seq: Some(self.seq),
            votes: self.votes.iter().map(vote).collect(),
            contents: vec![self.content],
            level: self.level,
            marks: self.marks,
            settled: self.is_settled.then_some(self.vote.content),
            salted: vec![self.vote.content],
            tag: self.tag(),
        }
    }

    fn row(&self, epochs: &Epochs) -> Row {
        let vote = |&Place { log, index }| {
            let (cloud, epoch) = &epochs[log];
            VoteRef { cloud, epoch, index, vote: &self.vote, branch: None }
        };
        let record = RecordRef {
            key: Some(&self.key),
            seq: Some(self.seq),
            votes: self.votes.iter().map(vote).collect(),
            contents: std::slice::from_ref(&self.content),
            level: self.level,
            marks: self.marks,
            settled: self.is_settled.then_some(self.vote.content),
            is_erased: false,
        };
        (keys::event(&self.tag()), record.encode(epochs))
    }

    fn write(&mut self, records: &mut dyn RecordsMut, epochs: &Epochs) {
        if !std::mem::replace(&mut self.is_written, true) {
            let (key, value) = self.row(epochs);
            records.put(key, value);
        }
    }
}

impl InFlight {
    pub fn get(&self, tag: &Tag) -> Option<&Slot> {
        self.slot(*self.numbers.get(tag)?)
    }

    pub fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter().flatten()
    }

    fn slot(&self, number: u64) -> Option<&Slot> {
        self.slots.get(number.checked_sub(self.first)? as usize)?.as_ref()
    }

    fn entry(&mut self, number: u64) -> Option<&mut Option<Slot>> {
        self.slots.get_mut(number.checked_sub(self.first)? as usize)
    }

    /// Returns a slot to be changed, which must then be written again.
    fn change(&mut self, number: u64) -> &mut Slot {
        self.written_below = self.written_below.min(number);
        let slot = self.entry(number).and_then(Option::as_mut).expect("the caller found it");
        slot.is_written = false;
        slot
    }

    /// Adds or replaces an event, and returns the one that made room for it.
    fn put(&mut self, slot: Slot) -> Option<Slot> {
        let next = self.first + self.slots.len() as u64;
        let number = *self.numbers.entry(slot.vote.tag).or_insert(next);
        slot.votes.iter().for_each(|place| self.index(*place, number));

        if number < next {
            *self.change(number) = slot;
            return None;
        }

        // A new event pushes the oldest one out of a full table.
        let oldest = if self.slots.len() == MAX_SLOTS { self.slots.pop_front() } else { None };
        self.first += u64::from(oldest.is_some());
        self.slots.push_back(Some(slot));

        let oldest = oldest??;
        self.numbers.remove(&oldest.vote.tag);
        Some(oldest)
    }

    fn remove(&mut self, tag: &Tag) {
        if let Some(slot) = self.numbers.remove(tag).and_then(|number| self.entry(number)) {
            *slot = None;
        }
    }

    fn index(&mut self, Place { log, index }: Place, number: u64) {
        self.tails.resize(self.tails.len().max(log + 1), Vec::new());
        let tail = &mut self.tails[log];
        let at = index as usize % MAX_SLOTS;
        tail.resize(tail.len().max(at + 1), 0);
        tail[at] = number;
    }

    fn at(&self, place: Place) -> Option<Touched> {
        let number = *self.tails.get(place.log)?.get(place.index as usize % MAX_SLOTS)?;
        self.slot(number).filter(|slot| slot.votes.contains(&place)).map(|slot| (number, slot.vote.tag))
    }

    fn first_unwritten(&self) -> usize {
        self.written_below.saturating_sub(self.first) as usize
    }
}

impl Ledger {
    /// The records that have changed in the table since they were written.
    #[doc(hidden)]
    pub fn unwritten_rows(&self) -> impl Iterator<Item = Row> {
        let slots = self.in_flight.slots.range(self.in_flight.first_unwritten()..).flatten();
        slots.filter(|slot| !slot.is_written).map(|slot| slot.row(&self.epochs))
    }

    #[doc(hidden)]
    pub fn write_in_flight(&mut self, records: &mut dyn RecordsMut) {
        let table = &mut self.in_flight;
        table.slots.range_mut(table.first_unwritten()..).flatten().for_each(|slot| slot.write(records, &self.epochs));
        table.written_below = table.first + table.slots.len() as u64;
    }

    /// Whether the table shows that this leaf is a vote of this cloud on an event that another cloud had before it.
    pub(crate) fn follows_a_vote(&self, (cloud, epoch): (&CloudId, &EpochId), index: u64) -> bool {
        let place = log_of(&self.epochs, cloud, epoch).filter(|_| *cloud == self.me).map(|log| Place { log, index });
        let slot = place.and_then(|place| self.in_flight.slot(self.in_flight.at(place)?.0));
        slot.is_some_and(|slot| Some(slot.votes[0]) != place)
    }

    /// For each log, its cloud's position in the genesis and how far each cloud has audited it. That is all that
    /// decides a regular event's level, except while this cloud recovers or another is convicted, and in a retired log.
    fn ordinary_audits(&self) -> Vec<Option<(usize, [u64; CLOUDS])>> {
        let is_ordinary = !self.is_recovering()
            && self.memory.flagged.is_empty()
            && self.memory.frozen.iter().all(|(_, epoch)| self.is_retired(epoch));
        let of = |at: &(CloudId, EpochId)| {
            let log = self.memory.logs.get(at).filter(|_| is_ordinary && !self.is_retired(&at.1))?;
            Some((self.genesis.position(&at.0)?, std::array::from_fn(|by| log.audited(&self.genesis.voters[by].cloud))))
        };
        self.epochs.iter().map(of).collect()
    }
}

impl Tx<'_> {
    /// Moves a record into the table, and returns true. If the event is irregular, removes it and returns false.
    pub(crate) fn put_in_flight(&mut self, record: &mut EventRecord) -> bool {
        let ledger = &mut *self.ledger;
        let Some(mut slot) = Slot::of(record, &ledger.epochs) else {
            ledger.in_flight.remove(&record.tag);
            return false;
        };

        ledger.recent.remove(&record.tag);
        // A SEALED event is unlikely to change again, so its record is written at once.
        if slot.level == Level::Sealed {
            slot.write(self.records, &ledger.epochs);
        }

        // The table may hold the only current record of the event that leaves it.
        if let Some(mut oldest) = ledger.in_flight.put(slot) {
            oldest.write(self.records, &ledger.epochs);
            if oldest.level != Level::Sealed {
                ledger.remember(Box::new(oldest.record(&ledger.epochs)));
            }
        }

        true
    }

    /// Records a mirrored vote in the table. Returns false if the event is not there, or would become irregular.
    pub(crate) fn take_vote_in_flight(&mut self, found: &RecordedVote) -> bool {
        let tag = found.vote.tag;
        let table = &mut self.ledger.in_flight;
        let is_expected = table.slot(table.expected).is_some_and(|slot| slot.vote.tag == tag);
        let number = if is_expected { Some(table.expected) } else { table.numbers.get(&tag).copied() };

        // A record that this command has changed is newer than its slot.
        let Some(number) = number.filter(|_| !self.changed.contains_key(&tag)) else { return false };

        table.expected = number + 1;
        let Slot { votes, vote, .. } = table.change(number);
        let Some(place) = add_vote(votes, vote, found, &self.ledger.epochs) else { return false };
        table.index(place, number);

        self.touched_in_flight.push((number, tag));
        true
    }

    /// Marks the events of these leaves for re-evaluation of their level, as far as they are in the table. Returns a
    /// range that includes all other leaves.
    pub(crate) fn touch_in_flight(
        &mut self,
        (cloud, epoch): &(CloudId, EpochId),
        mut leaves: Range<u64>,
    ) -> Range<u64> {
        let Some(log) = log_of(&self.ledger.epochs, cloud, epoch) else { return leaves };
        let mut touch = |index| {
            self.ledger.in_flight.at(Place { log, index }).map(|found| self.touched_in_flight.push(found)).is_some()
        };
        while !leaves.is_empty() && touch(leaves.start) {
            leaves.start += 1;
        }
        while !leaves.is_empty() && touch(leaves.end - 1) {
            leaves.end -= 1;
        }
        leaves
    }

    /// Moves a changed event that is regular and still PENDING into the table, and returns the number of its slot. New
    /// events thus get their slots in the order of the logs, in which audits will visit them.
    fn admit(&mut self, tag: Tag) -> Option<u64> {
        let mut record = self.changed.remove(&tag)?;
        if record.level != Level::Pending || !self.put_in_flight(&mut record) {
            self.put_record(record);
        }
        self.ledger.in_flight.numbers.get(&tag).copied()
    }

    /// Recomputes the levels of the touched events in the table. Returns the tags of the other touched events.
    pub(crate) fn settle_in_flight(&mut self) -> Vec<Tag> {
        let mut touched = std::mem::take(&mut self.touched_in_flight);
        let mut others = Vec::new();
        for tag in std::mem::take(&mut self.touched) {
            match self.ledger.in_flight.numbers.get(&tag).copied().or_else(|| self.admit(tag)) {
                Some(number) => touched.push((number, tag)),
                None => others.push(tag),
            }
        }

        if touched.is_empty() {
            return others;
        }

        touched.sort_by_key(|(number, _)| *number);
        touched.dedup_by_key(|(number, _)| *number);

        let audits = self.ledger.ordinary_audits();
        // All votes on an event name one content, and which one does not matter to its level.
        let fact = |place: &Place| {
            let (cloud, audited) = audits[place.log]?;
            let audited_by = (0..CLOUDS).filter(|by| audited[*by] > place.index).collect();
            Some(VoteFact { cloud, verdict: Verdict::Confirm, content: Hash([0; 32]), audited_by })
        };

        let mut last: Option<(PerVote<VoteFact>, Judgement)> = None;
        for (number, tag) in touched {
            // An event takes the general path if it has left the table or was changed, or if more than audits decide
            // its level.
            let ledger = &mut *self.ledger;
            let slot = ledger.in_flight.slot(number).filter(|_| !self.changed.contains_key(&tag));
            let votes: Option<PerVote<VoteFact>> = slot.and_then(|it| it.votes.iter().map(fact).collect());
            let Some((slot, votes)) = slot.zip(votes) else {
                others.push(tag);
                continue;
            };

            // Neighbours mostly have the same votes and audits.
            last.take_if(|(known, _)| *known != votes);
            let judge = || super::judge(&ledger.genesis, &votes, CloudSet::default());
            let (_, Judgement { level, marks, settled }) = *last.get_or_insert_with(|| (votes.clone(), judge()));
            if (level, marks, settled.is_some()) == (slot.level, slot.marks, slot.is_settled) {
                continue;
            }

            let slot = ledger.in_flight.change(number);
            self.facts.push(ledger.memory.change_level(&slot.key, tag, slot.level, level, marks));
            (slot.level, slot.marks, slot.is_settled) = (level, marks, settled.is_some());
            if level == Level::Sealed {
                slot.write(self.records, &ledger.epochs);
            }
        }

        others
    }
}
