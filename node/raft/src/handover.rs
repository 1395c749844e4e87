//! Leadership transfer: on shutdown, before the leader is removed, when its disk hangs, or on request. The leader asks another voter to
//! campaign immediately, and tells the others to stop waiting for the old leader, so the cloud does not wait for an election timeout.

use super::Replica;
use super::group::Group;
use super::serve::{decode, encode, raft};
use super::types::TypeConfig;
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::time::timeout;

/// Timeout for the transfer of Raft leadership at shutdown. The successor needs two round trips and two disk writes to
/// get elected. The timeout ends the wait if the whole cloud is stopping, so that no successor takes over.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

impl Replica {
    /// Transfers Raft leadership, and returns once another member leads or after a short timeout. Does nothing on a
    /// follower.
    pub async fn hand_over(&self) {
        let Some(next) = self.successor(|_| true) else { return };
        if !matches!(timeout(HANDOVER_TIMEOUT, self.transfer_to(next)).await, Ok(Some(_))) {
            tercetd_host::info!("no other node took over leadership; an election will follow");
        }
    }

    /// Asks the voter `next` to take over Raft leadership. Returns the new leader, if one is elected within two
    /// election timeouts.
    pub async fn transfer_to(&self, next: u64) -> Option<NodeId> {
        let mut leadership = self.leadership();
        // An error means that Raft has stopped, so this node no longer leads anyway.
        let _ = self.inner.shared.raft.get()?.trigger().transfer_leader(next).await;
        let handed_over = leadership.wait_for(|now| !now.is_leader && now.leader.is_some());
        let leader = timeout(2 * self.patience(), handed_over).await.ok()?.ok()?.leader.clone()?;
        tercetd_host::info!(%leader, "transferred leadership");
        Some(leader)
    }

    /// Chooses the next Raft leader: returns the id of the eligible voter with the longest replicated log, among those
    /// heard from recently.
    pub fn successor(&self, is_eligible: impl Fn(&NodeId) -> bool) -> Option<u64> {
        let raft = self.inner.shared.raft.get()?;
        let (group, replicated) = (Group::latest(raft), raft.metrics().borrow_watched().replication.clone()?);
        let heard = self.heard().into_iter().filter(|(_, ago)| ago.is_some_and(|ago| ago <= self.patience()));
        let voters = heard.map(|(node, _)| node).filter(|node| group.voters.contains(node) && is_eligible(node));
        voters.filter_map(|node| group.ids.get(&node).copied()).max_by_key(|id| replicated.get(id).copied().flatten())
    }
}

/// Handles a leadership transfer. The chosen node starts an election; any other node stops waiting for the old leader.
pub async fn take(replica: &Replica, request: Bytes) -> Result<Bytes, String> {
    let request: TransferLeaderRequest<TypeConfig> = decode(&request)?;
    encode(raft(replica)?.handle_transfer_leader(request).await)
}
