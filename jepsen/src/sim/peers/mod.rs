//! The run of `--liar mutate`: two healthy clouds must go on while the third lies or is gone for good. Nothing heals the third cloud
//! before progress is checked. The limits between clouds are small, so that a short run with little load reaches them.

mod budgets;
mod clients;
mod faults;

pub use super::liar::mutate::{UNASKED, message_types};

use super::cluster::{CLOUDS, Cluster};
use super::disk::Commits;
use super::liar::mutate::{Mutator, TICK};
use super::monitor::Monitor;
use super::nemesis::Nemesis;
use super::port::SimPort;
use super::run::{NO_PANIC, Options, Report, digest, form, take_panics};
use super::summary::{Failure, Summary};
use super::swarm::{Lie, Swarm};
use super::trace::Trace;
use crate::history::{Record, Recorder, What};
use crate::lock;
use crate::random::Random;
use crate::world::World;
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tercet_core::mirrors::PeerLimits;
use tokio::time::{Instant, sleep, timeout};

/// The stack of a thread of `tercetd`, which keeps the default of Rust and tokio.
pub(super) const STACK_BYTES: usize = 2 << 20;
const NAME: &str = "peers";
/// How long each step may take.
const LIMIT: Duration = Duration::from_secs(75);
/// How long the third cloud lies before progress is first checked.
const LYING: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(20));

/// What the third cloud does. The last digit of the seed decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Third {
    KeepsLying,
    LiesAndDies,
    /// It also sends tens of thousands of items, which makes the run expensive.
    FloodsAndDies,
    DiesInMidStream,
    /// No budget may stop it. It dies only after it has shown that.
    IsCorrect,
}

impl Third {
    fn of(seed: u64) -> Self {
        match seed % 10 {
            0..3 => Self::KeepsLying,
            3..7 => Self::LiesAndDies,
            7 => Self::FloodsAndDies,
            8 => Self::DiesInMidStream,
            _ => Self::IsCorrect,
        }
    }

    fn lies(self) -> bool {
        !matches!(self, Self::DiesInMidStream | Self::IsCorrect)
    }
}

struct Run {
    cluster: Cluster,
    nemesis: Nemesis,
    world: World,
    limits: PeerLimits,
    healthy: [&'static str; 2],
    third: &'static str,
    liar: OnceLock<Arc<Mutex<Mutator>>>,
}

fn draw_limits(random: &mut Random) -> PeerLimits {
    let mut limits = PeerLimits::default();
    limits.chunk_leaves = *random.choose(&[3, 3, 8, 32]);
    limits.answer_bytes = *random.choose(&[256, 4 << 10, 64 << 10]);
    limits.missing_bodies = *random.choose(&[8, 8, 32]);
    limits.unbacked_leaves = *random.choose(&[256, 512]);
    limits.unbacked_bytes = 256 << 10;
    limits.signer_sets = 4;
    limits
}

pub(super) async fn simulate(options: Options) -> Report {
    let (seed, real, begun) = (options.seed, std::time::Instant::now(), Instant::now());
    let (mut swarm, mut random) = (Swarm::draw(seed, None), Random::new(seed, 30));
    let (place, limits, role) = (random.below(CLOUDS.len()), draw_limits(&mut random), Third::of(seed));
    let (third, healthy) = (CLOUDS[place], [1, 2].map(|next| CLOUDS[(place + next) % CLOUDS.len()]));
    let nodes = if random.below(12) == 0 && role != Third::FloodsAndDies { 3 } else { 1 };
    swarm.nodes_per_cloud = nodes;
    (swarm.liar, swarm.replacing) = (role.lies().then(|| (third.to_owned(), Lie::Mutate)), None);
    let (trace, recorder) = (Trace::new(options.trace, options.frames), Arc::new(Recorder::default()));
    trace.note(|| format!("seed {seed}: {third} {role:?}, {nodes} nodes per cloud, {limits:?}, {:?}", swarm.timers));
    let cluster = Cluster::sized(seed, swarm.timers, trace.clone(), nodes, limits);
    if let Some(prepare) = options.prepare {
        prepare(&cluster);
    }
    let liars = Vec::from_iter(role.lies().then(|| third.to_owned()));
    let (port, monitor) = (SimPort::new(cluster.clone()), Monitor::start(cluster.clone(), recorder.clone(), &liars));
    let (clouds, version) = (CLOUDS.map(ToOwned::to_owned).to_vec(), env!("CARGO_PKG_VERSION").into());
    recorder.write(What::Run { layer: "sim".into(), seed, clouds, nodes: cluster.seats(), liars, version });
    let world = World::new(port.clone(), recorder.clone(), swarm.mix, seed, monitor.honest());
    let nemesis = Nemesis::new(cluster.clone(), port, monitor.clone(), recorder.clone(), swarm.clone().into(), begun);
    let run = Run { cluster: cluster.clone(), nemesis, world, limits, healthy, third, liar: OnceLock::new() };
    futures::future::select(run.play(role, random).boxed_local(), run.watch_budgets().boxed_local()).await;
    run.check_stored();
    monitor.evaluate();
    monitor.compare_replicas();
    take_panics().into_iter().for_each(|panic| monitor.violated(NO_PANIC, panic));
    monitor.dump_if_failed().await;
    run.world.note(NAME, &run.liar.get().map(|liar| lock(liar).changed().clone()).unwrap_or_default());
    cluster.seats().iter().for_each(|seat| cluster.kill(seat));
    trace.flush();
    let history = recorder.finish();
    Report {
        seed,
        digest: digest(&trace, &history),
        history,
        simulated: begun.elapsed(),
        real: real.elapsed(),
        frames: cluster.network.counts().0,
        conflicts: monitor.conflicts(),
        checks: monitor.checks(),
        commits: Commits::default(),
        swarm,
    }
}

/// How often each type of message was changed, if the history is of such a run.
pub(crate) fn changed_messages(history: &[Record]) -> Option<BTreeMap<String, usize>> {
    history.iter().find_map(|record| match &record.what {
        What::Noted { workload, note } if workload == NAME => serde_json::from_value(note.clone()).ok(),
        _ => None,
    })
}

/// If the history is of such a run, replaces the verdicts of the workloads, which it lacks, with its own. The changed messages count
/// as its faults.
pub(super) fn summarise(history: &[Record], summary: Summary) -> Summary {
    let Some(faults) = changed_messages(history) else { return summary };
    let failures = history.iter().filter_map(|record| match &record.what {
        What::Violated { invariant, why } => {
            Some(Failure { invariant: invariant.clone(), why: format!("BROKEN: at {} ms: {why}", record.time_ms()) })
        }
        _ => None,
    });
    let first_cause = crate::checker::first_cause(history, &[]);
    Summary { faults, failures: failures.collect(), first_cause, quiet: None, held: Default::default(), ..summary }
}

impl Run {
    /// Returns `None` after the first step that fails.
    async fn play(&self, role: Third, mut random: Random) -> Option<()> {
        self.must("the cluster forms", form(&self.cluster, &self.nemesis.port).await)?;
        self.within("the cluster takes its first changes", self.declare()).await?;
        match role {
            Third::DiesInMidStream => self.under_load(self.die_in_mid_stream(&mut random)).await,
            Third::IsCorrect => self.strain_budgets().await?,
            _ => {
                let liar = Mutator::start(&self.cluster, self.third, self.healthy, role == Third::FloodsAndDies);
                let liar = self.liar.get_or_init(|| liar.expect("a cloud that has voted has signed"));
                // Every third ten of seeds has the liar of the search, which often finds the healthy clouds apart.
                let is_aimed = self.cluster.seed / 10 % 3 == 2 && lock(liar).aim().is_some();
                let checking = async {
                    self.partition(self.healthy[0], self.healthy[1], is_aimed && random.below(2) == 0);
                    sleep(random.between(LYING.0, LYING.1)).await;
                    self.partition(self.healthy[0], self.healthy[1], false);
                    if role == Third::KeepsLying { self.check_twice().await } else { Some(()) }
                };
                let lying = async {
                    loop {
                        sleep(TICK).await;
                        lock(liar).act();
                    }
                };
                beside(self.under_load(checking), lying).await?;
                lock(liar).act_last();
                sleep(random.between(TICK / 4, TICK * 4)).await;
            }
        }
        self.cluster.seats_of(self.third).iter().for_each(|seat| self.cluster.cut_power(seat));
        if role == Third::KeepsLying {
            self.check_progress(2).await?
        } else {
            self.check_twice().await?
        }
        self.within("a cloud passes on every leaf that it took from the third", self.until_mirrors_agree()).await
    }

