//! One seeded run: the cluster forms, suffers faults and lies under load, heals, and must settle.

use super::cluster::{CLOUDS, Cluster};
use super::disk::Commits;
use super::entropy;
use super::issued::Issued;
use super::liar::Liar;
use super::monitor::Monitor;
use super::nemesis::Nemesis;
use super::peers;
use super::port::SimPort;
use super::sickness;
use super::succession::Succession;
use super::swarm::{Fault, Lie, Replacing, Swarm};
use super::trace::Trace;
use super::views::Checks;
use crate::checker;
use crate::history::run::SIM_LIMIT;
use crate::history::{Record, Recorder, What};
use crate::judge::{Judge, Library};
use crate::lock;
use crate::settle;
use crate::workload;
use crate::world::{Workload, World};
use std::io::Write;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::mirrors::PeerLimits;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How long the cluster may take to form.
const FORMING: Duration = Duration::from_secs(60);
/// The most certificates that the separate program verifies after one run, and the most proofs.
const MOST_SEPARATELY: usize = 6;
const LOOK: Duration = Duration::from_millis(50);
/// The part of a run in which faults begin; the rest is for healing.
const STORMY: (u32, u32) = (9, 10);

/// The invariant that a panic breaks.
pub(super) const NO_PANIC: &str = "no task panics";

/// Changes the cluster before it runs.
pub type Prepare = Box<dyn FnOnce(&Cluster) + Send>;

pub struct Options {
    pub seed: u64,
    /// Simulated, from start to the last fault.
    pub sim_time: Duration,
    /// Where a readable trace goes, and whether with every message.
    pub trace: Option<Box<dyn Write + Send>>,
    pub frames: bool,
    /// The lie that is told in any case; else the seed decides whether there is one, and which.
    pub liar: Option<Lie>,
    /// What is done to the cluster before its nodes start.
    pub prepare: Option<Prepare>,
}

/// What a run brought.
#[derive(Debug)]
pub struct Report {
    pub seed: u64,
    pub history: Vec<Record>,
    /// Of everything that happened: the same seed gives the same.
    pub digest: u64,
    pub simulated: Duration,
    pub real: Duration,
    pub frames: u64,
    /// Events of which two contents became FINAL, under a liar.
    pub conflicts: usize,
    /// How often the invariants of states were evaluated.
    pub checks: Checks,
    /// Of all disks together.
    pub commits: Commits,
    pub swarm: Swarm,
}

/// Runs a seed on a thread of its own. A panic of the harness itself is passed on.
pub fn run(options: Options) -> Report {
    run_with(options, &[])
}

/// Like [`run`]. If any faults are given, they strike in turn, in place of those that the seed draws.
pub fn run_with(options: Options, faults: &[Fault]) -> Report {
    let seed = options.seed;
    if options.liar == Some(Lie::Mutate) {
        return entropy::simulated_on(peers::STACK_BYTES, seed, move || peers::simulate(options));
    }
    entropy::simulated(seed, move || simulate(options, faults))
}

