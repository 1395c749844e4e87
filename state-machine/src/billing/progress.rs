//! How far this cloud has counted, and the roots that a snapshot takes from billing.

use super::calendar::Month;
use super::meter::METER;
use crate::base::ids::Hash;
use crate::base::records::{Broken, Records};
use crate::base::table::{Record, Table};
use crate::base::time::WallMillis;
use crate::base::transparency::{Frontier, empty_root};
use crate::{audit, register};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const PROGRESS: Table<Progress> = Table::new(b'F');
/// The roots after each cut that changed them, by the complement of its number, so that a scan finds the latest one first.
pub(super) const ROOTS: Table<Roots> = Table::new(b'$');

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The last cut that is fully counted, or 0.
    pub cut: u64,
    /// That cut's link time, link height and log size.
    pub time: WallMillis,
    pub height: u64,
    pub size: u64,
    /// The link time of the last counted cut that left no backlog.
    pub complete_at: WallMillis,
    /// The earliest month that is not closed, once billing has started.
    pub open: Option<Month>,
    /// Every meter that has ever counted.
    pub meters: BTreeMap<String, MeterProgress>,
    /// A rollback of the register removed a counted cut, so all counters are being deleted.
    pub is_clearing: bool,
    /// The number and the link of the latest cut that counting has started on.
    pub(super) started: Option<(u64, Hash)>,
    /// A tree with one leaf for each change of a counter and each malformed event.
    pub(super) usage: Frontier,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterProgress {
    /// The next position of the audit log that it reads.
    pub position: u64,
    pub events: u64,
    pub malformed: u64,
    /// The month that was open when it met its latest malformed event.
    pub malformed_in: Option<Month>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roots {
    pub usage: Hash,
    pub ledger: Hash,
}

impl Default for Roots {
    fn default() -> Self {
        Self { usage: empty_root(), ledger: empty_root() }
    }
}

impl Record for Progress {}
impl Record for Roots {}

pub fn progress(records: &dyn Records) -> Result<Progress, Broken> {
    Ok(PROGRESS.get(records, &[])?.unwrap_or_default())
}

/// The roots after a cut; `None` until this cloud has counted it.
pub fn roots(records: &dyn Records, cut: u64) -> Result<Option<Roots>, Broken> {
    if cut <= progress(records)?.cut {
        return stored_roots(records, cut).map(Some);
    }
    let Some(first) = first_height(records)? else { return Ok(Some(Roots::default())) };
    Ok(audit::cut(records, cut)?.filter(|cut| cut.height < first).map(|_| Roots::default()))
}

pub(super) fn stored_roots(records: &dyn Records, cut: u64) -> Result<Roots, Broken> {
    let latest = ROOTS.range(records, &(!cut).to_be_bytes(), &[u8::MAX; 9], 1)?.pop();
    Ok(latest.map(|(_, roots)| roots).unwrap_or_default())
}

/// Whether a meter was ever declared.
pub fn is_used(records: &dyn Records) -> Result<bool, Broken> {
    Ok(!register::objects(records, Some(METER), None, 1)?.is_empty())
}

/// The height at which the first meter was declared. Billing starts there.
pub(super) fn first_height(records: &dyn Records) -> Result<Option<u64>, Broken> {
    let mut heights = Vec::new();
    for (id, _) in register::objects(records, Some(METER), None, usize::MAX)? {
        heights.extend(register::version(records, &id, 1)?.map(|first| first.height));
    }
    Ok(heights.into_iter().min())
}
