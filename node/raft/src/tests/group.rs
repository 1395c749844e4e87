//! A test fixture: one cloud's replicas in one process, on the in-memory network. Their disks survive restarts.

use crate::{Committed, ProposeError, Replica, ReplicaConfig, Retention, START, open_log};
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::content::{Content, TenantSecret};
use tercet_core::epochs::{self, Opening};
use tercet_core::events::{self, Submission};
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::{CloudId, EventKey, NodeId, TenantId};
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::tenants::{self, Confirm, Tenant};
use tercet_core::time::WallMillis;
use tercetd_host::config::EngineKind;
use tercetd_host::env::memory::MemoryNetwork;
use tercetd_host::peer::{PeerClient, PeerServer};
use tercetd_storage::wal::{Log, MemoryLog};
use tercetd_storage::{Engine, MemoryEngine, open};

/// Longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(10);

/// Where replicas keep what they have.
pub enum Place {
    Memory(Vec<(MemoryLog, Arc<MemoryEngine>)>),
    Disk(EngineKind, tempfile::TempDir),
}

pub struct Group {
    pub network: MemoryNetwork,
    pub place: Place,
    pub members: Vec<NodeId>,
    pub nodes: Vec<Option<(Replica, PeerServer)>>,
    pub retention: Retention,
    /// The region in each node's configuration.
    pub regions: Vec<String>,
    starts: u64,
}

pub fn memory(size: usize) -> Place {
    Place::Memory((0..size).map(|_| Default::default()).collect())
}

pub fn disk(kind: EngineKind) -> Place {
    Place::Disk(kind, tempfile::tempdir().unwrap())
}

pub fn genesis() -> Genesis {
    let voter = |name: &str, seed: u8| Voter {
        cloud: CloudId::new(name).unwrap(),
        weight: 1,
        root_key: SigningKey::from_seed(&[seed; 32]).public(),
    };
    Genesis { voters: vec![voter("aws", 1), voter("azure", 2), voter("gcp", 3)], quorum: 2, nonce: [9; 32] }
}

pub fn put_tenant(name: &str) -> Command {
    Command::Tenants(tenants::Command::Put(Tenant {
        id: TenantId::new(name).unwrap(),
        secret: TenantSecret([1; 32]),
        confirm: Confirm::Auto,
        keys: Vec::new(),
        unsigned: true,
        max_pending: 100,
    }))
}

fn shop() -> TenantId {
    TenantId::new("shop").unwrap()
}

/// Waits under simulated or real time.
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let looking = async {
        while !done() {
            tokio::time::sleep(LOOK).await;
        }
    };
    let found = tokio::time::timeout(PATIENCE, looking).await;
    assert!(found.is_ok(), "waited in vain: {what}");
}

impl Group {
    pub fn new(size: usize, place: Place) -> Self {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        // Another test of this process may have been first.
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let members = (1..=size).map(|n| NodeId::new(format!("gcp-{n}")).unwrap()).collect();
        let network = MemoryNetwork::new();
        Self {
            network,
            place,
            members,
            nodes: (0..size).map(|_| None).collect(),
            retention: Retention::default(),
            regions: vec!["europe".into(); size],
            starts: 0,
        }
    }

    pub async fn started(size: usize, place: Place) -> Self {
        let mut group = Self::new(size, place);
        group.start_all().await;
        group.commit(START).await;
        // Until a member has caught up once it cannot tell a new group from a disk that it lost.
        until("all take part", || (0..size).all(|node| group.takes_part(node))).await;
        group
    }

    pub fn takes_part(&self, node: usize) -> bool {
        self.replica(node).takes_part()
    }

    pub fn folder(&self, node: usize) -> Option<PathBuf> {
        match &self.place {
            Place::Memory(_) => None,
            Place::Disk(_, dir) => Some(dir.path().join(self.members[node].as_str())),
        }
    }

