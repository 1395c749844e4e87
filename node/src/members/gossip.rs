//! Spreads member lists. An exchange is one frame in each direction, with all lists and root updates of its sender. Lists are signed, so any node with a
//! certificate of this cluster may take part: a new node that the receiver has never heard of, and a removed one that does not know it yet.
//!
//! A node sends each new list to every member until that member has stored it. It also asks for lists when it may have missed one. A cluster
//! whose membership never changed, and whose clouds have leaders, exchanges nothing.

use super::Members;
use crate::env::Connection;
use crate::peer::{PeerClient, StreamHandler};
use crate::raft::Replica;
use futures::future::join_all;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_api::members::MemberLists;
use tercet_core::codec;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tokio::time::{sleep, timeout};

/// How long an exchange may take once the connection is open.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed exchange: doubled each time, up to the second value.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How often a node checks whether it may have missed a list.
const CHECK: Duration = Duration::from_secs(5);
/// The largest frame that is decoded: three full lists with the longest names and addresses, and root updates that
/// keep all signer sets.
const MAX_LISTS_BYTES: usize = 2 << 20;

pub(crate) async fn run(members: Members, peers: PeerClient, replica: Replica) {
    tokio::join!(spread(&members, &peers), ask_when_isolated(&members, &peers, &replica));
}

async fn spread(members: &Members, peers: &PeerClient) {
    let mut before = Vec::new();
    loop {
        let (changed, now) = (members.changed(), others(members));
        // A removed node may be gone for good, so it gets one attempt. It asks by itself when it returns.
        let removed: Vec<NodeId> = before.into_iter().filter(|node| members.is_removed(node)).collect();
        let send = async {
            if members.versions().is_some() {
                let members_told = join_all(now.iter().map(|node| exchange_until_done(members, peers, node)));
                tokio::join!(members_told, join_all(removed.iter().map(|node| exchange(members, peers, node))));
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = send => {}
        }
        before = now;
    }
}

async fn ask_when_isolated(members: &Members, peers: &PeerClient, replica: &Replica) {
    loop {
        sleep(CHECK).await;
        // A removed node hears from no leader and no follower.
        if members.0.met_stranger.swap(false, Ordering::Relaxed) || replica.is_leaderless() {
            join_all(others(members).iter().map(|node| exchange(members, peers, node))).await;
        }
    }
}

fn others(members: &Members) -> Vec<NodeId> {
    let nodes = if mutant!(ListsStayInCloud) {
        members.own_nodes()
    } else {
        members.all().into_iter().map(|entry| entry.node).collect()
    };
    nodes.into_iter().filter(|node| *node != members.0.node).collect()
}

async fn exchange_until_done(members: &Members, peers: &PeerClient, node: &NodeId) {
    let mut backoff = BACKOFF_MIN;
    while let Err(error) = exchange(members, peers, node).await {
        tracing::debug!(%node, "cannot exchange member lists: {error}");
        sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

async fn exchange(members: &Members, peers: &PeerClient, node: &NodeId) -> io::Result<()> {
    let mut connection = peers.open_member_lists(node).await?;
    let both = async {
        send(members, &mut connection).await?;
        receive(members, &mut connection).await
    };
    timeout(EXCHANGE_TIMEOUT, both).await?
}

/// Answers only after storing what it received, so the answer confirms that.
pub(crate) fn handler(members: Members) -> StreamHandler {
    Arc::new(move |mut connection| {
        let members = members.clone();
        Box::pin(async move {
            let both = async {
                receive(&members, &mut connection).await?;
                send(&members, &mut connection).await?;
                // Closing first could discard the answer.
                connection.source.recv().await
            };
            // The node that dialled tries again.
            let _ = timeout(EXCHANGE_TIMEOUT, both).await;
        })
    })
}

async fn send(members: &Members, connection: &mut Connection) -> io::Result<()> {
    let MemberLists { lists, root_updates, .. } = members.lists();
    // Older nodes read only lists. A root update is made once all nodes are upgraded.
    let frame = if root_updates.is_empty() { codec::encode(&lists) } else { codec::encode(&(lists, root_updates)) };
    connection.sink.send(frame.into()).await
}

async fn receive(members: &Members, connection: &mut Connection) -> io::Result<()> {
    let frame = connection.source.recv().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    if frame.len() > MAX_LISTS_BYTES {
        return Err(io::Error::other(format!("the member lists exceed {MAX_LISTS_BYTES} bytes")));
    }
    let offered = codec::decode(&frame).or_else(|_| codec::decode(&frame).map(|lists| (lists, Vec::new())));
    let (lists, updates) = offered.map_err(io::Error::other)?;
    members.adopt(updates, lists).inspect_err(|error| tracing::error!("cannot store the member lists: {error}"))
}
