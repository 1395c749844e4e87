//! Raft within one cloud, built on openraft. No openraft type leaves this crate: the rest of the node uses a
//! [`Replica`] to propose commands, read applied state and find the leader.
//!
//! The write path: `propose.rs` timestamps a command, `log_store.rs` makes it durable, `network.rs` replicates it,
//! `apply.rs` applies it, and `flush.rs` writes its changes to the storage engine.
//!
//! This crate is internal to `tercetd`, and may change in any release.

mod apply;
mod backup;
pub mod batcher;
mod boot;
mod checkpoint;
mod divergence;
mod flush;
#[cfg(feature = "mutants")]
mod foresee;
mod group;
mod handover;
pub mod leader;
mod log_store;
mod machine;
mod metadata;
mod network;
mod packed;
mod pages;
mod propose;
mod proposed;
mod reclaim;
mod region;
mod retention;
mod reverted;
mod scrub;
mod serve;
mod sessions;
mod snapshot;
mod spool;
mod start;
mod starting;
#[cfg(test)]
mod tests;
mod types;
mod waits;
mod wire;

use anyhow::{Context, anyhow};
use apply::Store;
pub use backup::StateReader;
pub use backup::{Inspect, restore, restore_under};
use futures::future::BoxFuture;
pub use group::Group;
pub use machine::Overlay;
use metadata::Metadata;
use openraft::ReadPolicy;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
pub use retention::Retention;
use sessions::Sessions;
pub use start::START;
use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLockReadGuard};
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::fact::Fact;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId, RequestId};
use tercet_core::mutant;
use tercet_core::records::{Fatal, Records};
use tercet_core::rejection::Rejection;
use tercet_core::state::State;
use tercet_core::time::Millis;
use tercetd_host::env::{Env, WallClock};
pub use tercetd_host::local_alerts::Leadership;
use tercetd_host::local_alerts::LocalAlerts;
use tercetd_host::mutex::lock;
use tercetd_host::peer::{Handler, Method, PeerClient};
use tercetd_storage::wal::{Log, MemoryLog, Wal};
use tercetd_storage::{Disk, Engine};
use tokio::sync::{broadcast, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::Raft;
pub use waits::{NOT_READY_AFTER, Waits};

const LOG_TARGET: &str = "tercetd::raft";

/// Where and how this replica runs.
pub struct ReplicaConfig {
    pub genesis: Genesis,
    pub cloud: CloudId,
    /// The region in cluster.toml. `region.rs` decides which one entries are applied with.
    pub region: String,
    pub node: NodeId,
    /// The cloud's initial nodes, sorted, and this node. They are used until the cloud has a member list.
    pub members: Vec<NodeId>,
    /// Folder of the Raft log; `None` keeps it in memory (simulation).
    pub log_dir: Option<PathBuf>,
    pub engine: Arc<dyn Engine>,
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    pub retention: Retention,
}

/// The facts of one applied Raft entry. A batch without facts means that a Raft snapshot replaced the state, so facts
/// before this index are missing.
#[derive(Debug, Clone)]
pub struct FactBatch {
    pub index: u64,
    pub facts: Vec<Fact>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum ProposeError {
    #[error("this node is not the leader of its cloud")]
    NotLeader { leader: Option<NodeId> },
    #[error("no leader: the cloud has no quorum of nodes")]
    NoLeader,
    #[error("too many commands are queued at this node; retry later")]
    Overloaded,
    #[error("the command was sent, but its outcome is unknown; retry with the same key")]
    OutcomeUnknown,
    #[error("this node is stopping")]
    Stopped,
    #[error("this cloud has not started the rules of its release yet; see `tercet status`")]
    NotStarted,
}

/// The outcome of a committed command, and the index of the Raft log entry that holds the command.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Committed {
    pub index: u64,
    pub reply: Result<Reply, Rejection>,
}

/// A view of this node's applied state and its records, valid while the state's read lock is held.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub state: &'a State,
    pub records: &'a dyn Records,
    /// The index of the last applied log entry.
    pub applied: u64,
    /// The timestamp of the latest applied Raft entry, plus the time since then on this node's monotonic clock.
    pub now: Millis,
}

