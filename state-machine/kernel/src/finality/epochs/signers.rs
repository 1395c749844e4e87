//! Commits this cloud's signer sets, and learns those of other clouds. Sets are never deleted: old certificates and
//! evidence need them.

use super::{Opening, SignerSet};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::rules::{EVERY_SIGNER_SET_SINCE, SIGNER_QUOTAS_SINCE};
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::SignedNote;
use crate::base::{genesis::CLOUDS, ids::CloudId};
use crate::finality::ledger::{Fact, Ledger, Tx};

/// All signer sets, keyed by the order in which this cloud learned them.
const SETS: Table<SignerSet> = Table::new(Prefix::SignerSets);

impl Record for SignerSet {}

/// Reads the stored signer sets into the ledger, and sets those aside that a root update has made invalid.
pub(crate) fn load_signer_sets(ledger: &mut Ledger, records: &dyn Records) -> Result<(), Fatal> {
    let roots = &ledger.roots;
    // Each set was verified when it was stored, so only those that an update may have affected are verified again.
    let is_valid = |set: &Opening| {
        roots.keys(&set.cloud).count() == 1
            || roots.keeps(&set.cloud, &set.bytes(&ledger.fed))
            || set.check_under(roots).is_ok()
    };

    let stored = SETS.all(records, usize::MAX)?.into_iter().map(Opening::from);
    (ledger.signer_sets, ledger.refused_sets) = stored.partition(is_valid);
    Ok(())
}

/// Makes a signer set this cloud's current one. The set must have the next serial number in the current epoch.
pub(super) fn commit(tx: &mut Tx<'_>, set: &SignerSet) -> Answer {
    if is_known(tx.ledger, set)? {
        return Ok(());
    }

    if set.cloud != tx.ledger.me {
        return refuse(format!("it is a signer set of cloud {}, not of this one", set.cloud));
    }

    // Serials must ascend, because mirrors refuse new leaves under an older set than the latest that they have seen.
    let Some(current) = tx.ledger.signer_set().filter(|_| tx.ledger.may_vote()) else {
        return Err(Rejection::EpochNotOpen.into());
    };
    let next = current.serial + 1;
    if (set.epoch, set.serial) != (current.epoch, next) {
        return refuse(format!(
            "it is signer set {} of epoch {}, but the next one is set {next} of epoch {}",
            set.serial, set.epoch, current.epoch
        ));
    }

    // All keys of a signer set must be new (PROTOCOL.md section 3), or the keys on disks discarded at different times
    // could together reach the signing threshold.
    let earlier = || tx.ledger.memory.openings.iter().chain(&tx.ledger.signer_sets).flat_map(|known| &known.keys);
    let reused = set.keys.iter().find(|(_, key)| earlier().any(|(_, known)| known == key));
    if let Some((node, _)) = reused.filter(|_| !mutant!(SignerKeyReused)) {
        return refuse(format!("the key of node {node} was used before; a signer set replaces all keys"));
    }

    store(tx, set, false)
}

/// Stores a signer set of another cloud, or of an earlier epoch of this cloud. Two sets may have the same serial
/// number, because an operator may sign one and then commit another.
pub(super) fn learn(tx: &mut Tx<'_>, set: &SignerSet) -> Answer {
    if is_known(tx.ledger, set)? {
        return Ok(());
    }

    if !tx.ledger.may_learn(set) {
        return refuse("only this cloud can commit the signer sets of its current epoch".into());
    }

    // The leader knows who showed the set, and has applied that cloud's quota.
    store(tx, set, true)
}

/// Whether a signer set is already stored. Refuses an invalid one.
fn is_known(ledger: &Ledger, set: &SignerSet) -> Answer<bool> {
    if set.serial == 0 {
        return refuse("the serials of signer sets begin at 1".into());
    }
    set.check_under(&ledger.roots).map_err(|error| Rejection::BadEpoch(error.to_string()))?;
    Ok(ledger.signer_sets.contains(&set.clone().into()))
}

/// Whether one more signer set of a cloud fits. `is_relayed` says that it comes from another cloud than its own.
pub(super) fn has_room(ledger: &Ledger, set: &SignerSet, rules: u32, is_relayed: bool) -> bool {
    if rules < SIGNER_QUOTAS_SINCE || mutant!(OneQuotaOfSignerSets) {
        return has_room_before_rules_12(ledger, set);
    }

    // A root update has bounded the sets of a replaced cloud. They must not use up its successor's quota.
    if set.epoch < ledger.roots.first_epoch(&set.cloud) {
        return true;
    }

    // Each of the two other clouds takes at most one quota from the set's cloud, so both fit into two.
    let quotas = if is_relayed { CLOUDS - 1 } else { 1 };
    let of_cloud = ledger.signer_sets.iter().filter(|known| known.cloud == set.cloud);
    of_cloud.filter(|known| !ledger.roots.is_retired(known)).count() < quotas * ledger.limits.signer_sets
}

/// Rules before 12 have one quota for all sets of a cloud and its predecessors, whichever cloud shows them.
fn has_room_before_rules_12(ledger: &Ledger, set: &SignerSet) -> bool {
    ledger.signer_sets.iter().filter(|known| known.cloud == set.cloud).count() < ledger.limits.signer_sets
}

