//! Moves leadership away from a node that cannot do the leader's job: it cannot reach another cloud, another cloud cannot reach it,
//! or its disk is nearly full. After [`PATIENCE`] of that, it hands over to a follower that shows that it lacks the fault. A fault
//! that the whole cloud has, or that lies with the other cloud, therefore moves nothing. A hung disk has a faster rule in the replica.
//!
//! No message passes between clouds for this. A follower shows that it reaches a node by completing a handshake with it. It shows
//! that it can be reached by a greeting, which a cloud that cannot connect to this leader sends to the other nodes.

use crate::peers::{Federation, Shared};
use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::members::MemberHealth;
use tercet_api::status::Disk;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::{codec, mutant};
use tercetd_host::mutex::lock;
use tercetd_host::peer::{Handler, Method};
use tokio::time::{Instant, sleep, timeout};

/// How long a fault lasts before the leader hands over. It covers a restart of another cloud, and an election there.
const PATIENCE: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(500);
/// A connection that times out has been silent for at least this long (`peer/tls.rs`), which counts towards the patience.
const SILENT_BEFORE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a handshake may take. The search for a successor begins twice that before the patience ends.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between a follower's answer and the handover. A cloud that has just been redirected connects within it.
const SETTLE: Duration = Duration::from_secs(1);
/// The longest pause between two searches for a successor, while a fault lasts that no follower lacks.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// One cloud can fake a fault of its connections at each leader in turn, and a new leader restarts the waits for roles and rollouts.
/// So each handover for a single cloud doubles this node's patience with single clouds, until it has made none for this long.
const FORGET_AFTER: Duration = Duration::from_secs(6 * 60 * 60);
const MAX_DOUBLINGS: u32 = 8;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Outbound(CloudId),
    Inbound(CloudId),
    Disk,
}

impl Fault {
    fn cloud(&self) -> Option<&CloudId> {
        match self {
            Self::Outbound(cloud) | Self::Inbound(cloud) => Some(cloud),
            Self::Disk => None,
        }
    }
}

/// What this node remembers, whether or not it leads.
#[derive(Default)]
pub(in crate::peers) struct Fitness(Mutex<Memory>);

#[derive(Default)]
struct Memory {
    /// When each other cloud last greeted this node.
    greeted: BTreeMap<CloudId, Instant>,
    /// When a connection to or from each other cloud last timed out.
    timed_out: BTreeMap<CloudId, Instant>,
    /// The clouds for which this node gave up leading because they could not reach it, and that have not greeted it since.
    closed_to: BTreeSet<CloudId>,
    /// This node's handovers for a single cloud, and the time of the last.
    handovers: Option<(u32, Instant)>,
    /// Held while this node dials for a client, so that clients cannot multiply its connections.
    probing: Arc<tokio::sync::Mutex<()>>,
}

impl Fitness {
    pub fn note_greeting(&self, cloud: &CloudId) {
        let mut memory = lock(&self.0);
        memory.greeted.insert(cloud.clone(), Instant::now());
        memory.closed_to.remove(cloud);
    }

    /// Records how a connection to or from another cloud has ended.
    pub fn note_end(&self, cloud: &CloudId, ended: &io::Result<()>) {
        if ended.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            lock(&self.0).timed_out.insert(cloud.clone(), Instant::now());
        }
    }

    /// When a fault began that this leader has just noticed.
    fn beginning_of(&self, fault: &Fault) -> Instant {
        let timed_out = fault.cloud().and_then(|cloud| lock(&self.0).timed_out.get(cloud).copied());
        let recent = timed_out.filter(|at| at.elapsed() < SILENT_BEFORE_TIMEOUT);
        recent.and_then(|at| at.checked_sub(SILENT_BEFORE_TIMEOUT)).unwrap_or_else(Instant::now)
    }

    fn recent_handovers(&self) -> u32 {
        lock(&self.0).handovers.filter(|(_, at)| at.elapsed() < FORGET_AFTER).map_or(0, |(count, _)| count)
    }
}

/// A node's answer to `Method::Fitness`, whose request lists the nodes to dial.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Report {
    /// Whether it votes, and its disk completes writes.
    works: bool,
    has_room: bool,
    is_closed: bool,
    reached: BTreeSet<NodeId>,
    /// How long ago each other cloud greeted it.
    greeted: BTreeMap<CloudId, Duration>,
}

