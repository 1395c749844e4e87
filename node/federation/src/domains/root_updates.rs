//! Enters each root update into the register, from where on changes are executed under the new root key.
//! The register also shows a cloud that it has accepted another update than the other two.

use crate::controllers::{Controller, Desired, Reconciling, Round};
use tercet_core::alerts::Severity;
use tercet_core::register::roots::{ROOT_UPDATE, in_force};

pub struct RootUpdates;

impl Controller for RootUpdates {
    fn kinds(&self) -> Vec<&'static str> {
        vec![ROOT_UPDATE]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            let roots = round.federation.members().roots();
            if roots.updates().is_empty() {
                return Ok(());
            }
            let entered = round.replica.read(|view| in_force(view.records, roots.genesis()))?;
            let split = roots.first_difference(&entered).map(|serial| {
                format!(
                    "this cloud accepted another root update {serial} than the other two; stop its nodes, and renew it"
                )
            });
            round.replica.local_alerts().while_leading().set("roots", "split", Severity::Critical, split.as_ref());
            if let Some(update) = roots.updates().get(entered.updates().len()).filter(|_| split.is_none()) {
                let why = format!("a quorum of root keys replaced the root key of {}", update.cloud);
                round.desired.push(Desired::put(ROOT_UPDATE, &update.serial.to_string(), update, why).lasting());
            }
            Ok(())
        })
    }
}
