//! Extends a mirror: recomputes the root from the leaves, records their votes, checks for double votes, and advances
//! the audits. A chunk that does not fit the mirror changes nothing.

use super::kept::{self, Kept};
use super::{ChunkOutcome, Command, LogChunk, MAX_BODIES, MAX_CHUNK_LEAVES, MAX_CHUNKS, double_votes, missing, tail};
use crate::base::ids::{CloudId, EpochId, Hash, Tag};
use crate::base::learnt::learnt;
use crate::base::records::Fatal;
use crate::base::rejection::{Answer, Rejection};
use crate::base::rules::PERMANENT_QUARANTINE_SINCE;
use crate::base::transparency::{Frontier, Leaf, SignedNote, verify_consistency};
use crate::finality::backlog::{self, PAGE};
use crate::finality::events::{self, EventRecord, RecordedVote};
use crate::finality::evidence::{self, Evidence, Lie};
use crate::finality::ledger::Fact;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{Log, Run, StoredNodes};
use crate::finality::replacement::{self, FirstLeaves};
use std::ops::Range;

/// Applies a mirror command. Returns the outcome of each chunk of log leaves if the command was an `Ingest`.
#[doc(hidden)]
pub fn apply(tx: &mut Tx<'_>, command: &Command) -> Answer<Option<Vec<ChunkOutcome>>> {
    let (chunks, bodies) = match command {
        Command::Introduce(opening) => return crate::finality::epochs::introduce(tx, opening).map(|()| None),
        Command::Ingest { chunks, bodies } => (chunks, bodies),
    };

    // The work of one command is bounded.
    let sent = bodies.len() + chunks.iter().map(|chunk| chunk.bodies.len()).sum::<usize>();
    let oversized = chunks.iter().any(|chunk| chunk.leaves.len() > MAX_CHUNK_LEAVES);
    if chunks.len() > MAX_CHUNKS || sent > MAX_CHUNKS * MAX_BODIES || oversized {
        return Err(Rejection::TooLarge(format!("{} chunks with {sent} bodies", chunks.len())).into());
    }

    // A chunk that adds nothing may still carry a checkpoint whose audits matter.
    tx.reserve(sent);
    let mut outcomes = Vec::with_capacity(chunks.len());
    for chunk in chunks {
        let outcome = extend(tx, chunk)?;
        if !matches!(outcome, ChunkOutcome::WrongEpoch | ChunkOutcome::Extended { .. }) {
            keep_forked_note(tx, &chunk.note)?;
        }
        outcomes.push(outcome);
    }

    for body in bodies {
        events::receive(tx, body)?;
    }

    missing::list_more(tx)?;

    // An empty command is the node's request for the next page of deferred work.
    if chunks.is_empty() && bodies.is_empty() {
        backlog::process_page(tx)?;
    }

    Ok(Some(outcomes))
}

