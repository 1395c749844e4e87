//! What the votes and audits of a replaced cloud still count for.

use crate::base::genesis::CloudSet;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::learnt::learnt;
use crate::base::opening::Closing;
use crate::base::records::{Fatal, Records};
use crate::base::rules::{OWN_HEADS_SINCE, PERMANENT_QUARANTINE_SINCE};
use crate::base::transparency::{Leaf, Predecessor, SignedNote, Verdict};
use crate::finality::events::{EventRecord, Level, PerVote, RecordedVote, VoteFact};
use crate::finality::ledger::Ledger;
use crate::finality::logs::StoredNodes;

impl Ledger {
    /// The clouds that audited a retired vote in a further branch of its log.
    pub(crate) fn audited_in_branches(&self, vote: &RecordedVote) -> CloudSet {
        let mut auditors = CloudSet::default();
        for (id, branch) in self.replaced.branches.iter().filter(|(_, branch)| branch.head.epoch == vote.epoch) {
            let has_vote = match &vote.branch {
                Some(own) => (own.size, own.root) == (branch.head.size, branch.head.root),
                None => vote.index < branch.shared,
            };
            let audits = self.memory.logs.get(&(vote.cloud.clone(), *id)).into_iter().flat_map(|log| &log.audits);
            let covering = audits.filter(|(_, (size, _))| has_vote && *size > vote.index);
            auditors = auditors.union(self.genesis.set(covering.map(|(by, _)| by)));
        }
        auditors
    }

    /// The replaced clouds that count as convicted for this event's level. Either the level may rest on a convicted
    /// predecessor's vote, or the predecessor's vote does not count and its successor will cast none.
    pub(crate) fn excluded_from(&self, record: &EventRecord) -> CloudSet {
        let is_excluded = |vote: &&RecordedVote| {
            let counts = |other: &RecordedVote| other.cloud == vote.cloud && self.vote_fact(other).is_some();
            match self.vote_fact(vote) {
                Some(_) => self.is_convicted_in(&vote.cloud, &vote.epoch),
                None => !record.votes.iter().any(counts),
            }
        };
        let retired = record.votes.iter().filter(|vote| self.is_retired(&vote.epoch));
        self.genesis.set(retired.filter(is_excluded).map(|vote| &vote.cloud))
    }

    /// The votes on an undecided event. One that can join no quorum counts as a rejection, or the event would stay
    /// PENDING for ever.
    pub(crate) fn usable_votes(&self, record: &EventRecord, rules: u32) -> PerVote<VoteFact> {
        let usable = |vote: &RecordedVote| {
            let is_lost = self.cannot_join_quorum(record, vote, rules);
            let verdict = if is_lost { Verdict::RejectOperator } else { vote.verdict() };
            Some(VoteFact { verdict, ..self.vote_fact(vote)? })
        };
        record.votes.iter().filter_map(usable).collect()
    }

    /// Whether a replaced cloud's vote can never be part of a quorum, whose members must audit each other. That is so
    /// once every other cloud has voted differently, or has finished with the retired log without auditing the vote.
    fn cannot_join_quorum(&self, record: &EventRecord, vote: &RecordedVote, rules: u32) -> bool {
        if self.is_recovering() || self.retired_size(&vote.epoch).is_none() {
            return false;
        }

        let auditors = self.audited_by(vote);
        let may_audit = |other: &RecordedVote| {
            // The checkpoints of a second replaced cloud can arrive after its successor's, so they must not be ruled
            // out.
            let may_be_late = self.is_retired(&other.epoch) && record.level == Level::Pending;
            auditors.holds_all(self.genesis.set([&other.cloud]))
                || may_be_late
                || !self.has_last_audit(&other.cloud, vote, rules)
        };

        let mut agreeing = record.votes.iter().filter(|it| it.cloud != vote.cloud && it.says_the_same(vote));
        self.genesis.clouds().all(|cloud| record.has_vote_of(cloud)) && !agreeing.any(may_audit)
    }

    /// Whether no further audit of this retired vote can arrive, because both other clouds have finished with its log.
    pub(crate) fn has_all_audits(&self, vote: &RecordedVote, rules: u32) -> bool {
        self.genesis.clouds().all(|cloud| *cloud == vote.cloud || self.has_last_audit(cloud, vote, rules))
    }

