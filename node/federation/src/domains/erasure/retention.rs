//! Proposes how far each tenant's events have expired under its `retention`.

use crate::controllers::{Controller, Desired, Reconciling, Round};
use tercet_core::erasure::{self, EXPIRY, RETENTION};

pub struct Retention;

impl Controller for Retention {
    fn kinds(&self) -> Vec<&'static str> {
        vec![RETENTION, EXPIRY]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            for id in round.objects.of(RETENTION) {
                round.is_active = true;
                let (Ok((tenant, _)), now) = (id.in_tenant(), round.now) else { continue };
                let due = round.replica.read(|view| erasure::due_expiry(view.records, &tenant, (now, view.now)))?;
                if let Some(expiry) = due {
                    let why = format!("the events below position {} are older than the retention", expiry.position);
                    round.desired.push(Desired::put(EXPIRY, &id.name, &expiry, why).lasting());
                }
            }
            Ok(())
        })
    }
}