/// Checks a chunk against its mirror, and stores its new leaves, its checkpoint and its bodies.
fn extend(tx: &mut Tx<'_>, chunk: &LogChunk) -> Result<ChunkOutcome, Fatal> {
    let origin = &chunk.note.body.origin;
    let at = (chunk.cloud.clone(), chunk.epoch);

    // The checkpoint must be of this very log, in an epoch that a root key still vouches for.
    if origin.cloud != chunk.cloud || origin.epoch != chunk.epoch || origin.fed != tx.ledger.fed {
        return Ok(ChunkOutcome::WrongEpoch);
    }
    if tx.ledger.is_refused(&at.1) || tx.ledger.is_branch(&at.1) {
        return Ok(ChunkOutcome::WrongEpoch);
    }

    // The old keys of a replaced cloud can sign anything, so its log grows only by `take_retired_chunk`.
    if tx.ledger.is_retired(&at.1) {
        return keep_forked_note(tx, &chunk.note).map(|()| ChunkOutcome::WrongEpoch);
    }

    // A closed log takes only the leaves that a later epoch has adopted. The others are void, and could convict an
    // honest cloud (PROTOCOL.md section 7). This cloud takes its own leaves from others only while it recovers.
    let recovering = tx.ledger.memory.recovery.is_some();
    let Some(log) = tx.ledger.memory.logs.get(&at) else { return Ok(ChunkOutcome::WrongEpoch) };
    let closed = log.closed && !mutant!(EpochIgnored);
    let shut = closed && !crate::finality::epochs::admits(tx, &chunk.note.body)? && !is_adopted_tail(tx, log, chunk)?;
    if shut || (chunk.cloud == tx.ledger.me && !recovering) {
        return Ok(ChunkOutcome::WrongEpoch);
    }

    // A mirror has no gaps, because its root is computed from all of its leaves.
    let have = log.size();
    if chunk.first_index > have {
        return Ok(ChunkOutcome::Gap { have });
    }

    // Of two checkpoints of an honest cloud, one extends the other (PROTOCOL.md section 12). Any other pair convicts.
    if let Some(lie) = log.note.as_ref().and_then(|known| Evidence::of_notes(known, &chunk.note)) {
        let forked = matches!(lie.lie, Lie::ForkAtSize(..));
        evidence::convict(tx, lie)?;
        if forked {
            return Ok(ChunkOutcome::Mismatch);
        }
    }

    // Skip the leaves that the mirror has.
    let log = &tx.ledger.memory.logs[&at];
    let skip = usize::try_from(have - chunk.first_index).unwrap_or(usize::MAX);
    let fresh = chunk.leaves.get(skip..).unwrap_or(&[]);
    let end = have + fresh.len() as u64;

    // A checkpoint may end within the mirror's tail. The third cloud may have audited it, so this one must be able to.
    let is_within = fresh.is_empty()
        && (log.note.as_ref().map_or(0, |known| known.body.size)..have).contains(&chunk.note.body.size)
        && tail::are_kept(tx.records)?
        && log.fits(&StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 }, &chunk.note)?;

    // Otherwise the checkpoint must cover all new leaves, or its cloud has not signed them. Without new leaves, it must
    // end exactly where the mirror does.
    if (chunk.note.body.size < end && !is_within) || (fresh.is_empty() && chunk.note.body.size > have) {
        return Ok(if fresh.is_empty() { ChunkOutcome::Known } else { ChunkOutcome::Mismatch });
    }

    // Accept another cloud's leaves only if they hash to the root in its checkpoint, because an audit states that this
    // cloud recomputed that root (PROTOCOL.md section 9). Otherwise a cloud could send votes that its signed log does
    // not contain.
    let run = Run::new(log.frontier.clone(), fresh, &mut tx.ledger.leaf_hashes);
    let fits = is_within || leads_to_checkpoint(run.frontier(), chunk) || mutant!(AuditSkipped);
    let rules = learnt(tx.records)?;
    if !fits || has_older_signers(tx.ledger, rules, log, &chunk.note) {
        return Ok(ChunkOutcome::Mismatch);
    }

    // A log begins with the leaves that open its epoch, and has them nowhere else. They say which earlier votes stand,
    // so a false one could void the votes of FINAL events.
    let first = if have == 0 { replacement::take_first_leaves(tx, &at, fresh)? } else { FirstLeaves::Ordinary };
    match first {
        FirstLeaves::Ordinary if open_leaves_fit(tx, &at, have, fresh) => {}
        FirstLeaves::Admitted(count) if open_leaves_fit(tx, &at, count as u64, &fresh[count..]) => {}
        FirstLeaves::Early => return Ok(ChunkOutcome::WrongEpoch),
        _ => return Ok(ChunkOutcome::Mismatch),
    }

    // Without new leaves, only a later checkpoint or signer set is news, and only if the epoch is still audited.
    let log = &tx.ledger.memory.logs[&at];
    let newer = log.note.as_ref().is_none_or(|known| {
        let differs = chunk.note.body != known.body
            || tx.ledger.serial_under(rules, &chunk.note) > tx.ledger.serial_under(rules, known);
        differs && chunk.note.body.grew_from(&known.body)
    });
    let news = !fresh.is_empty() || (newer && !tx.ledger.memory.frozen.contains(&at));
    if news {
        take_leaves(tx, &at, fresh, run)?;
        if matches!(fresh.first(), Some(Leaf::Open(_))) {
            drop_void_claims(tx, &at.0)?;
            take_last_audits(tx, &at.0)?;
        }

        // A checkpoint is audited only once all of its leaves are here. Until then it only vouches for the tail.
        // Its own audits wait too. That serves legacy blocks, whose rules had to see every earlier vote of an auditor.
        if end >= chunk.note.body.size {
            take_checkpoint(tx, &at, &chunk.note)?;
        } else {
            tail::keep(tx, chunk, end)?;
            if double_votes::is_enforced(tx.records)? {
                double_votes::convict(tx, &at.0)?;
            }
        }

        // The mirror may now reach audits that other clouds have reported.
        check_claims(tx, &at)?;
        let log = &tx.ledger.memory.logs[&at];
        let size = log.size();
        let audited = log.audited(&tx.ledger.me);
        tx.facts.push(Fact::MirrorAdvanced { cloud: chunk.cloud.clone(), size, audited });
    }

    for body in &chunk.bodies {
        events::receive(tx, body)?;
    }

    // A checkpoint that was refused is no progress, however often it comes.
    let is_refused = fresh.is_empty()
        && tx.ledger.note_in(&at.0, &at.1) != Some(&chunk.note)
        && !tx.ledger.memory.frozen.contains(&at)
        && double_votes::is_enforced(tx.records)?;
    Ok(if news && !is_refused { ChunkOutcome::Extended { size: end } } else { ChunkOutcome::Known })
}

