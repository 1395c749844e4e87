//! Raises `CLOUD.down` in a cluster that has receivers of notifications, but no zone or queue. With one of those, `traffic/failover.rs` records
//! outages and raises it. An alert alone starts no degraded mode.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use crate::domains::alerts::notifications::Contact;
use tercet_core::alerts::{self, ALERT};

pub struct SilentClouds;

impl Controller for SilentClouds {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        let contacts = round.federation.shared.domains().notifications.contacts().borrow().clone();
        Box::pin(async {
            for (cloud, contact) in contacts.into_iter().filter(|_| !round.objects.watches_clouds()) {
                let name = alerts::name(cloud.as_str(), super::agreed::DOWN);
                let is_raised = || round.objects.of(ALERT).any(|id| id.name == name);
                if contact == Contact::Silent || (contact == Contact::Unsettled && is_raised()) {
                    round.alerts.push(Raised::cloud_down(cloud.as_str()));
                }
            }
            Ok(())
        })
    }
}
