//! The rule on which SEALED rests: this cloud never audits two contradictory votes of one cloud, whatever their epochs,
//! and whether or not it can prove them. [`may_audit`] enforces it, and [`convict`] turns the votes into evidence.
//!
//! An audit covers a prefix of a log. So for each ordered pair of a cloud's logs, it is enough to remember the earliest
//! vote in the first that contradicts any vote in the second: an audit that stops before it covers none of the others.
//! These entries are never dropped, and a further double vote can only move one to an earlier leaf.
//!
//! A successor's vote beside a predecessor's that it has named is never audited either, whatever the two say. The other
//! clouds may have quarantined the event, because no further vote could come.

use super::MAX_CHUNK_LEAVES;
use crate::base::ids::{CloudId, EpochId, Tag};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::DOUBLE_VOTES_SINCE;
use crate::base::transparency::Leaf;
use crate::finality::epochs;
use crate::finality::events::{EventRecord, RecordedVote};
use crate::finality::evidence::{self, Evidence, Statement};
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::StoredNodes;
use std::collections::BTreeSet;

/// A cloud, and the epochs of two of its logs. The two may be the same.
type LogPair = (CloudId, EpochId, EpochId);

/// As the second log of a pair, all the heads that a successor has named. Votes beside those need an entry of their own:
/// an equal one is no evidence, and must not hide a double vote that is.
const NAMED_HEADS: EpochId = EpochId([0; 16]);

/// Whether this cloud's rules are those of this module. The functions at its end apply older Raft entries.
pub(crate) fn is_enforced(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? >= DOUBLE_VOTES_SINCE && !mutant!(OneSuspectPerEpochPair))
}

/// Whether this cloud may audit the first `size` leaves of a log. It may not if its audits would then cover two
/// contradictory votes (PROTOCOL.md section 9), because each of them could seal its own content.
pub(super) fn may_audit(tx: &Tx<'_>, (cloud, epoch): &(CloudId, EpochId), size: u64) -> Result<bool, Fatal> {
    let ledger = &*tx.ledger;
    for (_, _, other) in ledger.memory.suspected.keys().filter(|(of, first, _)| (of, first) == (cloud, epoch)) {
        let here = suspect(tx, &(cloud.clone(), *epoch, *other))?;
        if *other == NAMED_HEADS {
            match here.is_some_and(|vote| vote.index >= size) {
                true => continue,
                false => return Ok(false),
            }
        }

        let there = suspect(tx, &(cloud.clone(), *other, *epoch))?;
        let Some((here, there)) = here.zip(there) else { return Ok(false) };

        // Within one log, `here` is the second of the two votes.
        let covers_here = here.index < size || is_audited(ledger, &here);
        let covers_there = other == epoch || is_audited(ledger, &there);

        // A void vote is no lie. This cloud can have audited one before it lost its own state.
        if covers_here && covers_there && !is_void(tx, &here, other)? && !is_void(tx, &there, epoch)? {
            return Ok(false);
        }
    }

    Ok(true)
}

/// Remembers the contradictions between a log's votes on an event and the other votes of its cloud.
pub(super) fn remember(tx: &mut Tx<'_>, (cloud, epoch): &(CloudId, EpochId), tag: Tag) -> Result<(), Fatal> {
    let Some(record) = tx.record(&tag)?.filter(|_| !mutant!(DoubleVoteNotLookedFor)) else { return Ok(()) };
    let others = BTreeSet::from_iter(record.votes.iter().filter(|vote| vote.cloud == *cloud).map(|vote| vote.epoch));

    let pairs = others.into_iter().flat_map(|other| [(cloud.clone(), *epoch, other), (cloud.clone(), other, *epoch)]);
    for pair in pairs.chain([(cloud.clone(), *epoch, NAMED_HEADS)]) {
        let Some(found) = earliest_contradiction(tx, &record, &pair)? else { continue };
        if suspect(tx, &pair)?.is_none_or(|known| rank(tx.ledger, found) < rank(tx.ledger, &known)) {
            tx.ledger.memory.suspected.insert(pair, tag);
        }
    }

    Ok(())
}

