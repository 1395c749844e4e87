//! Spreads member lists. A node sends each new list to every member until that member has stored it. It also asks for lists when it may
//! have missed one. A cluster whose membership never changed, and whose clouds have leaders, exchanges nothing.

use futures::future::join_all;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tercetd_host::members::Members;
use tercetd_host::members::exchange::exchange;
use tercetd_host::peer::PeerClient;
use tercetd_raft::Replica;
use tokio::time::sleep;

/// The pause after a failed exchange: doubled each time, up to the second value.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How often a node checks whether it may have missed a list.
const CHECK: Duration = Duration::from_secs(5);

pub async fn run(members: Members, peers: PeerClient, replica: Replica) {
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
        if members.take_met_stranger() || replica.is_leaderless() {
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
    nodes.into_iter().filter(|node| node != members.node()).collect()
}

async fn exchange_until_done(members: &Members, peers: &PeerClient, node: &NodeId) {
    let mut backoff = BACKOFF_MIN;
    while let Err(error) = exchange(members, peers, node).await {
        tercetd_host::debug!(%node, "cannot exchange member lists: {error}");
        sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}
