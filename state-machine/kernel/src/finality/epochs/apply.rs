//! Opens this cloud's epoch, learns other clouds' epochs, and closes the epoch of a cloud that lost its state.
//! `recovery.rs` covers how that cloud recovers its earlier logs.

use super::recovery::{self, Recovery};
use super::{Closing, Command, Opening, OpeningError, signers};
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::RootStatement;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::transparency::{Leaf, NoteBody, Open, Predecessor, empty_root};
use crate::finality::events::RecordedVote;
use crate::finality::ledger::Fact;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{self, Log, StoredNodes};
use crate::finality::replacement;
use std::collections::BTreeMap;

#[doc(hidden)]
pub fn apply(tx: &mut Tx<'_>, command: &Command) -> Answer {
    match command {
        Command::Open(opening) => open_own(tx, opening),
        Command::CommitSigners(set) => signers::commit(tx, set),
        Command::LearnSigners(set) => signers::learn(tx, set),
        Command::UpdateRoots(update) => replacement::update_roots(tx, update),
        Command::StoreRetired(chunk) => replacement::take_retired_chunk(tx, chunk),
    }
}

/// Refuses an invalid epoch certificate (PROTOCOL.md section 3). Also refuses a signer set or a root update in its
/// place.
fn check(ledger: &Ledger, opening: &Opening) -> Answer {
    let checked = match opening.statement() {
        RootStatement::Epoch { .. } => opening.check_under(&ledger.roots),
        RootStatement::SignerSet { .. } | RootStatement::RootUpdate => Err(OpeningError::TooMany(opening.number)),
    };
    checked.map_err(|error| Rejection::BadEpoch(error.to_string()).into())
}

/// Begins this cloud's own epoch. A first epoch opens at once, and a later one only after a recovery.
fn open_own(tx: &mut Tx<'_>, opening: &Opening) -> Answer {
    check(tx.ledger, opening)?;
    if opening.cloud != tx.ledger.me {
        return Err(Rejection::BadEpoch(format!("it is an epoch of cloud {}, not of this one", opening.cloud)).into());
    }

    // A node may propose its epoch again. A replaced cloud must not return to an epoch of its predecessor.
    let id = opening.id(&tx.ledger.fed);
    let current = tx.ledger.memory.current.get(&opening.cloud).copied();
    if current == Some(id) {
        return Ok(());
    }
    if tx.ledger.roots.is_retired(opening) {
        return Err(Rejection::BadEpoch("this cloud has been replaced since that epoch".into()).into());
    }

    // An epoch number must not be reused, even one known only from other clouds, because the votes cast in that epoch
    // are still valid.
    if let Some(latest) = latest_beside(tx.ledger, opening).filter(|latest| opening.number <= *latest) {
        let why = format!("epoch number {} was already used; the next is {}", opening.number, latest + 1);
        return Err(Rejection::BadEpoch(why).into());
    }

    begin(tx, opening, id);

    // A first epoch has no earlier votes. Any later one waits for its old logs, or it could contradict a vote that it
    // has forgotten (PROTOCOL.md section 7).
    if opening.number == 0 || mutant!(RejoinsWithoutClosings) {
        open(tx, opening, id, None)?;
    } else {
        tx.ledger.memory.recovery = Some(Recovery { opening: opening.clone(), closings: BTreeMap::new() });

        // This cloud's recovery from lost data needs the other clouds' closings of its old epoch. Take those from the
        // checkpoints that arrived before the recovery began.
        let living = tx.ledger.memory.logs.iter().filter(|((_, epoch), _)| !tx.ledger.is_retired(epoch));
        let heard = living.filter_map(|((cloud, _), log)| Some((cloud.clone(), log.note.clone()?)));
        for (cloud, note) in heard.collect::<Vec<_>>() {
            recovery::take_closings(tx, &cloud, &note.body.closings);
        }
    }

    Ok(())
}

/// The highest number among the known epochs of the cloud that an epoch certificate belongs to, not counting the epoch
/// of that certificate.
pub(super) fn latest_beside(ledger: &Ledger, opening: &Opening) -> Option<u32> {
    let others = ledger.memory.openings.iter().filter(|known| known.cloud == opening.cloud && *known != opening);
    others.map(|known| known.number).max()
}