pub(in crate::peers) fn method(shared: Arc<Shared>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, request| {
        let shared = shared.clone();
        Box::pin(async move {
            let nodes = codec::decode(&request).map_err(|error| error.to_string())?;
            Ok(Bytes::from(codec::encode(&report(&shared, &nodes).await)))
        })
    });
    (Method::Fitness, handler)
}

async fn report(shared: &Shared, nodes: &BTreeSet<NodeId>) -> Report {
    let reached = reached(shared, nodes).await;
    let memory = lock(&shared.fitness.0);
    Report {
        works: shared.replica.takes_part() && shared.replica.waits().borrow().disk.is_zero(),
        has_room: has_room(shared),
        is_closed: !memory.closed_to.is_empty(),
        reached,
        greeted: memory.greeted.iter().map(|(cloud, at)| (cloud.clone(), at.elapsed())).collect(),
    }
}

/// Returns `None` for a follower that is silent.
async fn ask(shared: &Shared, follower: &NodeId, nodes: &BTreeSet<NodeId>) -> Option<Report> {
    let call = shared.peers.call(follower, Method::Fitness, codec::encode(nodes).into());
    codec::decode(&timeout(ASK_TIMEOUT, call).await.ok()?.ok()?).ok()
}

/// Returns those of the nodes with which this node completes a handshake. Nothing is sent on the connections.
async fn reached(shared: &Shared, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let dials = Vec::from_iter(nodes.iter().map(|node| timeout(DIAL_TIMEOUT, shared.env.network.dial(node.clone()))));
    let dialled = nodes.iter().zip(join_all(dials).await);
    dialled.filter(|(_, dialled)| matches!(dialled, Ok(Ok(_)))).map(|(node, _)| node.clone()).collect()
}

fn has_room(shared: &Shared) -> bool {
    shared.replica.disk().is_none_or(|disk| !Disk { free_bytes: disk.free, total_bytes: disk.total }.is_nearly_full())
}

impl Federation {
    /// Tries the peer address of every other node of the cluster, and returns the nodes that this one cannot reach.
    pub async fn unreached_peers(&self) -> Vec<NodeId> {
        let shared = &self.shared;
        let probing = lock(&shared.fitness.0).probing.clone();
        let _turn = probing.lock().await;
        let all = shared.directory.genesis.clouds().flat_map(|cloud| shared.members.nodes_of(cloud));
        let others = BTreeSet::from_iter(all.filter(|node| *node != shared.node));
        others.difference(&reached(shared, &others).await).cloned().collect()
    }
}

/// This leader's faults, each with the time at which it began.
#[derive(Default)]
struct Faults(BTreeMap<Fault, Instant>);

impl Faults {
    fn update(&mut self, shared: &Shared) {
        let mut now = BTreeSet::from_iter((!has_room(shared)).then_some(Fault::Disk));
        let streams = Vec::from_iter(lock(&shared.peer_status.streams).keys().cloned());
        for cloud in shared.peer_status.clouds() {
            // A convicted cloud's votes do not count, so it gets no say in who leads here.
            if shared.replica.read(|view| Ok(view.state.is_flagged(&cloud))).unwrap_or(true) {
                continue;
            }
            if !streams.iter().any(|node| shared.other_cloud_of(node).as_ref() == Some(&cloud)) {
                now.insert(Fault::Inbound(cloud.clone()));
            }
            if shared.peer_status.link(&cloud).is_none() {
                now.insert(Fault::Outbound(cloud));
            }
        }
        self.0.retain(|fault, _| now.contains(fault));
        for fault in now {
            self.0.entry(fault).or_insert_with_key(|fault| shared.fitness.beginning_of(fault));
        }
    }

    /// The faults that have lasted for at least this long.
    fn lasting(&self, time: Duration) -> impl Iterator<Item = &Fault> {
        self.0.iter().filter(move |(_, since)| since.elapsed() >= time).map(|(fault, _)| fault)
    }

