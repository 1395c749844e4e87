//! Before a renewed cloud votes again, it fetches what the other clouds hold of all its earlier epochs. Their closing
//! statements give the length of the latest epoch's log; the first leaf of each epoch gives the length of its
//! predecessor.

use super::apply::{latest_beside, open, predecessor};
use super::{Closing, MAX_EPOCHS, Opening};
use crate::base::ids::{CloudId, EpochId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::FINAL_SEALS_SINCE;
use crate::base::transparency::{Predecessor, empty_root};
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{Log, StoredNodes};
use crate::finality::{backlog, events, mirrors, replacement};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of a renewed cloud whose new epoch is not open yet. The epoch opens once every other cloud has closed the
/// previous one, and this cloud has its old logs back. Voting earlier could contradict a forgotten vote (PROTOCOL.md
/// section 7).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The epoch certificate of the new epoch that this renewed cloud is waiting to open.
    pub opening: Opening,
    /// The closings of this cloud's earlier logs, by closing cloud and epoch. Each states how much of that log the
    /// closing cloud holds.
    pub closings: BTreeMap<(CloudId, EpochId), Closing>,
}

/// The progress of a renewed cloud in fetching its own earlier logs from the other clouds.
enum Past {
    /// The renewed cloud still lacks leaves or closings of this earlier epoch.
    Lacks(EpochId),
    /// The renewed cloud's recovery cannot proceed: an earlier epoch is still unknown here, the new epoch's number was
    /// already used, or the other clouds hold contradictory copies of an old log. This cloud does not vote, and an
    /// operator may have to intervene.
    Unclear,
    /// All of the renewed cloud's earlier logs are recovered. The list gives the final size and root of each, newest
    /// epoch first. Leaves beyond those sizes are void.
    Whole(Vec<Predecessor>),
}

/// Records another cloud's closings of this cloud's earlier epochs. A cloud that was itself renewed may report a
/// closing with fewer leaves than before, in which case the longer closing is kept.
pub(crate) fn take_closings(tx: &mut Tx<'_>, by: &CloudId, closings: &[Closing]) {
    let me = tx.ledger.me.clone();
    let Some(recovery) = &mut tx.ledger.memory.recovery else { return };

    // A predecessor may have left more epochs than there are numbers, by signing rival certificates.
    let known = tx.ledger.epochs.iter().filter(|(cloud, _)| *cloud == me).count();
    let most = known.max(MAX_EPOCHS.max(recovery.opening.number) as usize);

    for closing in closings.iter().filter(|closing| closing.cloud == me) {
        let of = (by.clone(), closing.epoch);
        // The number of closings is bounded, because a Byzantine cloud may invent epochs.
        let of_voter = recovery.closings.keys().filter(|(voter, _)| voter == by).count();
        if of_voter >= most && !recovery.closings.contains_key(&of) {
            continue;
        }

        let known = recovery.closings.entry(of).or_insert_with(|| closing.clone());
        if known.size < closing.size {
            *known = closing.clone();
        }
    }
}

/// Opens this renewed cloud's new epoch once every other cloud has closed the previous one and all earlier logs are
/// recovered.
#[doc(hidden)]
pub fn finish_recovery(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    let Some(recovery) = tx.ledger.memory.recovery.clone() else { return Ok(()) };
    let Past::Whole(heads) = past(tx.ledger, tx.records, &recovery)? else { return Ok(()) };

    // Continue from the latest earlier log that has leaves. A successor without one names its predecessor's heads
    // instead.
    let opening = &recovery.opening;
    let last = heads.iter().find(|head| head.size > 0).copied();
    if last.is_some() || tx.ledger.roots.first_epoch(&opening.cloud) == 0 {
        open(tx, opening, opening.id(&tx.ledger.fed), last.or(heads.first().copied()))?;
    } else if !replacement::open_as_successor(tx, opening)? {
        return Ok(());
    }

    // The earlier logs end here, and this cloud may vote again.
    for head in &heads {
        let log = tx.ledger.memory.logs.get_mut(&(tx.ledger.me.clone(), head.epoch));
        log.expect("the past is whole").closed = true;
    }
    tx.ledger.memory.recovery = None;

    // Deal with the leaves that the new epoch has left out, before any new vote could contradict them.
    mirrors::drop_void_claims(tx, &opening.cloud)?;
    events::rewrite_void_leaves(tx, &heads)?;

    mirrors::take_last_audits(tx, &opening.cloud)?;

    // This cloud's old votes count again. The tenants' lists lack the events without a body, and an erased one never
    // gets any.
    tx.touched.extend(&tx.ledger.memory.missing);
    events::vote_on_held(tx, backlog::start(tx.ledger))
}

impl Ledger {
    /// The earlier epoch of this cloud whose leaves or closings it must fetch next during a recovery.
    pub fn lost_epoch(&self, records: &dyn Records) -> Result<Option<EpochId>, Fatal> {
        let Some(recovery) = &self.memory.recovery else { return Ok(None) };
        Ok(match past(self, records, recovery)? {
            Past::Lacks(epoch) => Some(epoch),
            Past::Unclear | Past::Whole(_) => None,
        })
    }
}

