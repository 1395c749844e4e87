//! One cloud of a new cluster falls sick, and nothing else goes wrong. Only then is anything promised about time: beside other faults,
//! a liar or wrong clocks, the two other clouds may be no quorum. Clients note what they complete through those two, and the
//! verdicts of all three. `checker/sickness.rs` judges the notes.

use super::cluster::{CLOUDS, Cluster, NODES_PER_CLOUD};
use super::entropy;
use super::monitor::Monitor;
use super::nemesis::Nemesis;
use super::overload::payload;
use super::port::SimPort;
use super::run::form;
use super::swarm::{Fault, Swarm};
use super::trace::Trace;
use crate::checker::sickness::{NAME, Note, PAUSE_LIMIT_MS, VERDICT_LIMIT_MS, Work};
use crate::history::run::SIM_LIMIT;
use crate::history::{Record, Recorder, Seen, What};
use crate::port::{Answer, Event};
use crate::workload::queues::{ACKNOWLEDGE, JOBS, ask, declare, post};
use crate::world::{POLL, World};
use futures::future::join_all;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::dashboard::{Dashboard, SystemHealth, SystemStatus};
use tercet_api::queues::Messages;
use tercet_core::mirrors::PeerLimits;
use tercet_core::tenants::Confirm;
use tokio::time::{Instant, sleep, timeout};

/// How long the fault outlasts the invariants' limits. A verdict or a service that flaps shows in this time.
const BEYOND_LIMITS: Duration = Duration::from_secs(20);
/// Between two rounds of a client.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest rest before the fault. An idle cluster sends least.
const MAX_REST: Duration = Duration::from_secs(5);

/// Runs a seed on a thread of its own. Only the invariants of a sick cloud and of the monitor can judge this history.
pub fn run(seed: u64, fault: Fault) -> Vec<Record> {
    entropy::simulated(seed, move || async move {
        let (recorder, clouds) = (Arc::new(Recorder::default()), CLOUDS.map(ToOwned::to_owned).to_vec());
        let version = env!("CARGO_PKG_VERSION").into();
        recorder.write(What::Run { layer: "sim".into(), seed, clouds, nodes: Vec::new(), liars: Vec::new(), version });
        let mut history = recorder.finish();
        history.extend(try_alone(seed, fault, NODES_PER_CLOUD, &Trace::new(None, false), &recorder).await);
        history
    })
}

/// Returns the notes and the violations. The other records are about a cluster that the history does not know.
pub(super) async fn try_alone(
    seed: u64,
    fault: Fault,
    nodes_per_cloud: usize,
    trace: &Trace,
    recorder: &Arc<Recorder>,
) -> Vec<Record> {
    trace.note(|| format!("a new cluster tries {} alone", fault.name()));
    let swarm = Arc::new(Swarm::draw(seed, None));
    let cluster = Cluster::sized(seed, swarm.timers, trace.clone(), nodes_per_cloud, PeerLimits::default());
    let (port, monitor) = (SimPort::new(cluster.clone()), Monitor::start(cluster.clone(), recorder.clone(), &[]));
    let world = World::new(port.clone(), recorder.clone(), swarm.mix, seed, CLOUDS.map(ToOwned::to_owned).to_vec());
    let nemesis = Nemesis::new(cluster.clone(), port, monitor.clone(), recorder.clone(), swarm, Instant::now());
    if let Err(why) = fall_sick(&nemesis, &world, fault).await {
        monitor.violated("a cluster is healthy before and after a sickness", format!("{}: {why}", fault.name()));
    }
    monitor.compare_replicas();
    monitor.dump_if_failed().await;
    cluster.seats().iter().for_each(|seat| cluster.kill(seat));
    let is_kept = |record: &Record| matches!(record.what, What::Noted { .. } | What::Violated { .. } | What::Dumped(_));
    recorder.finish().into_iter().filter(is_kept).collect()
}

