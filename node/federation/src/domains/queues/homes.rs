//! Proposes a new home for a queue while its home is down or convicted, and raises an alert that messages may be waiting there.
//! It also moves queues back, including those that `failover.rs` has moved early.

use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use crate::domains::alerts::agreed;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::queues::{HOME, HomeSpec, QUEUE};
use tercet_core::records::Fatal;
use tercet_core::time::DAY_MS;
use tercet_core::traffic::{Health, OUTAGE, Subject};
use tokio::time::Instant;

/// Queues move early only if the clouds' `down_after` is at most this. A longer one asks for patience.
const MAX_DOWN_AFTER_MS: u64 = 3_000;
/// How long a queue stays away from a home that was suspected, but never down. It doubles with each return in the last day.
const RETURN_AFTER: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: usize = 4;

#[derive(Default)]
pub struct QueueHomes {
    /// For each queue that has moved early, the version of its `home` object, and when it may return.
    returns: BTreeMap<String, (Hash, Instant)>,
}

impl Controller for QueueHomes {
    fn kinds(&self) -> Vec<&'static str> {
        vec![QUEUE, HOME]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async {
            self.plan_returns(round)?;
            choose_homes(round, self)
        })
    }
}

impl QueueHomes {
    /// Starts the wait of each queue that has moved early. An outage has its own wait, and an edit of the queue ends this one.
    fn plan_returns(&mut self, round: &Round<'_>) -> Result<(), Fatal> {
        let objects = round.objects;
        let mut earlier = std::mem::take(&mut self.returns);

        for id in objects.of(HOME) {
            let declared = round.replica.read(|view| {
                let queue = id.name.parse().ok().and_then(|name| view.state.queues().declared().get(&name));
                Ok(queue.map(|queue| queue.spec.home.clone()))
            })?;
            let Some((moved, declared)) = objects.version(HOME, &id.name).zip(declared) else { continue };

            let is_newer = |kind, name: &str| objects.version(kind, name).is_some_and(|it| it.height >= moved.height);
            if is_newer(OUTAGE, declared.as_str()) || is_newer(QUEUE, &id.name) {
                continue;
            }

            let at = match earlier.remove(&id.name).filter(|(version, _)| *version == moved.hash) {
                Some((_, at)) => at,
                None => Instant::now() + return_after(round, id)?,
            };
            self.returns.insert(id.name.clone(), (moved.hash, at));
        }

        Ok(())
    }

    fn may_return(&self, name: &str) -> bool {
        self.returns.get(name).is_none_or(|(_, at)| *at <= Instant::now())
    }
}

fn return_after(round: &Round<'_>, home: &ObjectId) -> Result<Duration, Fatal> {
    let returns = agreed::deletions(round, home, DAY_MS)?;
    Ok(RETURN_AFTER * (1 << returns.min(MAX_DOUBLINGS)))
}

fn choose_homes(round: &mut Round<'_>, homes: &QueueHomes) -> Result<(), Fatal> {
    let objects = round.objects;
    round.replica.read(|view| {
        let health = |cloud: &CloudId| match view.state.is_flagged(cloud) {
            true => Health::Down,
            false => objects.traffic.health(&Subject::Cloud(cloud.clone())),
        };
        // A new home is proposed together with the outage, which saves a round of agreement. It needs two clouds as well.
        let seen = |cloud: &CloudId| if round.seen_down.contains(cloud) { Health::Down } else { health(cloud) };
        let clouds = || view.state.genesis().clouds();
        let best = |home: &CloudId| {
            clouds().filter(|it| *it != home && health(it) != Health::Down).min_by_key(|it| health(it)).cloned()
        };

        if let Some(leader) = round.federation.shared.domains().queues.get() {
            let moves_early = |cloud: &&CloudId| {
                let timing = objects.timing(&Subject::Cloud((*cloud).clone()));
                timing.is_some_and(|timing| timing.down_after_ms <= MAX_DOWN_AFTER_MS)
            };
            let successors = clouds().filter(moves_early).filter_map(|home| Some((home.clone(), best(home)?)));
            leader.failover.set_successors(successors.collect());
        }

        if clouds().all(|it| seen(it) == Health::Up) && objects.of(HOME).next().is_none() {
            return Ok(());
        }
        for (name, queue) in view.state.queues().declared() {
            let (name, own, home) = (name.to_string(), &queue.spec.home, &queue.home);
            if seen(own) == Health::Up {
                if homes.may_return(&name) || seen(home) == Health::Down {
                    round.desired.push(Desired::delete(HOME, &name, format!("{own} is well")));
                }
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