/// Whether a chunk of a closed epoch adds only leaves that a later epoch has adopted, under a checkpoint beyond them.
/// That is the only checkpoint there is, if the epoch was closed in the middle of a stream.
fn is_adopted_tail(tx: &Tx<'_>, log: &Log, chunk: &LogChunk) -> Result<bool, Fatal> {
    let end = chunk.first_index.saturating_add(chunk.leaves.len() as u64);
    let note = &chunk.note.body;
    let head = crate::finality::epochs::adopted(tx.ledger, tx.records, &chunk.cloud, &chunk.epoch)?;
    let Some(head) = head.filter(|head| log.size() < end && end <= head.size && head.size < note.size) else {
        return Ok(false);
    };

    Ok(tail::are_kept(tx.records)?
        && (end < head.size || verify_consistency(end, note.size, &head.root, &note.root, &chunk.consistency)))
}

/// Whether a checkpoint goes beyond the mirror's latest checkpoint, but is signed by an older signer set than that one.
/// Such a checkpoint is refused (PROTOCOL.md section 3), or retired keys could extend the log.
///
/// A checkpoint whose size and root another cloud has audited is accepted all the same, or a Byzantine cloud could keep
/// two honest ones apart by showing its new signer set to only one of them. Checkpoints of a closed epoch and of this
/// cloud's own earlier epochs are accepted too, because closings bound those logs.
fn has_older_signers(ledger: &Ledger, rules: u32, log: &Log, note: &SignedNote) -> bool {
    let Some(known) = &log.note else { return false };
    ledger.serial_under(rules, note) < ledger.serial_under(rules, known)
        && !known.body.grew_from(&note.body)
        && !log.closed
        && note.body.origin.cloud != ledger.me
        && !log.claims.values().any(|head| *head == (note.body.size, note.body.root))
        && !mutant!(RetiredSignersAccepted)
}

/// Whether the root in the checkpoint of a received chunk of log leaves matches the mirror after those leaves are
/// appended, directly or through the chunk's consistency proof.
fn leads_to_checkpoint(frontier: &Frontier, chunk: &LogChunk) -> bool {
    let note = &chunk.note.body;
    if frontier.size() == note.size {
        return frontier.root() == note.root;
    }
    verify_consistency(frontier.size(), note.size, &frontier.root(), &note.root, &chunk.consistency)
}

/// Whether the log's first leaf, and no other, is a valid record of the start of its epoch (PROTOCOL.md section 7).
/// Otherwise a cloud could misstate which earlier leaves its epoch continues from.
fn open_leaves_fit(tx: &Tx<'_>, (cloud, epoch): &(CloudId, EpochId), have: u64, fresh: &[Leaf]) -> bool {
    fresh.iter().zip(have..).all(|(leaf, index)| match leaf {
        Leaf::Vote(_) | Leaf::Held { .. } => index > 0,
        Leaf::Open(open) => index == 0 && crate::finality::epochs::open_leaf_fits(tx.ledger, cloud, epoch, open),
    })
}