    /// Those of the `due` faults that a follower lacks. `reached` are the nodes of their clouds that the leader reaches itself.
    fn cured_by(&self, due: &[Fault], follower: &Report, reached: &Reached) -> Vec<Fault> {
        let lacks = |fault: &&Fault| match fault {
            Fault::Outbound(cloud) => reached.missed(cloud).any(|node| follower.reached.contains(node)),
            // An earlier greeting may be from before a fault of the whole cloud.
            Fault::Inbound(cloud) => follower.greeted.get(cloud).is_some_and(|ago| *ago < self.0[*fault].elapsed()),
            // A closed port is worse, and that follower would hand leadership straight back.
            Fault::Disk => follower.has_room && !follower.is_closed,
        };
        let is_no_worse = follower.works && follower.reached.is_superset(&reached.own);
        due.iter().filter(lacks).filter(|_| is_no_worse).cloned().collect()
    }
}

/// The nodes of the clouds to which the leader has no connection, and those of them that it reaches all the same.
#[derive(Default)]
struct Reached {
    tried: BTreeMap<CloudId, Vec<NodeId>>,
    own: BTreeSet<NodeId>,
}

impl Reached {
    fn missed(&self, cloud: &CloudId) -> impl Iterator<Item = &NodeId> {
        self.tried.get(cloud).into_iter().flatten().filter(|node| !self.own.contains(*node))
    }
}

/// Watches this node for as long as it leads. A node without followers sets no timer.
pub(in crate::peers) async fn lead(shared: Arc<Shared>) {
    let mut regrouped = shared.replica.regrouped();
    let mut faults = Faults::default();
    let mut pause = TICK;
    loop {
        sleep(pause).await;
        regrouped.mark_unchanged();
        if shared.replica.voters().len() == 1 || mutant!(UnfitLeaderStays) {
            faults = Faults::default();
            // This cannot fail, because the replica holds the sender.
            let _ = regrouped.changed().await;
            continue;
        }

        faults.update(&shared);
        let due = Vec::from_iter(faults.lasting(PATIENCE - 2 * DIAL_TIMEOUT).cloned());
        if !due.is_empty() {
            try_handover(&shared, &mut faults, &due).await;
        }
        let newest = faults.0.values().map(Instant::elapsed).min().unwrap_or_default();
        pause = (newest.saturating_sub(2 * PATIENCE) / 4).clamp(TICK, MAX_PAUSE);
    }
}

async fn try_handover(shared: &Shared, faults: &mut Faults, due: &[Fault]) {
    let Some((follower, report, mut reach)) = find_successor(shared, faults, due).await else { return };

    // A node that has just started answers the later of two dials, so this leader tries again after the follower. A fault that has
    // ended meanwhile, or has not lasted long enough yet, is no reason either.
    (reach.own, ()) = tokio::join!(reached(shared, &report.reached), sleep(SETTLE));
    let mut cured = faults.cured_by(due, &report, &reach);
    faults.update(shared);
    let clouds = BTreeSet::from_iter(cured.iter().map(Fault::cloud));
    let is_for_one_cloud = clouds.len() == 1 && !clouds.contains(&None);
    let handovers = shared.fitness.recent_handovers();
    let patience = if is_for_one_cloud { PATIENCE * (1 << handovers.min(MAX_DOUBLINGS)) } else { PATIENCE };
    cured.retain(|fault| faults.lasting(patience).any(|lasting| lasting == fault));
    let Some(next) = shared.replica.successor(|node| *node == follower).filter(|_| !cured.is_empty()) else { return };

    // This task ends with the leadership, so the memory comes first.
    let mut reasons = Vec::new();
    for fault in cured {
        reasons.push(match fault {
            Fault::Outbound(cloud) => format!("it cannot reach cloud {cloud}"),
            Fault::Inbound(cloud) => {
                lock(&shared.fitness.0).closed_to.insert(cloud.clone());
                format!("cloud {cloud} cannot reach its peer address")
            }
            Fault::Disk => "its disk is nearly full".to_owned(),
        });
    }
    if is_for_one_cloud {
        lock(&shared.fitness.0).handovers = Some((handovers + 1, Instant::now()));
    }
    tercetd_host::warn!("this node hands leadership to {follower}, because {}", reasons.join(", and "));
    shared.replica.transfer_to(next).await;
}

