//! Pulls another cloud's log over one connection to its leader, resuming from the end of the mirror. Chunks are verified here, proposed
//! by `ingest.rs`, and acknowledged once applied.

mod session;
mod waiters;

use crate::peers::Shared;
use crate::peers::frames::{Frame, Receiver, Reply, Request, Sender, split};
use crate::peers::health::alerts::{UNREACHABLE, UNREACHABLE_AFTER};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::{CloudId, EpochId, Hash, NodeId};
use tercet_core::ordering::Signed;
use tercet_core::transparency::SignedNote;
use tokio::time::Instant;

/// How long a dial and a greeting may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between dials, before jitter. It doubles after all nodes were tried, up to `MAX_BACKOFF`.
const BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Delay between dials while this cloud waits for another one to be upgraded.
const WELCOME_PAUSE: Duration = Duration::from_millis(500);
/// Maximum redirects followed in one attempt. After that, the attempt counts as failed.
const MAX_REDIRECTS: usize = 2;

/// The server's greeting: its latest notes, the ids of its epochs and evidence, and this cloud's statements that it holds.
pub(in crate::peers) struct Welcome {
    pub notes: Vec<SignedNote>,
    pub openings: Vec<EpochId>,
    pub evidence: Vec<Hash>,
    pub statements: Vec<Signed>,
}

enum Greeted {
    Welcome(Welcome, Sender, Receiver<Reply>),
    Redirect(Option<NodeId>),
}

/// Keeps a connection to another cloud's leader for as long as this node leads.
pub(in crate::peers) async fn run(shared: Arc<Shared>, cloud: CloudId) {
    // Otherwise a renewed cloud could audit a replaced one before it has committed the replacement.
    crate::peers::recovery::replacement::commit_updates(&shared).await;
    let alerts = shared.replica.local_alerts().while_leading().after(UNREACHABLE_AFTER);
    let (mut at, mut backoff, mut failures) = (0, BACKOFF, 0);
    // A replaced node stops dialling. It has the same name as a node of the renewed cloud, and would displace that
    // node's connections.
    while !shared.peer_status.is_replaced() {
        let (changed, nodes) = (shared.members.changed(), shared.members.nodes_of(&cloud));
        if nodes.is_empty() {
            let message = format!("cluster.toml names no nodes of cloud {cloud}; add them and restart this node");
            alerts.after(Duration::ZERO).raise(cloud.as_str(), UNREACHABLE, Severity::High, message);
            changed.await;
            continue;
        }
        shared.peer_status.with(&cloud, |peer| peer.pinged = peer.pinged.or(Some(Instant::now())));
        let greeted_by = shared.peer_status.with(&cloud, |peer| peer.greeted_by.take()).flatten();
        if let Some(leader) = greeted_by.and_then(|leader| nodes.iter().position(|node| *node == leader)) {
            at = leader;
        }
        match find_leader(&shared, &cloud, &nodes, &mut at).await {
            Ok((node, welcome, sender, receiver)) => {
                tercetd_host::info!(%cloud, via = %node, "connected");
                failures = 0;
                alerts.clear(cloud.as_str(), UNREACHABLE);
                let begun = Instant::now();
                let ended = tokio::select! {
                    biased;
                    () = shared.members.removal_of(&node) => Ok(()),
                    ended = session::run(&shared, &cloud, &node, welcome, sender, receiver) => ended,
                };
                shared.peer_status.update(&cloud, |peer| (peer.link, peer.via) = (None, None));
                shared.fitness.note_end(&cloud, &ended);
                match ended {
                    Ok(()) => tercetd_host::info!(%cloud, via = %node, "the stream ended"),
                    Err(error) => tercetd_host::warn!(%cloud, via = %node, "the stream broke: {error}"),
                }
                // Back off after a short connection, so that a peer that greets and then hangs up is not dialled in a
                // tight loop.
                backoff = if begun.elapsed() >= MAX_BACKOFF { BACKOFF } else { (backoff * 2).min(MAX_BACKOFF) };
                tokio::time::sleep(shared.jitter(backoff)).await;
            }
            Err(error) => {
                failures += 1;
                alerts.raise(cloud.as_str(), UNREACHABLE, Severity::High, unreachable(&shared, &cloud, &error));
                let pause = backoff / 2 + shared.jitter(backoff / 2);
                // A greeting from that cloud ends the pause early, because it names a live leader.
                let _ = tokio::time::timeout(pause, shared.peer_status.greeting(&cloud)).await;
                if failures % nodes.len() == 0 {
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                }
            }
        }
    }
}

