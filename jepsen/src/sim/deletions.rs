//! A seeded scenario in which rows are deleted during a Raft snapshot. A follower falls behind the purged log and fetches a snapshot
//! over a slow link, while a consumer acknowledges messages and an event is erased. Afterwards all replicas must hold identical rows,
//! and no disk the erased payload.
//!
//! The ordinary seeds compare replicas too, but their snapshots take a single piece, so nothing changes while one is read.

use super::cluster::{CLOUDS, Cluster};
use super::entropy;
use super::lane::Seat;
use super::monitor::Monitor;
use super::network::Condition;
use super::port::SimPort;
use super::run::form;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::history::{Recorder, What};
use crate::workload::erasure;
use crate::workload::queues::{ACKNOWLEDGE, JOBS, ask, declare, post};
use crate::world::World;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet_api::queues::Messages;
use tercetd::raft::Retention;
use tokio::time::{sleep, timeout};

/// The home of the queue.
const CLOUD: &str = CLOUDS[0];
const BATCHES: usize = 40;
const BATCH_MESSAGES: usize = 40;
/// With these, the snapshot takes several seconds, and so several flushes.
const PIECE_BYTES: usize = 4 << 10;
const LINK: Condition =
    Condition { delay: Duration::from_millis(50), jitter: Duration::ZERO, lost: 0, max_bytes: None };
const PAUSE: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(120);

/// The result of one seed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// Rows that the snapshot first sent and later deleted. Without any, the seed has checked nothing.
    pub deleted_in_snapshot: u64,
    /// Broken invariants, each with its reason.
    pub violations: Vec<String>,
}

/// Runs a seed on a thread of its own.
pub fn run(seed: u64) -> Outcome {
    entropy::simulated(seed, move || simulate(seed))
}

async fn simulate(seed: u64) -> Outcome {
    let mut swarm = Swarm::draw(seed, None);
    let member_idle = Duration::from_secs(1);
    swarm.timers.retention = Retention { snapshot_entries: 10, kept_entries: 2, member_idle, ..Retention::default() };
    let cluster = Cluster::new(seed, swarm.timers, Trace::new(None, false));
    let (port, recorder) = (SimPort::new(cluster.clone()), Arc::new(Recorder::default()));
    let monitor = Monitor::start(cluster.clone(), recorder.clone(), &[]);
    form(&cluster, &port).await.expect("nothing keeps the cluster from forming");
    let world = World::new(port.clone(), recorder.clone(), swarm.mix, seed, CLOUDS.map(ToOwned::to_owned).to_vec());
    if timeout(LIMIT, delete_during_snapshot(&cluster, &port, &world)).await.is_err() {
        monitor.violated("a follower catches up", format!("not within {} s", LIMIT.as_secs()));
    }
    monitor.compare_replicas();
    for seat in holders(&cluster) {
        monitor.violated("an erased payload is on no disk", format!("{seat} has it"));
    }
    let disks = cluster.seats_of(CLOUD).into_iter().map(|seat| cluster.with(&seat, |place| place.disk.clone()));
    let deleted_in_snapshot = disks.map(|disk| disk.deleted_in_snapshots()).sum();
    cluster.seats().iter().for_each(|seat| cluster.kill(seat));
    let violations = recorder.finish().into_iter().filter_map(|record| match record.what {
        What::Violated { invariant, why } => Some(format!("{invariant}: {why}")),
        _ => None,
    });
    Outcome { deleted_in_snapshot, violations: violations.collect() }
}

/// The nodes of the cloud whose disks have the payload of the event that is erased.
fn holders(cluster: &Cluster) -> Vec<Seat> {
    let holds = |seat: &Seat| cluster.with(seat, |place| place.disk.contains(erasure::payload(0).as_bytes()));
    cluster.seats_of(CLOUD).into_iter().filter(holds).collect()
}

/// Returns when all replicas of the cloud have applied the same entries.
async fn delete_during_snapshot(cluster: &Cluster, port: &SimPort, world: &World) {
    while !declare(world, CLOUD, 0).await {
        sleep(PAUSE).await;
    }
    while !erasure::declare(world, CLOUD, false).await || erasure::submit(world, CLOUD, 0).await.is_err() {
        sleep(PAUSE).await;
    }
    let seats = cluster.seats_of(CLOUD);
    while holders(cluster) != seats {
        sleep(PAUSE).await;
    }
    let leader = cluster.leader(&seats).expect("it has just answered");
    let follower = seats.iter().find(|seat| **seat != leader).expect("a cloud has three nodes");
    cluster.kill(follower);
    // A request to the follower would wait until it has caught up, and the consumer must not.
    port.keep_out(std::slice::from_ref(follower));
    for batch in 0..BATCHES {
        let message = |n| json!({ "id": format!("{batch}-{n}"), "payload": "x".repeat(100) });
        let messages = Vec::from_iter((0..BATCH_MESSAGES).map(message));
        while ask::<Value>(world, CLOUD, post(JOBS, "messages", &messages)).await.is_none() {
            sleep(PAUSE).await;
        }
        sleep(PAUSE).await;
    }
    cluster.with(&leader, |place| place.disk.set_piece_bytes(PIECE_BYTES));
    for way in [(leader.clone(), follower.clone()), (follower.clone(), leader.clone())] {
        cluster.network.slow(0, &way, LINK);
    }
    let applied = |seat: &Seat| cluster.running(seat).map(|running| *running.core.replica.applied().borrow());
    let missed = applied(&leader);
    cluster.start(follower).await.expect("its disk is sound");
    let mut is_ordered = false;
    while applied(follower) < missed || !is_ordered {
        if !is_ordered && let Some(status) = erasure::status(world, CLOUD, 0).await {
            is_ordered = erasure::order(world, CLOUD, &status).await;
        }
        let received = ask(world, CLOUD, post(JOBS, "messages:receive", &json!({ "max": 10 }))).await;
        if let Some(Messages { messages }) = received {
            let receipts = Vec::from_iter(messages.iter().map(|it| &it.receipt));
            ask::<Value>(world, CLOUD, post(JOBS, ACKNOWLEDGE, &json!({ "receipts": receipts }))).await;
        }
        sleep(PAUSE).await;
    }
    while !erasure::is_gone(world, CLOUD, 0).await || seats.iter().any(|seat| applied(seat) != applied(&leader)) {
        sleep(PAUSE).await;
    }
}
