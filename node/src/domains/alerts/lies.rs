//! Alerts for conditions that only a Byzantine cloud can cause.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use tercet_core::alerts::Severity::Critical;
use tercet_core::records::Broken;

pub struct Lies;

impl Controller for Lies {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { raise(round) })
    }
}

fn raise(round: &mut Round<'_>) -> Result<(), Broken> {
    let tenants = round.replica.read(|view| {
        let convicted: Vec<_> = view.state.genesis().clouds().filter(|cloud| view.state.is_flagged(cloud)).collect();
        for cloud in &convicted {
            let says = format!("cloud {cloud} signed contradictory statements; see `tercet evidence list`");
            round.alerts.push(Raised::new(cloud.as_str(), "convicted", Critical, says));
        }
        // Two grants of one token convict the cloud that voted for both.
        let tenants = if convicted.is_empty() { Vec::new() } else { view.state.tenants() };
        Ok(tenants.into_iter().map(|tenant| tenant.id.clone()).collect::<Vec<_>>())
    })?;
    for tenant in tenants {
        for lease in round.replica.read(|view| view.state.leases(view.records, &tenant))? {
            let Some(tenure) = lease.tenure.filter(|tenure| tenure.contested.is_some()) else { continue };
            let says = format!("two holders were granted fencing token {}; see `tercet evidence list`", tenure.token);
            round.alerts.push(Raised::new(&format!("{tenant}/{}", lease.spec.lease), "held-twice", Critical, says));
        }
    }
    Ok(())
}
