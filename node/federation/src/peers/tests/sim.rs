//! The simulated federation that the tests drive.

use super::wires::{Watched, Wires};
use crate::peers::{Federation, PeerCloud};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::content::{Content, TenantSecret};
use tercet_core::declared::ObjectId;
use tercet_core::epochs::{Opening, RenewalApproval};
use tercet_core::events::{self, Level, Submission};
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::{CloudId, EventKey, Hash, NodeId, TenantId};
use tercet_core::mirrors::{self, LogChunk};
use tercet_core::register::{self, motion::DesiredState};
use tercet_core::rejection::Rejection;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::tenants::{self, Confirm, Tenant, TenantSignature};
use tercet_core::time::WallMillis;
use tercet_core::transparency::{Frontier, Leaf, NoteBody, Origin, SignedNote, Verdict, Vote, leaf_hash};
use tercet_core::wire::sha256;
use tercetd_host::config::{CloudEntry, Directory, NodeEntry, latest_opening};
use tercetd_host::env::Connection;
use tercetd_host::env::memory::MemoryNetwork;
use tercetd_host::peer::{PeerClient, PeerServer};
use tercetd_raft::{ProposeError, Replica, ReplicaConfig, Retention};
use tercetd_storage::wal::LateLog;
use tercetd_storage::{Disk, MemoryEngine};

pub const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];
/// Longer than anything here takes in simulated time.
const PATIENCE: Duration = Duration::from_secs(120);
const LOOK: Duration = Duration::from_millis(2);

pub fn cloud(name: &str) -> CloudId {
    CloudId::new(name).unwrap()
}

fn tenant_id() -> TenantId {
    TenantId::new("default").unwrap()
}

fn key(id: &str) -> EventKey {
    EventKey::new("", id).unwrap()
}

fn node_key(node: &NodeId, epoch: u32) -> SigningKey {
    SigningKey::from_seed(&sha256(format!("{node} in epoch {epoch}").as_bytes()).0)
}

pub fn root_key(name: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(format!("root {name}").as_bytes()).0)
}

/// An epoch of a cloud, with fresh keys and its root key's signature.
fn opening(genesis: &Genesis, entry: &CloudEntry, number: u32) -> Opening {
    let keys: Vec<_> = entry.nodes.iter().map(|n| (n.node.clone(), node_key(&n.node, number).public())).collect();
    let threshold = (keys.len() / 2 + 1) as u32;
    let root_signature = Signature([0; 64]);
    let mut opening = Opening { cloud: entry.cloud.clone(), number, keys, threshold, root_signature };
    opening.root_signature = root_key(entry.cloud.as_str()).sign(&opening.bytes(&genesis.fed_id()));
    opening
}

fn tenant_key() -> SigningKey {
    SigningKey::from_seed(&[7; 32])
}

pub fn tenant() -> Tenant {
    let (secret, keys) = (TenantSecret([9; 32]), vec![tenant_key().public()]);
    Tenant { id: tenant_id(), secret, confirm: Confirm::Auto, keys, unsigned: false, max_pending: 100_000 }
}

struct Node {
    log: LateLog,
    engine: Arc<MemoryEngine>,
    replica: Replica,
    federation: Arc<Federation>,
    _server: PeerServer,
}

pub struct Sim {
    pub network: MemoryNetwork,
    directory: Arc<Directory>,
    nodes: BTreeMap<NodeId, Node>,
    wires: Arc<Wires>,
    starts: u64,
}

impl Sim {
    /// All clouds with that many nodes each, ready, and knowing the tenant.
    pub async fn start(nodes_per_cloud: usize) -> Self {
        Self::start_without_tenant(nodes_per_cloud).await.with_tenant().await
    }

    async fn with_tenant(self) -> Self {
        for name in CLOUDS {
            self.put_tenant(name).await;
        }
        self
    }

    pub async fn start_without_tenant(nodes_per_cloud: usize) -> Self {
        Self::start_in(directory(nodes_per_cloud)).await
    }