pub(crate) fn take_leaves(tx: &mut Tx<'_>, at: &(CloudId, EpochId), fresh: &[Leaf], run: Run) -> Result<(), Fatal> {
    let log = tx.ledger.memory.logs.get_mut(at).expect("the caller found it");
    let first = log.size();
    log.frontier = run.store(tx.records, &at.0, &at.1)?;

    for (leaf, index) in fresh.iter().zip(first..) {
        match leaf {
            Leaf::Open(_) => {}
            _ if mutant!(CursorSkipsALeaf) && index == first && fresh.len() > 1 => {}
            Leaf::Held { tag, config } => {
                if tx.lacks_held(tag, &at.1)? {
                    tx.ledger.miss(*tag, at, index);
                }
                if *config == events::QUARANTINED {
                    events::take_announcement(tx, *tag, &at.1)?;
                }
            }
            Leaf::Vote(vote) => {
                let vote = vote.clone();
                take_vote(tx, RecordedVote { cloud: at.0.clone(), epoch: at.1, index, vote, branch: None })?;
            }
        }
    }
    Ok(())
}

/// Records a mirrored vote, and remembers if it contradicts another vote of its cloud (PROTOCOL.md section 12).
fn take_vote(tx: &mut Tx<'_>, found: RecordedVote) -> Result<(), Fatal> {
    if tx.take_vote_in_flight(&found) {
        return Ok(());
    }

    let tag: Tag = found.vote.tag;
    let (mut record, changed) = tx.take_record(&tag)?.unwrap_or_else(|| (Box::new(EventRecord::new(tag)), false));

    // A vote can serve as evidence only if its cloud signed a checkpoint that covers it, and the last votes before a
    // cloud lost its data may never be signed. So if the cloud repeats such a vote in a later epoch, the repetition is
    // recorded too, and not dropped as a duplicate.
    let covered = |vote: &RecordedVote| double_votes::is_covered(tx.ledger, vote);

    // A predecessor's votes are set apart, because its keys can still sign any vote to accuse the successor.
    let is_comparable = |vote: &&RecordedVote| {
        vote.epoch == found.epoch || !(tx.ledger.is_retired(&vote.epoch) || tx.ledger.is_retired(&found.epoch))
    };
    let earlier = Vec::from_iter(record.mirrored_votes_of(&found.cloud).filter(is_comparable));

    let is_known =
        earlier.iter().any(|vote| vote.says_the_same(&found) && (vote.epoch == found.epoch || covered(vote)));
    // A certificate may need the copy in the new epoch (events/repeats.rs).
    let is_repeat = || earlier.iter().all(|vote| vote.says_the_same(&found) && vote.epoch != found.epoch);
    if is_known && !(is_repeat() && tx.has_repeats(&record)?) {
        tx.give_back(record, changed);
        return Ok(());
    }

    let differs = record.votes.iter().any(|vote| vote.cloud == found.cloud && !vote.says_the_same(&found));
    if differs && !double_votes::is_enforced(tx.records)? {
        double_votes::remember_before_rules_13(tx, &record, &found)?;
    }

    // A successor must not even repeat its predecessor's vote.
    let is_suspect = differs || tx.ledger.has_retired_vote(&record);

    let at = (found.cloud.clone(), found.epoch);
    let index = found.index;
    let content = found.vote.content;
    record.add_vote(found);

    // Ask for the body, if this cloud lacks it.
    if missing::is_charged(tx, &mut record, Some(&content))? {
        tx.ledger.miss(tag, &at, index);
    }

    tx.put_record(record);
    tx.touched.push(tag);
    if is_suspect && double_votes::is_enforced(tx.records)? {
        double_votes::remember(tx, &at, tag)?;
    }
    Ok(())
}

/// Handles a checkpoint once all of its leaves are mirrored: audits the checkpoint unless its cloud was convicted in
/// that epoch or has voted twice, and records the checkpoint's audits of other logs.
fn take_checkpoint(tx: &mut Tx<'_>, at: &(CloudId, EpochId), note: &SignedNote) -> Result<(), Fatal> {
    let log = tx.ledger.memory.logs.get_mut(at).expect("the caller found it");
    let audited = log.note.replace(note.clone());

    // An audit states that this cloud found no double vote (PROTOCOL.md section 9), whether or not that yields evidence.
    let may_audit = if double_votes::is_enforced(tx.records)? {
        double_votes::convict(tx, &at.0)?;
        double_votes::may_audit(tx, at, note.body.size)?
    } else {
        double_votes::convict_before_rules_13(tx, at)?
    };

    if (tx.ledger.memory.frozen.contains(at) || !may_audit) && !mutant!(FlaggedStillAudited) {
        // Keep the last audited checkpoint, because the proofs that this cloud gives to others must match the head that
        // it audited.
        tx.ledger.memory.logs.get_mut(at).expect("the caller found it").note = audited;
        if !may_audit {
            tail::keep_unaudited(tx, at, note)?;
        }
        return keep_forked_note(tx, note);
    }

    // The new checkpoint's audits may be false, so certificates may still need the earlier one.
    let earlier = match audited {
        Some(earlier) if kept::are_kept(tx.records)? => Some(Kept::check(tx, earlier)?),
        _ => None,
    };

    // Audit the log, and count the checkpoint's audits of the other logs.
    let me = tx.ledger.me.clone();
    advance_audit(tx, at, &me, (note.body.size, note.body.root))?;
    take_audits(tx, &at.0, note)?;
    earlier.map_or(Ok(()), |earlier| earlier.store(tx))
}