async fn simulate(options: Options, faults: &[Fault]) -> Report {
    let (real, begun) = (std::time::Instant::now(), Instant::now());
    let mut swarm = Swarm::of_campaign(options.seed, options.liar);
    if !faults.is_empty() {
        swarm.inject_in_turn(faults, options.sim_time * STORMY.0 / STORMY.1);
    }
    let swarm = Arc::new(swarm);
    let trace = Trace::new(options.trace, options.frames);
    let recorder = Arc::new(Recorder::default());
    let cluster =
        Cluster::sized(options.seed, swarm.timers, trace.clone(), swarm.nodes_per_cloud, PeerLimits::default());
    if let Some(prepare) = options.prepare {
        prepare(&cluster);
    }
    let liars: Vec<String> = swarm.liar.iter().map(|(cloud, _)| cloud.clone()).collect();
    let monitor = Monitor::start(cluster.clone(), recorder.clone(), &liars);
    let port = SimPort::new(cluster.clone());
    recorder.write(What::Run {
        layer: "sim".into(),
        seed: options.seed,
        clouds: CLOUDS.map(ToOwned::to_owned).to_vec(),
        nodes: cluster.seats(),
        liars: liars.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
    });
    trace.note(|| format!("seed {}: {swarm:?}", options.seed));
    if let Err(why) = form(&cluster, &port).await {
        monitor.violated("the cluster forms", why);
    }
    let honest = CLOUDS.iter().filter(|cloud| !liars.iter().any(|liar| liar == *cloud));
    let honest: Vec<String> = honest.map(|cloud| (*cloud).to_owned()).collect();
    let world = Arc::new(World::new(port.clone(), recorder.clone(), swarm.mix, options.seed, honest.clone()));
    let workloads = workload::all();
    let until = begun + options.sim_time * STORMY.0 / STORMY.1;
    let nemesis = Nemesis::new(cluster.clone(), port.clone(), monitor.clone(), recorder.clone(), swarm.clone(), until);
    let issued = swarm.replacing.is_some().then(|| Issued::collect(options.seed, &port, &monitor));
    storm(&nemesis, &world, &workloads, until).await;
    trace.note(|| "everything is healed".into());
    let folder = std::env::temp_dir().join(format!("jepsen-{}-{}", std::process::id(), options.seed));
    let judge = Judge { product: Box::new(Library), folder, keep: false, most: MOST_SEPARATELY };
    settle::settle(&world, &workloads, SIM_LIMIT, &judge).await;
    monitor.finish().await;
    monitor.compare_replicas();
    let mut history = recorder.finish();
    // Only now can the history be checked, and the next parts would change the state that explains a failure.
    if let Some(cause) = checker::first_cause(&history, &checker::check(&history)) {
        recorder.fail(cause.why);
    }
    monitor.dump_if_failed().await;
    history.extend(recorder.finish());
    if let Some(issued) = issued {
        history.extend(Succession { nemesis: &nemesis, judge: &judge, sim_time: options.sim_time }.run(issued).await);
    }
    if let Some(fault) = swarm.sickness {
        monitor.stop();
        cluster.seats().iter().for_each(|seat| cluster.kill(seat));
        history.extend(sickness::try_alone(options.seed, fault, swarm.nodes_per_cloud, &trace, &recorder).await);
    }
    for panic in take_panics() {
        monitor.violated(NO_PANIC, panic);
    }
    history.extend(recorder.finish());
    trace.note(|| format!("{} records", history.len()));
    let frames = cluster.network.counts().0;
    let of_disks = cluster.seats().into_iter().map(|seat| cluster.with(&seat, |place| place.disk.commits()));
    let commits = of_disks
        .fold(Commits::default(), |sum, one| Commits { begun: sum.begun + one.begun, redone: sum.redone + one.redone });
    let (conflicts, checks) = (monitor.conflicts(), monitor.checks());
    cluster.seats().iter().for_each(|seat| cluster.kill(seat));
    let (simulated, real) = (begun.elapsed(), real.elapsed());
    trace.flush();
    let digest = digest(&trace, &history);
    let swarm = Swarm::clone(&swarm);
    Report { seed: options.seed, history, digest, simulated, real, frames, conflicts, checks, commits, swarm }
}

pub(super) fn digest(trace: &Trace, history: &[Record]) -> u64 {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    trace.digest().hash(&mut hasher);
    for record in history {
        serde_json::to_string(record).expect("a record has string keys").hash(&mut hasher);
    }
    hasher.finish()
}