    async fn start_in(directory: Directory) -> Self {
        let directory = Arc::new(directory);
        let network = MemoryNetwork::new();
        network.set_latency(Duration::from_millis(5));
        let (nodes, wires) = (BTreeMap::new(), Arc::default());
        let mut sim = Self { network, directory, nodes, wires, starts: 0 };
        let all: Vec<NodeId> =
            sim.directory.clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(|n| n.node.clone())).collect();
        for node in all {
            sim.start_node(&node, LateLog::default()).await;
        }
        for name in CLOUDS {
            sim.leader(name).await;
        }
        let open = || CLOUDS.iter().all(|of| CLOUDS.iter().all(|at| sim.size(at, of) > 0));
        sim.until(open, "every cloud mirrors every opened log").await;
        sim
    }

    /// An event as a cloud sees it: for telling why clouds differ.
    pub fn event(&self, at: &str, id: &str) -> String {
        let show = |view: &tercetd_raft::View<'_>| {
            let event = view.state.event(view.records, &tenant_id(), &key(id)).unwrap()?;
            let votes = event.record.votes.iter().map(|vote| {
                let by: Vec<_> = view.state.genesis().names(view.state.audited_by(vote)).collect();
                format!(
                    "{} at {}{} audited by {by:?}",
                    vote.cloud,
                    vote.index,
                    if vote.branch.is_some() { " (branch)" } else { "" }
                )
            });
            Some(format!("{:?} {:?}: {}", event.record.level, event.record.marks, votes.collect::<Vec<_>>().join("; ")))
        };
        format!("{id} in {at}: {:?}", self.read(at, show))
    }

    async fn start_node(&mut self, node: &NodeId, log: LateLog) {
        self.start_node_on(node, log, Arc::default()).await;
    }

    async fn start_node_on(&mut self, node: &NodeId, log: LateLog, engine: Arc<MemoryEngine>) {
        self.starts += 1;
        let mut env = self.network.env(node.clone(), self.starts);
        env.network = Arc::new(Watched { inner: env.network.clone(), me: node.clone(), wires: self.wires.clone() });
        let entry = self.directory.cloud_of(node).unwrap();
        let (cloud, region) = (entry.cloud.clone(), entry.region.clone());
        let members: Vec<NodeId> = entry.nodes.iter().map(|entry| entry.node.clone()).collect();
        let peers = PeerClient::new(env.clone());
        let config = ReplicaConfig {
            genesis: self.directory.genesis.clone(),
            cloud,
            region,
            node: node.clone(),
            members: members.clone(),
            log_dir: None,
            engine: engine.clone(),
            heartbeat: Duration::from_millis(300),
            election_min: Duration::from_millis(1_500),
            election_max: Duration::from_millis(3_000),
            retention: Retention::default(),
        };
        let replica = Replica::start_on(config, Arc::new(log.clone()), env.clone(), peers.clone()).await.unwrap();
        let directory = self.directory.clone();
        let epoch = latest_opening(&directory.openings, &entry.cloud).unwrap().number;
        let federation =
            Federation::start(directory, node.clone(), node_key(node, epoch), replica.clone(), env.clone(), peers);
        let methods = replica.methods().into_iter().chain(federation.methods()).collect();
        let same_cloud = Arc::new(move |peer: &NodeId| members.contains(peer));
        let server = PeerServer::start(env, same_cloud, methods, federation.streams());
        self.nodes.insert(node.clone(), Node { log, engine, replica, federation, _server: server });
    }

    pub async fn stop(self) {
        for node in self.nodes.values() {
            node.federation.stop().await;
            node.replica.stop().await;
        }
    }

    pub async fn kill(&mut self, node: &NodeId) {
        self.network.crash(node);
        let node = self.nodes.remove(node).unwrap();
        node.federation.stop().await;
        node.replica.stop().await;
    }

    /// Stops a cloud of one node and starts it again with its keys and nothing else.
    pub async fn lose_state(&mut self, name: &str) {
        let node = self.leader(name).await;
        self.kill(&node).await;
        self.start_node(&node, LateLog::default()).await;
    }

    /// Stops clouds of one node, and then starts each from this log.
    pub async fn restore(&mut self, copies: [(&str, LateLog); 2]) {
        self.restart(copies.map(|(name, log)| (self.nodes_of(name).remove(0), log)).into()).await;
    }

    /// Stops these nodes, and starts each from this log.
    pub async fn restart(&mut self, copies: Vec<(NodeId, LateLog)>) {
        for (node, _) in &copies {
            self.kill(node).await;
        }
        for (node, log) in copies {
            self.start_node(&node, log).await;
        }
    }

    /// Restarts a cloud of one node on a disk without room. Returns its engine and its replica.
    pub async fn restart_on_full_disk(&mut self, name: &str) -> (Arc<MemoryEngine>, Replica) {
        let engine = Arc::new(MemoryEngine::default());
        engine.set_disk(Disk { free: 1 << 20, total: 1 << 40 });
        let replica = self.restart_on(name, engine.clone()).await.replica.clone();
        (engine, replica)
    }

    async fn restart_on(&mut self, name: &str, engine: Arc<MemoryEngine>) -> &Node {
        let (node, log) = self.logs_of(name).remove(0);
        self.kill(&node).await;
        self.start_node_on(&node, log, engine).await;
        &self.nodes[&node]
    }

    /// The running nodes of a cloud, each with its log.
    pub fn logs_of(&self, name: &str) -> Vec<(NodeId, LateLog)> {
        self.nodes_of(name)
            .into_iter()
            .filter_map(|node| Some((node.clone(), self.nodes.get(&node)?.log.clone())))
            .collect()
    }

    /// The operator of a cloud that lost its state gives it a new epoch.
    pub async fn recover(&mut self, name: &str) {
        let approval = self.renew_with_own_key(name).await;
        self.nodes[&self.nodes_of(name)[0]].federation.members().adopt_renewal(approval).unwrap();
    }

    /// Starts a cloud's next epoch without its approval, which is returned.
    pub async fn renew_with_own_key(&mut self, name: &str) -> RenewalApproval {
        let node = self.leader(name).await;
        self.kill(&node).await;
        let mut directory = Directory::clone(&self.directory);
        let fresh = opening(&directory.genesis, directory.cloud(&cloud(name)).unwrap(), 1);
        directory.openings.push(fresh);
        let fed = directory.genesis.fed_id();
        let mut approval = RenewalApproval::unsigned(&fed, &cloud(name), &directory.openings);
        CLOUDS.iter().for_each(|by| approval.sign(&fed, &cloud(by), &root_key(by)));

        self.directory = Arc::new(directory);
        self.start_node(&node, LateLog::default()).await;
        approval
    }

    /// A certificate for epoch 1 of a cloud, with the node keys of epoch `keys`.
    pub fn rival_epoch(&self, name: &str, keys: u32) -> Opening {
        let genesis = &self.directory.genesis;
        let mut rival = Opening { number: 1, ..opening(genesis, self.directory.cloud(&cloud(name)).unwrap(), keys) };
        rival.root_signature = root_key(name).sign(&rival.bytes(&genesis.fed_id()));
        rival
    }

    /// After a renewal the old machine comes back in place of the new one, with the files that it had.
    pub async fn bring_back(&mut self, name: &str, log: LateLog) {
        let node = self.leader(name).await;
        self.kill(&node).await;
        let mut directory = Directory::clone(&self.directory);
        directory.openings.pop();
        self.directory = Arc::new(directory);
        self.start_node(&node, log).await;
    }

    /// The log of the node that leads a cloud.
    pub async fn log(&self, name: &str) -> LateLog {
        self.nodes[&self.leader(name).await].log.clone()
    }

    // ---- the network ----

    pub fn nodes_of(&self, name: &str) -> Vec<NodeId> {
        self.directory.cloud(&cloud(name)).unwrap().nodes.iter().map(|entry| entry.node.clone()).collect()
    }

    pub fn cut(&self, one: &str, other: &str) {
        self.network.partition(&self.nodes_of(one), &self.nodes_of(other));
    }

    pub fn isolate(&self, name: &str) {
        CLOUDS.iter().filter(|other| **other != name).for_each(|other| self.cut(name, other));
    }

    /// Connections between the two clouds stay up and carry nothing.
    pub fn stall(&self, one: &str, other: &str) {
        let mut stalled = self.wires.stalled.lock().unwrap();
        for (a, b) in self.nodes_of(one).iter().flat_map(|a| self.nodes_of(other).into_iter().map(move |b| (a, b))) {
            stalled.insert((a.clone(), b.clone()));
            stalled.insert((b, a.clone()));
        }
    }

    /// The first node's frames to the second wait.
    pub fn stall_between(&self, from: &NodeId, to: &NodeId) {
        self.wires.stalled.lock().unwrap().insert((from.clone(), to.clone()));
    }

    /// These nodes lose their connections to a node, and cannot dial it. It can still dial them.
    pub fn close_port(&self, node: &NodeId, to: &[NodeId]) {
        for other in to {
            self.wires.closed.lock().unwrap().insert((other.clone(), node.clone()));
            self.network.cut(other, node);
            self.network.heal(other, node);
        }
    }

    pub fn fill_disk(&self, node: &NodeId) {
        self.nodes[node].engine.set_disk(Disk { free: 1 << 29, total: 1 << 40 });
    }

    /// The Raft term of every node.
    pub fn terms(&self) -> Vec<u64> {
        self.nodes.values().map(|node| node.replica.leadership().borrow().term).collect()
    }

    pub fn heal(&self) {
        self.wires.closed.lock().unwrap().clear();
        self.network.heal_all();
        self.wires.stalled.lock().unwrap().clear();
    }

    pub fn set_latency(&self, latency: Duration) {
        self.network.set_latency(latency);
    }

    pub fn federation_frames(&self) -> u64 {
        self.wires.frames.load(Ordering::Relaxed)
    }

    // ---- commands ----

    pub async fn leader(&self, name: &str) -> NodeId {
        let find = || {
            let nodes = self.nodes.iter().filter(|(id, _)| self.nodes_of(name).contains(id));
            nodes.into_iter().find(|(_, node)| node.replica.leadership().borrow().is_leader).map(|(id, _)| id.clone())
        };
        self.until(|| find().is_some(), &format!("{name} has a leader")).await;
        find().unwrap()
    }

    async fn propose(&self, name: &str, command: Command) -> Reply {
        let started = tokio::time::Instant::now();
        loop {
            assert!(started.elapsed() < PATIENCE, "{name} takes no commands\n{}", self.describe());
            let leader = self.leader(name).await;
            match self.nodes[&leader].replica.propose(None, command.clone()).await {
                Ok(committed) if committed.reply == Err(Rejection::EpochNotOpen) => tokio::time::sleep(LOOK).await,
                Ok(committed) => return committed.reply.expect("the command is accepted"),
                Err(
                    ProposeError::NotLeader { .. }
                    | ProposeError::NoLeader
                    | ProposeError::NotStarted
                    | ProposeError::OutcomeUnknown,
                ) => {
                    tokio::time::sleep(LOOK).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    pub async fn put_tenant(&self, name: &str) {
        self.change_tenant(name, tenant()).await;
    }

    pub async fn change_tenant(&self, name: &str, tenant: Tenant) {
        self.propose(name, Command::Tenants(tenants::Command::Put(tenant))).await;
    }

    /// Has a cloud propose that gcp is recorded as down, or vote for that.
    pub async fn propose_outage(&self, name: &str) {
        let (id, spec) = (ObjectId::new("outage", "gcp"), Some(br#"{"health":"down"}"#.to_vec()));
        let wishes = vec![DesiredState { id, replaces: None, spec, why: String::new(), fresh_ms: 5_000 }];
        let at = self.federation(name).await.shared.env.wall.now();
        self.propose(name, Command::Register(register::Command::Move { at, wishes })).await;
    }

    pub async fn submit(&self, name: &str, id: &str) {
        self.submit_all(name, &[id.to_owned()], 7).await;
    }

    /// Submits events with a payload of that many bytes in one command.
    pub async fn submit_all(&self, name: &str, ids: &[String], bytes: usize) {
        let items = ids.iter().map(|id| self.submission(id, bytes)).collect();
        self.propose(name, Command::Events(events::Command::Submit { created_at: WallMillis(1), items })).await;
    }

    /// What the leader answers to one attempt to submit an event.
    pub async fn attempt(&self, name: &str, id: &str) -> Result<Reply, Rejection> {
        let (created_at, items) = (WallMillis(1), vec![self.submission(id, 7)]);
        let command = Command::Events(events::Command::Submit { created_at, items });
        let leader = self.leader(name).await;
        self.nodes[&leader].replica.propose(None, command).await.expect("the cloud has a leader").reply
    }

    fn submission(&self, id: &str, bytes: usize) -> Submission {
        let content = Content {
            tenant: tenant_id(),
            key: key(id),
            attributes: Vec::new(),
            content_type: "application/json".into(),
            payload: vec![b'1'; bytes],
            supersedes: None,
        };
        let fed = self.directory.genesis.fed_id();
        let signature = Some(TenantSignature::sign(&fed, &content.hash(), &tenant_key()));
        Submission { content, signature }
    }

    /// `liar` signs a continuation of its log that only `victim` gets to see.
    pub async fn forge(&self, liar: &str, victim: &str, tags: &[&str]) {
        let reader = &self.nodes[&self.leader(victim).await].replica;
        let liar = cloud(liar);
        let (leaves, mut body) = reader
            .read(|view| {
                let head = view.state.head(&liar).unwrap();
                let leaves: Result<Vec<_>, _> =
                    (0..head.size).map(|index| view.state.leaf(view.records, &liar, index)).collect();
                Ok((leaves?, view.state.note(&liar).unwrap().body.clone()))
            })
            .unwrap();
        let mut frontier = Frontier::default();
        for leaf in &leaves {
            frontier.append(leaf_hash(&leaf.as_ref().unwrap().bytes()));
        }
        let first_index = frontier.size();
        let forged: Vec<Leaf> = tags.iter().map(|tag| forged_vote(tag)).collect();
        for leaf in &forged {
            frontier.append(leaf_hash(&leaf.bytes()));
        }
        (body.size, body.root) = (frontier.size(), frontier.root());
        let chunk = LogChunk {
            cloud: liar.clone(),
            epoch: body.origin.epoch,
            first_index,
            leaves: forged,
            note: self.sign(&liar, body),
            consistency: Vec::new(),
            bodies: Vec::new(),
        };
        let command = mirrors::Command::Ingest { chunks: vec![chunk], bodies: Vec::new() };
        let reply = self.propose(victim, Command::Mirrors(command)).await;
        let tercet_core::command::Reply::Ingested(outcomes) = reply else { panic!("{reply:?}") };
        assert!(matches!(outcomes[..], [mirrors::ChunkOutcome::Extended { .. }]), "{outcomes:?}");
    }

    fn sign(&self, cloud: &CloudId, body: NoteBody) -> SignedNote {
        let _: &Origin = &body.origin;
        let opening = self.directory.openings.iter().find(|opening| opening.cloud == *cloud).unwrap();
        let signers = opening.keys.iter().take(opening.threshold as usize);
        let signatures = signers.map(|(node, _)| body.sign(node, &node_key(node, 0))).collect();
        SignedNote { body, signatures }
    }

    /// A federation connection in the name of a node, whose own process nobody reaches any more.
    pub async fn dial(&self, as_node: &str, to: &NodeId) -> Connection {
        let env = self.network.env(NodeId::new(as_node).unwrap(), 99);
        PeerClient::new(env).open_federation(to).await.unwrap()
    }

    /// A node of another cloud, badly written: it says these frames to a node and leaves.
    pub async fn babble(&mut self, as_node: &str, to: &str, frames: Vec<Vec<u8>>) {
        let mut connection = self.dial(as_node, &NodeId::new(to).unwrap()).await;
        for frame in frames {
            if connection.sink.send(Bytes::from(frame)).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    // ---- what the clouds know ----

    /// Reads at the node of a cloud that has applied most.
    pub fn read<R>(&self, name: &str, f: impl Fn(&tercetd_raft::View<'_>) -> R) -> R {
        let nodes = self.nodes_of(name);
        let running = self.nodes.iter().filter(|(id, _)| nodes.contains(id)).map(|(_, node)| node);
        let node = running.max_by_key(|node| *node.replica.applied().borrow()).expect("a node of it runs");
        node.replica.read(|view| Ok(f(&view))).unwrap()
    }

    pub fn level(&self, name: &str, id: &str) -> Option<Level> {
        self.read(name, |view| view.state.level(view.records, &tenant_id(), &key(id)).unwrap())
    }

    pub fn votes(&self, name: &str, id: &str) -> usize {
        let event = self.read(name, |view| view.state.event(view.records, &tenant_id(), &key(id)).unwrap());
        event.map_or(0, |event| event.record.votes.len())
    }

    pub fn flagged(&self, at: &str, of: &str) -> bool {
        self.read(at, |view| view.state.is_flagged(&cloud(of)))
    }

    pub fn evidence(&self, at: &str) -> usize {
        self.read(at, |view| view.state.evidence_ids().len())
    }

    pub fn size(&self, at: &str, of: &str) -> u64 {
        self.read(at, |view| view.state.head(&cloud(of)).map_or(0, |head| head.size))
    }

    pub async fn peers(&self, name: &str) -> Vec<PeerCloud> {
        self.federation(name).await.peers()
    }

    pub async fn signed(&self, name: &str) -> Option<Arc<SignedNote>> {
        self.federation(name).await.signed_note().borrow().clone()
    }

    /// The federation of a cloud's leader.
    pub async fn federation(&self, name: &str) -> &Federation {
        &self.nodes[&self.leader(name).await].federation
    }

    // ---- waiting ----

    pub async fn until(&self, done: impl Fn() -> bool, what: &str) {
        let started = tokio::time::Instant::now();
        while !done() {
            assert!(started.elapsed() < PATIENCE, "not in {PATIENCE:?}: {what}\n{}", self.describe());
            tokio::time::sleep(LOOK).await;
        }
    }

    pub async fn until_level(&self, names: &[&str], id: &str, level: Level) {
        for name in names {
            let what = format!("{id} is {level:?} in {name}");
            self.until(|| self.level(name, id).is_some_and(|reached| reached >= level), &what).await;
        }
    }

    /// Every cloud mirrors the others' logs to their ends, and everybody audited everybody.
    pub async fn until_heads_agree(&self) {
        let agree = || {
            CLOUDS.iter().all(|of| {
                let own = self.read(of, |view| view.state.head(&cloud(of)));
                CLOUDS.iter().all(|at| {
                    let theirs = self.read(at, |view| view.state.head(&cloud(of)));
                    let size = own.as_ref().map_or(0, |head| head.size);
                    let by = |by: &str| self.read(at, |view| view.state.audited(&cloud(of), &cloud(by))) == size;
                    own == theirs && CLOUDS.iter().filter(|by| *by != of).all(|name| by(name))
                })
            })
        };
        self.until(agree, "all heads agree").await;
    }

    fn describe(&self) -> String {
        let mut out = String::new();
        for at in CLOUDS {
            let sizes: Vec<_> = CLOUDS.iter().map(|of| format!("{of} {}", self.size(at, of))).collect();
            let nodes = self.nodes_of(at);
            let leader =
                self.nodes.iter().find(|(id, n)| nodes.contains(id) && n.replica.leadership().borrow().is_leader);
            let peers = leader.map(|(_, node)| (node.federation.peers(), format!("{:?}", node.federation.stats())));
            let disputes =
                self.read(at, |view| (view.state.disputes(), view.state.missing_bodies(9), view.state.counts()));
            out.push_str(&format!("{at}: {} {peers:?} {disputes:?}\n", sizes.join(", ")));
        }
        out
    }
}

pub fn forged_vote(tag: &str) -> Leaf {
    let hash = |part: &str| sha256(format!("{part} {tag}").as_bytes());
    Leaf::Vote(Vote {
        config: 0,
        tag: tercet_core::ids::Tag(hash("tag").0),
        verdict: Verdict::Confirm,
        content: hash("content"),
        envelope: Hash(hash("envelope").0),
    })
}

fn directory(nodes_per_cloud: usize) -> Directory {
    let voters = CLOUDS.map(|name| Voter { cloud: cloud(name), weight: 1, root_key: root_key(name).public() });
    let genesis = Genesis { voters: voters.to_vec(), quorum: 2, nonce: [1; 32] };
    let genesis = genesis.starting_with(tercet_core::rules::RULES);
    let addr = || "127.0.0.1:1".parse().unwrap();
    let clouds = CLOUDS.map(|name| CloudEntry {
        cloud: cloud(name),
        region: format!("{name}-region"),
        nodes: (1..=nodes_per_cloud)
            .map(|n| NodeId::new(format!("{name}-{n}")).unwrap())
            .map(|node| NodeEntry { node, peer_addr: addr(), client_addr: addr() })
            .collect(),
    });
    let openings = clouds.iter().map(|entry| opening(&genesis, entry, 0)).collect();
    Directory { genesis, openings, clouds: clouds.to_vec() }
}
