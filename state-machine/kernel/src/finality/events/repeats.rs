//! Keeps an event provable when a cloud that voted for it is renewed, from rules 12 on.
//!
//! A certificate needs a checkpoint of each vote's own epoch that audits the other votes, and a closed epoch signs no
//! more. So a renewed cloud copies such a vote into its new log. A successor must not, because its predecessor may have
//! lied. The event is then offered to the third cloud's confirmer.

use super::apply::append_own;
use super::{EventRecord, Level, RecordedVote};
use crate::base::ids::Hash;
use crate::base::learnt::learnt;
use crate::base::records::Fatal;
use crate::base::rules::REPEATED_VOTES_SINCE;
use crate::base::transparency::{Leaf, SignedNote, Verdict, Vote};
use crate::finality::backlog;
use crate::finality::ledger::{Ledger, Tx};

impl Ledger {
    /// Whether a FINAL event has no certificate, because its quorum needs the vote of a cloud that was replaced too
    /// early.
    pub(super) fn needs_third_vote(&self, record: &EventRecord) -> bool {
        let is_settled = |vote: &&RecordedVote| Some(vote.vote.content) == record.settled;
        let mut confirmations = record.votes.iter().filter(is_settled);

        self.has_retired_vote(record)
            && !record.marks.conflict
            && confirmations.next().is_some_and(|vote| !self.has_provable_quorum(record, vote, None))
    }

    /// Whether a quorum has voted like `vote`, and the checkpoints for its certificate are stored or can still be
    /// signed. With `envelope`, one of those votes must name it.
    fn has_provable_quorum(&self, record: &EventRecord, vote: &RecordedVote, envelope: Option<Hash>) -> bool {
        let alike = || record.votes.iter().filter(|other| other.says_the_same(vote));
        alike().filter(|one| envelope.is_none_or(|it| it == one.vote.envelope)).any(|one| {
            let partners = alike().filter(|other| self.can_audit(one, other) && self.can_audit(other, one));
            self.genesis.is_quorum(self.genesis.set(partners.map(|other| &other.cloud)))
        })
    }

    /// Whether a checkpoint of the epoch of `own` covers both votes, now or later.
    fn can_audit(&self, own: &RecordedVote, other: &RecordedVote) -> bool {
        let covers_both = |note: &SignedNote| {
            let is_audited = note.body.audits.iter().any(|it| it.epoch == other.epoch && it.size > other.index);
            note.body.size > own.index && (is_audited || own.epoch == other.epoch)
        };
        self.is_in_open_epoch(own) || self.notes_in(&own.epoch).any(covers_both)
    }

    fn is_in_open_epoch(&self, vote: &RecordedVote) -> bool {
        self.memory.current.get(&vote.cloud) == Some(&vote.epoch) && !self.is_retired(&vote.epoch)
    }

    /// Whether any cloud has a second epoch. Only then can a correct cloud's logs hold one vote twice.
    #[doc(hidden)]
    pub fn may_have_repeats(&self) -> bool {
        self.memory.openings.iter().any(|opening| opening.number > 0)
    }
}

impl Tx<'_> {
    /// Whether votes on this event are repeated, and their repeats recorded. The register's are not: its rules depend
    /// on where in a log a vote stands.
    pub(crate) fn has_repeats(&self, record: &EventRecord) -> Result<bool, Fatal> {
        let tenant = record.key.as_ref().and_then(|(tenant, _)| self.ledger.tenant(tenant));
        let is_of_register = tenant.is_some_and(crate::domains::tenants::Tenant::is_written_by_clouds);
        Ok(!is_of_register && learnt(self.records)? >= REPEATED_VOTES_SINCE)
    }
}

/// Copies this cloud's confirmation from an earlier epoch into its log, if a certificate may need that. Returns whether
/// it did.
pub(super) fn repeat_vote(tx: &mut Tx<'_>, record: &mut EventRecord) -> Result<bool, Fatal> {
    let ledger = &*tx.ledger;
    let own = || record.votes.iter().filter(|vote| vote.cloud == ledger.me);
    let Some(old) = own().next().filter(|_| own().all(|vote| !ledger.is_in_open_epoch(vote))) else { return Ok(false) };

    // Repeating one of two different votes would convict the new epoch, and a successor never answers for its
    // predecessor.
    let is_undisputed = own().all(|vote| vote.says_the_same(old) && !ledger.is_retired(&vote.epoch));
    let can_count = old.verdict() == Verdict::Confirm
        && record.level != Level::Quarantined
        && record.settled.is_none_or(|settled| settled == old.vote.content);
    if !ledger.may_vote() || !is_undisputed || !can_count || !tx.has_repeats(record)? || mutant!(VoteNotRepeated) {
        return Ok(false);
    }

    // A certificate shows an envelope that one of its votes names. This cloud may hold another one now, if a client
    // sent the event again before its body was back, and the first may be lost with the next cloud's state.
    let old = old.clone();
    let envelope = held_envelope(tx, record, &old.vote.content)?;
    if tx.ledger.has_provable_quorum(record, &old, envelope) {
        return Ok(false);
    }

    let vote = Vote { envelope: envelope.unwrap_or(old.vote.envelope), ..old.vote };
    let (epoch, index) = append_own(tx, &Leaf::Vote(vote.clone()))?;
    record.votes.push(RecordedVote { cloud: tx.ledger.me.clone(), epoch, index, vote, branch: None });
    Ok(true)
}

/// The salted envelope of the stored body with this salted content, if there is one.
fn held_envelope(tx: &Tx<'_>, record: &mut EventRecord, content: &Hash) -> Result<Option<Hash>, Fatal> {
    let tenant = record.key.as_ref().and_then(|(tenant, _)| tx.ledger.tenant(tenant));
    let Some(tenant) = tenant.filter(|_| !record.is_erased()) else { return Ok(None) };
    let Some(at) = record.salted_contents(&tenant.secret).iter().position(|it| it == content) else { return Ok(None) };

    let body = tx.ledger.body(tx.records, record, at)?;
    Ok(Some(tenant.secret.salted_envelope(&body.envelope.hash(&record.contents[at]))))
}

/// At the switch, schedules the repeats of a cloud that was renewed under older rules.
pub(crate) fn repeat_earlier_votes(tx: &mut Tx<'_>) {
    if tx.ledger.opening(&tx.ledger.me).is_some_and(|opening| opening.number > 0) {
        tx.ledger.memory.backlog.held = backlog::start(tx.ledger);
    }
}
