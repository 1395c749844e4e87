//! Everything between this cloud and the other two: `replication/` exchanges their logs, `health/` watches the connections and their
//! progress, `register/` orders changes, `recovery/` brings back a cloud that lost its state, and `start.rs` starts this program's rules.
//! The files beside them hold the frames between clouds, and the leader's other tasks.
//!
//! Only the leader signs, pulls and serves; followers redirect to it. Nothing here decides a vote or a level: it proposes what it has
//! verified, and signs what Raft has committed.

pub mod candidates;
mod erasure;
pub mod frames;
pub(crate) mod health;
pub mod hooks;
mod leases;
mod logs;
mod periods;
pub mod queues;
pub mod recovery;
pub(crate) mod register;
mod replicas;
pub mod replication;
pub mod requests;
pub mod rotation;
mod start;
#[cfg(test)]
mod tests;

pub use erasure::Subject as ErasureSubject;
pub use health::alerts::{LOG_REJECTED, UNREACHABLE};
pub use health::peer_status::Stats;
pub use leases::{LeaseAnswer, LeaseStatus};
pub use logs::{MAX_LOG_REQUESTS_PER_TENANT, NoLogs};
pub use recovery::backup::NoBackup;
pub use replication::elsewhere::Elsewhere;
pub use rotation::SignersError;

use crate::supervisor::supervise;
use futures::future::{BoxFuture, FutureExt};
use health::peer_status::PeerStatus;
use health::{alerts, catching_up, contact, fitness, stalls, stuck};
use hooks::Hooks;
use leases::LeaseQuestion;
use recovery::{backup, guard, renewals, replacement, restart, restore};
use replication::{admission, missing, pull, relay, serve, sign, signers, testimony};
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, EpochId, FedId, HolderId, LeaseId, NodeId, TenantId};
use tercet_core::leases::SignedClaim;
use tercet_core::transparency::SignedNote;
use tercetd_host::config::{Directory, latest_opening};
use tercetd_host::env::Env;
use tercetd_host::keys::SigningKeys;
use tercetd_host::members::Members;
use tercetd_host::mutex::lock;
use tercetd_host::peer::{Handler, Method, PeerClient, StreamHandler};
use tercetd_raft::{ProposeError, Replica, leader};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The status of this node's connection to another cloud.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct PeerCloud {
    pub cloud: CloudId,
    /// Whether a stream from that cloud is up (always false on a follower).
    pub connected: bool,
    /// The node of that cloud that serves the stream.
    pub via: Option<NodeId>,
    /// Why signing is refused because of this peer, if it is.
    pub refusal: Option<String>,
}

/// State shared by all parts of the federation. Domains see the public fields, and the methods in `requests.rs`.
pub struct Shared {
    pub directory: Arc<Directory>,
    pub members: Members,
    pub fed: FedId,
    pub me: CloudId,
    pub replica: Replica,
    pub env: Env,
    pub hooks: Box<dyn Hooks>,
    node: NodeId,
    keys: SigningKeys,
    /// The [`Opening::number`] of the signer set that `keys` were last switched to.
    switched_to: AtomicU32,
    peers: PeerClient,
    peer_status: PeerStatus,
    signed: watch::Sender<Option<Arc<SignedNote>>>,
    signers: signers::Signers,
    fitness: fitness::Fitness,
    leases: leases::Clock,
    logs: logs::Requests,
    register: register::Exchange,
    renewals: renewals::Waiting,
    backups: backup::Slots,
    heard_signing: restart::HeardSigning,
    missing_bodies: Mutex<missing::MissingBodies>,
    catching_up: Mutex<catching_up::CatchingUp>,
    probes: Mutex<BTreeMap<CloudId, Duration>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Shared {
    /// A background task that is restarted whenever it panics or returns.
    pub fn supervised<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        task: impl Fn(Arc<Self>) -> F + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let shared = self.clone();
        supervise(&self.replica, name, move || task(shared.clone()))
    }