/// Convicts a cloud of each remembered double vote that can be proven, and that accuses a further epoch.
pub(super) fn convict(tx: &mut Tx<'_>, cloud: &CloudId) -> Result<(), Fatal> {
    let suspected = tx.ledger.memory.suspected.iter().filter(|((of, ..), _)| of == cloud);
    for ((_, one, other), tag) in Vec::from_iter(suspected.map(|(pair, tag)| (pair.clone(), *tag))) {
        let has_ended =
            |epoch| tx.ledger.is_retired(&epoch) || tx.ledger.memory.frozen.contains(&(cloud.clone(), epoch));
        if has_ended(one) && has_ended(other) {
            continue;
        }

        let Some(record) = tx.record(&tag)? else { continue };
        let votes_in = |epoch| record.mirrored_votes_of(cloud).filter(move |vote| vote.epoch == epoch);
        for (first, second) in votes_in(one).flat_map(|first| votes_in(other).map(move |second| (first, second))) {
            if let Some(lie) = prove(tx, first, second)? {
                evidence::convict(tx, lie)?;
                break;
            }
        }
    }

    Ok(())
}

/// Runs once, when this cloud reaches rules 13. Older rules remembered the first event of each pair of epochs, and
/// dropped the others. Those that an audit could still cover lie among the unaudited leaves of the same logs.
pub(crate) fn find_dropped(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    let mut logs = BTreeSet::new();
    for ((cloud, one, other), tag) in std::mem::take(&mut tx.ledger.memory.suspected) {
        remember(tx, &(cloud.clone(), other), tag)?;
        logs.extend([(cloud.clone(), one), (cloud, other)]);
    }

    // The search cannot be left to later commands, which could audit these leaves. Their cloud's budget bounds it.
    for at in &logs {
        let log = &tx.ledger.memory.logs[at];
        let size = log.size();
        for from in (log.audited(&tx.ledger.me)..size).step_by(MAX_CHUNK_LEAVES) {
            let nodes = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 };
            let leaves = nodes.leaves(from, size.min(from + MAX_CHUNK_LEAVES as u64))?;
            leaves.iter().filter_map(Leaf::tag).try_for_each(|tag| remember(tx, at, tag))?;
        }
    }

    logs.iter().try_for_each(|(cloud, _)| convict(tx, cloud))
}

/// The remembered vote in the first log of a pair.
fn suspect(tx: &Tx<'_>, pair: &LogPair) -> Result<Option<RecordedVote>, Fatal> {
    let Some(tag) = tx.ledger.memory.suspected.get(pair) else { return Ok(None) };
    let Some(record) = tx.record(tag)? else { return Ok(None) };
    Ok(earliest_contradiction(tx, &record, pair)?.cloned())
}

/// An event's earliest vote in the first log of a pair that contradicts a vote in the second. Within one log, that is
/// the later of the two.
fn earliest_contradiction<'r>(
    tx: &Tx<'_>,
    record: &'r EventRecord,
    (cloud, epoch, other): &LogPair,
) -> Result<Option<&'r RecordedVote>, Fatal> {
    let ledger = &*tx.ledger;

    // A renewed cloud may have audited a further branch of a retired log, which the successor has named too.
    let me = ledger.genesis.set([&ledger.me]);
    let counts =
        |it: &RecordedVote| it.branch.is_none() || (epoch != other && ledger.audited_in_branches(it).holds_all(me));
    let votes_in = |epoch: EpochId| {
        record.votes.iter().filter(move |vote| (&vote.cloud, vote.epoch) == (cloud, epoch) && counts(vote))
    };

    let is_bound = *other == NAMED_HEADS && has_named_vote(tx, record, (cloud, epoch))?;
    let has_rival = |vote: &&RecordedVote| {
        (is_bound && !ledger.states_block_number(&vote.vote))
            || votes_in(*other).any(|it| contradict(ledger, vote, it) && (epoch != other || it.index < vote.index))
    };
    Ok(votes_in(*epoch).filter(has_rival).min_by_key(|vote| rank(ledger, vote)))
}