/// Counts the audits of a checkpoint that arrives after a later one of its log, whose audits may be false. The third
/// cloud may have counted the earlier ones, and both must reach the same levels.
fn take_earlier_checkpoint(tx: &mut Tx<'_>, note: &SignedNote) -> Result<(), Fatal> {
    let origin = &note.body.origin;
    let rules = learnt(tx.records)?;
    let is_earlier = |latest: &SignedNote| {
        latest.body.grew_from(&note.body)
            && tx.ledger.serial_under(rules, note) >= tx.ledger.serial_under(rules, latest)
    };
    if !tx.ledger.has_unverified_audit(&origin.cloud)
        || !tx.ledger.note_in(&origin.cloud, &origin.epoch).is_some_and(is_earlier)
        || !kept::are_kept(tx.records)?
    {
        return Ok(());
    }

    take_audits(tx, &origin.cloud, note)?;
    Kept::check(tx, note.clone())?.store_if_room(tx)
}

/// Stores a checkpoint that does not match this cloud's mirror of its log and may belong to a fork. Once the fork is
/// proven, the checkpoint's audits count, so that all honest clouds compute the same levels.
pub(crate) fn keep_forked_note(tx: &mut Tx<'_>, note: &SignedNote) -> Result<(), Fatal> {
    let at = (note.body.origin.cloud.clone(), note.body.origin.epoch);
    let Some(log) = tx.ledger.memory.logs.get(&at) else { return Ok(()) };
    let nodes = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 };
    let fits = log.fits(&nodes, note)?;
    let frozen = tx.ledger.memory.frozen.contains(&at);
    let is_retired = tx.ledger.is_retired(&at.1);

    // A checkpoint that fits a log which is still audited is no sign of a fork.
    if fits && !frozen && !is_retired {
        return take_earlier_checkpoint(tx, note);
    }

    // Keep it beside those of other branches. Its audits count only if its cloud is convicted or replaced.
    let alike = log.strays.iter().map(|kept| Ok(log.fits(&nodes, kept)? == fits)).collect::<Result<Vec<_>, Fatal>>()?;
    let mut dropped = tx.ledger.memory.logs.get_mut(&at).expect("just read").keep_stray(note, &alike);
    if is_retired {
        replacement::take_retired_note(tx, note, fits)?;
    } else if frozen {
        take_audits(tx, &at.0, note)?;
    }

    // A checkpoint that merely claims more has made room by dropping these, whose audits have counted.
    if !(frozen || is_retired) || !kept::are_kept(tx.records)? {
        dropped.clear();
    }
    dropped.into_iter().try_for_each(|note| Kept::check(tx, note)?.store_if_room(tx))
}

/// After a conviction, records the audits in those stored checkpoints of the convicted cloud's epoch that did not match
/// the mirror.
pub(crate) fn take_forked_notes(tx: &mut Tx<'_>, at: &(CloudId, EpochId)) -> Result<(), Fatal> {
    let strays = tx.ledger.memory.logs.get(at).map_or(Vec::new(), |log| log.strays.clone());
    strays.iter().try_for_each(|note| take_audits(tx, &at.0, note))
}