/// Determines the final head of each earlier log of this cloud, or what is still missing for that.
fn past(ledger: &Ledger, records: &dyn Records, recovery: &Recovery) -> Result<Past, Fatal> {
    let me = &ledger.me;

    // A peer that lost its state may have been the only one to know a rival epoch of this cloud's predecessor. Its
    // closed log names that epoch for ever, so from rules 12 on a successor goes by the peers' open logs.
    let skips_closed =
        ledger.roots.first_epoch(me) > 0 && learnt(records)? >= FINAL_SEALS_SINCE && !mutant!(LostRivalEpochAwaited);

    // An audit of an epoch that is unknown here points to votes that this cloud cannot fetch yet.
    let logs = ledger.memory.logs.iter().filter(|((_, epoch), _)| !ledger.is_retired(epoch));
    let notes = logs.filter(|(_, log)| !(skips_closed && log.closed)).filter_map(|(_, log)| log.note.as_ref());
    let mut audited = notes.flat_map(|note| &note.body.audits).filter(|audit| audit.cloud == *me);
    if audited.any(|audit| !ledger.epochs.iter().any(|(_, known)| *known == audit.epoch)) {
        return Ok(Past::Unclear);
    }

    // This cloud's renewal used an outdated list of epochs: another epoch has the same or a higher number than the new
    // one.
    if latest_beside(ledger, &recovery.opening) >= Some(recovery.opening.number) {
        return Ok(Past::Unclear);
    }

    // Go back through the epochs, newest first. `named` is the head from which the later logs continue.
    let mut heads = Vec::new();
    let mut named: Option<Predecessor> = None;
    for number in (ledger.roots.first_epoch(me)..recovery.opening.number).rev() {
        let numbered = |opening: &&Opening| opening.cloud == *me && opening.number == number;
        let Some(opening) = ledger.memory.openings.iter().find(numbered) else { return Ok(Past::Unclear) };
        let epoch = opening.id(&ledger.fed);

        // Every other cloud must have closed the latest epoch. One that has not may hold votes that no closing covers,
        // and this cloud could contradict them.
        let promised: Vec<&Closing> = recovery.closings.values().filter(|closing| closing.epoch == epoch).collect();
        let newest = number + 1 == recovery.opening.number;
        if newest && !all_closed(ledger, recovery, &epoch) {
            return Ok(Past::Lacks(epoch));
        }

        // The head is the one that a later log names, or else the longest closing whose leaves still exist.
        let log = ledger.memory.logs.get(&(me.clone(), epoch));
        let held = log.map_or(0, Log::size);
        let lost = is_lost_beyond(ledger, &epoch, held);
        let longest = promised.iter().filter(|it| it.size <= held || !lost).max_by_key(|closing| closing.size);
        let none = Predecessor { epoch, size: 0, root: empty_root() };
        let head = match named {
            Some(named) if named.epoch == epoch => named,
            // A newer epoch of this cloud skipped this old epoch, because no cloud held any of its leaves. So there is
            // nothing of it to recover.
            Some(_) => none,
            None => longest.map_or(none, |it| Predecessor { epoch, size: it.size, root: it.root }),
        };

        // All leaves up to the head must be here, and match every closing within it. Otherwise the clouds hold
        // different copies of the log, and this cloud cannot tell which votes it cast.
        let Some(log) = log.filter(|log| log.size() >= head.size) else { return Ok(Past::Lacks(epoch)) };
        let nodes = StoredNodes { records, cloud: me, epoch: &epoch };
        let said = promised.iter().map(|closing| (closing.size, closing.root)).chain([(head.size, head.root)]);
        for (size, root) in said.filter(|(size, _)| *size <= head.size) {
            if nodes.root(&log.frontier, size)? != root {
                return Ok(Past::Unclear);
            }
        }

        heads.push(head);
        if head.size > 0 {
            named = predecessor(records, me, &epoch)?;
        }
    }

    Ok(Past::Whole(heads))
}

/// Whether both other clouds now state, in their latest checkpoints, that they hold at most `held` leaves of this
/// cloud's old epoch. A cloud may have stated more before it lost its own data. Those further leaves then exist
/// nowhere, and waiting for them would block the recovery forever.
fn is_lost_beyond(ledger: &Ledger, epoch: &EpochId, held: u64) -> bool {
    let mut others = ledger.genesis.clouds().filter(|cloud| **cloud != ledger.me);
    others.all(|cloud| {
        let closings = ledger.note(cloud).into_iter().flat_map(|note| &note.body.closings);
        closings.filter(|closing| closing.epoch == *epoch).any(|closing| closing.size <= held)
    })
}

fn all_closed(ledger: &Ledger, recovery: &Recovery, epoch: &EpochId) -> bool {
    let others: Vec<_> = ledger.genesis.clouds().filter(|cloud| **cloud != ledger.me).collect();
    let needed = if mutant!(ClosingsFromOneVoter) { 1 } else { others.len() };
    let closed = |cloud: &&&CloudId| recovery.closings.contains_key(&((**cloud).clone(), *epoch));
    others.iter().filter(closed).count() >= needed
}