fn begin(tx: &mut Tx<'_>, opening: &Opening, id: EpochId) {
    tx.ledger.memory.current.insert(opening.cloud.clone(), id);
    learn(tx, opening, id);
}

fn learn(tx: &mut Tx<'_>, opening: &Opening, id: EpochId) {
    let cloud = opening.cloud.clone();
    if tx.ledger.opening_of(&id).is_some() {
        return;
    }

    tx.ledger.memory.openings.push(opening.clone());
    tx.ledger.epochs.push((cloud.clone(), id));
    tx.ledger.memory.logs.insert((cloud.clone(), id), Log::default());
    tx.facts.push(Fact::EpochIntroduced { cloud, epoch: id });
}

/// Writes the first leaf of the log of this cloud's new epoch, after which the cloud may vote.
pub(super) fn open(
    tx: &mut Tx<'_>,
    opening: &Opening,
    id: EpochId,
    predecessor: Option<Predecessor>,
) -> Result<(), Fatal> {
    let leaf = Leaf::Open(Open {
        opening: crate::base::wire::sha256(&opening.bytes(&tx.ledger.fed)),
        config: 0,
        config_hash: Hash(tx.ledger.fed.0),
        predecessor,
    });

    let log = tx.ledger.memory.logs.get_mut(&(opening.cloud.clone(), id)).expect("begin made it");
    logs::append(tx.records, &opening.cloud, &id, &mut log.frontier, &leaf, &mut tx.ledger.leaf_hashes).map(|_| ())
}

/// Learns an epoch of another cloud, and permanently closes that cloud's previous epoch. This cloud's next checkpoint
/// states how much of the old log this cloud holds, and it accepts no old leaves beyond the point that the new epoch
/// continues from (PROTOCOL.md section 9).
pub(crate) fn introduce(tx: &mut Tx<'_>, opening: &Opening) -> Answer {
    check(tx.ledger, opening)?;
    let id = opening.id(&tx.ledger.fed);
    let cloud = opening.cloud.clone();

    if tx.ledger.opening_of(&id).is_some() {
        return Ok(());
    }

    // A root update has named each retired epoch, so neither their order nor their numbers matter.
    if tx.ledger.roots.is_retired(opening) {
        learn(tx, opening, id);
        replacement::retire(tx, &cloud, id);
        return Ok(());
    }

    // Once this cloud has an epoch, it learns others of its own only while it recovers.
    let current = tx.ledger.opening(&cloud).map(|known| known.number);
    let is_own = cloud == tx.ledger.me;
    if is_own && tx.ledger.memory.recovery.is_none() && current.is_some() {
        return Err(Rejection::BadEpoch("only this cloud can open its own epochs".into()).into());
    }

    // A cloud that lost its data learns its own earlier epochs from the other clouds. It accepts one even if its new
    // epoch was mistakenly given the same number. The duplicate number then stops the recovery, so that the cloud
    // cannot contradict votes that it has forgotten.
    let is_lacking = is_own && current.is_none_or(|current| opening.number >= current);
    let same_number = |known: &Opening| known.cloud == cloud && known.number == opening.number;
    if !is_lacking && tx.ledger.memory.openings.iter().any(same_number) {
        let why = format!(
            "a different epoch number {} of cloud {cloud} is already known; its root key signed two",
            opening.number
        );
        return Err(Rejection::BadEpoch(why).into());
    }

    if is_own {
        // A cloud that recovers from lost data fetches the logs of its own earlier epochs as it would another cloud's.
        learn(tx, opening, id);
        return Ok(());
    }

    // Epochs are learned in order, so a cloud that closes one has closed all earlier ones.
    let next = current.map_or(0, |current| current + 1).max(tx.ledger.roots.first_epoch(&cloud));
    if opening.number != next {
        let why = format!("it is epoch number {} of cloud {cloud}, but number {next} must come first", opening.number);
        return Err(Rejection::BadEpoch(why).into());
    }

    // Close the previous epoch. The renewed cloud must continue from at least this head, so no vote that is held here
    // becomes void.
    if let Some(old) = tx.ledger.memory.current.get(&cloud).copied().filter(|old| !tx.ledger.is_retired(old)) {
        let is_restoring = tx.ledger.is_restoring();
        let log = tx.ledger.memory.logs.get_mut(&(cloud.clone(), old)).expect("every current epoch has a log");
        log.closed = true;
        let mut closing = Closing { cloud: cloud.clone(), epoch: old, size: log.size(), root: log.frontier.root() };
        if is_restoring {
            super::restore::limit_to_note(&mut closing, log);
        }
        tx.ledger.memory.closings.push(closing);
        tx.facts.push(Fact::EpochClosed { cloud: cloud.clone(), epoch: old });
    }

    begin(tx, opening, id);
    Ok(())
}