    pub fn engine(&self, node: usize) -> anyhow::Result<Arc<dyn Engine>> {
        match &self.place {
            Place::Memory(disks) => Ok(disks[node].1.clone()),
            Place::Disk(kind, _) => open(*kind, &self.folder(node).unwrap().join("state")),
        }
    }

    /// The log of a node in memory, which outlives the node.
    pub fn log(&self, node: usize) -> MemoryLog {
        match &self.place {
            Place::Memory(disks) => disks[node].0.clone(),
            Place::Disk(..) => panic!("only logs in memory are at hand"),
        }
    }

    pub async fn try_start(&mut self, node: usize) -> anyhow::Result<()> {
        let log: Arc<dyn Log> = match &self.place {
            Place::Memory(disks) => Arc::new(disks[node].0.clone()),
            Place::Disk(..) => open_log(self.folder(node).map(|dir| dir.join("raft"))).await?,
        };
        self.try_start_on(node, log).await
    }

    pub async fn try_start_on(&mut self, node: usize, log: Arc<dyn Log>) -> anyhow::Result<()> {
        self.starts += 1;
        let env = self.network.env(self.members[node].clone(), self.starts);
        let peers = PeerClient::new(env.clone());
        let config = ReplicaConfig {
            genesis: genesis(),
            cloud: CloudId::new("gcp").unwrap(),
            region: self.regions.get(node).map_or("europe", String::as_str).into(),
            node: self.members[node].clone(),
            members: self.members.clone(),
            log_dir: self.folder(node).map(|dir| dir.join("raft")),
            engine: self.engine(node)?,
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
            retention: self.retention,
        };
        let replica = Replica::start_on(config, log, env.clone(), peers).await?;
        let members = self.members.clone();
        let same_cloud = Arc::new(move |peer: &NodeId| members.contains(peer));
        let server = PeerServer::start(env, same_cloud, replica.methods(), Arc::new(|_| Box::pin(async {})));
        self.nodes[node] = Some((replica, server));
        Ok(())
    }

    pub async fn start(&mut self, node: usize) {
        self.try_start(node).await.unwrap();
    }