    /// Returns the cloud that `node` is a member of, unless that is this cloud.
    fn other_cloud_of(&self, node: &NodeId) -> Option<CloudId> {
        self.members.admit(node).filter(|cloud| *cloud != self.me)
    }

    /// Looks up an epoch of this cloud, in the state or else in the configuration.
    fn own_opening(&self, epoch: &EpochId) -> Option<Opening> {
        let known = self.replica.read(|view| Ok(view.state.openings())).unwrap_or_default();
        let mut all = known.into_iter().chain(self.directory.openings.iter().cloned());
        all.find(|opening| opening.cloud == self.me && opening.id(&self.fed) == *epoch)
    }

    /// The latest epoch that the configuration gives this cloud.
    fn configured_epoch(&self) -> Option<&Opening> {
        latest_opening(&self.directory.openings, &self.me)
    }

    /// While this cloud recovers, returns the lost epoch of its own log that it fetches from the others.
    fn lost_epoch(&self) -> Option<EpochId> {
        self.replica.read(|view| view.state.lost_epoch(view.records)).ok().flatten()
    }

    /// Returns the latest note of each log. This cloud's own note comes first, if this node has signed one.
    fn notes(&self) -> Vec<SignedNote> {
        let own = self.signed.borrow().as_ref().map(|note| SignedNote::clone(note));
        let others = self.replica.read(|view| {
            let clouds = view.state.genesis().clouds().filter(|cloud| **cloud != self.me);
            clouds
                .filter_map(|cloud| view.state.longest_note(view.records, cloud).transpose())
                .collect::<Result<Vec<_>, _>>()
        });
        own.into_iter().chain(others.unwrap_or_default()).filter(admission::note_fits).collect()
    }

    /// A random delay below `max`, so that nodes do not retry in step.
    fn jitter(&self, max: Duration) -> Duration {
        let mut bytes = [0; 4];
        self.env.entropy.fill(&mut bytes);
        max.mul_f64(f64::from(u32::from_be_bytes(bytes)) / f64::from(u32::MAX))
    }
}

pub struct Federation {
    pub shared: Arc<Shared>,
}

impl Federation {
    pub fn start_with_keys(
        directory: Arc<Directory>,
        node: NodeId,
        keys: SigningKeys,
        replica: Replica,
        env: Env,
        peers: PeerClient,
        hooks: Box<dyn Hooks>,
    ) -> Arc<Self> {
        let fed = directory.genesis.fed_id();
        let me = directory.cloud_of(&node).expect("the configuration names this node").cloud.clone();
        let others: Vec<CloudId> = directory.genesis.clouds().filter(|cloud| **cloud != me).cloned().collect();
        let members = peers.members().cloned().unwrap_or_else(|| Members::in_memory(directory.clone(), node.clone()));
        let shared = Arc::new(Shared {
            members,
            fed,
            me,
            node,
            keys,
            switched_to: AtomicU32::new(0),
            replica,
            env,
            peers,
            peer_status: PeerStatus::new(others.into_iter()),
            signed: watch::Sender::new(None),
            signers: signers::Signers::default(),
            fitness: fitness::Fitness::default(),
            leases: leases::Clock::default(),
            logs: logs::Requests::default(),
            register: register::Exchange::default(),
            renewals: renewals::Waiting::default(),
            backups: backup::Slots::default(),
            heard_signing: restart::HeardSigning::default(),
            missing_bodies: Mutex::default(),
            catching_up: Mutex::default(),
            hooks,
            probes: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            directory,
        });
        shared.tasks.spawn(follow_leadership(shared.clone()));
        for task in [
            shared.supervised("restart", |shared| async move { restart::run(&shared).await }),
            shared.supervised("scrub", |shared| async move { shared.replica.keep_scrubbing().await }),
            shared.supervised("waits", |shared| async move { shared.replica.measure_waits().await }),
            shared.supervised("compare", |shared| async move { shared.replica.keep_comparing().await }),
            shared.supervised("catching-up", |shared| async move { catching_up::watch(&shared).await }),
            shared.supervised("rotation", |shared| async move { rotation::follow(&shared).await }),
        ] {
            let stop = shared.stop.clone();
            shared.tasks.spawn(async move { stop.run_until_cancelled(task).await });
        }
        Arc::new(Self { shared })
    }

