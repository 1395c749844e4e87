//! Deletes the ACME challenges whose lifetime has passed, because a client that was killed never cleans up. Each cloud judges by its
//! own clock, and two must agree.

use crate::controllers::{Controller, Desired, Reconciling, Round};
use tercet_core::traffic::CHALLENGE;

pub struct Challenges;

impl Controller for Challenges {
    fn kinds(&self) -> Vec<&'static str> {
        vec![CHALLENGE]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async {
            let objects = round.objects;
            for (name, challenge) in objects.traffic.challenges() {
                round.is_active = true;
                let version = objects.version(CHALLENGE, name);
                if version.is_some_and(|version| version.time.0 + challenge.lifetime_ms <= round.now.0) {
                    round.desired.push(Desired::delete(CHALLENGE, name, "its lifetime has passed").lasting());
                }
            }
            Ok(())
        })
    }
}
