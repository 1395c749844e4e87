//! The bounded list of events whose bodies this cloud still has to fetch. All logs share one part of it. Once that is
//! full, each log's leaves go into a reserve of its own, so that votes on invented events crowd out no other cloud's.
//! Beyond that, only the log position is recorded from which to search again.

use super::MAX_CHUNK_LEAVES;
use crate::base::ids::{CloudId, EpochId, Hash, Tag};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records, Row};
use crate::base::rules::{FINAL_SEALS_SINCE, PEERS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::{Leaf, Verdict};
use crate::finality::events::{EventRecord, RecordedVote};
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::StoredNodes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const RESERVES: Table<Reserves> = Table::new(Prefix::MissingReserves);

/// The listed tags that are charged to each epoch's log. A log has no entry until it has overflowed the shared part.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Reserves(BTreeMap<EpochId, BTreeSet<Tag>>);

impl Record for Reserves {}

impl Reserves {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(RESERVES.get(records, &[])?.unwrap_or_default())
    }

    pub fn flushed_row(&self) -> Option<Row> {
        (!self.0.is_empty()).then(|| RESERVES.row(&[], self))
    }
}

impl Ledger {
    /// Records that this cloud lacks the body of the event in a log's leaf.
    pub(crate) fn miss(&mut self, tag: Tag, at: &(CloudId, EpochId), index: u64) {
        if self.shared_room() > 0 {
            self.memory.missing.insert(tag);
        } else if self.reserved_room(&at.1) > 0 {
            if self.memory.missing.insert(tag) {
                self.reserves.0.entry(at.1).or_default().insert(tag);
            }
        } else if !self.memory.missing.contains(&tag) {
            self.memory.unlisted.entry(at.clone()).or_insert(index);
        }
    }

    /// Takes an event off the list of missing bodies.
    pub(crate) fn forget_missing(&mut self, tag: &Tag) {
        if self.memory.missing.remove(tag) {
            self.reserves.0.values_mut().for_each(|reserve| _ = reserve.remove(tag));
        }
    }

    /// Whether a body is missing that a quorum confirmed within these sizes of the logs. The search starts at `cursor`,
    /// and leaves it at that event, so that it is cheap to repeat.
    pub fn misses_confirmed_body(
        &self,
        records: &dyn Records,
        sizes: &BTreeMap<EpochId, u64>,
        cursor: &mut Tag,
    ) -> Result<bool, Fatal> {
        let counts =
            |vote: &&RecordedVote| vote.verdict() == Verdict::Confirm && sizes.get(&vote.epoch) > Some(&vote.index);

        for tag in self.memory.missing.range(*cursor..).chain(self.memory.missing.range(..*cursor)) {
            let Some(record) = self.seen(records, tag)?.filter(|record| record.contents.is_empty()) else { continue };

            let votes = || record.votes.iter().filter(counts);
            let voters = |vote| self.genesis.set(votes().filter(|it| it.says_the_same(vote)).map(|it| &it.cloud));
            if votes().any(|vote| self.genesis.is_quorum(voters(vote))) {
                *cursor = *tag;
                return Ok(true);
            }
        }

        Ok(false)
    }

    pub fn missing_body_count(&self) -> usize {
        self.memory.missing.len()
    }

    /// The number of leaves within these sizes of the logs that have yet to be searched for missing bodies, or whose
    /// events' levels have yet to be computed. The cloud with the most is left out, because it may have invented them.
    pub fn unchecked_leaves(&self, sizes: &BTreeMap<EpochId, u64>) -> u64 {
        let memory = &self.memory;
        let unlisted = memory.unlisted.iter().map(|(at, from)| (at, (*from, self.log_size(&at.0, &at.1).unwrap_or(0))));
        let mut left = BTreeMap::<&CloudId, u64>::new();
        for ((cloud, epoch), (from, to)) in unlisted.chain(memory.backlog.leaves.iter().map(|(at, run)| (at, *run))) {
            *left.entry(cloud).or_default() += sizes.get(epoch).map_or(0, |size| to.min(*size).saturating_sub(from));
        }
        left.values().sum::<u64>() - left.values().max().unwrap_or(&0)
    }

    fn shared_room(&self) -> usize {
        let reserved: usize = self.reserves.0.values().map(BTreeSet::len).sum();
        (self.limits.missing_bodies + reserved).saturating_sub(self.memory.missing.len())
    }

    fn reserved_room(&self, epoch: &EpochId) -> usize {
        self.reserves.0.get(epoch).map_or(0, |reserve| self.limits.missing_bodies.saturating_sub(reserve.len()))
    }