    /// The peer methods that federation answers.
    pub fn methods(self: &Arc<Self>) -> Vec<(Method, Handler)> {
        let (notes, votes) = (self.shared.clone(), self.shared.clone());
        let sign: Handler = Arc::new(move |from, request| Box::pin(sign::answer(notes.clone(), from, request)));
        let sign_lease: Handler = Arc::new(move |_, request| Box::pin(leases::sign(votes.clone(), request)));
        let statements = self.shared.clone();
        let sign_statements: Handler =
            Arc::new(move |_, request| Box::pin(register::sign::answer(statements.clone(), request)));
        let ask_lease = leader::method::<LeaseQuestion>(self.shared.clone());
        let (contact, alerts) =
            (leader::method::<contact::IsCutOff>(self.shared.clone()), alerts::method(self.shared.clone()));
        let mut methods = vec![
            (Method::Sign, sign),
            (Method::SignLease, sign_lease),
            (Method::SignStatements, sign_statements),
            ask_lease,
            logs::method(self.shared.clone()),
            erasure::method(self.shared.clone()),
            periods::method(self.shared.clone()),
            rotation::method(self.shared.clone()),
            restart::method(self.shared.clone()),
            fitness::method(self.shared.clone()),
            contact,
            alerts,
        ];
        methods.extend(self.shared.hooks.methods(&self.shared));
        methods
    }

    /// This cloud's signed vote on a claim, from its leader.
    pub async fn vote_on_lease(&self, claim: SignedClaim) -> Result<LeaseAnswer, ProposeError> {
        LeaseQuestion::Vote(Box::new(claim)).ask(&self.shared).await
    }

    /// Returns a lease's status on this cloud's leader, including when it can next be claimed.
    pub async fn look_at_lease(
        &self,
        tenant: TenantId,
        lease: LeaseId,
        candidate: Option<HolderId>,
    ) -> Result<LeaseAnswer, ProposeError> {
        LeaseQuestion::Look { tenant, lease, candidate }.ask(&self.shared).await
    }

    /// All leases of a tenant, as this cloud's leader knows them.
    pub async fn list_leases(&self, tenant: TenantId) -> Result<Vec<LeaseStatus>, ProposeError> {
        match (LeaseQuestion::List { tenant }).ask(&self.shared).await? {
            LeaseAnswer::List(listed) => Ok(listed),
            _ => Err(ProposeError::OutcomeUnknown),
        }
    }

    /// Serves log streams to the other clouds.
    pub fn streams(self: &Arc<Self>) -> StreamHandler {
        let shared = self.shared.clone();
        Arc::new(move |connection| {
            let (shared, peer) = (shared.clone(), connection.peer.clone());
            Box::pin(async move {
                tokio::select! {
                    biased;
                    () = shared.stop.cancelled() => {}
                    () = shared.members.removal_of(&peer) => {}
                    () = serve::serve(shared.clone(), connection) => {}
                }
            })
        })
    }

    /// This cloud's latest signed note, on its leader.
    pub fn signed_note(&self) -> watch::Receiver<Option<Arc<SignedNote>>> {
        self.shared.signed.subscribe()
    }

    /// The current nodes of all clouds.
    pub fn members(&self) -> &Members {
        &self.shared.members
    }

    pub fn peers(&self) -> Vec<PeerCloud> {
        self.shared.peer_status.peers()
    }

