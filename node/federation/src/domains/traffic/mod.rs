//! This node's cache of the committed zones, endpoints, routes, outages and weights, from which the API and the DNS server answer. The node's own
//! observations never enter it.

pub(crate) mod challenges;
pub mod dns;
pub(crate) mod failover;
pub(crate) mod name_servers;
pub mod probes;
pub mod weights;

use crate::controllers::object_cache::ObjectCache;
use crate::supervisor::supervise;
use std::sync::Arc;
use tercet_core::ids::CloudId;
use tercet_core::traffic::{Health, Traffic};
use tercetd_raft::Replica;
use tokio::sync::watch;

#[derive(Default)]
pub struct Committed {
    pub traffic: Traffic,
    /// The height of the latest link that changed one of these objects.
    pub height: u64,
    /// Clouds that the other two see as down.
    pub down: Vec<CloudId>,
}

/// Publishes the committed traffic objects as the register changes, until every receiver is dropped.
pub fn follow(replica: &Replica) -> watch::Receiver<Arc<Committed>> {
    let (replica, (tell, told)) = (replica.clone(), watch::channel(Arc::default()));
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = tell.closed() => {}
            () = supervise(&replica, "traffic", || tell_changes(&replica, &tell)) => {}
        }
    });
    told
}

async fn tell_changes(replica: &Replica, tell: &watch::Sender<Arc<Committed>>) {
    let (mut objects, mut agreed) = (ObjectCache::new(Traffic::ALL_KINDS.iter().copied()), replica.agreed());
    loop {
        replica.until_replayed().await;
        let Ok(changed) = objects.follow(replica).await else { return };
        if !changed.is_empty() {
            let down = objects.traffic.outages.iter().filter(|(_, health)| **health == Health::Down);
            let down = down.filter_map(|(name, _)| CloudId::new(name).ok()).collect();
            tell.send_replace(Arc::new(Committed { traffic: objects.traffic.clone(), height: objects.height, down }));
        }
        if agreed.changed().await.is_err() {
            return;
        }
    }
}