    /// Whether this cloud knows the last audit of this vote's retired log by cloud `by`. It came with the checkpoint in
    /// which `by` audited a successor.
    fn has_last_audit(&self, by: &CloudId, vote: &RecordedVote, rules: u32) -> bool {
        let audited = self.memory.logs.iter().filter(|(at, log)| at.0 == vote.cloud && log.audited(by) > 0);
        let mut successors = audited
            .map(|((_, epoch), _)| epoch)
            .filter(|epoch| self.replacements_before(epoch) > self.replacements_before(&vote.epoch));
        if rules < PERMANENT_QUARANTINE_SINCE {
            return successors.next().is_some();
        }

        // A renewed cloud audits logs before it has its earlier audits back. It has them once its epoch is open.
        let is_open = self.log(by).is_some_and(|log| log.size() > 0);

        // Audits of the retired log count only beside its leaves. A cloud needs those to store the successor's first
        // epoch, but not a later one.
        let first = self.replaced.admitted.get(&vote.cloud).map(|admitted| admitted.epoch);
        is_open && successors.any(|epoch| self.opening_of(epoch).is_some_and(|it| Some(it.number) == first))
    }

    /// Whether a replaced cloud voted on this event, so that its successor never will.
    #[doc(hidden)]
    pub fn has_retired_vote(&self, record: &EventRecord) -> bool {
        record.votes.iter().any(|vote| self.is_retired(&vote.epoch))
    }

    /// Whether a replaced cloud is the only one that voted for this vote's content. No other cloud need ever have had
    /// that body, so nobody waits for it.
    pub(crate) fn is_abandoned(&self, vote: &RecordedVote, all: &[RecordedVote]) -> bool {
        let is_alone = |it: &RecordedVote| it.cloud == vote.cloud || it.vote.content != vote.vote.content;
        self.is_retired(&vote.epoch) && all.iter().all(is_alone)
    }

    /// Whether a retired log has this leaf at this index, under a head that the successor with the epoch `accused` has
    /// named. Only such a leaf counts against it, because the old keys can sign any other.
    pub(crate) fn is_under_heads(
        &self,
        records: &dyn Records,
        (cloud, epoch): (&CloudId, &EpochId),
        index: u64,
        leaf: &Leaf,
        accused: &EpochId,
    ) -> Result<bool, Fatal> {
        let heads = self.replaced.retired.get(epoch).into_iter().flat_map(|retired| &retired.heads);
        for &(size, root) in heads.filter(|(size, _)| *size > index) {
            // An earlier, Byzantine successor can have shown this cloud a head that the accused one never learned of.
            let head = Predecessor { epoch: *epoch, size, root };
            if let Some(store) = self.store_with(records, &head)?
                && (StoredNodes { records, cloud, epoch: &store }).leaf(index)?.as_ref() == Some(leaf)
                && (learnt(records)? < OWN_HEADS_SINCE || self.has_named(records, (cloud, accused), &head)?)
            {
                return Ok(true);
            }
        }
        Ok(mutant!(OldKeysAccuseSuccessor))
    }

    /// The final size of a retired log, or `None` until this cloud has admitted a successor that came after it.
    #[doc(hidden)]
    pub fn retired_size(&self, epoch: &EpochId) -> Option<u64> {
        let opening = self.opening_of(epoch)?;
        let retired = self.replaced.retired.get(epoch)?;
        let is_named = self.replaced.admitted.get(&opening.cloud).is_some_and(|it| opening.number < it.epoch);
        is_named.then(|| retired.heads.last().map_or(0, |(size, _)| *size))
    }

    /// The audits of a log that the stored checkpoints of replaced clouds state, as (auditor, size, root).
    ///
    /// A successor audits the living clouds itself, and must not sign its predecessor's word about them. Once it
    /// is admitted, no other cloud takes that word either: the old keys could seal an event that it has not audited.
    pub(crate) fn retired_audits(&self, (cloud, store): &(CloudId, EpochId)) -> Vec<(CloudId, (u64, Hash))> {
        let epoch = self.epoch_in(store);
        let mut found = Vec::new();
        for note in self.replaced.retired.keys().flat_map(|retired| self.notes_in(retired)) {
            let by = &note.body.origin.cloud;
            if (*by != self.me && self.awaits_successor(by)) || self.is_retired(&epoch) {
                let audits = note.body.audits.iter().filter(|audit| (&audit.cloud, audit.epoch) == (cloud, epoch));
                found.extend(audits.map(|audit| (by.clone(), (audit.size, audit.root))));
            }
        }
        found
    }

