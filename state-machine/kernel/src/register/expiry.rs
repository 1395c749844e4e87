//! Expiry of changes that no block can list, because their secrets never arrived or their key no longer counts. They
//! would otherwise wait for ever.
//!
//! Each cloud decides by its own logged time, so expiry is not a refusal: the cloud only stops waiting. If another cloud
//! lists the change, this one reads it from its event, and executes it as usual.

use super::apply::{Register, content};
use super::change::{self, Change};
use super::{CHANGES, Kinds, MAX_WAIT_MS, SYSTEM, rules};
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::EXPIRY_SINCE;
use crate::base::time::Millis;
use crate::finality::ledger::Tx;

impl Register {
    /// Drops the items that have waited too long and are not admissible. Returns the time of the next check.
    pub(super) fn expire_items(&mut self, tx: &Tx<'_>, kinds: &dyn Kinds) -> Result<Option<Millis>, Fatal> {
        let now = tx.ledger.now();
        let ends = self.waiting.iter().map(|(id, waiting)| (*id, Millis(waiting.since.0 + MAX_WAIT_MS)));
        let next = ends.clone().map(|(_, end)| end).filter(|end| *end > now).min();
        let overdue = Vec::from_iter(ends.filter(|(_, end)| *end <= now).map(|(id, _)| id));

        // After a rollback, one of them may create the account of another. So those that can go first are awaited.
        for id in &overdue {
            if self.admissible_bytes(tx, kinds, id)?.is_some() {
                return Ok(next);
            }
        }
        for id in &overdue {
            self.waiting.remove(id);
        }
        Ok(next)
    }
}

/// Whether this cloud dropped a change because its secrets did not arrive in time, as opposed to never having received
/// the change. The caller has checked that the change is neither waiting nor executed.
pub(super) fn has_expired(tx: &Tx<'_>, change: &Hash) -> Result<bool, Fatal> {
    if rules::learnt(tx.records)? < EXPIRY_SINCE || mutant!(ExpiredChangeBlocksLink) {
        return Ok(false);
    }
    Ok(content(tx, SYSTEM, &change::key(CHANGES, change), None)?.is_some_and(|(held, _)| Change::read(&held).is_ok()))
}
