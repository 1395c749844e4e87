//! Makes a quarantine permanent, from rules 12 on. A user who sees one submits the event again under a new id, so the
//! first must never count as well.
//!
//! Only facts that last may therefore quarantine an event. A conviction does not last, because the cloud's successor
//! votes again, and neither does a vote that no cloud has audited. Older rules counted both. The events that they
//! quarantined keep their level, get no confirmation from this cloud, and are announced to the successor, which
//! confirms none of them.

use super::{EventRecord, Judgement, Level, Marks, RecordedVote, judge};
use crate::base::ids::{EpochId, Tag};
use crate::base::learnt::learnt;
use crate::base::records::Fatal;
use crate::base::rules::{DOUBLE_VOTES_SINCE, PERMANENT_QUARANTINE_SINCE};
use crate::finality::ledger::Tx;
use crate::finality::{backlog, evidence};

/// The `config` of a `held` leaf by which a cloud announces such an event.
pub(crate) const QUARANTINED: u32 = 1;

impl Tx<'_> {
    /// Corrects the level that the older rules give, so that a quarantine begins only if it lasts, and never ends.
    pub(crate) fn make_quarantine_permanent(&self, record: &EventRecord, older: Judgement) -> Result<Judgement, Fatal> {
        let (level, marks) = match (record.level, older.level) {
            // A quarantine never ends in PENDING.
            (Level::Quarantined, Level::Pending) => (Level::Quarantined, record.marks),
            // It begins only if the audited votes alone rule out a quorum.
            (Level::Pending, Level::Quarantined) if self.votes_rule_out_quorum(record)? => return Ok(older),
            (Level::Pending, Level::Pending | Level::Quarantined)
                if self.one_of_two_votes_rules_out_quorum(record)? =>
            {
                (Level::Quarantined, Marks::default())
            }
            (Level::Pending, Level::Quarantined) => (Level::Pending, Marks::default()),
            _ => return Ok(older),
        };

        Ok(if self.has_permanent_quarantine(record)? { Judgement { level, marks, settled: None } } else { older })
    }

    /// Whether an event was reported as QUARANTINED, although further confirmations could give it a quorum.
    pub(super) fn could_be_revived(&self, record: &EventRecord) -> Result<bool, Fatal> {
        Ok(record.level == Level::Quarantined
            && !self.votes_rule_out_quorum(record)?
            && self.has_permanent_quarantine(record)?)
    }

    /// The register's blocks and proposals are exempt, because nobody acts on their quarantine.
    fn has_permanent_quarantine(&self, record: &EventRecord) -> Result<bool, Fatal> {
        let tenant = record.key.as_ref().and_then(|(tenant, _)| self.ledger.tenant(tenant));
        Ok(learnt(self.records)? >= PERMANENT_QUARANTINE_SINCE
            && !tenant.is_some_and(crate::domains::tenants::Tenant::is_written_by_clouds)
            && !mutant!(QuarantineRevived))
    }

    /// Whether no content can reach a quorum, unless a cloud contradicts an audited vote.
    fn votes_rule_out_quorum(&self, record: &EventRecord) -> Result<bool, Fatal> {
        let (ledger, rules) = (&*self.ledger, learnt(self.records)?);
        let mut audited = ledger.usable_votes(record, rules);
        audited.retain(|vote| !vote.audited_by.is_empty());

        // A successor casts no vote where its predecessor did, even if that vote never counts.
        let is_lost = |vote: &&RecordedVote| ledger.is_retired(&vote.epoch) && ledger.has_all_audits(vote, rules);
        let unable = ledger.genesis.set(record.votes.iter().filter(is_lost).map(|vote| &vote.cloud));
        Ok(judge(&ledger.genesis, &audited, unable).level == Level::Quarantined)
    }

    /// From rules 13 on, whether one of a convicted cloud's contradictory votes rules out a quorum. A cloud that saw only
    /// that vote has quarantined the event for good, so the level would otherwise depend on the order of arrival.
    fn one_of_two_votes_rules_out_quorum(&self, record: &EventRecord) -> Result<bool, Fatal> {
        // A cloud that is recovering does not know yet which of its own votes stand.
        let ledger = &*self.ledger;
        if ledger.memory.frozen.is_empty() || ledger.is_recovering() || learnt(self.records)? < DOUBLE_VOTES_SINCE {
            return Ok(false);
        }

        for vote in record.votes.iter().filter(|vote| ledger.is_convicted_in(&vote.cloud, &vote.epoch)) {
            let mut alone = record.clone();
            alone.votes.retain(|other| other.cloud != vote.cloud || other.says_the_same(vote));

            let is_one_of_two = alone.votes.len() < record.votes.len();
            if is_one_of_two && !ledger.audited_by(vote).is_empty() && self.votes_rule_out_quorum(&alone)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// When this cloud reaches rules 13, judges the events again that a double vote may have left PENDING.
pub(crate) fn review_double_votes(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    if tx.ledger.memory.frozen.is_empty() { Ok(()) } else { evidence::touch_all_below_final(tx) }
}

/// At the switch, schedules the announcement of the events that a conviction has quarantined.
pub(crate) fn announce_quarantines(tx: &mut Tx<'_>) {
    if !tx.ledger.memory.flagged.is_empty() {
        tx.ledger.memory.backlog.held = backlog::start(tx.ledger);
    }
}

/// Handles such an announcement in another cloud's `log`. Only a successor heeds it, and only before it opens its
/// epoch. At any other time, one cloud could block an event by its word alone.
pub(crate) fn take_announcement(tx: &mut Tx<'_>, tag: Tag, log: &EpochId) -> Result<(), Fatal> {
    let ledger = &*tx.ledger;
    let is_new_successor = ledger.is_recovering() && ledger.roots.first_epoch(&ledger.me) > 0;
    if !is_new_successor || ledger.is_retired(log) {
        return Ok(());
    }

    let mut record = tx.record(&tag)?.unwrap_or_else(|| EventRecord::new(tag));
    if record.level != Level::Pending || record.is_erased() || !tx.has_permanent_quarantine(&record)? {
        return Ok(());
    }

    if let Some(key) = &record.key {
        tx.facts.push(tx.ledger.memory.change_level(key, tag, record.level, Level::Quarantined, record.marks));
    }
    record.level = Level::Quarantined;
    tx.put_record(record);
    Ok(())
}