    /// All stored checkpoints of an epoch's log.
    pub fn notes_in(&self, epoch: &EpochId) -> impl Iterator<Item = &SignedNote> + use<'_> {
        let log = self.opening_of(epoch).and_then(|opening| self.memory.logs.get(&(opening.cloud.clone(), *epoch)));
        log.into_iter().flat_map(|log| log.note.iter().chain(&log.strays))
    }

    /// Whether a vote counts for the legacy block with this number (PROTOCOL.md section 24).
    pub(crate) fn counts_for_block(&self, vote: &RecordedVote, number: u64) -> bool {
        self.replaced.retired.get(&vote.epoch).is_none_or(|retired| number >> 32 < retired.range.into())
    }

    /// The auditors of a vote that count for the legacy block with this number. An audit says what its cloud knew when
    /// it voted on later blocks, so a predecessor and its successor must not stand in for each other.
    pub(crate) fn auditors_for_block(&self, block: &EventRecord, vote: &RecordedVote, number: u64) -> CloudSet {
        let counts = |at: &usize| {
            let cloud = &self.genesis.voters[*at].cloud;
            let epochs = || self.epochs.iter().filter(|(of, _)| of == cloud).map(|(_, epoch)| epoch);
            let last_range = epochs().filter_map(|epoch| self.replaced.retired.get(epoch)).map(|it| it.range).max();

            // In the successor's range, only its own checkpoints count. For an earlier block that the cloud has voted
            // on, only the predecessor's do.
            let Some(is_old) = last_range.filter(|_| *cloud != self.me).map(|range| number >> 32 < range.into()) else {
                return true;
            };
            let mut notes = epochs().filter(|it| self.is_retired(it) == is_old).flat_map(|it| self.notes_in(it));
            (is_old && !block.has_vote_of(cloud))
                || notes.any(|note| note.body.audits.iter().any(|it| it.epoch == vote.epoch && it.size > vote.index))
        };

        let auditors = self.audited_by(vote);
        if self.has_retired() { auditors.iter().filter(counts).collect() } else { auditors }
    }

    /// Whether this cloud learned of a replacement without having the predecessor's logs, and counts none of their
    /// votes for blocks until a successor has named them.
    pub(crate) fn lacks_predecessor(&self, cloud: &CloudId) -> bool {
        let mut retired =
            self.epochs.iter().filter(|(of, _)| of == cloud).filter_map(|(_, it)| self.replaced.retired.get(it));
        self.awaits_successor(cloud) && retired.all(|retired| retired.range == 0)
    }

    /// A number that grows whenever [`Self::counts_for_block`] changes for some vote.
    pub(crate) fn sum_of_retired_ranges(&self) -> u64 {
        self.replaced.retired.values().map(|retired| u64::from(retired.range) + 1).sum()
    }

    /// The first number of the highest range of block numbers in use, once the awaited successors have started. Another
    /// cloud may know them already, and its checkpoints would not show that.
    pub(crate) fn floor_with_successors(&self) -> u64 {
        let epoch = |cloud| self.opening(cloud).map_or(0, |it| it.number).max(self.roots.first_epoch(cloud));
        self.genesis.clouds().map(|cloud| u64::from(epoch(cloud))).sum::<u64>() << 32
    }

    /// Whether a cloud's checkpoints show that it knows a renewal or a replacement that this cloud does not.
    pub(crate) fn knows_more_renewals(&self, cloud: &CloudId) -> bool {
        let is_ahead = |closing: &Closing| {
            let current = self.memory.current.get(&closing.cloud).filter(|epoch| !self.is_retired(epoch));
            // A root update need not keep every earlier epoch, so an unknown one says nothing once the successor is
            // known.
            let has_successor = current.is_some_and(|epoch| self.replacements_before(epoch) > 0);
            current == Some(&closing.epoch) || (self.opening_of(&closing.epoch).is_none() && !has_successor)
        };

        let logs = self.memory.logs.iter().filter(|((of, epoch), _)| of == cloud && !self.is_retired(epoch));
        let mut closings = logs.flat_map(|(_, log)| &log.note).flat_map(|note| &note.body.closings);
        *cloud != self.me && closings.any(is_ahead)
    }

    /// The lowest block number that this cloud may vote on. A successor begins in a new range.
    pub(crate) fn first_block_number(&self) -> u64 {
        self.replaced.admitted.get(&self.me).map_or(0, |admitted| u64::from(admitted.range) << 32)
    }
}
