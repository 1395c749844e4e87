//! The expiry of changes whose secrets never arrived, as rules 12 and older decide it.

use super::{MAX_WAIT_MS, Register, rules};
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::EXPIRY_SINCE;
use crate::base::time::Millis;
use crate::finality::ledger::Tx;
use std::collections::BTreeSet;

impl Register {
    /// Drops the waiting changes whose secrets have not reached this cloud in time. Returns the time at which the next
    /// such change expires.
    pub(super) fn expire(&mut self, tx: &Tx<'_>) -> Result<Option<Millis>, Fatal> {
        if self.waiting.is_empty() || rules::learnt(tx.records)? < EXPIRY_SINCE {
            return Ok(None);
        }

        // A change that a block may list never expires.
        let complete: BTreeSet<Hash> = self.listable(tx)?.into_iter().map(|(change, _)| *change).collect();
        let now = tx.ledger.now();
        let before = self.waiting.len();
        let mut next = None::<Millis>;
        self.waiting.retain(|change, waiting| {
            let end = Millis(waiting.since.0 + MAX_WAIT_MS);
            if end > now && !complete.contains(change) {
                next = Some(next.map_or(end, |next| next.min(end)));
            }
            end > now || complete.contains(change)
        });

        if self.waiting.len() < before {
            // The register's in-memory state is written to disk only if it differs from that of an unused register.
            // Make the time of its last activity nonzero, or the stored state would keep the changes that have just
            // expired.
            self.moved = self.moved.max(Millis(1));
        }
        Ok(next)
    }
}
