//! The audit log as a layer of the state machine: its command, its facts, and its reaction to object changes that
//! require a new cut.

use super::append::{Page, append, truncate};
use super::cut::CUT;
use super::read::{cut_of_change, last_cut};
use super::tables::{Listed, PROGRESS, Progress};
use crate::base::declared::ObjectId;
use crate::base::ids::TenantId;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Answer;
use crate::domains::view::Facts;
use crate::finality::ledger::{Ledger, Tx};
use crate::register::{self, Stateful};
use serde::{Deserialize, Serialize};

/// A change to an object of one of these kinds requests a cut.
const REQUESTING: [&str; 4] = ["audit", "snapshot-request", "meter", "retention"];
/// Object kinds whose changes affect usage metering only from the next cut on. After the first cut or request, a
/// change to one of them requests a new cut, so that the change takes effect.
const BILLING: [&str; 5] = ["billing", "cancellation", "customer", "invoice-release", "price"];

/// The audit log's layer of the state machine. All of its state is in records, and none in memory.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct AuditLog;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    Append(Page),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Fact {
    /// This cloud has stored all audit log entries of the cut with this number.
    CutListed { cut: u64, size: u64 },
    /// The register rolled back the cuts after number `cut`, so the audit log now has `size` entries.
    AuditLogTruncated { cut: u64, size: u64 },
}

impl Fact {
    /// Always `None`, because facts about the audit log belong to no tenant.
    pub fn tenant(&self) -> Option<&TenantId> {
        None
    }
}

impl Stateful for AuditLog {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(_: &dyn Records) -> Result<Self, Fatal> {
        Ok(Self)
    }

    fn apply(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>, Command::Append(page): &Command) -> Answer {
        if let Some(Listed { cut, size }) = append(tx.records, page)? {
            facts.tell(Fact::CutListed { cut, size });
        }
        Ok(())
    }

    fn object_changed(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>, id: &ObjectId) -> Result<(), Fatal> {
        let kind = id.kind.as_str();
        if kind == CUT
            && let Some(Listed { cut, size }) = truncate(tx.records)?
        {
            facts.tell(Fact::AuditLogTruncated { cut, size });
        }
        if (REQUESTING.contains(&kind) || (BILLING.contains(&kind) && PROGRESS.get(tx.records, &[])?.is_some()))
            && let Some(object) = register::object(tx.records, id)?
        {
            let mut progress = Progress::read(tx.records)?;
            progress.request = progress.request.max(Some((object.height, object.change)));
            PROGRESS.put(tx.records, &[], &progress);
        }
        Ok(())
    }
}

/// How soon the next cut is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Propose a cut at the usual interval, if there are new events.
    Usual,
    /// Propose a cut as soon as there are new events. A change to the audit, retention or billing configuration
    /// requested a cut, and the cuts since then have not added that change to the audit log.
    Soon,
    /// Propose a cut at once. A change to the audit, retention or billing configuration requested a cut, and none has
    /// been made since.
    Now,
}

pub fn urgency(ledger: &Ledger, records: &dyn Records) -> Result<Urgency, Fatal> {
    let Some((height, change)) = Progress::read(records)?.request else { return Ok(Urgency::Usual) };
    Ok(match last_cut(records)? {
        Some(last) if last.height > height => match cut_of_change(ledger, records, &change)? {
            Some(_) => Urgency::Usual,
            None => Urgency::Soon,
        },
        _ => Urgency::Now,
    })
}
