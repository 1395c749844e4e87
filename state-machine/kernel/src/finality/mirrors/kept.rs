//! The earlier checkpoints that certificates may still need. A mirror holds a cloud's latest checkpoint, whose audits
//! are only claims until they match the logs stored here. A Byzantine cloud could otherwise take back its part of every
//! certificate, with one checkpoint that overstates its audits. Nothing is kept before rules 12.

use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records, Row};
use crate::base::rules::{KEPT_BY_BRANCH_SINCE, KEPT_CHECKPOINTS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::SignedNote;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::StoredNodes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most checkpoints that are kept for one log. A correct cloud's checkpoints need at most two.
const MAX_KEPT: usize = 8;

const KEPT: Table<KeptCheckpoints> = Table::new(Prefix::KeptCheckpoints);

/// The kept checkpoints of each epoch's log, oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct KeptCheckpoints(BTreeMap<EpochId, Vec<Kept>>);

impl Record for KeptCheckpoints {}

/// A checkpoint, and the logs about which it is true.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Kept {
    note: SignedNote,
    true_of: BTreeSet<EpochId>,
}

impl KeptCheckpoints {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(KEPT.get(records, &[])?.unwrap_or_default())
    }

    pub fn flushed_row(&self) -> Option<Row> {
        (!self.0.is_empty()).then(|| KEPT.row(&[], self))
    }
}

/// Whether this cloud's rules keep earlier checkpoints, and count their audits.
pub(super) fn are_kept(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? >= KEPT_CHECKPOINTS_SINCE && !mutant!(ClaimDisplacesProof))
}

impl Kept {
    /// Compares a checkpoint with the logs stored here. That takes no hashing while its audits are the latest of its
    /// cloud.
    pub fn check(tx: &Tx<'_>, note: SignedNote) -> Result<Self, Fatal> {
        let true_of = true_of(tx, &note)?;
        Ok(Self { note, true_of })
    }

    /// Whether a checkpoint that is true of these logs can stand in for this one in every certificate.
    fn is_replaced_by(&self, later: &SignedNote, true_of: &BTreeSet<EpochId>) -> bool {
        self.true_of.is_subset(true_of) && later.body.grew_from(&self.note.body)
    }

    /// Keeps a checkpoint that was never its mirror's latest, if there is room. A Byzantine cloud can sign any number
    /// of those, so they must push out none that a certificate rests on.
    pub fn store_if_room(self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        let all = tx.ledger.kept.0.get(&self.note.body.origin.epoch).into_iter().flatten();
        let staying = all.filter(|other| !other.is_replaced_by(&self.note, &self.true_of)).count();
        if staying < MAX_KEPT || mutant!(EarlierCheckpointsEvict) { self.store(tx) } else { Ok(()) }
    }

    /// Keeps this checkpoint, and drops all that a later one replaces.
    pub fn store(self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        let origin = self.note.body.origin.clone();
        let latest = tx.ledger.note_in(&origin.cloud, &origin.epoch);
        let true_of_latest = latest.map(|latest| true_of(tx, latest)).transpose()?.unwrap_or_default();

        let mut all = tx.ledger.kept.0.remove(&origin.epoch).unwrap_or_default();
        if !all.iter().any(|other| self.is_replaced_by(&other.note, &other.true_of)) {
            all.retain(|other| !other.is_replaced_by(&self.note, &self.true_of));
            all.push(self);
        }
        if let Some(latest) = tx.ledger.note_in(&origin.cloud, &origin.epoch) {
            all.retain(|kept| !kept.is_replaced_by(latest, &true_of_latest));
        }

        // Checkpoints that are true of few logs must not crowd out one that is true of all.
        if all.len() > MAX_KEPT
            && let Some(weakest) = (0..all.len()).min_by_key(|at| all[*at].true_of.len())
        {
            all.remove(weakest);
        }

        tx.ledger.kept.0.insert(origin.epoch, all);
        Ok(())
    }
}

/// The logs whose size and root a checkpoint states as they are stored here: its own, and those whose audit has
/// counted.
fn true_of(tx: &Tx<'_>, note: &SignedNote) -> Result<BTreeSet<EpochId>, Fatal> {
    let body = &note.body;
    let own = (&body.origin.cloud, body.origin.epoch, (body.size, body.root), &tx.ledger.me);
    let audits = body.audits.iter().map(|it| (&it.cloud, it.epoch, (it.size, it.root), &body.origin.cloud));

    // Each branch of a retired log counts as a log. A certificate cannot hold audits of two branches at one size, so an
    // audit of one must not replace an earlier audit of the leaves that both share.
    let is_by_branch = learnt(tx.records)? >= KEPT_BY_BRANCH_SINCE;

    let mut logs = BTreeSet::new();
    for (cloud, epoch, head, auditor) in audits.chain([own]) {
        for store in tx.ledger.stores_of(epoch) {
            if is_stored(tx, &(cloud.clone(), store), head, auditor)? {
                logs.insert(if is_by_branch { store } else { epoch });
            }
        }
    }
    Ok(logs)
}

/// Whether the log stored at `at` had this size and root. The audit of `auditor` is the likely match, and saves the
/// hashing.
pub(super) fn is_stored(
    tx: &Tx<'_>,
    at: &(CloudId, EpochId),
    (size, root): (u64, Hash),
    auditor: &CloudId,
) -> Result<bool, Fatal> {
    let Some(log) = tx.ledger.memory.logs.get(at).filter(|log| size <= log.size()) else { return Ok(false) };
    let nodes = StoredNodes { records: tx.records, cloud: &at.0, epoch: &at.1 };
    Ok(log.audits.get(auditor) == Some(&(size, root)) || nodes.root(&log.frontier, size)? == root)
}

impl Ledger {
    /// The kept checkpoints of all logs.
    pub(crate) fn kept_notes(&self) -> impl Iterator<Item = &SignedNote> {
        self.kept.0.values().flatten().map(|kept| &kept.note)
    }

    /// Whether a cloud has stated an audit that does not match the logs stored here, or not yet.
    pub fn has_unverified_audit(&self, by: &CloudId) -> bool {
        self.memory.logs.values().any(|log| log.claims.contains_key(by))
    }
}
