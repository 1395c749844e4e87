//! Proposes the next snapshot of the audit log, once its cut is listed and its usage counted here.

use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use tercet_core::alerts::Severity;
use tercet_core::audit::{self, schedule, snapshot::SNAPSHOT};
use tercet_core::billing;
use tercet_core::records::Fatal;
use tercet_core::time::WallMillis;

/// How long after its cut a snapshot may be missing before that raises an alert.
const OVERDUE_MS: u64 = 3_600_000;

pub struct Snapshots;

impl Controller for Snapshots {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { propose(round) })
    }
}

fn propose(round: &mut Round<'_>) -> Result<(), Fatal> {
    round.replica.read(|view| {
        // Listing a cut and counting its usage change no object, so nothing else would start the next round.
        let due = schedule::due_cut(view.state, view.records)?;
        round.is_active |= due.is_some() || audit::unlisted(view.records)?.is_some() || billing::is_used(view.records)?;

        let Some(due) = due else { return Ok(()) };
        if round.now > WallMillis(due.time.0.saturating_add(OVERDUE_MS)) {
            let says = "a snapshot of the audit log is more than an hour late; `tercet usage status` shows whether it waits for metering";
            round.alerts.push(Raised::new("audit", "snapshot-late", Severity::Medium, says));
        }
        let Some(roots) = billing::roots(view.records, due.cut.number)? else { return Ok(()) };
        let next = schedule::next(view.state, view.records, &due, roots.usage, roots.ledger)?;
        let why = format!("cut {} is due for a snapshot", next.cut);
        round.desired.push(Desired::put(SNAPSHOT, &next.number.to_string(), &next, why).lasting());
        Ok(())
    })
}
