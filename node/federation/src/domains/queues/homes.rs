//! Proposes a new home for a queue while its home is down or convicted, and raises an alert that messages may be waiting there.

use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use crate::domains::alerts::agreed;
use tercet_core::alerts::Severity;
use tercet_core::ids::CloudId;
use tercet_core::queues::{HOME, HomeSpec, QUEUE};
use tercet_core::records::Broken;
use tercet_core::traffic::{Health, Subject};

pub struct QueueHomes;

impl Controller for QueueHomes {
    fn kinds(&self) -> Vec<&'static str> {
        vec![QUEUE, HOME]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { choose_homes(round) })
    }
}

fn choose_homes(round: &mut Round<'_>) -> Result<(), Broken> {
    let objects = round.objects;
    round.replica.read(|view| {
        let health = |cloud: &CloudId| match view.state.is_flagged(cloud) {
            true => Health::Down,
            false => objects.traffic.health(&Subject::Cloud(cloud.clone())),
        };
        // A new home is proposed together with the outage, which saves a round of agreement. It needs two clouds as well.
        let seen = |cloud: &CloudId| if round.seen_down.contains(cloud) { Health::Down } else { health(cloud) };
        let clouds = || view.state.genesis().clouds();
        if clouds().all(|it| seen(it) == Health::Up) && objects.of(HOME).next().is_none() {
            return Ok(());
        }
        let best = |home: &CloudId| {
            clouds().filter(|it| *it != home && health(it) != Health::Down).min_by_key(|it| health(it)).cloned()
        };
        for (name, queue) in view.state.queues().declared() {
            let (name, own, home) = (name.to_string(), &queue.spec.home, &queue.home);
            if seen(own) == Health::Up {
                round.desired.push(Desired::delete(HOME, &name, format!("{own} is well")));
            } else if let Some(cloud) = best(home).filter(|_| seen(home) == Health::Down) {
                round.desired.push(Desired::put(
                    HOME,
                    &name,
                    &HomeSpec { cloud },
                    format!("{home} is down, or convicted"),
                ));
            }
            if own != home && health(own) == Health::Down {
                let says =
                    format!("the queue failed over to {home}; messages that only {own} holds wait until {own} is back");
                round.alerts.push(Raised::new(&name, agreed::AWAY, Severity::Medium, says));
            }
        }
        Ok(())
    })?;
    let left = objects.of(HOME).filter(|home| !objects.has(QUEUE, &home.name));
    round.desired.extend(left.map(|home| Desired::delete(HOME, &home.name, "its queue is gone")));
    Ok(())
}