/// Records a checkpoint's audits and closings of other logs. They count even if the checkpoint's own log is forked.
fn take_audits(tx: &mut Tx<'_>, by: &CloudId, note: &SignedNote) -> Result<(), Fatal> {
    // `check_claims` reads a replaced cloud's audits from its stored checkpoints, and its closings bind nobody.
    if tx.ledger.is_retired(&note.body.origin.epoch) {
        return Ok(());
    }

    for audit in &note.body.audits {
        let stores = tx.ledger.stores_of(audit.epoch).filter(|_| !tx.ledger.is_branch(&audit.epoch));
        for about in Vec::from_iter(stores.map(|store| (audit.cloud.clone(), store))) {
            if is_void(tx, &about, audit.size)? {
                continue;
            }

            // A cloud's audit of its own log proves nothing. Any other audit is only a claim until its root matches the
            // leaves stored here. Otherwise a false root could raise an event's level.
            let Some(log) = tx.ledger.memory.logs.get_mut(&about).filter(|_| audit.cloud != *by) else { continue };
            let said = log.claims.get(by).map_or(0, |(size, _)| *size).max(log.audited(by));
            if said < audit.size {
                let first = log.claims.insert(by.clone(), (audit.size, audit.root)).is_none();
                check_claims(tx, &about)?;
                touch_branch(tx, &about, by, first)?;
            } else if log.audited(by) < audit.size
                && kept::are_kept(tx.records)?
                && kept::is_stored(tx, &about, (audit.size, audit.root), by)?
            {
                // Only the longest claim is stored, and it may be false. It must not hide a shorter, true audit.
                advance_audit(tx, &about, by, (audit.size, audit.root))?;
            }
        }
    }

    crate::finality::epochs::take_closings(tx, by, &note.body.closings);
    Ok(())
}

/// Whether an audit covers leaves that were discarded when the audited cloud started its next epoch (PROTOCOL.md
/// section 7). That can happen after two clouds lost their data. Such an audit is ignored: only an auditor's longest
/// audit is kept, so it would hide that auditor's later, shorter and valid one.
fn is_void(tx: &Tx<'_>, at: &(CloudId, EpochId), size: u64) -> Result<bool, Fatal> {
    let may_be = tx.ledger.memory.logs.get(at).is_some_and(|log| log.closed && size > log.size());
    Ok(may_be
        && crate::finality::epochs::adopted(tx.ledger, tx.records, &at.0, &at.1)?.is_some_and(|head| size > head.size))
}

/// Drops other clouds' reported audits of a cloud's void leaves, which its next epoch did not keep. Runs once the first
/// leaf of that epoch shows which leaves are void.
pub(crate) fn drop_void_claims(tx: &mut Tx<'_>, cloud: &CloudId) -> Result<(), Fatal> {
    let logs = tx.ledger.memory.logs.iter().filter(|(at, _)| at.0 == *cloud);
    let claims = logs.flat_map(|(at, log)| log.claims.iter().map(|(by, (size, _))| (at.clone(), by.clone(), *size)));
    for (at, by, size) in claims.collect::<Vec<_>>() {
        if is_void(tx, &at, size)? {
            tx.ledger.memory.logs.get_mut(&at).expect("just read").claims.remove(&by);
            if let Some(note) = tx.ledger.note(&by).cloned() {
                take_audits(tx, &by, &note)?;
            }
        }
    }
    Ok(())
}

/// Schedules a new level computation for the affected events after another cloud audited a branch of a convicted
/// cloud's log that is not mirrored here. Votes in that branch may change those events' levels.
fn touch_branch(tx: &mut Tx<'_>, at: &(CloudId, EpochId), by: &CloudId, first: bool) -> Result<(), Fatal> {
    if !tx.ledger.memory.frozen.contains(at) || tx.ledger.is_retired(&at.1) {
        return Ok(());
    }

    if first && tx.ledger.memory.logs[at].claims.contains_key(by) {
        evidence::touch_unsettled(tx, &at.0)?;
    }

    tx.touched.extend(&tx.ledger.memory.testimony);
    Ok(())
}

/// Verifies other clouds' reported audits of a log against the leaves held here. An audit that contradicts the leaves
/// stays unverified, and is reported as a dispute.
pub(crate) fn check_claims(tx: &mut Tx<'_>, at: &(CloudId, EpochId)) -> Result<(), Fatal> {
    let log = &tx.ledger.memory.logs[at];
    let nodes = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 };
    let mut confirmed = Vec::new();

    // A claim counts once the mirror is long enough, and had the same root at that size.
    for (by, (size, root)) in log.claims.iter().filter(|(_, (size, _))| *size <= log.size()) {
        if nodes.root(&log.frontier, *size)? == *root {
            confirmed.push((by.clone(), (*size, *root)));
        }
    }

    // The audits of replaced clouds are not kept as claims. They are read from their stored checkpoints.
    let mut retired = Vec::new();
    for (by, (size, root)) in tx.ledger.retired_audits(at) {
        if (log.audited(&by) + 1..=log.size()).contains(&size) && nodes.root(&log.frontier, size)? == root {
            retired.push((by, (size, root)));
        }
    }

    for (by, head) in confirmed {
        tx.ledger.memory.logs.get_mut(at).expect("just read").claims.remove(&by);
        advance_audit(tx, at, &by, head)?;
    }
    retired.into_iter().try_for_each(|(by, head)| advance_audit(tx, at, &by, head))
}

