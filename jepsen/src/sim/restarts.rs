//! Seeded runs in which clouds stop and start in any order, and gcp sometimes starts from an old copy of its disk. No
//! link is cut, so no id may become FINAL with two contents, and no cloud may be convicted.

use super::cluster::{CLOUDS, Cluster};
use super::disk::Backup;
use super::entropy;
use super::port::SimPort;
use super::run::form;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::port::{Event, Port};
use crate::random::Random;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::mirrors::PeerLimits;
use tercet_core::tenants::Confirm;
use tokio::time::{sleep, timeout};

const STEPS: usize = 24;
/// Few ids, so that one is often submitted again with another payload.
const IDS: usize = 3;
/// It outlasts the waits of a start. A cloud that is killed with messages in flight would be like one that is cut off.
const SETTLE: Duration = Duration::from_secs(8);
const COPIED: &str = "gcp";

struct Scenario<'a> {
    cluster: &'a Cluster,
    port: &'a SimPort,
    random: Random,
    /// The copy of gcp's disk.
    copy: Backup,
    /// The content with which each id has been FINAL at any cloud.
    contents: BTreeMap<usize, Option<Hash>>,
}

/// Runs a seed on a thread of its own, and returns how many ids became FINAL. The error says what went wrong.
pub fn run(seed: u64) -> Result<usize> {
    entropy::simulated(seed, move || async move {
        let timers = Swarm::draw(seed, None).timers;
        let cluster = Cluster::sized(seed, timers, Trace::new(None, false), 1, PeerLimits::default());
        let port = SimPort::new(cluster.clone());
        form(&cluster, &port).await.expect("nothing keeps the cluster from forming");
        sleep(SETTLE).await;

        let copy = cluster.with(&cluster.seats_of(COPIED)[0], |place| place.disk.backup());
        let random = Random::new(seed, 31);
        let ended = Scenario { cluster: &cluster, port: &port, random, copy, contents: BTreeMap::new() }.play().await;

        cluster.seats().iter().for_each(|seat| cluster.kill(seat));
        ended
    })
}

impl Scenario<'_> {
    async fn play(mut self) -> Result<usize> {
        for step in 0..STEPS {
            let down = *self.random.choose(&CLOUDS);
            let is_put_back = self.random.below(3) == 0;
            self.run_all_but(down, is_put_back).await;
            sleep(SETTLE).await;

            let event = event(self.random.below(IDS), step);
            let at = *self.random.choose(&CLOUDS);
            let _ = timeout(SETTLE, self.port.submit(at, &event)).await;
            sleep(SETTLE).await;
            self.check()?;
        }
        Ok(self.contents.len())
    }

    /// Stops one cloud and starts the others. The stop comes first, so that a starting cloud cannot hear the stopped one.
    async fn run_all_but(&self, down: &str, is_put_back: bool) {
        self.cluster.kill(&self.cluster.seats_of(down)[0]);
        if is_put_back {
            let seat = &self.cluster.seats_of(COPIED)[0];
            self.cluster.kill(seat);
            self.cluster.with(seat, |place| place.disk.restore(&self.copy));
        }

        for seat in CLOUDS.iter().filter(|cloud| **cloud != down).flat_map(|cloud| self.cluster.seats_of(cloud)) {
            if self.cluster.running(&seat).is_none() {
                self.cluster.start(&seat).await.expect("its disk is sound");
            }
        }
    }

    fn check(&mut self) -> Result<()> {
        let copied = CloudId::new(COPIED)?;
        for (seat, running) in self.cluster.all_running() {
            let replica = &running.core.replica;
            ensure!(!replica.read(|view| Ok(view.state.is_flagged(&copied)))?, "{seat} has convicted {copied}");

            for id in 0..IDS {
                let (tenant, key) = (event(id, 0).tenant(), event(id, 0).draft().key);
                let found = replica.read(|view| view.state.event(view.records, &tenant, &key))?;
                if let Some(found) = found.filter(|it| it.record.level >= Level::Final) {
                    let first = *self.contents.entry(id).or_insert(found.record.settled);
                    ensure!(first == found.record.settled, "event {id} is FINAL with a second content at {seat}");
                }
            }
        }
        Ok(())
    }
}

fn event(id: usize, payload: usize) -> Event {
    Event { confirm: Confirm::Auto, id: format!("c-{id}"), payload: payload.to_string() }
}
