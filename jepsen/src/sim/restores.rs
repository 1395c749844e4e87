//! Seeded scenarios in which a restore loses data. The ordinary seeds restore backups too, but only when nothing acknowledged is lost,
//! because their checkers expect that.
//!
//! Every workload and the seed's other faults run while a backup is taken. Some time later all three clouds are destroyed, and restored
//! from it. Afterwards everything that was FINAL in the backup must be SEALED everywhere, the register must continue from the backup's,
//! no cloud may be convicted, and fencing tokens must have kept growing.

use super::backups::{self, Taken};
use super::cluster::{CLOUDS, Cluster};
use super::entropy;
use super::monitor::Monitor;
use super::nemesis::Nemesis;
use super::port::SimPort;
use super::run::form;
use super::swarm::{Fault, Swarm};
use super::trace::Trace;
use crate::history::run::Run;
use crate::history::{Recorder, What};
use crate::port::{Answer, Event, Port};
use crate::verdict::Verdict;
use crate::workload;
use crate::world::World;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::{Hash, Tag};
use tercet_core::records::Fatal;
use tercet_core::register::{self, objects::Object};
use tercet_core::tenants::Confirm;
use tercetd::raft::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How long clients work before the backup, between it and the loss, and after the restore.
const PHASE: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(240);
/// The monitor's other invariants assume that nothing is lost.
const STILL_HOLD: [&str; 5] = [
    "no honest cloud is convicted",
    "replicas agree",
    "one index, one applied entry",
    "no node ends while its disk is sound",
    "a node starts from what its disk kept",
];

/// The result of one seed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// FINAL events that the restore had to bring back. Without any, the seed has checked nothing.
    pub covered: usize,
    /// Broken invariants, each with its reason.
    pub violations: Vec<String>,
}

struct Scenario {
    cluster: Cluster,
    port: Arc<SimPort>,
    recorder: Arc<Recorder>,
    monitor: Arc<Monitor>,
    swarm: Arc<Swarm>,
}

/// Destroys all three clouds under load, and restores them.
pub fn total_loss(seed: u64) -> Outcome {
    entropy::simulated(seed, move || async move {
        let scenario = Scenario::start(seed).await;
        let outcome = scenario.total_loss().await;
        scenario.finish(outcome)
    })
}

/// Restores, beside a living cloud, a backup with votes that a renewal has discarded since. It must stay silent and say why.
pub fn diverged_backup(seed: u64) -> Outcome {
    entropy::simulated(seed, move || async move {
        let scenario = Scenario::start(seed).await;
        let outcome = scenario.diverged_backup().await;
        scenario.finish(outcome)
    })
}

async fn until(what: &str, mut check: impl AsyncFnMut() -> Result<(), String>) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        match check().await {
            Ok(()) => return Ok(()),
            Err(why) if begun.elapsed() > LIMIT => return Err(format!("{what}: {why}")),
            Err(_) => sleep(PAUSE).await,
        }
    }
}

impl Scenario {
    async fn start(seed: u64) -> Self {
        let mut swarm = Swarm::draw(seed, None);
        // Those that take data away wait for the nemesis's own clouds to be whole.
        swarm.faults.retain(|fault| !fault.ends_an_epoch() && ![Fault::LostState, Fault::WipedNode].contains(fault));
        swarm.faults.push(Fault::KillLeader);
        swarm.mix.pause = Duration::from_millis(500);
        let cluster = Cluster::new(seed, swarm.timers, Trace::new(None, false));
        let (port, recorder) = (SimPort::new(cluster.clone()), Arc::new(Recorder::default()));
        let (clouds, nodes) = (CLOUDS.map(ToOwned::to_owned).to_vec(), cluster.seats());
        let version = env!("CARGO_PKG_VERSION").into();
        recorder.write(What::Run { layer: "sim".into(), seed, clouds, nodes, liars: Vec::new(), version });
        let monitor = Monitor::start(cluster.clone(), recorder.clone(), &[]);
        form(&cluster, &port).await.expect("nothing keeps the cluster from forming");
        Self { cluster, port, recorder, monitor, swarm: Arc::new(swarm) }
    }