fn store(tx: &mut Tx<'_>, set: &SignerSet, is_relayed: bool) -> Answer {
    if !has_room(tx.ledger, set, learnt(tx.records)?, is_relayed) {
        let most = tx.ledger.limits.signer_sets;
        return refuse(format!("cloud {} has reached the limit of {most} signer sets", set.cloud));
    }

    let sets = &mut tx.ledger.signer_sets;
    SETS.put(tx.records, &((sets.len() + tx.ledger.refused_sets.len()) as u32).to_be_bytes(), set);
    sets.push(set.clone().into());
    tx.facts.push(Fact::SignersChanged { cloud: set.cloud.clone(), epoch: set.epoch, serial: set.serial });
    Ok(())
}

fn refuse<T>(why: String) -> Answer<T> {
    Err(Rejection::BadEpoch(why).into())
}

impl Ledger {
    /// The signer set that this cloud has committed last in its current epoch.
    pub fn signer_set(&self) -> Option<SignerSet> {
        self.signing_keys().map(SignerSet::from)
    }

    /// This cloud's current signer set, in the form that verifies signatures.
    pub fn signing_keys(&self) -> Option<&Opening> {
        self.opening(&self.me)?.with_signer_sets(&self.signer_sets).next()
    }

    /// The known signer sets of all clouds and epochs, not including the epoch certificates.
    pub fn signer_sets(&self) -> Vec<SignerSet> {
        self.signer_sets.iter().map(SignerSet::from).collect()
    }

    /// All valid epoch certificates, signer sets and root updates: the keys that verify checkpoints, role votes and
    /// evidence.
    pub fn trusted_keys(&self) -> Vec<Opening> {
        let sets = if mutant!(OldSignerSetsDropped) { self.signer_sets.len().saturating_sub(CLOUDS) } else { 0 };
        let epochs = self.memory.openings.iter().zip(&self.epochs).filter(|(_, (_, epoch))| !self.is_refused(epoch));
        epochs
            .map(|(opening, _)| opening)
            .chain(&self.signer_sets[sets..])
            .cloned()
            .chain(self.roots.openings())
            .collect()
    }

    /// Every epoch certificate and signer set that this cloud has accepted, also those that a root update has since
    /// made invalid. A further update can keep them.
    pub fn accepted_keys(&self) -> Vec<Opening> {
        [&self.memory.openings[..], &self.signer_sets, &self.refused_sets].concat()
    }

    /// The keys with which [`SignedNote::verify_trusted`] verifies a checkpoint: its epoch certificate, and every known
    /// signer set that its key ids name. There are none if its epoch is unknown or invalid.
    pub fn keys_of(&self, note: &SignedNote) -> Vec<Opening> {
        let mut keys =
            Vec::from_iter(self.sets_of(note).filter(|set| set.is_epoch() || note.names_keys_of(set)).cloned());
        // A list of keys has the oldest first.
        keys.reverse();
        keys
    }

    /// The serial number of the signer set that signed another cloud's latest mirrored checkpoint.
    pub fn serial_in_use(&self, cloud: &CloudId) -> Option<u32> {
        self.note(cloud).map(|note| self.serial_of(note).unwrap_or(0))
    }

    /// The highest serial number among the known signer sets that have a checkpoint's key ids and number of signatures.
    /// It does not depend on the order in which this cloud learned them.
    ///
    /// This verifies no signature, so another key with the same id counts too. That gains a Byzantine cloud nothing: it
    /// takes the root key, which could as well certify the signing key itself under that serial.
    pub fn serial_of(&self, note: &SignedNote) -> Option<u32> {
        let mut highest = None;
        for set in self.sets_of(note) {
            if Some(set.serial()) > highest
                && set.threshold as usize == note.signatures.len()
                && note.names_keys_of(set)
            {
                highest = Some(set.serial());
            }
        }
        highest
    }

    /// The serial number by which `apply` compares the signers of verified checkpoints. Before rules 13 it is that of
    /// the last learned set with the checkpoint's key ids.
    pub(crate) fn serial_under(&self, rules: u32, note: &SignedNote) -> u32 {
        if self.signer_sets.is_empty() {
            return 0;
        }
        if rules < EVERY_SIGNER_SET_SINCE {
            return self.sets_of(note).find(|set| note.names_keys_of(set)).map_or(0, Opening::serial);
        }
        self.serial_of(note).unwrap_or(0)
    }

    /// The signer sets of a checkpoint's epoch, from the last learned to the epoch certificate.
    fn sets_of(&self, note: &SignedNote) -> impl Iterator<Item = &Opening> {
        let origin = &note.body.origin;
        let epoch =
            self.opening_of(&origin.epoch).filter(|it| it.cloud == origin.cloud && !self.is_refused(&origin.epoch));
        epoch.into_iter().flat_map(|epoch| epoch.with_signer_sets(&self.signer_sets))
    }

    /// Whether this cloud may accept a signer set from another cloud. The sets of its own current epoch come only from
    /// its own `CommitSigners` commands.
    pub fn may_learn(&self, set: &SignerSet) -> bool {
        set.cloud != self.me || self.opening(&self.me).is_some_and(|current| set.epoch < current.number)
    }
}
