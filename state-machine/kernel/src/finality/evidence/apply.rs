//! Convicts a Byzantine cloud: stores the evidence, stops auditing (freezes) the epochs in which the cloud equivocated,
//! and recomputes the level of every event that relied on the cloud.

use super::{Command, EVIDENCE, Evidence, Lie, NotEvidence, SHOWN, Shown, Statement};
use crate::base::ids::{CloudId, EpochId, Tag};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::rules::EVERY_SIGNER_SET_SINCE;
use crate::base::transparency::{Leaf, SignedNote};
use crate::domains::leases::SignedVote;
use crate::finality::backlog::{self, PAGE, Places};
use crate::finality::events::{Branch, EventRecord, Level, RecordedVote};
use crate::finality::ledger::{Fact, Ledger, Tx};
use crate::finality::logs::StoredNodes;
use crate::finality::mirrors::{keep_forked_note, take_forked_notes, touch};
use std::collections::BTreeSet;

/// The maximum number of pieces of evidence stored. The first piece against each epoch is stored even beyond this
/// limit.
pub const MAX_EVIDENCE: usize = 256;

const FORGEABLE: &str =
    "one statement is by the keys of a replaced cloud, and is not a vote that its successor has named";

#[doc(hidden)]
pub fn apply(tx: &mut Tx<'_>, command: &Command) -> Answer {
    let evidence = match command {
        Command::Accuse(evidence) => evidence,
        Command::Testify(statement) => return testify(tx, statement),
    };
    if tx.ledger.memory.evidence.contains(&evidence.id()) {
        return Ok(());
    }

    // An honest cloud is never convicted. So every replica verifies the evidence itself, and checks what an offline
    // verifier cannot see (PROTOCOL.md section 13).
    check_before_rules_13(tx, &evidence.notes())?;
    evidence
        .verify_parts(&tx.ledger.genesis, &tx.ledger.trusted_keys())
        .map_err(|e| Rejection::BadEvidence(e.to_string()))?;
    if let Some(why) = reason_to_dismiss(tx, evidence)? {
        return Err(Rejection::BadEvidence(why.into()).into());
    }

    convict(tx, (**evidence).clone())?;
    Ok(())
}

/// Rules before 13 refuse a checkpoint that only an earlier signer set with its key ids verifies.
fn check_before_rules_13(tx: &Tx<'_>, notes: &[&SignedNote]) -> Answer {
    if learnt(tx.records)? >= EVERY_SIGNER_SET_SINCE {
        return Ok(());
    }

    let keys = tx.ledger.trusted_keys();
    let verified = notes.iter().try_for_each(|note| note.verify_before_rules_13(&tx.ledger.genesis, &keys));
    verified.map_err(|error| Rejection::BadEvidence(NotEvidence(error.to_string()).to_string()).into())
}