    fn finish(self, outcome: Result<usize, String>) -> Outcome {
        self.monitor.compare_replicas();
        self.cluster.seats().iter().for_each(|seat| self.cluster.kill(seat));
        let mut violations = Vec::from_iter(outcome.clone().err());
        violations.extend(self.recorder.finish().into_iter().filter_map(|record| match record.what {
            What::Violated { invariant, why } if STILL_HOLD.contains(&&*invariant) => {
                Some(format!("{invariant}: {why}"))
            }
            _ => None,
        }));
        Outcome { covered: outcome.unwrap_or(0), violations }
    }

    fn read<T>(&self, cloud: &str, read: impl FnOnce(View<'_>) -> Result<T, Fatal>) -> Result<T, String> {
        let leader = self.cluster.leader(&self.cluster.seats_of(cloud)).and_then(|seat| self.cluster.running(&seat));
        leader.ok_or(format!("{cloud} has no leader"))?.core.replica.read(read).map_err(|broken| broken.0)
    }

    async fn back_up(&self, cloud: &str) -> Result<Taken, String> {
        let taking = async {
            loop {
                match backups::take(&self.cluster, cloud).await? {
                    Some(backup) => return Ok(backup),
                    None => sleep(PAUSE).await,
                }
            }
        };
        timeout(LIMIT, taking).await.map_err(|_| format!("{cloud} cannot be backed up"))?
    }

    /// Destroys these clouds, and renews them. The backup's cloud starts from it.
    async fn lose(&self, clouds: &[&str], backup: Option<&Taken>) -> Result<(), String> {
        let disk = match backup {
            Some(backup) => Some((backup.cloud(), backup.disk(&self.cluster).await?)),
            None => None,
        };
        for cloud in clouds {
            for seat in self.cluster.seats_of(cloud) {
                self.cluster.kill(&seat);
                self.cluster.with(&seat, |place| match &disk {
                    Some((restored, disk)) if restored == cloud => place.disk.restore(disk),
                    _ => place.disk.wipe(),
                });
            }
            self.monitor.forget(cloud);
            self.cluster.renew(cloud);
        }
        for seat in self.cluster.seats_of_all(clouds) {
            self.cluster.start(&seat).await?;
        }
        Ok(())
    }

    async fn put_tenants(&self) -> Result<(), String> {
        for cloud in CLOUDS {
            until("tenants can be created again", async || self.port.put_tenants(cloud).await).await?;
        }
        Ok(())
    }

    async fn total_loss(&self) -> Result<usize, String> {
        let Self { cluster, port, recorder, monitor, swarm } = self;
        let clouds = CLOUDS.map(ToOwned::to_owned).to_vec();
        let world = Arc::new(World::new(port.clone(), recorder.clone(), swarm.mix, cluster.seed, clouds));
        let mut actors: JoinSet<()> = workload::actors(&workload::all(), &world).into_iter().collect();
        let calm_from = Instant::now() + 3 * PHASE;
        let nemesis =
            Nemesis::new(cluster.clone(), port.clone(), monitor.clone(), recorder.clone(), swarm.clone(), calm_from);
        let cloud = CLOUDS[cluster.seed as usize % CLOUDS.len()];
        let disaster = async {
            sleep(PHASE).await;
            let mut before = Err(String::new());
            until("the cloud can be read", async || {
                before = self.read(cloud, Contents::of);
                before.as_ref().map(drop).map_err(Clone::clone)
            })
            .await?;
            let backup = self.back_up(cloud).await?;
            sleep(PHASE / 2).await;
            self.lose(&CLOUDS, Some(&backup)).await?;
            self.put_tenants().await?;
            before
        };
        let (before, ()) = tokio::join!(disaster, nemesis.run());
        let before = before?;
        nemesis.restart_all().await;
        let is_granted_again = |what: &What| matches!(what, What::Granted { token, .. } if *token > 3 << 32);
        until("roles are granted again", async || match recorder.count(is_granted_again) {
            0 => Err("none was".into()),
            _ => Ok(()),
        })
        .await?;
        sleep(PHASE).await;
        world.end();
        while actors.join_next().await.is_some() {}

        for cloud in CLOUDS {
            let is_back =
                async || self.read(cloud, |view| before.check(&view))?.map_err(|why| format!("{cloud}: {why}"));
            until("everything in the backup is back", is_back).await?;
        }
        until("the clouds have the same register", async || {
            let heads = CLOUDS.map(|cloud| self.read(cloud, |view| Ok(view.state.register().head())));
            let agree = heads[0].is_ok() && heads.iter().all(|head| *head == heads[0]);
            if agree { Ok(()) } else { Err(format!("{heads:?}")) }
        })
        .await?;
        let history = recorder.so_far();
        let run = Run::of(&history)?;
        for (invariant, check) in workload::leases::workload().check() {
            if let Verdict::Broken(why) = check(&run) {
                return Err(format!("{invariant}: {why}"));
            }
        }
        Ok(before.settled.len())
    }

    async fn submit(&self, cloud: &str, event: &Event, level: Level) -> Result<(), String> {
        until("an event is accepted", async || match self.port.submit(cloud, event).await {
            Answer::Acknowledged { .. } => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await?;
        let (tenant, key) = (event.tenant(), event.draft().key);
        until("an event gets its level", async || {
            match self.read(cloud, |it| it.state.level(it.records, &tenant, &key))? {
                Some(reached) if reached >= level => Ok(()),
                other => Err(format!("{} is {other:?} at {cloud}", event.id)),
            }
        })
        .await
    }

    async fn diverged_backup(&self) -> Result<usize, String> {
        let [restored, second, survivor] = CLOUDS;
        let event = |payload: &str| Event { confirm: Confirm::Auto, id: "c-1".into(), payload: payload.into() };
        let away = self.cluster.seats_of(survivor);
        away.iter().for_each(|seat| self.cluster.kill(seat));
        self.submit(restored, &event("first"), Level::Final).await?;
        let backup = self.back_up(restored).await?;
        self.lose(&[restored, second], None).await?;
        for seat in &away {
            self.cluster.start(seat).await?;
        }
        self.put_tenants().await?;
        self.submit(restored, &event("second"), Level::Sealed).await?;

        self.lose(&[restored], Some(&backup)).await?;
        sleep(PHASE).await;
        let leader = self.cluster.leader(&self.cluster.seats_of(restored)).and_then(|seat| self.cluster.running(&seat));
        let peers = leader.map(|leader| leader.core.federation.peers()).unwrap_or_default();
        if !peers.iter().any(|peer| peer.refusal.as_ref().is_some_and(|why| why.contains("without --from-backup"))) {
            return Err(format!("a diverged backup is refused: {peers:?}"));
        }
        // As the message advises.
        self.lose(&[restored], None).await?;
        self.put_tenants().await?;
        self.submit(restored, &event("second"), Level::Sealed).await.map(|()| 1)
    }
}

/// What a cloud held before it was backed up.
struct Contents {
    /// The content of each FINAL event, by tag.
    settled: BTreeMap<Tag, Option<Hash>>,
    objects: Vec<(tercet_core::declared::ObjectId, Object)>,
}

impl Contents {
    fn of(view: View<'_>) -> Result<Self, Fatal> {
        let mut settled = BTreeMap::new();
        for tenant in view.state.tenants() {
            let events = view.state.events(view.records, &tenant.id, 0, usize::MAX)?.into_iter();
            settled.extend(events.filter(|(_, it)| it.level >= Level::Final).map(|(_, it)| (it.tag, it.settled)));
        }
        Ok(Self { settled, objects: register::objects(view.records, None, None, usize::MAX)? })
    }

    fn check(&self, view: &View<'_>) -> Result<Result<(), String>, Fatal> {
        let now = Self::of(View { ..*view })?;
        for (tag, content) in &self.settled {
            let level = view.state.level_of(view.records, tag, None)?;
            if level != Some(Level::Sealed) || now.settled.get(tag) != Some(content) {
                return Ok(Err(format!("event {tag} was FINAL, and is {level:?} or has another content")));
            }
        }
        for (id, object) in &self.objects {
            let then = register::object_at(view.records, id, object.height)?;
            if then.map(|it| it.hash(id)) != Some(object.hash(id)) {
                return Ok(Err(format!("{id:?} is no longer as it was at height {}", object.height)));
            }
        }
        Ok(Ok(()))
    }
}