    pub async fn start_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.start(node).await;
        }
    }

    pub async fn stop(&mut self, node: usize) {
        let (replica, server) = self.nodes[node].take().unwrap();
        self.network.crash(&self.members[node]);
        replica.stop().await;
        drop((replica, server));
        self.gone(node).await;
    }

    /// As `kill -9`: nothing is flushed, nobody is told.
    pub async fn kill(&mut self, node: usize) {
        self.network.crash(&self.members[node]);
        drop(self.nodes[node].take().unwrap());
        self.gone(node).await;
    }

    pub async fn kill_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.kill(node).await;
        }
    }

    /// A node in memory that does not run loses log and state.
    pub fn wipe(&mut self, node: usize) {
        match &mut self.place {
            Place::Memory(disks) => disks[node] = Default::default(),
            Place::Disk(..) => panic!("only disks in memory are at hand"),
        }
    }

    /// Tasks end in their own time; a folder is free when its lock is.
    async fn gone(&self, node: usize) {
        if let Place::Disk(..) = self.place {
            let dir = self.folder(node).unwrap();
            let free = |path: PathBuf| match std::fs::File::options().write(true).open(path) {
                Ok(file) => file.try_lock().is_ok(),
                Err(_) => true,
            };
            until("the folder is free", || free(dir.join("state.lock")) && free(dir.join("raft/wal/LOCK"))).await;
        }
        // Whatever the runtime still runs of it ends within this simulated moment.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    pub fn replica(&self, node: usize) -> &Replica {
        &self.nodes[node].as_ref().unwrap().0
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_some()).collect()
    }

    /// The node that leads, known to itself and to a majority.
    pub async fn leader(&self) -> usize {
        let mut found = None;
        until("a leader", || {
            let running = self.running();
            let latest =
                running.iter().map(|node| self.replica(*node).leadership().borrow().clone()).max_by_key(|l| l.term);
            let leader = latest.and_then(|latest| latest.leader);
            found = leader.and_then(|leader| self.members.iter().position(|member| *member == leader));
            found = found.filter(|node| running.contains(node) && self.replica(*node).leadership().borrow().is_leader);
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    pub async fn put(&self, node: usize, tenant: &str) -> Committed {
        let committed = self.try_put(node, tenant).await.unwrap();
        committed.reply.clone().unwrap();
        committed
    }

    pub async fn try_put(&self, node: usize, tenant: &str) -> Result<Committed, ProposeError> {
        self.propose(node, put_tenant(tenant)).await
    }

    /// Starts the rules first, as the leader's task does in a whole node.
    async fn propose(&self, node: usize, command: Command) -> Result<Committed, ProposeError> {
        let replica = self.replica(node);
        if !replica.has_started() && command != START {
            replica.propose_anywhere(None, START).await?;
        }
        replica.propose_anywhere(None, command).await
    }

    pub async fn commit(&self, command: Command) {
        self.propose(self.leader().await, command).await.unwrap().reply.unwrap();
    }

    /// Opens the cloud's first epoch, and makes a tenant.
    pub async fn open_for_events(&self) {
        let keys = vec![(self.members[0].clone(), SigningKey::from_seed(&[4; 32]).public())];
        let cloud = CloudId::new("gcp").unwrap();
        let mut opening = Opening { cloud, number: 0, keys, threshold: 1, root_signature: Signature([0; 64]) };
        opening.root_signature = SigningKey::from_seed(&[3; 32]).sign(&opening.bytes(&genesis().fed_id()));
        self.commit(Command::Epochs(epochs::Command::Open(opening))).await;
        self.commit(put_tenant("shop")).await;
    }

    pub async fn submit(&self, id: &str) {
        let content = Content {
            tenant: shop(),
            key: EventKey::new("", id).unwrap(),
            attributes: Vec::new(),
            content_type: "application/json".into(),
            payload: b"1".to_vec(),
            supersedes: None,
        };
        let items = vec![Submission { content, signature: None }];
        self.commit(Command::Events(events::Command::Submit { created_at: WallMillis(1), items })).await;
    }

    /// The region in the envelope of an event, as a node has stored it.
    pub fn region_of(&self, node: usize, id: &str) -> Option<String> {
        let key = EventKey::new("", id).unwrap();
        let event = self.replica(node).read(|view| view.state.event(view.records, &shop(), &key)).ok()??;
        Some(event.bodies[0].envelope.region.clone())
    }

    pub fn knows(&self, node: usize, tenant: &str) -> bool {
        let id = TenantId::new(tenant).unwrap();
        self.replica(node).read(|view| Ok(view.state.tenant(&id).is_some())).unwrap_or(false)
    }

    pub async fn until_known(&self, node: usize, tenant: &str) {
        until(&format!("{} knows {tenant}", self.members[node]), || self.knows(node, tenant)).await;
    }

    /// Makes a snapshot on a node, and purges its log up to it.
    pub async fn purge(&self, node: usize) {
        let raft = self.replica(node).inner.shared.raft.get().unwrap();
        let applied = *self.replica(node).applied().borrow();
        raft.trigger().snapshot().await.unwrap();
        let wait = raft.wait(Some(PATIENCE));
        wait.metrics(|now| now.snapshot.is_some_and(|id| id.index >= applied), "snapshot").await.unwrap();
        raft.trigger().purge_log(applied).await.unwrap();
        wait.metrics(|now| now.purged.is_some_and(|id| id.index >= applied), "purge").await.unwrap();
    }

    /// The same on every node that runs, once it knows a tenant.
    pub async fn purge_all(&self, tenant: &str) {
        for node in self.running() {
            self.until_known(node, tenant).await;
            self.purge(node).await;
        }
    }
}

/// Runs one case on every place that a group of this size can live in.
pub async fn on_disk<F: Future<Output = ()>>(case: impl Fn(Place) -> F) {
    for kind in [EngineKind::Sled, EngineKind::Fjall] {
        case(disk(kind)).await;
    }
}