/// Whether the successor to which an epoch belongs has named a predecessor's vote on this event.
fn has_named_vote(tx: &Tx<'_>, record: &EventRecord, (cloud, epoch): (&CloudId, &EpochId)) -> Result<bool, Fatal> {
    let ledger = &*tx.ledger;
    let is_predecessors = |vote: &&RecordedVote| {
        vote.cloud == *cloud && ledger.replacements_before(&vote.epoch) < ledger.replacements_before(epoch)
    };

    for vote in record.votes.iter().filter(is_predecessors) {
        if is_named(tx, vote, epoch)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether two votes of one cloud on one event differ. A successor's vote on a block number may differ from its
/// predecessor's (PROTOCOL.md section 24).
fn contradict(ledger: &Ledger, one: &RecordedVote, other: &RecordedVote) -> bool {
    let is_exempt = |new: &RecordedVote, old: &RecordedVote| {
        let is_successor = ledger.replacements_before(&new.epoch) > ledger.replacements_before(&old.epoch)
            || (ledger.is_retired(&old.epoch) && !ledger.is_retired(&new.epoch));
        is_successor && ledger.states_block_number(&new.vote)
    };
    !one.says_the_same(other) && !is_exempt(one, other) && !is_exempt(other, one)
}

/// The order in which this cloud's audits reach the votes of one epoch.
fn rank(ledger: &Ledger, vote: &RecordedVote) -> (bool, u64) {
    (!is_audited(ledger, vote), vote.index)
}

fn is_audited(ledger: &Ledger, vote: &RecordedVote) -> bool {
    ledger.audited_by(vote).holds_all(ledger.genesis.set([&ledger.me]))
}

/// Whether the mirror's latest complete checkpoint covers a vote.
pub(super) fn is_covered(ledger: &Ledger, vote: &RecordedVote) -> bool {
    ledger.note_in(&vote.cloud, &vote.epoch).is_some_and(|note| note.body.size > vote.index)
}

/// Whether a vote was void when its cloud began the epoch `later` (PROTOCOL.md section 7). A correct cloud leaves out no
/// vote that is held here under a complete checkpoint, so such a vote is never void, whatever a first leaf says.
fn is_void(tx: &Tx<'_>, vote: &RecordedVote, later: &EpochId) -> Result<bool, Fatal> {
    Ok(vote.branch.is_none()
        && !is_covered(tx.ledger, vote)
        && epochs::is_kept_by(tx.ledger, tx.records, vote, later)? == Some(false))
}

/// The evidence that two mirrored votes give, if they give any.
fn prove(tx: &Tx<'_>, one: &RecordedVote, other: &RecordedVote) -> Result<Option<Evidence>, Fatal> {
    let ledger = &*tx.ledger;
    let age =
        |vote: &RecordedVote| (!ledger.is_retired(&vote.epoch), ledger.opening_of(&vote.epoch).map(|it| it.number));
    let (earlier, later) = if age(one) <= age(other) { (one, other) } else { (other, one) };

    // An honest cloud is never convicted. The old keys can forge any vote of a predecessor that is not named, and the
    // checkpoint of a tail may cover void votes.
    let stands = if ledger.is_retired(&earlier.epoch) {
        is_named(tx, earlier, &later.epoch)?
    } else {
        earlier.epoch == later.epoch
            || (is_covered(ledger, earlier) && is_covered(ledger, later))
            || epochs::is_kept_by(ledger, tx.records, earlier, &later.epoch)? == Some(true)
    };
    if !stands || !contradict(ledger, earlier, later) {
        return Ok(None);
    }

    let statements = statement(tx, earlier)?.zip(statement(tx, later)?);
    Ok(statements.map(|(first, second)| Evidence::double_vote(first, second)))
}

/// Proves a vote under the checkpoint of its mirror, or else under that of the mirror's tail.
fn statement(tx: &Tx<'_>, vote: &RecordedVote) -> Result<Option<Statement>, Fatal> {
    if is_covered(tx.ledger, vote) {
        return tx.ledger.statement(tx.records, vote);
    }

    let Some(note) = tx.ledger.tail_note(tx.records, &vote.cloud, &vote.epoch)? else { return Ok(None) };
    let nodes = StoredNodes { records: tx.records, cloud: &vote.cloud, epoch: &vote.epoch };
    let proof = tx.ledger.with_tree(&nodes, note.body.size, |tree, held| {
        (vote.index < held).then(|| tree.inclusion_proof(vote.index)).transpose()
    })?;
    Ok(proof.map(|proof| Statement { note, index: vote.index, leaf: Leaf::Vote(vote.vote.clone()), proof }))
}

/// Whether a vote of a replaced cloud lies under a head that the successor with the epoch `accused` has named.
fn is_named(tx: &Tx<'_>, vote: &RecordedVote, accused: &EpochId) -> Result<bool, Fatal> {
    let leaf = Leaf::Vote(vote.vote.clone());
    tx.ledger.is_under_heads(tx.records, (&vote.cloud, &vote.epoch), vote.index, &leaf, accused)
}

/// Rules before 13 remember one event for each pair of epochs: that whose checkpoint the evidence still needs, and that
/// of the new vote. A second event is dropped.
pub(super) fn remember_before_rules_13(
    tx: &mut Tx<'_>,
    record: &EventRecord,
    found: &RecordedVote,
) -> Result<(), Fatal> {
    if tx.ledger.is_retired(&found.epoch) {
        return Ok(());
    }

    for vote in record.mirrored_votes_of(&found.cloud).filter(|vote| !vote.says_the_same(found)) {
        let waits_for = if tx.ledger.is_retired(&vote.epoch) {
            let audited = tx.ledger.memory.logs[&(vote.cloud.clone(), vote.epoch)].audited(&tx.ledger.me);
            let is_exempt = tx.ledger.may_differ_from_predecessor(tx.records, &found.vote)?;
            (!is_exempt && (vote.index < audited || is_named(tx, vote, &found.epoch)?)).then_some(vote.epoch)
        } else {
            Some(if is_covered(tx.ledger, vote) { found.epoch } else { vote.epoch })
        };

        if let Some(epoch) = waits_for {
            tx.ledger.memory.suspected.entry((found.cloud.clone(), epoch, found.epoch)).or_insert(record.tag);
        }
    }

    Ok(())
}

/// Rules before 13 convict only once complete checkpoints cover both votes. Returns whether the log may be audited:
/// these rules refuse that only to a successor that has contradicted its predecessor.
pub(super) fn convict_before_rules_13(tx: &mut Tx<'_>, (cloud, epoch): &(CloudId, EpochId)) -> Result<bool, Fatal> {
    let waited =
        tx.ledger.memory.suspected.iter().filter(|(of, _)| of.0 == *cloud && (of.1 == *epoch || of.2 == *epoch));
    for (of, tag) in waited.map(|(of, tag)| (of.clone(), *tag)).collect::<Vec<_>>() {
        let Some(record) = tx.record(&tag)? else { continue };

        // A predecessor's vote counts against its successor only under a named head.
        let mut proven: Vec<(&RecordedVote, Statement)> = Vec::new();
        for vote in record.mirrored_votes_of(cloud) {
            if !tx.ledger.is_retired(&vote.epoch) || is_named(tx, vote, &of.2)? {
                proven.extend(tx.ledger.statement(tx.records, vote)?.map(|statement| (vote, statement)));
            }
        }

        // A conviction stops the auditing only of the epochs that the evidence names, so build it from votes of the
        // epochs in which the double vote was noticed.
        let mut pairs = proven.iter().flat_map(|first| proven.iter().map(move |second| (first, second)));
        let lie = pairs.find(|((first, _), (second, _))| {
            let is_first = first.epoch == of.1 || (of.1 == of.2 && !tx.ledger.is_retired(&first.epoch));
            second.epoch == of.2 && is_first && !first.says_the_same(second)
        });
        let Some(((_, first), (_, second))) = lie else { continue };

        tx.ledger.memory.suspected.remove(&of);
        evidence::convict(tx, Evidence::double_vote(first.clone(), second.clone()))?;
    }

    Ok(!tx.ledger.memory.suspected.keys().any(|(_, old, new)| new == epoch && tx.ledger.is_retired(old)))
}
