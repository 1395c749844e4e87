//! The second part of a run with root updates, after the first has settled. It shows that a successor is a full member. If the successor
//! replaced a liar, the faults then begin again, a cloud may lose its state, and another cloud lies.
//!
//! The history's checkers assume one fixed set of liars. So the monitor judges this part, and only its violations and its records of
//! leases enter the history.

use super::cluster::CLOUDS;
use super::issued::Issued;
use super::liar::Liar;
use super::nemesis::Nemesis;
use super::swarm::{Fault, Lie, Replacing};
use crate::history::run::SIM_LIMIT;
use crate::history::{Record, Seen, What};
use crate::judge::Judge;
use crate::port::{AUTO_TENANT, Answer, Event};
use crate::workload::objects::{retry, until};
use crate::workload::{audit, leases};
use crate::world::{End, World, pause};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::state::State;
use tercet_core::tenants::Confirm;
use tokio::time::{Instant, sleep};

/// The least time under faults with the second liar.
const LEAST_STORM: Duration = Duration::from_secs(20);
/// Between two events of the client.
const PAUSE: Duration = Duration::from_secs(2);
/// Added to the seed, so that the candidates of leases draw new keys.
const OTHER_SEED: u64 = 1 << 48;

pub struct Succession<'a> {
    pub nemesis: &'a Nemesis,
    pub judge: &'a Judge,
    /// How long the first part's faults lasted.
    pub sim_time: Duration,
}

