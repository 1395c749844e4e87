//! A seeded overload scenario without other faults: many closed-loop clients, disks with limited bandwidth, and a
//! holder for each lease.

use super::cluster::{CLOUDS, Cluster};
use super::entropy;
use super::lane::Seat;
use super::port::SimPort;
use super::run::form;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::history::Recorder;
use crate::port::{Answer, Event, Port};
use crate::random::Random;
use crate::workload::leases::candidate::{Stand, keep};
use crate::world::World;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::tenants::Confirm;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// What the disks take, and how many clients want more than that.
const DISK_BYTES_PER_S: u64 = 1_000_000;
const CLIENTS: u64 = 400;
const PAYLOAD_BYTES: usize = 16_000;
const LOAD: Duration = Duration::from_secs(15);
/// How often a client asks again, and how often it is looked whether all is FINAL.
const PAUSE: Duration = Duration::from_millis(100);
/// By then the run is given up.
const LIMIT: Duration = Duration::from_secs(300);

/// What an overload brought.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// Submissions that were acknowledged, and those that were not.
    pub taken: usize,
    pub refused: usize,
    /// How long after the load every acknowledged event was FINAL at every cloud, if it ever was.
    pub settled_after: Option<Duration>,
    pub leases_lost: usize,
    /// Elections beside the first of each cloud.
    pub elections: u64,
}

/// Runs a seed on a thread of its own.
pub fn run(seed: u64) -> Told {
    entropy::simulated(seed, move || overload(seed))
}

async fn overload(seed: u64) -> Told {
    let swarm = Swarm::draw(seed, None);
    let cluster = Cluster::new(seed, swarm.timers, Trace::new(None, false));
    cluster.narrow(DISK_BYTES_PER_S);
    let port = SimPort::new(cluster.clone());
    form(&cluster, &port).await.expect("nothing keeps the cluster from forming");
    let clouds = CLOUDS.map(ToOwned::to_owned).to_vec();
    let world = Arc::new(World::new(port.clone(), Arc::new(Recorder::default()), swarm.mix, seed, clouds));
    let mut holders = JoinSet::new();
    for stand in Stand::all(&world) {
        holders.spawn(keep(world.clone(), stand));
    }
    let terms = terms(&cluster);
    let end = Instant::now() + LOAD;
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let seats = cluster.seats_of(CLOUDS[client as usize % CLOUDS.len()]);
        clients.spawn(submit(port.clone(), seats, seed, client, end));
    }
    let (mut taken, mut refused) = (BTreeSet::new(), 0);
    while let Some(client) = clients.join_next().await {
        let (events, failed) = client.expect("no client panics");
        taken.extend(events);
        refused += failed;
    }
    let settled_after = timeout(LIMIT, all_final(&port, &taken)).await.is_ok().then(|| end.elapsed());
    let elections = self::terms(&cluster) - terms;
    world.end();
    let mut leases_lost = 0;
    while let Some(lost) = holders.join_next().await {
        leases_lost += lost.expect("no candidate panics");
    }
    cluster.seats().iter().for_each(|seat| cluster.kill(seat));
    Told { taken: taken.len(), refused, settled_after, leases_lost, elections }
}

/// One client until the end: what was acknowledged, and how often it was refused.
async fn submit(port: Arc<SimPort>, seats: Vec<Seat>, seed: u64, client: u64, end: Instant) -> (Vec<String>, usize) {
    let mut random = Random::new(seed, 1_000 + client);
    let (mut taken, mut refused) = (Vec::new(), 0);
    for number in 0.. {
        let id = format!("c{client}-{number}");
        let event = Event { confirm: Confirm::Auto, payload: payload(&mut random), id };
        // It is one event until it is taken.
        while Instant::now() < end {
            if let Answer::Acknowledged { .. } = port.submit_at(&seats, &event).await {
                taken.push(event.id.clone());
                break;
            }
            refused += 1;
            sleep(random.between(PAUSE / 2, PAUSE * 3 / 2)).await;
        }
        if Instant::now() >= end {
            break;
        }
    }
    (taken, refused)
}

/// Digits that no log makes much shorter.
pub(super) fn payload(random: &mut Random) -> String {
    let digits = (0..PAYLOAD_BYTES / 64).flat_map(|_| random.seed());
    digits.map(|byte| format!("{byte:02x}")).collect()
}

async fn all_final(port: &SimPort, taken: &BTreeSet<String>) {
    for cloud in CLOUDS {
        loop {
            let listed = port.list(cloud, Confirm::Auto).await.unwrap_or_default();
            let finals = listed.iter().filter(|(id, seen)| seen.is_final() && taken.contains(id));
            if finals.count() == taken.len() {
                break;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Of all clouds together.
fn terms(cluster: &Cluster) -> u64 {
    let term = |cloud: &&str| {
        let running = cluster.seats_of(cloud).into_iter().filter_map(|seat| cluster.running(&seat));
        running.map(|running| running.core.replica.leadership().borrow().term).max().unwrap_or(0)
    };
    CLOUDS.iter().map(term).sum()
}