    async fn check_twice(&self) -> Option<()> {
        self.check_progress(0).await?;
        self.check_stored();
        let seats = self.cluster.seats_of_all(&self.healthy);
        seats.iter().for_each(|seat| self.cluster.kill(seat));
        for seat in &seats {
            self.must("the healthy clouds restart", self.cluster.start(seat).await)?;

            // Two clouds that restart together wait for the third, or for the operator's word.
            self.cluster.running(seat)?.core.federation.declare_not_a_copy();
        }
        self.check_progress(1).await
    }

    async fn check_progress(&self, round: usize) -> Option<()> {
        self.within("two healthy clouds confirm an event", self.confirm(round)).await?;
        self.within("two healthy clouds execute a change", self.change(round)).await?;
        self.within("two healthy clouds execute a cut", self.cut(round)).await?;
        // No failover is due while a cloud answers, so a liar is silent for this step.
        self.healthy.iter().for_each(|cloud| self.partition(self.third, cloud, true));
        self.within("two healthy clouds execute a failover", self.fail_over(round)).await?;
        self.healthy.iter().for_each(|cloud| self.partition(self.third, cloud, false));
        Some(())
    }

    async fn within(&self, invariant: &str, step: impl Future<Output = ()>) -> Option<()> {
        let begun = Instant::now();
        let done = timeout(LIMIT, Box::pin(step)).await;
        self.cluster.trace.note(|| format!("{invariant}: {:.1} s", begun.elapsed().as_secs_f64()));
        self.must(invariant, done.map_err(|_| format!("not within {} s: {}", LIMIT.as_secs(), self.describe())))
    }

    fn must(&self, invariant: &str, outcome: Result<(), String>) -> Option<()> {
        outcome.map_err(|why| self.nemesis.monitor.violated(invariant, why)).ok()
    }

    async fn under_load<T>(&self, work: impl Future<Output = T>) -> T {
        beside(work, futures::future::join_all(CLOUDS.map(|at| self.keep_working(at)))).await
    }
}

/// Runs `work`, and `endless` for as long as that takes.
async fn beside<T>(work: impl Future<Output = T>, endless: impl Future) -> T {
    tokio::select! {
        biased;
        done = Box::pin(work) => done,
        _ = Box::pin(endless) => unreachable!("it never ends"),
    }
}
