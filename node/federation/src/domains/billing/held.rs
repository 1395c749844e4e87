//! Raises an alert while the closing of months is held after a restore.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use tercet_core::alerts::Severity;
use tercet_core::billing::{self, Month, NOW, hold};

pub struct Held;

impl Controller for Held {
    fn kinds(&self) -> Vec<&'static str> {
        vec![hold::RELEASE]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            let progress = round.replica.read(|view| billing::progress(view.records))?;
            if progress.open.is_some_and(|open| open < Month::open_at(progress.time))
                && let Some(hold) = round.replica.read(|view| hold::at(view.records, NOW))?
            {
                let says = format!(
                    "the invoices from {} on are held after a restore; import the usage that was reported after {}, \
                     then run `tercet invoice release`",
                    hold.month,
                    hold.since.to_rfc3339()
                );
                round.alerts.push(Raised::new("invoices", "held", Severity::High, says));
            }
            Ok(())
        })
    }
}