/// The reason why a double vote across epochs does not convict, if any. A cloud that lost its state may honestly vote
/// again when its first vote is void, because its new epoch did not keep that vote (PROTOCOL.md section 12).
fn reason_to_dismiss(tx: &Tx<'_>, evidence: &Evidence) -> Result<Option<&'static str>, Fatal> {
    // Only a double vote can join a predecessor's statement to its successor's (PROTOCOL.md section 24).
    let accused = accused_epochs(tx.ledger, evidence);
    let Lie::DoubleVote(first, second) = &evidence.lie else { return Ok((accused.len() < 2).then_some(FORGEABLE)) };

    let epoch = |vote: &Statement| vote.note.body.origin.epoch;
    if epoch(first) == epoch(second) {
        return Ok(None);
    }
    for vote in [first, second] {
        // A predecessor's votes on blocks are void from the successor's range on (PROTOCOL.md section 24).
        if let Some(own) = vote.vote().filter(|_| accused == [epoch(vote)])
            && tx.ledger.may_differ_from_predecessor(tx.records, own)?
        {
            return Ok(Some("a successor may vote on a block number that its predecessor voted on"));
        }

        // The old keys can sign any vote, so only one under a named head counts against the successor.
        if !accused.contains(&epoch(vote)) {
            let log = (&evidence.cloud, &epoch(vote));
            match tx.ledger.is_under_heads(tx.records, log, vote.index, &vote.leaf, &accused[0])? {
                true => continue,
                false => return Ok(Some(FORGEABLE)),
            }
        }

        // A renewed cloud may have forgotten a void vote, and honestly have voted again.
        match crate::finality::epochs::stands(tx.ledger, tx.records, (&evidence.cloud, &epoch(vote)), vote.index)? {
            Some(true) => {}
            Some(false) => {
                return Ok(Some("one of the votes is void, because a later epoch of its cloud does not include it"));
            }
            None => {
                return Ok(Some(
                    "this cloud does not know yet where the accused cloud's latest epoch continues from; retry later",
                ));
            }
        }
    }

    Ok(None)
}

/// The epochs of the evidence's two statements, without that of a predecessor if the other is its successor's.
fn accused_epochs(ledger: &Ledger, evidence: &Evidence) -> Vec<EpochId> {
    let mut epochs = evidence.epochs();
    let latest = epochs.iter().map(|epoch| ledger.replacements_before(epoch)).max();
    epochs.retain(|epoch| Some(ledger.replacements_before(epoch)) == latest);
    epochs
}

/// Records a convicted cloud's vote that another cloud received. The vote counts as audited by the clouds that audited
/// its branch of the forked log, and is further evidence if it contradicts this cloud's mirror. A vote in a log that
/// this cloud cannot mirror (`unreadable.rs`) is recorded too, and proves no lie.
fn testify(tx: &mut Tx<'_>, statement: &Statement) -> Answer {
    // Without a conviction or a witness, a vote must arrive through the mirror, which checks the log for double votes.
    let origin = &statement.note.body.origin;
    let has_lied = tx.ledger.memory.frozen.contains(&(origin.cloud.clone(), origin.epoch));
    let witness = tx.ledger.witness_of(tx.records, statement)?;
    if !has_lied && witness.is_none() {
        return Err(Rejection::BadEvidence(
            "testimony is accepted only about an epoch in which its cloud was proven to lie".into(),
        )
        .into());
    }

    // Every cloud stores all branches of a retired log, and its old keys can sign any statement.
    if tx.ledger.is_retired(&origin.epoch) {
        return Ok(());
    }

    check_before_rules_13(tx, &[&statement.note])?;
    statement
        .verify(&tx.ledger.genesis, &tx.ledger.trusted_keys())
        .map_err(|e| Rejection::BadEvidence(e.to_string()))?;
    let Leaf::Vote(vote) = &statement.leaf else { return Ok(()) };

    if !has_lied {
        return Ok(take_branch_vote(tx, statement, witness)?);
    }

    let record = tx.record(&vote.tag)?;
    // New evidence needs an inclusion proof, which this cloud can build only for votes in its own mirror.
    let mirrored = record.iter().flat_map(|record| record.mirrored_votes_of(&origin.cloud));
    let mirrored = mirrored.filter(|own| !tx.ledger.is_retired(&own.epoch));
    let contradicting = mirrored.filter(|own| (own.vote.verdict, own.vote.content) != (vote.verdict, vote.content));
    let own = contradicting.filter_map(|own| tx.ledger.statement(tx.records, own).transpose()).next().transpose()?;
    if let Some(own) = own {
        convict(tx, Evidence::double_vote(own, statement.clone()))?;
    }

    keep_forked_note(tx, &statement.note)?;
    take_branch_vote(tx, statement, witness)?;
    Ok(())
}

/// Stores verified evidence, convicts the accused cloud, and stops auditing the epochs in which that cloud contradicted
/// itself.
pub(crate) fn convict(tx: &mut Tx<'_>, evidence: Evidence) -> Result<(), Fatal> {
    // Beyond the limit, evidence is stored only if it convicts a further epoch. A Byzantine cloud can produce any
    // amount.
    let id = evidence.id();
    let frozen = |epoch| tx.ledger.memory.frozen.contains(&(evidence.cloud.clone(), epoch));
    let accused = accused_epochs(tx.ledger, &evidence);
    let spare = accused.iter().copied().all(frozen) && tx.ledger.memory.evidence.len() >= MAX_EVIDENCE;
    if tx.ledger.memory.evidence.contains(&id) || spare {
        return Ok(());
    }

    EVIDENCE.put(tx.records, &id.0, &evidence);
    tx.ledger.memory.evidence.push(id);
    tx.facts.push(Fact::Convicted { cloud: evidence.cloud.clone(), evidence: id });

    // Stop auditing the accused epochs, or this cloud could seal both of two contradictory votes. Evidence against a
    // predecessor does not convict its successor.
    let is_replaced = accused.iter().all(|epoch| tx.ledger.is_retired(epoch));
    let mut news = !is_replaced && tx.ledger.memory.flagged.insert(evidence.cloud.clone());
    for epoch in accused {
        let at = (evidence.cloud.clone(), epoch);
        if tx.ledger.memory.frozen.insert(at.clone()) {
            news = true;
            take_forked_notes(tx, &at)?;
        }
    }

    // The audits in the evidence's checkpoints count too, so all clouds that hold the evidence compute the same levels.
    for note in evidence.notes().into_iter().filter(|_| !is_replaced) {
        keep_forked_note(tx, note)?;
    }

    // One of the two votes may lie in a branch that is not mirrored here.
    if let Lie::DoubleVote(first, second) | Lie::ForkAtIndex(first, second) = &evidence.lie {
        take_branch_vote(tx, first, None)?;
        take_branch_vote(tx, second, None)?;
    }

    if news {
        touch_unsettled(tx, &evidence.cloud)?;
    }
    Ok(())
}

/// Convicts each cloud whose votes in two grants of a role contradict each other.
#[doc(hidden)]
pub fn compare(tx: &mut Tx<'_>, one: &[SignedVote], other: &[SignedVote]) -> Result<(), Fatal> {
    let votes = one.iter().flat_map(|a| other.iter().map(move |b| (a, b)));
    let mut found = Vec::from_iter(votes.filter_map(|(a, b)| Evidence::of_lease_votes(a, b)));
    // The old keys can forge a predecessor's vote, so it convicts no successor.
    found.retain(|evidence| accused_epochs(tx.ledger, evidence).len() == 2);
    found.into_iter().try_for_each(|evidence| convict(tx, evidence))
}

/// Schedules a new level computation for every event that may depend on a convicted cloud: the events in its logs, and
/// all events below FINAL.
pub(crate) fn touch_unsettled(tx: &mut Tx<'_>, liar: &CloudId) -> Result<(), Fatal> {
    let logs: Vec<_> = tx.ledger.memory.logs.iter().map(|(at, log)| (at.clone(), log.size())).collect();
    let mut room = PAGE as u64;
    for (at, size) in logs.into_iter().filter(|(at, _)| at.0 == *liar) {
        touch(tx, &at, (0, size), &mut room)?;
    }
    touch_all_below_final(tx)
}

pub(crate) fn touch_all_below_final(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    touch_below_final(tx, backlog::start(tx.ledger))
}

pub(crate) fn touch_below_final(tx: &mut Tx<'_>, tenants: Places) -> Result<(), Fatal> {
    let (events, rest) = backlog::page(tx, tenants)?;
    tx.ledger.memory.backlog.unsettled.extend(rest);
    tx.touched.extend(events.iter().filter(|record| record.level < Level::Final).map(|record| record.tag));
    Ok(())
}

/// Records a vote from a branch of a forked log that this cloud does not mirror. The vote counts as audited by the
/// clouds that audited that branch, and by the `witness`.
fn take_branch_vote(tx: &mut Tx<'_>, statement: &Statement, witness: Option<CloudId>) -> Result<(), Fatal> {
    let Leaf::Vote(vote) = &statement.leaf else { return Ok(()) };
    let body = &statement.note.body;
    let cloud = &body.origin.cloud;
    let epoch = &body.origin.epoch;
    if tx.ledger.is_retired(epoch) {
        return Ok(());
    }

    // If the checkpoint fits the mirror, the vote is recorded from there.
    let nodes = StoredNodes { records: tx.records, cloud, epoch };
    let log = tx.ledger.memory.logs.get(&(cloud.clone(), *epoch));
    if let Some(log) = log.filter(|log| body.size <= log.size())
        && nodes.root(&log.frontier, body.size)? == body.root
    {
        return Ok(());
    }

    let mut record = tx.record(&vote.tag)?.unwrap_or_else(|| EventRecord::new(vote.tag));
    let branch = Branch { size: body.size, root: body.root, audited_by: BTreeSet::new() };
    let cloud = cloud.clone();
    let vote = vote.clone();
    record.add_branch_vote(RecordedVote { cloud, epoch: *epoch, index: statement.index, vote, branch: Some(branch) });
    for vote in record.votes.iter_mut().filter(|vote| statement.proves(vote)) {
        vote.branch.iter_mut().for_each(|branch| branch.audited_by.extend(witness.clone()));
    }

    keep_proof(tx, &record, statement)?;
    tx.touched.push(record.tag);
    tx.put_record(record);
    Ok(())
}

/// Stores the latest inclusion proof of each of an event's votes from branches of a forked log that this cloud does not
/// mirror, because a certificate may need that proof. Proofs of votes that the record no longer lists are dropped.
fn keep_proof(tx: &mut Tx<'_>, record: &EventRecord, latest: &Statement) -> Result<(), Fatal> {
    let mut shown = tx.ledger.shown(tx.records, &record.tag)?;
    shown.insert(0, latest.clone());
    let proof = |vote: &RecordedVote| shown.iter().find(|statement| statement.proves(vote)).cloned();
    let kept = Shown(record.votes.iter().filter_map(proof).collect());
    SHOWN.put(tx.records, &record.tag.0, &kept);
    Ok(())
}

impl Ledger {
    /// The logs of convicted clouds that may have a branch which this cloud lacks. Every cloud stores all branches of a
    /// retired log.
    pub(crate) fn convicted_logs(&self) -> impl Iterator<Item = &(CloudId, EpochId)> {
        self.memory.frozen.iter().filter(|(_, epoch)| !self.is_retired(epoch))
    }

    /// Whether a convicted cloud may have shown another cloud a vote on this event that this cloud never saw. That
    /// matters if an honest cloud audited a branch whose vote on the event is unknown here, and the event is not SEALED
    /// or the honest clouds' votes differ.
    pub(crate) fn lacks_testimony(&self, record: &EventRecord, level: Level) -> bool {
        let memory = &self.memory;
        let known = |at: &(CloudId, EpochId), by: &CloudId| {
            let mut votes = record.votes.iter().filter(|vote| (&vote.cloud, vote.epoch) == (&at.0, at.1));
            votes.any(|vote| vote.branch.as_ref().is_some_and(|branch| branch.audited_by.contains(by)))
        };
        let unheard = |at| {
            let mut by = memory.logs.get(at).into_iter().flat_map(|log| log.claims.keys());
            by.any(|by| !memory.flagged.contains(by) && !known(at, by))
        };

        let honest: Vec<_> = record.votes.iter().filter(|vote| !memory.flagged.contains(&vote.cloud)).collect();
        let differ = honest.windows(2).any(|pair| !pair[0].says_the_same(pair[1]));
        (level < Level::Sealed || differ) && self.convicted_logs().any(unheard)
    }

    /// Convicted clouds' votes on the event with this tag, from branches of their forked logs that this cloud does not
    /// mirror.
    pub(crate) fn shown(&self, records: &dyn Records, tag: &Tag) -> Result<Vec<Statement>, Fatal> {
        Ok(SHOWN.get(records, &tag.0)?.unwrap_or_default().0)
    }
}

impl Evidence {
    /// The epochs in which the two contradictory statements were signed.
    pub fn epochs(&self) -> Vec<EpochId> {
        let notes = self.notes().into_iter().map(|note| note.body.origin.epoch);
        let lease_votes = self.lease_votes().into_iter().map(|signed| signed.vote.epoch);
        notes.chain(lease_votes).chain(self.block_statements().into_iter().map(|signed| signed.epoch)).collect()
    }
}
