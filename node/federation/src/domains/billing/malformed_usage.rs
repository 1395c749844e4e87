//! Alerts on usage events that a meter cannot read. An alert lasts until the month of the latest such event is closed,
//! because a corrected event can still reach that month's invoice.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use tercet_core::alerts::Severity;
use tercet_core::billing::{self, METER};

pub struct MalformedUsage;

impl Controller for MalformedUsage {
    fn kinds(&self) -> Vec<&'static str> {
        vec![METER]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            let progress = round.replica.read(|view| billing::progress(view.records))?;
            for (name, meter) in &progress.meters {
                let is_declared = round.objects.of(METER).any(|id| id.name == *name);
                if is_declared && meter.malformed_in.is_some() && meter.malformed_in >= progress.open {
                    let says = format!("meter {name} cannot count some events; `tercet usage status` lists them");
                    round.alerts.push(Raised::new(&format!("meter.{name}"), "malformed", Severity::High, says));
                }
            }
            Ok(())
        })
    }
}
