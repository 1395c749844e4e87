//! The counts of many queues. Only a queue's home knows which messages are in flight, so each home is asked once for all of its queues.

use super::QueueStats;
use crate::connection::client::Patience;
use crate::connection::one_cloud::OneCloud;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;

/// How long a home may take for one page of its list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long all homes together may take.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// Up to this many queues of one home are asked for one by one, which is cheaper than a list of all queues.
const FEW: usize = 32;

#[doc(hidden)]
impl OneCloud {
    /// Replaces the counts in a list from [`OneCloud::queues`] by those of each queue's home. A queue whose home does not answer keeps
    /// its counts, and `counted_at` tells which cloud they come from. Call it at the cloud that gave the list.
    pub async fn count_at_homes(&self, queues: Unverified<Vec<QueueStats>>) -> Unverified<Vec<QueueStats>> {
        let cloud = queues.cloud().clone();
        let mut queues = queues.believe("it chooses which counts are read, and the list is unverified again");
        let mut by_home = BTreeMap::<CloudId, Vec<&mut QueueStats>>::new();
        // Skip queues with targets: each target of a broadcast counts its own deliveries.
        for queue in queues.iter_mut().filter(|queue| queue.counted_at != queue.home && queue.behind.is_empty()) {
            by_home.entry(queue.home.clone()).or_default().push(queue);
        }
        let mut counting = Vec::new();
        for (home, queues) in by_home {
            counting.push(self.count_at(home, queues));
        }
        let _ = tokio::time::timeout(COUNT_TIMEOUT, join_all(counting)).await;
        Unverified::new(&cloud, queues)
    }

    async fn count_at(&self, home: CloudId, mut queues: Vec<&mut QueueStats>) {
        if queues.len() > FEW
            && let Ok(listed) = self.only(&home).with_patience(Patience::once(PAGE_TIMEOUT)).queues().await
        {
            let listed = listed.believe("only its counts are taken, and `counted_at` names their cloud");
            let mut listed = BTreeMap::from_iter(listed.into_iter().map(|queue| (queue.name.clone(), queue)));
            for queue in queues {
                if let Some(QueueStats { messages, bytes, oldest_ms, timeout_ms, .. }) = listed.remove(&queue.name) {
                    let counted_at = home.clone();
                    *queue = QueueStats { counted_at, messages, bytes, oldest_ms, timeout_ms, ..queue.clone() };
                }
            }
            return;
        }
        // Ask for each queue through this cloud, which may reach a home that this client cannot. Stop after a batch in
        // which the home never answered, because each further batch would cost seconds.
        for batch in queues.chunks_mut(FEW) {
            let mut asking = Vec::new();
            for queue in batch.iter_mut() {
                asking.push(self.count_one(queue));
            }
            if !join_all(asking).await.contains(&true) {
                return;
            }
        }
    }

    /// Refreshes one queue's counts, and returns whether they come from its home.
    async fn count_one(&self, queue: &mut QueueStats) -> bool {
        if let Ok(name) = queue.name.parse()
            && let Ok(counted) = self.queue_stats(&name).await
        {
            *queue = counted.believe("it replaces an entry of the same cloud's list");
        }
        queue.counted_at == queue.home
    }
}