/// Starts all nodes, waits until every cloud takes part, and makes the tenants.
pub(super) async fn form(cluster: &Cluster, port: &SimPort) -> Result<(), String> {
    for seat in cluster.seats() {
        cluster.start(&seat).await?;
    }
    let open = |cloud: &&str| {
        let leader = cluster.leader(&cluster.seats_of(cloud)).and_then(|leader| cluster.running(&leader));
        let sizes = leader.map(|leader| {
            leader.core.replica.read(|view| {
                let clouds: Vec<_> = view.state.genesis().clouds().cloned().collect();
                Ok(clouds.iter().all(|of| view.state.head(of).is_some_and(|head| head.size > 0)))
            })
        });
        sizes.is_some_and(|open| open.unwrap_or(false))
    };
    let forming = async {
        while !CLOUDS.iter().all(&open) {
            tokio::time::sleep(LOOK).await;
        }
        for cloud in CLOUDS {
            while let Err(why) = port.put_tenants(cloud).await {
                cluster.trace.note(|| format!("tenants at {cloud}: {why}"));
                tokio::time::sleep(LOOK).await;
            }
        }
    };
    tokio::time::timeout(FORMING, forming).await.map_err(|_| format!("not within {} s", FORMING.as_secs()))
}

/// Load, faults and lies until then; afterwards every fault is ended and every node runs.
async fn storm(nemesis: &Nemesis, world: &Arc<World>, workloads: &[Arc<dyn Workload>], until: Instant) {
    let mut actors = JoinSet::new();
    for actor in workload::actors(workloads, world) {
        actors.spawn(actor);
    }
    let liar = nemesis.swarm.liar.as_ref().map(|(cloud, lie)| (Liar::new(nemesis, cloud, "t"), *lie));
    let lying = async {
        if let Some((liar, lie)) = &liar {
            futures::future::join(liar.vote_without_confirmer(until), liar.run(*lie, until)).await;
        }
    };
    let replacing = async {
        match (&liar, &nemesis.swarm.replacing) {
            (Some((liar, _)), Some(Replacing::Liar { .. })) => {
                tokio::join!(nemesis.replace(), liar.use_retired_keys(until));
            }
            _ => nemesis.replace().await,
        }
    };
    // `join!` starts with another future at each poll, so a fourth one would reorder the runs without a replacement.
    tokio::join!(nemesis.run(), nemesis.change_members(), futures::future::join(lying, replacing));
    nemesis.restart_all().await;
    nemesis.synchronise_if_needed(nemesis.swarm.liar.as_ref().map(|(liar, _)| liar.as_str()));
    if let Some((liar, _)) = &liar {
        liar.note_detectable().await;
    }
    world.end();
    while actors.join_next().await.is_some() {}
}

/// Grows as long as simulated time passes in this process. A task that never yields stops it.
pub static LOOKS: AtomicU64 = AtomicU64::new(0);

static PANICS: Mutex<Vec<(std::thread::ThreadId, String)>> = Mutex::new(Vec::new());

/// Keeps what panics on simulating threads for their runs; the runtime would swallow it.
pub fn watch_panics() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let simulates = std::thread::current().name().is_some_and(|name| name.starts_with("seed-"));
        if !simulates {
            return usual(info);
        }
        let mut panics = lock(&PANICS);
        panics.push((std::thread::current().id(), info.to_string()));
    }));
}

/// Whether a task of the run on this thread has panicked.
pub(super) fn has_panicked() -> bool {
    first_panic().is_some()
}

pub(super) fn first_panic() -> Option<String> {
    let me = std::thread::current().id();
    lock(&PANICS).iter().find(|(thread, _)| *thread == me).map(|(_, panic)| panic.clone())
}

/// The latest panic of any run. After a panic of the harness itself, it is that one.
pub fn last_panic() -> Option<String> {
    lock(&PANICS).last().map(|(_, panic)| panic.clone())
}

pub(super) fn take_panics() -> Vec<String> {
    let me = std::thread::current().id();
    let mut panics = lock(&PANICS);
    let (own, others) = std::mem::take(&mut *panics).into_iter().partition(|(thread, _)| *thread == me);
    *panics = others;
    let own: Vec<_> = own;
    own.into_iter().map(|(_, panic)| panic).collect()
}
