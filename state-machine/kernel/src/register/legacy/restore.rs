//! Checks the first block after a restore. Its number and time decide whether invoices are held, so its writer must not
//! choose them alone. Neither can fall in a later block.

use super::super::restore::lies_between;
use super::link::{Block, Place};
use super::rules;
use crate::base::records::Fatal;
use crate::base::rules::REISSUES_SINCE;
use crate::base::time::{DAY_MS, WallMillis};
use crate::finality::ledger::Tx;

/// Whether a child of `parent` must pass [`allows`], because this cloud knows of a restore since that block.
pub(super) fn follows(tx: &Tx<'_>, parent: Place) -> Result<bool, Fatal> {
    Ok(lies_between(parent.number, tx.ledger.cloud().renewals_floor()) && rules::learnt(tx.records)? >= REISSUES_SINCE)
}

/// Whether this cloud may vote for a block. `now` is its wall clock, if the current command carries that. Months become
/// due at midnight, so it is enough to compare days.
pub(super) fn allows(tx: &Tx<'_>, number: u64, link: &Block, now: Option<WallMillis>) -> Result<bool, Fatal> {
    Ok(!follows(tx, link.parent)?
        || (lies_between(link.parent.number, number) && now.is_some_and(|now| link.time.0 / DAY_MS >= now.0 / DAY_MS)))
}