impl Succession<'_> {
    /// Returns the records to append to the history of the first part.
    pub async fn run(&self, issued: Issued) -> Vec<Record> {
        let Nemesis { cluster, monitor, recorder, swarm, .. } = self.nemesis;
        let report =
            |invariant, checked: Result<(), String>| checked.unwrap_or_else(|why| monitor.violated(invariant, why));
        cluster.discard_predecessors();
        if let Some(update) = cluster.roots().updates().iter().rfind(|update| update.successor.is_some()) {
            report("a successor is a full member", self.check_successor(&update.cloud).await);
        }
        if let (Some(Replacing::Liar { next, loss }), Some((replaced, _))) = (&swarm.replacing, &swarm.liar) {
            report("the cluster survives another liar", self.lie_again(replaced, next, *loss).await);
            monitor.check_quiet(true).await;
        }
        let verified = issued.verify(cluster, &self.world(monitor.honest()), self.judge).await;
        report("every certificate and bundle verifies under the last trust bundle", verified);
        monitor.compare_replicas();
        monitor.dump_if_failed().await;
        let is_kept = |record: &Record| {
            use What::{Acted, Dumped, Granted, Stopped, Violated, Wrote};
            matches!(record.what, Violated { .. } | Dumped(_))
                || matches!(record.what, Granted { .. } | Acted { .. } | Stopped { .. } | Wrote { .. })
        };
        recorder.finish().into_iter().filter(is_kept).collect()
    }

    async fn check_successor(&self, id: &CloudId) -> Result<(), String> {
        let (cluster, successor, end) = (&self.nemesis.cluster, id.as_str(), self.end());
        let world = self.world(CLOUDS.map(ToOwned::to_owned).to_vec());
        let is_admitted = |state: &State| state.has_retired() && !state.awaits_successor(id) && !state.is_flagged(id);
        until(&end, "a node flags it, or has not admitted it", || async { self.all_nodes(&world, is_admitted) })
            .await?;
        until(&end, "a cloud lacks a body or a leaf", || async { self.nemesis.has_recovered(successor) }).await?;
        let event = submit(&world, &end, successor, "sealed-by-successor").await?;
        until(&end, "its event is not SEALED", || all_show(&world, &event, Seen::is_sealed)).await?;

        // While a peer is down, nothing advances without the successor's votes.
        let down = *CLOUDS.iter().find(|cloud| **cloud != successor).expect("there are three clouds");
        let world = self.world(CLOUDS.into_iter().filter(|cloud| *cloud != down).map(ToOwned::to_owned).collect());
        cluster.seats_of(down).iter().for_each(|seat| cluster.kill(seat));
        let end = end.anew();
        let advanced = async {
            let event = submit(&world, &end, successor, "final-by-successor").await?;
            until(&end, "its event is not FINAL", || all_show(&world, &event, Seen::is_final)).await?;
            let size = audit::take_snapshot(&world, &end, successor).await?;
            for at in &world.clouds {
                let entries =
                    retry(&end, "a snapshot is not reached", || audit::ids(&world, at, AUTO_TENANT, size)).await?;
                if !entries.contains(&event.id) {
                    return Err(format!("the audit log of {at} lacks {}", event.id));
                }
            }
            Ok(())
        };
        let advanced = advanced.await.map_err(|why: String| format!("while {down} is down: {why}"));
        self.nemesis.restart_all().await;
        advanced
    }

    async fn lie_again(&self, replaced: &str, (cloud, lie): &(String, Lie), loss: Option<Fault>) -> Result<(), String> {
        let Nemesis { cluster, monitor, recorder, .. } = self.nemesis;
        let world = self.world(CLOUDS.into_iter().filter(|other| other != cloud).map(ToOwned::to_owned).collect());
        let (time, leases) = ((self.sim_time / 4).max(LEAST_STORM), leases::workload());
        let (predecessor, liar) = (Liar::new(self.nemesis, replaced, "t"), Liar::new(self.nemesis, cloud, "u"));
        // A late write of the first part's candidates would reach a resource that these candidates do not share.
        sleep(leases::candidate::SLOWEST_WRITE).await;
        let storm = async {
            if let Some(loss) = loss {
                let (nemesis, until) = (self.nemesis.again(1, time), Instant::now() + time);
                tokio::join!(nemesis.run(), nemesis.lose_once(loss), predecessor.use_retired_keys(until));
            }
            cluster.trace.note(|| format!("{cloud} is the next to tell lies: {}", lie.name()));
            monitor.distrust(cloud);
            let (nemesis, until) = (self.nemesis.again(2, time), Instant::now() + time);
            tokio::join!(nemesis.run(), liar.run(*lie, until), predecessor.use_retired_keys(until));
            nemesis.restart_all().await;
            nemesis.synchronise_if_needed(Some(cloud));
            liar.note_detectable().await;
            world.end();
        };
        let ((), events, _) = tokio::join!(storm, submit_many(&world), join_all(leases.clone().act(&world)));
        cluster.trace.note(|| "everything is healed again".into());
        let end = self.end();
        for event in &events {
            until(&end, &format!("{} is not FINAL", event.id), || all_show(&world, event, Seen::is_final)).await?;
        }
        if recorder.count(|what| matches!(what, What::Lied { detectable: true, .. })) > 0 {
            let id = CloudId::new(cloud).expect("a cloud's name");
            let is_convicted = || async { self.all_nodes(&world, |state| state.is_flagged(&id)) };
            until(&end, &format!("{cloud} is not convicted"), is_convicted).await?;
        }
        leases.settle(&world, &end.anew()).await?;
        audit::take_snapshot(&world, &end.anew(), replaced).await.map(drop)
    }

    fn world(&self, clouds: Vec<String>) -> Arc<World> {
        let Nemesis { cluster, port, recorder, swarm, .. } = self.nemesis;
        Arc::new(World::new(port.clone(), recorder.clone(), swarm.mix, cluster.seed ^ OTHER_SEED, clouds))
    }

    fn end(&self) -> End<'_> {
        End { begun: Instant::now(), limit: SIM_LIMIT, judge: self.judge }
    }

    /// Whether this is true of the state of every node of the world's clouds.
    fn all_nodes(&self, world: &World, is: impl Fn(&State) -> bool) -> bool {
        let cluster = &self.nemesis.cluster;
        let mut nodes = cluster.seats_of_all(&world.clouds).into_iter().map(|seat| cluster.running(&seat));
        nodes.all(|node| node.is_some_and(|it| it.core.replica.read(|view| Ok(is(view.state))).unwrap_or(false)))
    }
}

fn event(id: &str) -> Event {
    Event { confirm: Confirm::Auto, id: id.to_owned(), payload: format!("{id} came after a replacement") }
}

async fn is_acknowledged(world: &World, at: &str, event: &Event) -> bool {
    matches!(world.port.submit(at, event).await, Answer::Acknowledged { .. })
}

async fn submit(world: &World, end: &End<'_>, at: &str, id: &str) -> Result<Event, String> {
    let event = event(id);
    until(end, &format!("{at} takes no event"), || is_acknowledged(world, at, &event)).await?;
    Ok(event)
}

/// Submits events until the world is over, and returns those that were acknowledged.
async fn submit_many(world: &World) -> Vec<Event> {
    let (mut random, mut acknowledged, mut number) = (world.random("succession", 0), Vec::new(), 0);
    while !world.is_over() {
        pause(&mut random, PAUSE).await;
        let (event, at) = (event(&format!("c-later-{number}")), random.choose(&world.clouds));
        number += 1;
        if is_acknowledged(world, at, &event).await {
            acknowledged.push(event);
        }
    }
    acknowledged
}

async fn all_show(world: &World, event: &Event, is: fn(&Seen) -> bool) -> bool {
    let seen = join_all(world.clouds.iter().map(|at| world.port.look(at, event))).await;
    seen.iter().all(|seen| seen.as_ref().is_some_and(is))
}