/// Returns once the leader of another cloud has answered a greeting, which it does only within one release.
pub(in crate::peers) async fn until_welcomed(shared: &Shared, cloud: &CloudId) {
    let mut at = 0;
    loop {
        let nodes = shared.members.nodes_of(cloud);
        if !nodes.is_empty() && find_leader(shared, cloud, &nodes, &mut at).await.is_ok() {
            return;
        }

        // A greeting from that cloud ends the pause early, because it names a live leader.
        let _ = tokio::time::timeout(WELCOME_PAUSE, shared.peer_status.greeting(cloud)).await;
        shared.peer_status.with(cloud, |peer| peer.greeted_by = None);
    }
}

/// Says why a cloud cannot be reached, and what to do.
fn unreachable(shared: &Shared, cloud: &CloudId, error: &io::Error) -> String {
    let refused = shared.members.of_other_release(cloud);
    let why = if refused.is_empty() {
        format!("{error}; check that its nodes run and their `peer_addr` is reachable")
    } else {
        let names = Vec::from_iter(refused.iter().map(NodeId::as_str)).join(", ");
        format!("another release runs on {names}; give all nodes the same one (docs/operate/upgrade.md)")
    };
    format!("cloud {} cannot reach cloud {cloud}: {why}", shared.me)
}

/// Dials one node, and follows its redirects to the leader. Leaves `at` at the node to try next.
async fn find_leader(
    shared: &Shared,
    cloud: &CloudId,
    nodes: &[NodeId],
    at: &mut usize,
) -> io::Result<(NodeId, Welcome, Sender, Receiver<Reply>)> {
    // Going on from the first node, not from a leader that cannot be reached, lets each follower be greeted (`fitness.rs`).
    let next = (*at + 1) % nodes.len();
    for _ in 0..=MAX_REDIRECTS {
        let node = nodes[*at % nodes.len()].clone();
        let greeted = greet(shared, cloud, &node).await;
        if !matches!(greeted, Ok(Greeted::Welcome(..))) {
            *at = next;
        }
        match greeted? {
            Greeted::Welcome(welcome, sender, receiver) => return Ok((node, welcome, sender, receiver)),
            Greeted::Redirect(leader) => {
                let known = leader.and_then(|leader| nodes.iter().position(|node| *node == leader));
                *at = known.ok_or_else(|| io::Error::other(format!("{node} does not know its leader")))?;
            }
        }
    }
    Err(io::Error::other("its nodes redirect to each other"))
}

async fn greet(shared: &Shared, cloud: &CloudId, node: &NodeId) -> io::Result<Greeted> {
    let late = |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{node} did not {what} in time"));
    let dial = tokio::time::timeout(DIAL_TIMEOUT, shared.peers.open_federation(node));
    let connection = tokio::select! {
        biased;
        dialled = dial => dialled.map_err(|_| late("answer"))??,
        // Only a leader greets, so the rest of a timeout at another node would be wasted.
        leader = shared.peer_status.greeting_beside(cloud, node) => {
            return Err(io::Error::other(format!("{node} did not answer before {leader} took over")));
        }
    };
    let (mut sender, mut receiver) = split::<Reply>(connection);
    let (fed, cloud, me) = (shared.fed, shared.me.clone(), shared.node.clone());
    sender.send(&Request::Hello { fed, cloud, node: me, notes: shared.notes() }).await?;
    let reply = tokio::time::timeout(WELCOME_TIMEOUT, receiver.recv()).await.map_err(|_| late("greet"))?;
    match reply.ok_or_else(|| io::Error::other(format!("{node} closed the connection")))??.into_inner() {
        Frame::Message(Reply::Welcome { notes, openings, evidence, statements }) => {
            Ok(Greeted::Welcome(Welcome { notes, openings, evidence, statements }, sender, receiver))
        }
        Frame::Message(Reply::Redirect { leader }) => Ok(Greeted::Redirect(leader)),
        _ => Err(io::Error::other(format!("{node} did not greet"))),
    }
}