/// A held read lock of the applied state.
struct Reading<'a> {
    store: &'a Store,
    machine: RwLockReadGuard<'a, machine::Machine>,
}

impl<'a> Reading<'a> {
    fn of(store: &'a Store) -> Self {
        Self { store, machine: store.read() }
    }

    fn view(&self) -> Result<View<'_>, Fatal> {
        let machine = &self.machine;
        machine.check()?;
        Ok(View {
            state: &machine.state,
            records: &machine.overlay,
            applied: machine.applied_index(),
            now: machine.now(),
        })
    }

    /// A node that cannot read its own records must stop signing and serving.
    fn fail(&self, broken: &Fatal) {
        self.store.fail(format!("applied state cannot be read: {broken}"));
    }
}

/// This node's progress in the state that all clouds share: the register and the evidence. Unlike the applied Raft
/// index, this value does not change with ordinary events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreed {
    /// The register's last block.
    pub head: tercet_core::register::link::Place,
    pub evidence: usize,
}

impl Agreed {
    fn of(state: &State) -> Self {
        Self { head: state.register().head().place, evidence: state.evidence_ids().len() }
    }
}

/// The progress of the protocol that orders the register. It does not change with ordinary events either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Steps {
    pub taken: u64,
    /// When the Raft leader should propose the next `Go` command, if ever.
    pub due: Option<Millis>,
}

impl Steps {
    fn of(state: &State) -> Self {
        Self { taken: state.register().steps(), due: state.register().due() }
    }
}

/// Timeout for the final flush of the applied state to disk at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// State shared by the replica's tasks.
struct Shared {
    known: group::Known,
    heartbeat: Duration,
    election_min: Duration,
    election_max: Duration,
    retention: Retention,
    store: Arc<Store>,
    raft: OnceLock<Raft>,
    peers: PeerClient,
    /// The wall clock. Only `WallClockForAt` uses it, a bug that is planted on purpose to check that the tests detect
    /// it. Otherwise the timestamps of Raft entries never follow the wall clock.
    wall: Arc<dyn WallClock>,
    incoming: Mutex<Option<serve::Incoming>>,
    may_vote: AtomicBool,
    leadership: watch::Sender<Leadership>,
    alerts: LocalAlerts,
    acknowledged: reverted::Acknowledged,
    reports: starting::Reports,
    configured_region: String,
    /// The cloud's initial region, once this node has recorded it.
    initial_region: OnceLock<String>,
    needs_restart: AtomicBool,
    /// The other Raft members that must answer once before this node starts Raft.
    unheard: Mutex<BTreeSet<NodeId>>,
    /// When this node, as a follower, last accepted a message from a leader.
    heard_leader: watch::Sender<Option<Instant>>,
    writes: Arc<waits::Writes>,
    waits: watch::Sender<Waits>,
    /// Set from when a leader has given way until its disk works again. Raft cannot tell meanwhile that it no longer
    /// leads, because it waits for the disk to store the next vote.
    gives_way: watch::Sender<bool>,
    stopping: AtomicBool,
}

impl Shared {
    /// Whether this node is its cloud's only member.
    fn is_alone(&self) -> bool {
        self.known.is_alone()
    }

    fn resign(&self) {
        self.leadership.send_modify(|now| (now.leader, now.is_leader) = (None, false));
    }
}

struct Inner {
    shared: Arc<Shared>,
    peers: PeerClient,
    heartbeat: Duration,
    election_max: Duration,
    limits: propose::Limits,
    proposals: mpsc::Sender<propose::Pending>,
    /// The replica's background tasks. They end when the last handle is dropped, or in `stop`.
    tasks: Mutex<JoinSet<()>>,
}

/// Opens the Raft log in `dir`, or creates one in memory if `dir` is `None`.
pub async fn open_log(dir: Option<PathBuf>) -> anyhow::Result<Arc<dyn Log>> {
    let Some(dir) = dir else { return Ok(Arc::new(MemoryLog::default())) };
    let open = tokio::task::spawn_blocking(move || {
        let dir = dir.join("wal");
        Wal::open(&dir).map_err(|error| boot::cannot_open_log(&dir, &error))
    });
    Ok(Arc::new(open.await.context("opening the Raft log")??))
}