/// Whether the first leaf of an epoch's log matches the epoch certificate and the genesis, and keeps valid all earlier
/// leaves that this cloud's closings cover (PROTOCOL.md section 7). Otherwise a renewal could void votes of FINAL
/// events.
pub(crate) fn open_leaf_fits(ledger: &Ledger, cloud: &CloudId, epoch: &EpochId, open: &Open) -> bool {
    if mutant!(RejoinsWithoutClosings) {
        return true;
    }
    let Some(opening) = ledger.opening_of(epoch) else { return false };

    opening.cloud == *cloud
        && open.opening == crate::base::wire::sha256(&opening.bytes(&ledger.fed))
        && open.config == 0
        && open.config_hash.0 == ledger.fed.0
        && keeps_closed_leaves(ledger, opening, open.predecessor)
}

/// A renewed cloud's new epoch states how many leaves of its old log stay valid. Returns whether those include every
/// leaf that this cloud held when it closed the old epoch. The new epoch may skip an earlier epoch entirely only if
/// this cloud held no leaf of it.
fn keeps_closed_leaves(ledger: &Ledger, opening: &Opening, predecessor: Option<Predecessor>) -> bool {
    let Some(head) = predecessor else { return opening.number == 0 };

    // After a replacement, a log must go back to the leaves in which a successor named the retired logs' heads.
    if ledger.roots.first_epoch(&opening.cloud) > 0 && (head.size == 0 || ledger.is_retired(&head.epoch)) {
        return false;
    }

    // The head must be of an earlier epoch of the same cloud.
    let earlier = ledger.memory.openings.iter().filter(|known| known.cloud == opening.cloud);
    let earlier: Vec<_> = earlier.filter(|known| known.number < opening.number).collect();
    let Some(of) = earlier.iter().find(|known| known.id(&ledger.fed) == head.epoch) else { return false };

    // Among the epochs from that one on, only it may have leaves that this cloud has closed, and the head must cover
    // them.
    let since = earlier.iter().filter(|known| known.number >= of.number).map(|known| known.id(&ledger.fed));
    let mut closed =
        since.flat_map(|epoch| ledger.memory.closings.iter().filter(move |closing| closing.epoch == epoch));
    closed.all(|closing| match closing.size {
        0 => true,
        size => closing.epoch == head.epoch && (size < head.size || (size, closing.root) == (head.size, head.root)),
    })
}

/// Whether a checkpoint of a closed epoch ends at or before the point from which a later epoch continues. Leaves beyond
/// that point are void (PROTOCOL.md section 7); accepting them could convict an honest cloud.
pub(crate) fn admits(tx: &Tx<'_>, note: &NoteBody) -> Result<bool, Fatal> {
    let head = adopted(tx.ledger, tx.records, &note.origin.cloud, &note.origin.epoch)?;
    Ok(head.is_some_and(|head| note.size < head.size || (note.size, note.root) == (head.size, head.root)))
}

