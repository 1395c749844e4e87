//! Votes for the cuts of the audit log that the leader's task has derived or verified (`next.rs`).

use crate::controllers::{Controller, Desired, Reconciling, Round};
use tercet_core::audit::{self, CUT, CUT_NAME};

pub struct Cuts;

impl Controller for Cuts {
    fn kinds(&self) -> Vec<&'static str> {
        vec![CUT]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            if !round.replica.read(|view| audit::is_on(view.records))? {
                return Ok(());
            }
            round.is_active = true;
            let derived = round.federation.shared.domains().cuts.derived();
            if !derived.is_empty() {
                let latest = round.replica.read(|view| audit::latest_cut(view.records))?.unwrap_or_default().hash();
                for cut in derived.iter().filter(|cut| cut.previous == latest) {
                    round.desired.push(Desired::put(CUT, CUT_NAME, cut, format!("cut {}", cut.number)).lasting());
                }
            }
            Ok(())
        })
    }
}