    /// The number of leaves that one command searches.
    fn search_step(&self) -> usize {
        MAX_CHUNK_LEAVES.min(self.limits.missing_bodies.div_ceil(4))
    }

    /// The first log whose events did not all fit and have room now, with the index from which to search it.
    pub(crate) fn next_unlisted(&self) -> Option<(&(CloudId, EpochId), &u64)> {
        let has_room = |epoch| self.shared_room() + self.reserved_room(epoch) >= self.search_step();
        self.memory.unlisted.iter().find(|(at, _)| has_room(&at.1))
    }
}

/// Whether a log's leaf is charged for a body that its event lacks. `content` is that of the leaf's vote. From rules 12
/// on, a log answers only for its own content. A Byzantine cloud could otherwise fill a correct one's reserve for good,
/// by voting for invented contents of real events.
pub(crate) fn is_charged(tx: &Tx<'_>, record: &mut EventRecord, content: Option<&Hash>) -> Result<bool, Fatal> {
    if !tx.ledger.lacks_body(tx.records, record)? {
        return Ok(false);
    }
    let is_held = content.map_or(!record.contents.is_empty(), |content| record.salted.contains(content));
    Ok(!is_held || is_charged_before_rules_12(tx.records)?)
}

/// Whether this cloud follows the rules before 12, which charge a log for every missing content of its events.
fn is_charged_before_rules_12(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? < FINAL_SEALS_SINCE || mutant!(ReserveChargedForOtherContents))
}

/// After a body has arrived, takes its event off the list of missing bodies, or charges it to the logs that name other
/// contents.
pub(crate) fn take_body(tx: &mut Tx<'_>, record: &mut EventRecord) -> Result<(), Fatal> {
    let tag = record.tag;
    if !tx.ledger.lacks_body(tx.records, record)? {
        tx.ledger.forget_missing(&tag);
        return Ok(());
    }

    let is_reserved = tx.ledger.reserves.0.values().any(|reserve| reserve.contains(&tag));
    if !is_reserved || is_charged_before_rules_12(tx.records)? {
        return Ok(());
    }

    tx.ledger.forget_missing(&tag);
    for vote in record.votes.iter().filter(|it| it.branch.is_none() && !record.salted.contains(&it.vote.content)) {
        let log = (vote.cloud.clone(), vote.epoch);
        tx.ledger.miss(tag, &log, vote.index);

        // The search of that log may have passed this vote already.
        if let Some(from) = tx.ledger.memory.unlisted.get_mut(&log).filter(|_| !tx.ledger.memory.missing.contains(&tag))
        {
            *from = vote.index.min(*from);
        }
    }
    Ok(())
}

/// Lists the events that were left out among the next leaves of a log, if they have room now.
pub(super) fn list_more(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    // From rules 11 on, a log that has overflowed the shared part gets a reserve. Otherwise one cloud's invented votes
    // could keep the bodies of all other logs from being fetched.
    if !tx.ledger.memory.unlisted.is_empty() && learnt(tx.records)? >= PEERS_SINCE && !mutant!(MissingListShared) {
        for (_, epoch) in tx.ledger.memory.unlisted.keys() {
            tx.ledger.reserves.0.entry(*epoch).or_default();
        }
    }

    // Search a bounded number of leaves.
    let Some((at, from)) = tx.ledger.next_unlisted().map(|(at, from)| (at.clone(), *from)) else { return Ok(()) };
    let size = tx.ledger.log_size(&at.0, &at.1).unwrap_or(0);
    let to = size.min(from + tx.ledger.search_step() as u64);
    let leaves = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 }.leaves(from, to)?;
    for (leaf, tag) in leaves.iter().filter_map(|leaf| Some((leaf, leaf.tag()?))) {
        let has_body = match tx.take_record(&tag)? {
            Some((mut record, changed)) => {
                let content = if let Leaf::Vote(vote) = leaf { Some(&vote.content) } else { None };
                let lacks = is_charged(tx, &mut record, content)?;
                tx.give_back(record, changed);
                !lacks
            }
            None => matches!(leaf, Leaf::Held { .. }),
        };

        if !has_body || (matches!(leaf, Leaf::Held { .. }) && tx.lacks_held(&tag, &at.1)?) {
            tx.ledger.miss(tag, &at, from);
            // The end of a recovery recomputed only the levels of those events that were listed then.
            tx.touched.push(tag);
        }
    }

    // A later command goes on from here.
    if to < size {
        tx.ledger.memory.unlisted.insert(at, to);
    } else {
        tx.ledger.memory.unlisted.remove(&at);
    }
    Ok(())
}
