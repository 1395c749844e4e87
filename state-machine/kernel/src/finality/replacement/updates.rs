//! Applies root updates: refuses what the old root key signed and no update keeps, and retires a replaced cloud's
//! epochs.

use super::Retired;
use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, EpochId};
use crate::base::learnt::learnt;
use crate::base::opening::{Closing, Opening};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::roots::{MAX_ROOT_UPDATES, RootUpdate, Roots};
use crate::base::rules::{LATE_SUCCESSORS_SINCE, PEERS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::finality::ledger::{Fact, Tx};
use crate::finality::mirrors::double_votes;
use crate::finality::{backlog, epochs, evidence};

/// All root updates, keyed by their serials.
const UPDATES: Table<RootUpdate> = Table::new(Prefix::RootUpdates);

impl Record for RootUpdate {}

pub(crate) fn load_roots(genesis: &Genesis, records: &dyn Records) -> Result<Roots, Fatal> {
    let mut roots = Roots::new(genesis);
    for update in UPDATES.all(records, MAX_ROOT_UPDATES as usize)? {
        roots.push(update).map_err(|error| Fatal(error.to_string()))?;
    }
    Ok(roots)
}

/// Applies a root update, unless it is known already.
pub(crate) fn update_roots(tx: &mut Tx<'_>, update: &RootUpdate) -> Answer {
    let fed = tx.ledger.fed;
    let cloud = &update.cloud;
    if tx.ledger.roots.updates().iter().any(|known| known.hash(&fed) == update.hash(&fed)) {
        return Ok(());
    }

    // Only a quorum of root keys replaces a root key. `push` verifies that, and that the update extends the chain.
    tx.ledger.roots.push(update.clone()).map_err(|error| Rejection::BadEpoch(error.to_string()))?;
    UPDATES.put(tx.records, &update.serial.to_be_bytes(), update);

    // What the old key signed stays valid only if an update keeps it (PROTOCOL.md section 24). Otherwise a stolen key
    // could go on certifying node keys.
    epochs::load_signer_sets(tx.ledger, tx.records)?;
    let known = tx.ledger.memory.openings.iter().filter(|opening| opening.cloud == *cloud);
    for opening in known.cloned().collect::<Vec<Opening>>() {
        let epoch = opening.id(&fed);
        match opening.check_under(&tx.ledger.roots) {
            Ok(()) => tx.ledger.replaced.refused.remove(&epoch),
            Err(_) => tx.ledger.replaced.refused.insert(epoch),
        };
        if update.successor.is_some() {
            retire(tx, cloud, epoch);
        }
    }

    if update.successor.is_some() {
        forget_statements(tx, cloud)?;
        forget_abandoned(tx)?;
        evidence::touch_all_below_final(tx)?;

        // The retired log may have the only announcement of an event, and from rules 11 on the successor does not act
        // on that one. A later command announces them, because a restore applies updates too, and must add no leaf to
        // the old log.
        if learnt(tx.records)? >= PEERS_SINCE {
            tx.ledger.memory.backlog.held = backlog::start(tx.ledger);
        }
    }

    Ok(())
}

/// Closes the log of a replaced cloud for good. This cloud audits no more of it.
pub(crate) fn retire(tx: &mut Tx<'_>, cloud: &CloudId, epoch: EpochId) {
    let next_range = (tx.ledger.cloud().renewals_floor() >> 32) as u32 + 1;
    let ledger = &mut *tx.ledger;
    let log = ledger.memory.logs.get_mut(&(cloud.clone(), epoch)).expect("every known epoch has a log");
    log.closed = true;

    // The votes that this cloud has counted for blocks so far must go on counting, whatever the successor states.
    let range = if log.size() > 0 { next_range } else { 0 };
    ledger.replaced.retired.entry(epoch).or_insert(Retired { range, ..Retired::default() });
    ledger.replaced.announced.remove(&epoch);

    // The closing tells the successor how much of the log it must fetch and name.
    if *cloud != ledger.me && ledger.memory.closings.iter().all(|closing| closing.epoch != epoch) {
        let size = log.size();
        let root = log.frontier.root();
        ledger.memory.closings.push(Closing { cloud: cloud.clone(), epoch, size, root });
        tx.facts.push(Fact::EpochClosed { cloud: cloud.clone(), epoch });
    }
}

/// Drops the statements of a replaced cloud that would pass for its successor's. Only an auditor's longest claim is
/// kept, so an invented one would hide all of the successor's audits.
fn forget_statements(tx: &mut Tx<'_>, cloud: &CloudId) -> Result<(), Fatal> {
    let ledger = &mut *tx.ledger;
    for log in ledger.memory.logs.values_mut() {
        log.claims.remove(cloud);
    }

    // From rules 13 on its double votes are remembered, because a retired log can still gain this cloud's old audits.
    if !double_votes::is_enforced(tx.records)? {
        ledger.memory.suspected.retain(|(of, ..), _| of != cloud);
    }

    ledger.memory.testimony.clear();
    if let Some(recovery) = ledger.memory.recovery.as_mut().filter(|_| *cloud != ledger.me) {
        recovery.closings.retain(|(by, _), _| by != cloud);
    }
    Ok(())
}

/// Stops asking for the bodies that only a replaced cloud voted for or announced. The list is bounded, and they would
/// fill it for ever.
fn forget_abandoned(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    let drops_announced = learnt(tx.records)? >= LATE_SUCCESSORS_SINCE;

    for tag in tx.ledger.memory.missing.clone() {
        let is_abandoned = match tx.record(&tag)? {
            Some(mut record) => !tx.ledger.lacks_body(tx.records, &mut record)?,
            // No cloud has voted on it. One that holds it announces it again after the replacement.
            None => drops_announced,
        };
        if is_abandoned {
            tx.ledger.forget_missing(&tag);
        }
    }
    Ok(())
}