/// Records that cloud `by` has audited more of a log, and schedules a new level computation for the newly covered
/// events.
fn advance_audit(tx: &mut Tx<'_>, at: &(CloudId, EpochId), by: &CloudId, head: (u64, Hash)) -> Result<(), Fatal> {
    // Every audit by this cloud passes here, also one that it takes from a checkpoint of its own earlier epochs.
    if *by == tx.ledger.me && double_votes::is_enforced(tx.records)? && !double_votes::may_audit(tx, at, head.0)? {
        return Ok(());
    }

    // Audits only grow. Otherwise a FINAL or SEALED event could lose its level.
    let log = tx.ledger.memory.logs.get_mut(at).expect("the caller found it");
    let before = log.audited(by);
    if before >= head.0 {
        return Ok(());
    }
    log.audits.insert(by.clone(), head);

    let mut room = PAGE as u64;
    touch(tx, at, (before, head.0), &mut room)?;

    // The first audit of a successor's log shows that `by` will audit no more of the predecessor's votes.
    if before == 0 && *by != at.0 && tx.ledger.replacements_before(&at.1) > 0 {
        touch_unaudited(tx, &at.0, by, &mut room)?;
    }

    Ok(())
}

/// From rules 12 on, a cloud's audits of retired logs are complete only once its epoch is open. Runs at that moment.
pub(crate) fn take_last_audits(tx: &mut Tx<'_>, by: &CloudId) -> Result<(), Fatal> {
    if !tx.ledger.has_retired() || learnt(tx.records)? < PERMANENT_QUARANTINE_SINCE {
        return Ok(());
    }

    let mut room = PAGE as u64;
    let others = Vec::from_iter(tx.ledger.genesis.clouds().filter(|cloud| *cloud != by).cloned());
    others.iter().try_for_each(|cloud| touch_unaudited(tx, cloud, by, &mut room))
}

/// Marks the events in a cloud's retired logs that `by` has not audited, for re-evaluation of their level.
fn touch_unaudited(tx: &mut Tx<'_>, cloud: &CloudId, by: &CloudId, room: &mut u64) -> Result<(), Fatal> {
    let logs = tx.ledger.memory.logs.iter().filter(|(at, log)| at.0 == *cloud && log.audited(by) < log.size());
    let retired = logs.filter(|(at, _)| tx.ledger.is_retired(&tx.ledger.epoch_in(&at.1)));
    for (at, unaudited) in Vec::from_iter(retired.map(|(at, log)| (at.clone(), (log.audited(by), log.size())))) {
        touch(tx, &at, unaudited, room)?;
    }
    Ok(())
}

/// Marks the events in a range of leaves for re-evaluation of their level. At most `room` leaves are handled now, and
/// the rest go to the backlog.
pub(crate) fn touch(
    tx: &mut Tx<'_>,
    at: &(CloudId, EpochId),
    (from, end): (u64, u64),
    room: &mut u64,
) -> Result<(), Fatal> {
    let to = end.min(from + *room);
    *room -= to - from;

    if to < end {
        let left = tx.ledger.memory.backlog.leaves.entry(at.clone()).or_insert((to, end));
        *left = (left.0.min(to), left.1.max(end));
    }

    // The events in flight are found in memory. Only the other leaves are read from the store.
    let Range { start: from, end: to } = tx.touch_in_flight(at, from..to);
    if from == to {
        return Ok(());
    }

    let leaves = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 }.leaves(from, to)?;
    if leaves.len() as u64 != to - from {
        return Err(Fatal(format!("log {}/{} lacks leaves of {from} to {to}", at.0, at.1)));
    }
    tx.touched.extend(leaves.iter().filter_map(Leaf::tag));
    Ok(())
}
