//! The runs in which no cloud lies.

use super::clients::until;
use super::{LIMIT, Run};
use crate::history::Seen;
use crate::port::Event;
use crate::random::Random;
use crate::sim::cluster::CLOUDS;
use crate::sim::sickness::reach;
use crate::sim::swarm::Fault;
use futures::future::join_all;
use serde_json::json;
use std::time::Duration;
use tercet_core::tenants::Confirm;
use tokio::time::{sleep, timeout};

const PARTITION: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));
const LONG_PARTITION: Duration = Duration::from_secs(120);
/// Less than the time between two windows of chunks.
const LOOK: Duration = Duration::from_millis(5);

impl Run {
    /// Random partitions, in which each cloud takes a change. It returns while one cloud catches up with the third, and the other
    /// cannot reach it.
    pub(super) async fn die_in_mid_stream(&self, random: &mut Random) {
        let pairs = [[self.third, self.healthy[0]], [self.third, self.healthy[1]], self.healthy];
        for [one, other] in pairs {
            sleep(random.between(Duration::ZERO, PARTITION.0)).await;
            self.partition(one, other, true);
        }
        join_all(CLOUDS.map(async |at| self.try_put(at, "account", at, &json!({})).await)).await;
        self.submit(self.third, "alone", 8 * self.limits.chunk_leaves.min(24)).await;
        sleep(random.between(PARTITION.0, PARTITION.1)).await;
        // Frames that waited in a connection would arrive all at once.
        let reader = *random.choose(&self.healthy);
        for (one, other) in self.cluster.network.connected() {
            self.cluster.network.reset(&one, &other);
        }
        self.partition(self.third, reader, false);
        let before = self.mirror(reader);
        let catching_up = async {
            while self.mirror(reader) == before {
                sleep(LOOK).await;
            }
        };
        self.within("a cloud catches up after a partition", catching_up).await;
        self.partition(self.healthy[0], self.healthy[1], false);
    }

    /// A correct cloud is busy, renewed or back from a long partition, with more leaves than the budget for unbacked ones.
    pub(super) async fn strain_budgets(&self) -> Option<()> {
        let budget = self.limits.unbacked_leaves as usize;
        match self.cluster.seed / 10 % 3 {
            0 => {
                for burst in 0..4 {
                    self.submit(self.third, &format!("busy-{burst}"), budget / 2).await;
                }
            }
            1 => {
                join_all(CLOUDS.map(|at| self.submit(at, at, budget / 2))).await;
                let epochs = self.cluster.directory().openings.len();
                let _ = timeout(LIMIT * 2, self.nemesis.again(1, LIMIT).lose_once(Fault::LostCloud)).await;
                let is_renewed = async || self.cluster.directory().openings.len() > epochs;
                self.within("a cloud is renewed", until(is_renewed)).await?;
            }
            _ => {
                self.healthy.iter().for_each(|cloud| self.partition(self.third, cloud, true));
                join_all(CLOUDS.map(|at| self.submit(at, at, budget * 3 / 4))).await;
                sleep(LONG_PARTITION).await;
                self.healthy.iter().for_each(|cloud| self.partition(self.third, cloud, false));
            }
        }
        let sealing = async {
            for at in CLOUDS {
                reach(&self.world, [at, self.third], &format!("{at}-last"), "small".into(), Seen::is_sealed).await;
                let is_sealed = |events: Vec<(String, Seen)>| events.iter().all(|(_, seen)| seen.is_sealed());
                until(async || self.world.port.list(at, Confirm::Auto).await.is_ok_and(is_sealed)).await;
            }
        };
        self.within("no budget stops a correct cloud", sealing).await?;
        self.nemesis.monitor.check_quiet(true).await;
        Some(())
    }

    /// Submits so many events at once.
    pub(super) async fn submit(&self, at: &str, name: &str, count: usize) {
        let event = |number| Event { confirm: Confirm::Auto, id: format!("c-{name}-{number}"), payload: name.into() };
        join_all((0..count).map(async |number| self.world.port.submit(at, &event(number)).await)).await;
    }

    /// Cuts or heals all links between two clouds.
    pub(super) fn partition(&self, one: &str, other: &str, is_cut: bool) {
        let network = &self.cluster.network;
        for (from, to) in [(one, other), (other, one)] {
            for from in self.cluster.seats_of(from) {
                for to in self.cluster.seats_of(to) {
                    if is_cut { network.cut(&from, &to) } else { network.heal(&from, &to) }
                }
            }
        }
    }
}
