//! The record of this cloud's latest backup. It is local to each cloud, and only shown.

use crate::base::ids::TenantId;
use crate::base::records::{Broken, Records};
use crate::base::rejection::Answer;
use crate::base::table::{Record, Table};
use crate::base::time::WallMillis;
use crate::domains::scope::Scope;
use serde::{Deserialize, Serialize};

/// The register rules that came with backups.
pub const SINCE: u32 = 8;

const LATEST: Table<Backup> = Table::new(b'*');

impl Record for Backup {}

/// A backup that a client has stored and verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backup {
    pub taken_at: WallMillis,
    pub bytes: u64,
    pub events: u64,
}

impl Backup {
    pub fn new(taken_at: WallMillis, bytes: u64, events: u64) -> Self {
        Self { taken_at, bytes, events }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    Record(Backup),
}

/// Watchers are not told of backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

/// The last one recorded counts, even if it is dated earlier: a clock that was ahead must not hide all later backups.
pub(crate) fn apply(scope: Scope<'_, Fact>, Command::Record(backup): &Command) -> Answer {
    LATEST.put(scope.records, &[], backup);
    Ok(())
}

pub fn latest(records: &dyn Records) -> Result<Option<Backup>, Broken> {
    LATEST.get(records, &[])
}