/// Returns the follower that lacks most of the `due` faults and keeps the connections that this leader has, with its report.
async fn find_successor(shared: &Shared, faults: &Faults, due: &[Fault]) -> Option<(NodeId, Report, Reached)> {
    let mut reach = Reached::default();
    for fault in faults.0.keys() {
        if let Fault::Outbound(cloud) = fault {
            reach.tried.insert(cloud.clone(), shared.members.nodes_of(cloud));
        }
    }
    let nodes = BTreeSet::from_iter(reach.tried.values().flatten().cloned());

    // Waiting for a follower that does not answer Raft would only delay the handover.
    let mut followers = shared.replica.voters();
    followers.retain(|follower| shared.replica.successor(|node| node == follower).is_some());
    let asked = join_all(Vec::from_iter(followers.iter().map(|follower| ask(shared, follower, &nodes))));
    let (own, reports) = tokio::join!(reached(shared, &nodes), asked);
    reach.own = own;

    let mut candidates = Vec::new();
    for (follower, report) in followers.iter().zip(reports) {
        let Some(report) = report else { continue };
        let cured = faults.cured_by(due, &report, &reach);
        if !cured.is_empty() {
            candidates.push(((cured.len(), !report.is_closed, report.has_room), follower, report));
        }
    }
    candidates.sort_by_key(|(rank, ..)| *rank);

    let connected = BTreeSet::from_iter(shared.peer_status.peers().into_iter().filter_map(|peer| peer.via));
    for (_, follower, report) in candidates.into_iter().rev() {
        let mut voters = shared.replica.voters();
        voters.remove(follower);
        let nodes = &connected | &voters;
        let (second, health) = tokio::join!(ask(shared, follower, &nodes), shared.replica.health_of(follower));
        let Some(Report { reached, .. }) = second else { continue };

        // One that cannot ask a majority for their votes loses the election, and this node would hand over again and again.
        let can_win = 2 * reached.intersection(&voters).count() >= voters.len();

        // Raft takes no writes until the successor has the whole log, so one that is catching up would stop the cloud.
        if can_win && reached.is_superset(&connected) && health == MemberHealth::Healthy {
            return Some((follower.clone(), report, reach));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_follower_must_show_that_it_lacks_a_fault() {
        let gcp = CloudId::new("gcp").unwrap();
        let [one, two] = ["gcp-1", "gcp-2"].map(|name| NodeId::new(name).unwrap());
        let due = [Fault::Outbound(gcp.clone()), Fault::Inbound(gcp.clone()), Fault::Disk];
        let faults = Faults(due.iter().map(|fault| (fault.clone(), Instant::now())).collect());
        sleep(PATIENCE).await;
        let reach =
            Reached { tried: [(gcp.clone(), vec![one.clone(), two.clone()])].into(), own: [one.clone()].into() };
        let cured = |report: Report| faults.cured_by(&due, &report, &reach);
        let greeted = |ago| BTreeMap::from([(gcp.clone(), ago)]);

        let alike =
            Report { works: true, reached: reach.own.clone(), greeted: greeted(2 * PATIENCE), ..Report::default() };
        assert_eq!(cured(alike.clone()), []);
        assert_eq!(cured(Report { has_room: true, ..alike.clone() }), [Fault::Disk]);
        assert_eq!(cured(Report { has_room: true, is_closed: true, ..alike }), []);

        let reached = [one, two.clone()].into();
        let sound = Report { works: true, has_room: true, is_closed: false, reached, greeted: greeted(SETTLE) };
        assert_eq!(cured(sound.clone()), due);
        assert_eq!(cured(Report { works: false, ..sound.clone() }), []);
        assert_eq!(cured(Report { reached: [two].into(), ..sound }), []);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_silence_before_a_recent_timeout_counts_as_part_of_a_fault() {
        let gcp = CloudId::new("gcp").unwrap();
        let fitness = Fitness::default();
        let lasted = || fitness.beginning_of(&Fault::Outbound(gcp.clone())).elapsed();
        fitness.note_end(&gcp, &Err(io::ErrorKind::ConnectionReset.into()));
        assert_eq!(lasted(), Duration::ZERO);
        fitness.note_end(&gcp, &Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(lasted(), SILENT_BEFORE_TIMEOUT);
        sleep(PATIENCE).await;
        assert_eq!(lasted(), Duration::ZERO);
    }
}