async fn fall_sick(nemesis: &Nemesis, world: &World, fault: Fault) -> Result<(), String> {
    let mut random = world.random(NAME, 0);
    let place = random.below(CLOUDS.len());
    let (sick, well) = (CLOUDS[place], [1, 2].map(|next| CLOUDS[(place + next) % CLOUDS.len()]));
    form(&nemesis.cluster, &nemesis.port).await?;
    let declaring = async {
        // The first queue lives at the cloud of this number.
        while !declare(world, sick, place).await {
            sleep(POLL).await;
        }
    };
    timeout(SIM_LIMIT, declaring).await.map_err(|_| "no queue comes into force")?;
    until_healthy(world, well, "before").await?;
    sleep(random.between(Duration::ZERO, MAX_REST)).await;

    // A cloud goes on without one of its nodes.
    let owed = [Work::Final, Work::Delivered].into_iter().chain(fault.needs_replicas().then_some(Work::Sealed));
    world.note(NAME, &Note::Began { fault: fault.name().to_owned(), owed: owed.collect() });
    let working = join_all([Work::Final, Work::Sealed, Work::Delivered].map(|work| keep_working(world, well, work)));
    let watching = join_all(CLOUDS.map(|at| watch(nemesis, world, at)));
    let time = Duration::from_millis(VERDICT_LIMIT_MS.max(PAUSE_LIMIT_MS)) + BEYOND_LIMITS;
    let (took_effect, _) = tokio::join!(
        nemesis.sicken(fault, sick, time, &mut random),
        timeout(time, futures::future::join(working, watching))
    );
    world.note(NAME, &Note::Ended);
    if !took_effect {
        return Err("the fault met nothing".into());
    }
    until_healthy(world, well, "after").await
}

/// Waits until an event is SEALED and every cloud's verdict is healthy.
async fn until_healthy(world: &World, well: [&str; 2], when: &str) -> Result<(), String> {
    let deadline = Instant::now() + SIM_LIMIT;
    let sealed = timeout(SIM_LIMIT, reach(world, well, when, "small".into(), Seen::is_sealed)).await;
    sealed.map_err(|_| format!("no event is SEALED {when} it"))?;
    for at in CLOUDS {
        loop {
            match verdict(world, at).await {
                Some(health) if health.status == SystemStatus::Healthy => break,
                health if Instant::now() > deadline => return Err(format!("{when} it, {at} says {health:?}")),
                _ => sleep(POLL).await,
            }
        }
    }
    Ok(())
}

/// The answer of a random node of the cloud.
async fn verdict(world: &World, at: &str) -> Option<SystemHealth> {
    ask::<Dashboard>(world, at, Call::get(&["v1", "dashboard"])).await.map(|it| it.system_health)
}

async fn watch(nemesis: &Nemesis, world: &World, at: &str) {
    let mut last = None;
    loop {
        sleep(PAUSE).await;
        let Some(health) = verdict(world, at).await else { continue };
        world.note(NAME, &Note::Verdict { at: at.to_owned(), is_healthy: health.status == SystemStatus::Healthy });
        if last.as_ref() != Some(&health) {
            nemesis.cluster.trace.note(|| format!("{at} says {health}"));
        }
        last = Some(health);
    }
}

/// Each round begins at the cloud where the last one ended. No payload fits into one packet.
async fn keep_working(world: &World, mut well: [&str; 2], work: Work) {
    let mut random = world.random(NAME, 1 + work as u64);
    for round in 0..=u64::MAX {
        let (id, payload) = (format!("{}-{round}", work as u64), payload(&mut random));
        let is_done = match work {
            Work::Final => reach(world, well, &id, payload, Seen::is_final).await,
            Work::Sealed => reach(world, well, &id, payload, Seen::is_sealed).await,
            Work::Delivered => deliver(world, well, &id, payload).await,
        };
        if is_done {
            world.note(NAME, &Note::Done(work));
        }
        well.reverse();
        sleep(PAUSE).await;
    }
}

/// Submits an event at one cloud, and returns true once the other shows it at this level.
pub(super) async fn reach(
    world: &World,
    [from, to]: [&str; 2],
    id: &str,
    payload: String,
    is: fn(&Seen) -> bool,
) -> bool {
    let event = Event { confirm: Confirm::Auto, id: format!("c-{id}"), payload };
    while !matches!(world.port.submit(from, &event).await, Answer::Acknowledged { .. }) {
        sleep(POLL).await;
    }
    while !world.port.look(to, &event).await.as_ref().is_some_and(is) {
        sleep(POLL).await;
    }
    true
}

/// Publishes a message at one cloud, and returns whether the other delivers it.
async fn deliver(world: &World, [from, to]: [&str; 2], id: &str, payload: String) -> bool {
    let publish = post(JOBS, "messages", &json!([{ "id": id, "payload": payload }]));
    if ask::<Value>(world, from, publish).await.is_none() {
        return false;
    }
    let receive = post(JOBS, "messages:receive", &json!({ "max": 256, "waitMs": 500 }));
    let Some(Messages { messages }) = ask(world, to, receive).await else { return false };
    let receipts = Vec::from_iter(messages.iter().map(|it| &it.receipt));
    ask::<Value>(world, to, post(JOBS, ACKNOWLEDGE, &json!({ "receipts": receipts }))).await;
    messages.iter().any(|it| it.id == id)
}
