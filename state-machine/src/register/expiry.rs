//! Expiry of changes that wait for a secret or a value which never came. No link can name such a change, so nothing else ends its wait.
//!
//! Each cloud decides by its own logged time, so expiry is no verdict: the cloud only stops offering the change for links. If another
//! cloud lists it after all, this one reads it from its event, and votes and executes as usual.

use super::apply::{Register, content};
use super::change::{self, Change};
use super::{CHANGES, MAX_WAIT_MS, SYSTEM, rules};
use crate::base::ids::Hash;
use crate::base::records::Broken;
use crate::base::time::Millis;
use crate::finality::ledger::Tx;
use std::collections::BTreeSet;

const SINCE: u32 = 9;

impl Register {
    /// Drops the incomplete changes that have waited for too long. Returns when the next one expires.
    pub(super) fn expire(&mut self, tx: &Tx<'_>) -> Result<Option<Millis>, Broken> {
        if self.waiting.is_empty() || rules::learnt(tx.records)? < SINCE {
            return Ok(None);
        }
        let complete: BTreeSet<Hash> = self.listable(tx)?.into_iter().map(|(change, _)| *change).collect();
        let (now, before, mut next) = (tx.ledger.now(), self.waiting.len(), None::<Millis>);
        self.waiting.retain(|change, waiting| {
            let end = Millis(waiting.since.0 + MAX_WAIT_MS);
            if end > now && !complete.contains(change) {
                next = Some(next.map_or(end, |next| next.min(end)));
            }
            end > now || complete.contains(change)
        });
        if self.waiting.len() < before {
            // An unused register writes no row, and the stored one would keep the expired changes.
            self.moved = self.moved.max(Millis(1));
        }
        Ok(next)
    }
}

/// Whether a change that neither waits nor has an outcome has expired here, as opposed to never having arrived.
pub(super) fn has_expired(tx: &Tx<'_>, change: &Hash) -> Result<bool, Broken> {
    if rules::learnt(tx.records)? < SINCE || mutant!(ExpiredChangeBlocksLink) {
        return Ok(false);
    }
    Ok(content(tx, SYSTEM, &change::key(CHANGES, change), None)?.is_some_and(|(held, _)| Change::read(&held).is_ok()))
}