/// One replica of its cloud's state. Clones are handles to the same replica.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

impl Replica {
    /// Opens the Raft log and the applied state, and joins the Raft group. Returns without waiting for a leader.
    pub async fn start(config: ReplicaConfig, env: Env, peers: PeerClient) -> anyhow::Result<Self> {
        let log = open_log(config.log_dir.clone()).await?;
        Self::start_on(config, log, env, peers).await
    }

    /// Like `start`, but with a given Raft log, such as one on a simulated disk that outlives its node.
    pub fn start_on(
        config: ReplicaConfig,
        log: Arc<dyn Log>,
        env: Env,
        peers: PeerClient,
    ) -> BoxFuture<'static, anyhow::Result<Self>> {
        // Without the box, each crate that starts a replica would compile openraft again.
        Box::pin(Self::boot(config, log, env, peers))
    }

    async fn boot(config: ReplicaConfig, log: Arc<dyn Log>, env: Env, peers: PeerClient) -> anyhow::Result<Self> {
        anyhow::ensure!(
            config.members.contains(&config.node),
            "node {} is not a member of its cloud; check cluster.toml",
            config.node
        );
        let known = group::Known { node: config.node, configured: config.members, members: peers.members().cloned() };
        let alone = known.is_alone();
        if let Some(dir) = &config.log_dir {
            spool::remove_leftovers(dir)
                .with_context(|| format!("cannot remove temporary files from {}", dir.display()))?;
        }
        let (genesis, cloud, region, engine) = (config.genesis, config.cloud, config.region, config.engine);
        let (blocks, node) = (engine.blocks(), known.node.clone());
        let (sessions, limits) = (Sessions::new(config.log_dir, env.entropy), env.network.limits());
        let configured_region = region.clone();
        let metadata = Metadata::read(&*log)?;
        let known_at_open = metadata.clone().unwrap_or_default();
        let open = move || -> anyhow::Result<(Store, boot::Plan)> {
            // A one-node cloud has no peer to repair its state from, so it keeps a second copy in a checkpoint file
            // (`checkpoint.rs`). A restore from that file is also tried after nodes were added, because they may not
            // have received the state yet. A failed restore is fatal only for a node that is alone.
            if let Some(dir) = sessions.spool_dir.as_deref().filter(|dir| alone || checkpoint::exists(dir)) {
                checkpoint::restore_if_needed(dir, &node, &engine, &*log)
                    .or_else(|error| if alone { Err(error) } else { Ok(()) })?;
            }
            apply::expect_known_rules(&*engine).map_err(|newer| anyhow!(newer.0))?;
            divergence::discard_state(&*engine, &known_at_open)?;
            let store = Store::open(genesis, cloud, region, engine.clone(), log, sessions);
            let store =
                store.map_err(|broken| anyhow!("the applied state cannot be read: {}", engine.condemn(&broken.0)))?;
            store.write().state.set_limits(limits);
            #[cfg(feature = "mutants")]
            store.is_faulty.store(node.as_str().ends_with("-3") && known_at_open.divergences == 0, Ordering::SeqCst);
            let plan = boot::plan(&store, &*store.log, alone, known_at_open.diverged_at)?;
            Ok((store, plan))
        };
        let (store, mut plan) = match blocks {
            true => tokio::task::spawn_blocking(open).await.context("opening the store")??,
            false => open()?,
        };
        let leadership = watch::Sender::new(Leadership { term: 0, leader: None, is_leader: false });
        let shared = Arc::new(Shared {
            known,
            acknowledged: reverted::Acknowledged::default(),
            reports: starting::Reports::default(),
            configured_region,
            initial_region: OnceLock::new(),
            needs_restart: AtomicBool::new(false),
            unheard: Mutex::default(),
            heartbeat: config.heartbeat,
            election_min: config.election_min,
            election_max: config.election_max,
            retention: config.retention,
            store: Arc::new(store),
            raft: OnceLock::new(),
            peers: peers.clone(),
            alerts: LocalAlerts::new(env.wall.clone(), leadership.subscribe()),
            wall: env.wall,
            incoming: Mutex::default(),
            may_vote: AtomicBool::new(true),
            leadership,
            heard_leader: watch::Sender::new(None),
            writes: Arc::default(),
            waits: watch::Sender::default(),
            gives_way: watch::Sender::new(false),
            stopping: AtomicBool::new(false),
        });
        boot::config(&shared)?;
        if let Some(metadata) = metadata {
            region::resume(&shared, metadata)?;
        }
        let (proposals, queue) = propose::queue();
        let mut tasks = JoinSet::new();
        tasks.spawn(flush::run(shared.store.clone()));
        tasks.spawn(pages::fill_filter(shared.store.clone()));
        tasks.spawn(pages::convert(shared.store.clone(), shared.alerts.clone()));
        tasks.spawn(sessions::sweep(shared.store.clone()));
        tasks.spawn(retention::run(shared.clone()));
        tasks.spawn(reclaim::run(shared.store.clone(), shared.alerts.clone()));
        // A replica that must first ask the other members starts in the background. Those members may be waiting for
        // this replica too, and it can answer only after this function has returned and its RPC handlers are
        // registered.
        if !alone && !plan.needs_others() && shared.store.log.state().mark.is_none() {
            (plan.reverted, ()) = tokio::join!(reverted::is_reverted(&shared), starting::ask_members(&shared));
        }
        if alone || !plan.needs_others() {
            let raft = boot::run(&shared, plan).await?;
            tasks.spawn(operate(shared.clone(), raft, queue));
        } else {
            let shared = shared.clone();
            tasks.spawn(async move {
                match boot::run(&shared, plan).await {
                    Ok(raft) => operate(shared, raft, queue).await,
                    Err(error) => shared.store.fail(format!("{error:#}")),
                }
            });
        }
        let inner = Inner {
            peers,
            heartbeat: shared.heartbeat,
            election_max: shared.election_max,
            shared,
            limits: propose::Limits::new(),
            proposals,
            tasks: Mutex::new(tasks),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns this replica's peer RPC handlers, which the caller registers with the peer server.
    pub fn methods(&self) -> Vec<(Method, Handler)> {
        serve::methods(self)
    }

    /// Proposes a command on this node, which must be the Raft leader. Waits until the command is committed and
    /// applied.
    pub async fn propose(
        &self,
        request_id: Option<RequestId>,
        command: impl Borrow<Command>,
    ) -> Result<Committed, ProposeError> {
        self.propose_here(request_id, Cow::Borrowed(command.borrow()), None).await
    }

    /// Proposes on this node if it leads, and otherwise forwards the command to the leader.
    pub async fn propose_anywhere(
        &self,
        request_id: Option<RequestId>,
        command: Command,
    ) -> Result<Committed, ProposeError> {
        self.propose_there(request_id, &command).await
    }

    /// Reads the local applied state, which may be stale. Keep `f` short, because no Raft entry is applied while it
    /// runs.
    pub fn read<R>(&self, f: impl FnOnce(View<'_>) -> Result<R, Fatal>) -> Result<R, Fatal> {
        // This is compiled for each of hundreds of callers, so the work is in functions that are not generic.
        let reading = Reading::of(&self.inner.shared.store);
        let result = f(reading.view()?);
        if let Err(broken) = &result {
            reading.fail(broken);
        }
        result
    }

    /// Reads records directly from the storage engine, without holding the state lock. Rows that no longer change are the same
    /// as in `read`; other rows may lack unflushed changes.
    pub fn read_flushed<R>(&self, f: impl FnOnce(&dyn Records) -> Result<R, Fatal>) -> Result<R, Fatal> {
        let store = &self.inner.shared.store;
        let pages = store.pages()?;
        let result = f(&*pages);
        if !Arc::ptr_eq(&pages, &store.pages()?) {
            return Err(Fatal("a snapshot was installed meanwhile; retry".into()));
        }
        result.inspect_err(|broken| store.fail(format!("flushed state cannot be read: {broken}")))
    }

    /// Waits for a ReadIndex barrier, after which `read` sees everything committed before the call. It fails on a
    /// follower.
    pub async fn linearize(&self) -> Result<u64, ProposeError> {
        self.check_running()?;
        if mutant!(ReadWithoutReadIndex) && self.leadership().borrow().is_leader {
            return Ok(*self.applied().borrow());
        }
        let raft = self.inner.shared.raft.get().ok_or(ProposeError::NoLeader)?;
        let read = raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match tokio::time::timeout(self.inner.election_max, read).await {
            Ok(Ok(position)) => Ok(position.index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(propose::forwarded(forward))
            }
            Ok(Err(RaftError::Fatal(_))) => Err(ProposeError::Stopped),
            Ok(Err(_)) | Err(_) => Err(ProposeError::NoLeader),
        }
    }

    /// Whether this replica votes and campaigns in Raft elections. The replica does neither while it catches up after
    /// losing its Raft log.
    pub fn takes_part(&self) -> bool {
        self.inner.shared.raft.get().is_some() && self.inner.shared.may_vote.load(Ordering::SeqCst)
    }

    /// Returns the members that must still answer before this node starts Raft. A node waits for them if its log is
    /// empty, because either its cloud is new or its disk was lost.
    pub fn unheard(&self) -> Vec<NodeId> {
        lock(&self.inner.shared.unheard).iter().cloned().collect()
    }

    /// Returns the reason if this node and other members of its cloud refuse each other because one side missed a
    /// `tercetd renew`.
    pub fn missed_renewal(&self) -> Option<String> {
        self.inner.shared.known.members.as_ref()?.missed_renewal()
    }

    /// The disk that the applied state is on.
    pub fn disk(&self) -> Option<Disk> {
        self.inner.shared.store.engine.disk()
    }

    /// Returns the size of the applied state on disk. This call may block.
    pub fn state_bytes(&self) -> u64 {
        self.inner.shared.store.engine.size_bytes()
    }

    /// The applied log index; changes wake the receiver.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.shared.store.applied.subscribe()
    }

    pub fn register_steps(&self) -> watch::Receiver<Steps> {
        self.inner.shared.store.register_steps.subscribe()
    }

    pub fn agreed(&self) -> watch::Receiver<Agreed> {
        self.inner.shared.store.agreed.subscribe()
    }

    /// Waits while the register is far behind, so that the caller does not act on objects of long ago.
    pub async fn until_replayed(&self) {
        let mut agreed = self.agreed();
        while self.read(|view| Ok(view.state.register().is_far_behind())) == Ok(true) {
            // This cannot fail, because the replica holds the sender.
            let _ = agreed.changed().await;
        }
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.shared.leadership.subscribe()
    }

    /// Returns the alerts through which this node's background tasks report their failures.
    pub fn local_alerts(&self) -> LocalAlerts {
        self.inner.shared.alerts.clone()
    }

    /// Subscribes to future facts. The channel is bounded, so a slow receiver gets a `Lagged` error.
    pub fn facts(&self) -> broadcast::Receiver<Arc<FactBatch>> {
        self.inner.shared.store.facts.subscribe()
    }

    /// Returns a bounded page of the facts of Raft entries after index `after`, oldest first. The page is empty if
    /// there are no such facts. Returns `None` if the buffer of recent facts does not reach back that far.
    pub fn recent_facts(&self, after: u64) -> Option<Vec<Arc<FactBatch>>> {
        self.inner.shared.store.recent_facts(after)
    }

    /// Resolves with the reason when the replica cannot go on (a fatal Raft or storage error).
    pub async fn failed(&self) -> String {
        let mut failed = self.inner.shared.store.failed.subscribe();
        let reason = failed.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_else(|| "the replica has stopped".into())
    }

    /// Flushes the applied state to disk and stops the replica. A second call does nothing.
    pub async fn stop(&self) {
        let shared = &self.inner.shared;
        if shared.stopping.swap(true, Ordering::SeqCst) {
            return;
        }
        // Close all Raft snapshot transfers, because a running one may block flushes to the storage engine, including
        // the final flush at shutdown.
        shared.store.sessions.close_all();
        if let Some(raft) = shared.raft.get() {
            // A shutdown error is ignored, because `failed` has already reported any Raft task that panicked.
            let _ = raft.shutdown().await;
        }
        // The final flush is optional: unflushed entries are applied again from the log at the next start.
        let flush = shared.store.flush.flush_now(&shared.store);
        if tokio::time::timeout(STOP_TIMEOUT, flush).await.is_err() {
            tercetd_host::warn!("stopping without a final flush, which took longer than {STOP_TIMEOUT:?}");
        }
        let mut tasks = std::mem::take(&mut *lock(&self.inner.tasks));
        tasks.shutdown().await;
        shared.resign();
    }

    /// On the leader, returns each other member with the time since it last answered an append or a heartbeat (`None`
    /// if it has not in this term). On a follower the list is empty, because a follower hears only from the leader.
    pub fn heard(&self) -> Vec<(NodeId, Option<Duration>)> {
        let shared = &self.inner.shared;
        let Some(raft) = shared.raft.get() else { return Vec::new() };
        let metrics = raft.metrics();
        let Some(heard) = metrics.borrow_watched().heartbeat.clone() else { return Vec::new() };
        let others = Group::latest(raft).ids.into_iter().filter(|(member, _)| *member != shared.known.node);
        let ago = |id| heard.get(&id).copied().flatten().map(|at| openraft::Instant::elapsed(&at.into_inner()));
        others.map(|(member, id)| (member, ago(id))).collect()
    }

    /// Returns the Raft leader, if that is this node or a node heard from recently. Raft alone would keep naming a dead
    /// leader until the next one is elected.
    pub fn leader(&self) -> Option<NodeId> {
        let Leadership { leader, is_leader, .. } = self.leadership().borrow().clone();
        let heard = *self.inner.shared.heard_leader.borrow();
        leader.filter(|_| is_leader || heard.is_some_and(|at| at.elapsed() <= self.patience()))
    }

    /// Returns the longest election timeout. A leader that is silent for this long would be replaced.
    pub fn patience(&self) -> Duration {
        self.inner.election_max
    }

    fn check_running(&self) -> Result<(), ProposeError> {
        let failed = self.inner.shared.store.failed.borrow().is_some();
        if failed || self.inner.shared.stopping.load(Ordering::SeqCst) { Err(ProposeError::Stopped) } else { Ok(()) }
    }
}

/// Runs the tasks that need a started Raft instance.
async fn operate(shared: Arc<Shared>, raft: Raft, queue: mpsc::Receiver<propose::Pending>) {
    // Storing the Raft instance in the write-once cell `shared.raft` cannot fail, because only this task sets that
    // cell.
    let _ = shared.raft.set(raft.clone());
    let leadership = shared.leadership.subscribe();
    tokio::join!(
        boot::watch_rejoin(shared.clone()),
        starting::run(&shared),
        propose::run(raft.clone(), shared.store.clone(), shared.wall.clone(), leadership, queue),
        watch_raft(shared.clone(), raft),
    );
}

/// Publishes changes of leadership, and fails the replica if Raft stops unexpectedly.
async fn watch_raft(shared: Arc<Shared>, raft: Raft) {
    // openraft's `server_metrics` change only with leadership or membership, whereas `metrics` changes with every entry
    // and heartbeat.
    let (mut metrics, mut gives_way) = (raft.server_metrics(), shared.gives_way.subscribe());
    loop {
        {
            let has_given_way = *gives_way.borrow_and_update();
            let now = metrics.borrow_watched();
            let is_leader = now.state == ServerState::Leader && !has_given_way;
            // After a restart, Raft may still name this node as leader. The node does not lead until it is elected
            // again.
            let leader = now.current_leader.filter(|id| is_leader || *id != now.id);
            let leader = leader.and_then(|id| NodeId::new(now.membership_config.get_node(&id)?).ok());
            let leadership = Leadership { term: now.vote.leader_id.term, leader, is_leader };
            shared.leadership.send_if_modified(|known| {
                let has_changed = *known != leadership;
                if has_changed {
                    tercetd_host::info!(term = leadership.term, leader = ?leadership.leader, "leadership");
                }
                *known = leadership;
                has_changed
            });
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { return ended(&shared, &raft) },
            Ok(()) = gives_way.changed() => {}
        }
    }
}

fn ended(shared: &Shared, raft: &Raft) {
    shared.resign();
    if !shared.stopping.load(Ordering::SeqCst) {
        let why = match &raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "its task has exited".to_owned(),
        };
        shared.store.fail(format!("Raft stopped: {why}"));
    }
}