    /// Why this cloud does not sign, for each other cloud that gives cause.
    pub fn refusals(&self) -> Vec<(Reason, String)> {
        self.shared.peer_status.refusals()
    }

    /// Returns the latency of the latest probe of each other cloud. Only a leader probes.
    pub fn probes(&self) -> BTreeMap<CloudId, Duration> {
        lock(&self.shared.probes).clone()
    }

    pub(crate) fn note_probe(&self, cloud: &CloudId, took: Option<Duration>) {
        let mut probes = lock(&self.shared.probes);
        probes.remove(cloud);
        probes.extend(took.filter(|_| *cloud != self.shared.me).map(|took| (cloud.clone(), took)));
    }

    pub fn stats(&self) -> &Stats {
        &self.shared.peer_status.stats
    }

    pub async fn stop(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

/// Cancels the tasks of a node that is dropped without being stopped.
impl Drop for Federation {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

/// Runs the leader's work while this node leads, and drops it when it no longer does.
async fn follow_leadership(shared: Arc<Shared>) {
    let mut leadership = shared.replica.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        let mut work = JoinSet::new();
        let mut start = pin!(start::lead(&shared));
        let mut is_starting = now.is_leader;
        let ended = loop {
            tokio::select! {
                biased;
                () = shared.stop.cancelled() => break true,
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break true;
                    }
                    let next = leadership.borrow_and_update().clone();
                    if (next.is_leader, next.term) != (now.is_leader, now.term) && (next.is_leader || now.is_leader) {
                        break false;
                    }
                }
                () = &mut start, if is_starting => {
                    is_starting = false;
                    start_leading(&shared, &mut work);
                }
            }
        };
        work.shutdown().await;
        shared.signed.send_replace(None);
        shared.register.clear();
        shared.peer_status.disconnect();
        lock(&shared.probes).clear();
        shared.replica.refuse_events(false);
        if ended {
            return;
        }
        leadership.mark_changed();
    }
}

fn start_leading(shared: &Arc<Shared>, work: &mut JoinSet<()>) {
    for cloud in shared.peer_status.clouds() {
        let by = cloud.clone();
        work.spawn(shared.supervised(&format!("renewals-{by}"), move |shared| renewals::lead(shared, by.clone())));
        work.spawn(
            shared.supervised(&format!("pull-{cloud}"), move |shared| may_end(pull_from(shared, cloud.clone()))),
        );
    }
    work.spawn(shared.supervised("guard", |shared| may_end(guard::lead(shared))));
    work.spawn(shared.supervised("restore", restore::lead));
    work.spawn(shared.supervised("replacement", replacement::lead));
    work.spawn(shared.supervised("sign", sign::lead));
    work.spawn(shared.supervised("roles", |shared| may_end(leases::lead(shared))));
    register::lead(shared, work);
    shared.hooks.lead(shared, work);
    work.spawn(shared.supervised("relay", relay::run));
    work.spawn(shared.supervised("stalls", stalls::run));
    work.spawn(shared.supervised("fitness", fitness::lead));
    work.spawn(shared.supervised("replicas", |shared| may_end(replicas::lead(shared))));
    work.spawn(shared.supervised("stuck", stuck::run));
    work.spawn(shared.supervised("testimony", testimony::run));
}

/// Marks a task whose work can be complete, so that only a panic restarts it.
fn may_end(task: impl Future<Output = ()>) -> impl Future<Output = ()> {
    task.then(|()| pending())
}

/// Pulls a cloud's log. However that ends, the cloud is no longer shown as connected.
async fn pull_from(shared: Arc<Shared>, cloud: CloudId) {
    struct Connected<'a>(&'a Shared, &'a CloudId);
    impl Drop for Connected<'_> {
        fn drop(&mut self) {
            self.0.peer_status.update(self.1, |peer| (peer.link, peer.via) = (None, None));
        }
    }
    let _connected = Connected(&shared, &cloud);
    pull::run(shared.clone(), cloud.clone()).await;
}