/// The size and root of the part of a closed epoch's log that stays valid. The first leaf of a later epoch of the same
/// cloud states them. Returns `None` if this cloud stores no such leaf, and for a retired epoch.
#[doc(hidden)]
pub fn adopted(
    ledger: &Ledger,
    records: &dyn Records,
    cloud: &CloudId,
    epoch: &EpochId,
) -> Result<Option<Predecessor>, Fatal> {
    let Some(closed) = ledger.opening_of(epoch).filter(|_| !ledger.is_retired(epoch)) else { return Ok(None) };
    for later in ledger.memory.openings.iter().filter(|later| later.cloud == *cloud && later.number > closed.number) {
        let head = predecessor(records, cloud, &later.id(&ledger.fed))?;
        if let Some(head) = head.filter(|head| head.epoch == *epoch) {
            return Ok(Some(head));
        }
    }
    Ok(None)
}

/// Whether a leaf is still valid. Each epoch continues from a point in an earlier epoch's log, and the leaves beyond
/// that point are void (PROTOCOL.md section 7). Returns `None` until this cloud has the first leaf of the later epoch
/// that states that point.
#[doc(hidden)]
pub fn stands(
    ledger: &Ledger,
    records: &dyn Records,
    (cloud, epoch): (&CloudId, &EpochId),
    index: u64,
) -> Result<Option<bool>, Fatal> {
    let Some(of) = ledger.opening_of(epoch) else { return Ok(None) };
    let replacements = |opening: &Opening| ledger.roots.replacements(cloud, opening.number);
    let is_later = |it: &&Opening| it.cloud == *cloud && it.number > of.number && replacements(it) == replacements(of);
    let mut later = ledger.memory.openings.iter().filter(is_later).peekable();

    // The current epoch has no void leaves, and neither has the last epoch of a replaced cloud.
    if ledger.memory.current.get(cloud) == Some(epoch) || (ledger.is_retired(epoch) && later.peek().is_none()) {
        return Ok(Some(true));
    }

    for later in later {
        let Some(head) = predecessor(records, cloud, &later.id(&ledger.fed))? else { continue };
        if head.epoch == *epoch {
            return Ok(Some(index < head.size));
        }

        // A later epoch that continues from an earlier one, or from nothing, leaves this whole epoch out.
        let skipped = ledger.opening_of(&head.epoch).is_some_and(|named| named.number < of.number);
        if skipped || head.size == 0 {
            return Ok(Some(false));
        }
    }

    Ok(None)
}

/// Whether a vote lies in the logs from which the epoch `later` continues, so that its cloud knew of it when it voted
/// there. Returns `None` if `later` is no later epoch of the same cloud, or if a first leaf in between is missing.
pub(crate) fn is_kept_by(
    ledger: &Ledger,
    records: &dyn Records,
    vote: &RecordedVote,
    later: &EpochId,
) -> Result<Option<bool>, Fatal> {
    let number = |epoch: &EpochId| ledger.opening_of(epoch).map(|opening| opening.number);
    let is_successor = ledger.replacements_before(later) != ledger.replacements_before(&vote.epoch);
    if is_successor || number(later) <= number(&vote.epoch) {
        return Ok(None);
    }

    // The numbers descend, so the walk ends.
    let mut epoch = *later;
    while let Some(head) = predecessor(records, &vote.cloud, &epoch)?.filter(|it| number(&it.epoch) < number(&epoch)) {
        if head.size == 0 || number(&head.epoch) <= number(&vote.epoch) {
            return Ok(Some(head.epoch == vote.epoch && vote.index < head.size));
        }
        epoch = head.epoch;
    }

    Ok(None)
}

/// The earlier epoch, log size and root from which an epoch continues, as its first leaf states them. Returns `None` if
/// this cloud lacks that leaf, or the epoch is the first. A successor's log continues no other, and gets its own epoch
/// with size 0.
pub(super) fn predecessor(
    records: &dyn Records,
    cloud: &CloudId,
    epoch: &EpochId,
) -> Result<Option<Predecessor>, Fatal> {
    match (StoredNodes { records, cloud, epoch }).leaf(0)? {
        Some(Leaf::Open(open)) if open.config > 0 => {
            Ok(Some(Predecessor { epoch: *epoch, size: 0, root: empty_root() }))
        }
        Some(Leaf::Open(open)) => Ok(open.predecessor),
        Some(Leaf::Vote(_) | Leaf::Held { .. }) | None => Ok(None),
    }
}
