//! The counts of many queues. Only a queue's home knows which messages are in flight, so each home is asked once for all of its queues.

use super::QueueStats;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::ids::CloudId;

/// How long a home may take for one page of its list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Up to this many queues of one home are asked for one by one, which is cheaper than a list of all queues.
const FEW: usize = 32;

impl Client {
    /// Replaces the counts in a list from [`Client::queues`] by those of each queue's home. A queue whose home does not answer keeps
    /// its counts, and `counted_at` tells which cloud they come from.
    pub async fn count_at_homes(&self, route: &Route, mut queues: Vec<QueueStats>) -> Vec<QueueStats> {
        let mut by_home = BTreeMap::<CloudId, Vec<&mut QueueStats>>::new();
        // Skip queues with targets: each target of a broadcast counts its own deliveries.
        for queue in queues.iter_mut().filter(|queue| queue.counted_at != queue.home && queue.behind.is_empty()) {
            by_home.entry(queue.home.clone()).or_default().push(queue);
        }
        let mut counting = Vec::new();
        for (home, queues) in by_home {
            counting.push(self.count_at(route, home, queues));
        }
        join_all(counting).await;
        queues
    }

    async fn count_at(&self, route: &Route, home: CloudId, mut queues: Vec<&mut QueueStats>) {
        if queues.len() > FEW
            && let Ok(mut listed) = self.listed_by(&home).await
        {
            for queue in queues {
                if let Some(counted) = listed.remove(&queue.name) {
                    *queue = counted;
                }
            }
            return;
        }
        // Ask for each queue through any cloud, which may reach a home that this client cannot. Stop after a batch in
        // which the home never answered, because each further batch would cost seconds.
        for batch in queues.chunks_mut(FEW) {
            let mut asking = Vec::new();
            for queue in batch.iter_mut() {
                asking.push(self.count_one(route, queue));
            }
            if !join_all(asking).await.contains(&true) {
                return;
            }
        }
    }

    /// Refreshes one queue's counts, and returns whether they come from its home.
    async fn count_one(&self, route: &Route, queue: &mut QueueStats) -> bool {
        if let Ok(name) = queue.name.parse()
            && let Ok(counted) = self.queue_stats(route, &name).await
        {
            *queue = counted;
        }
        queue.counted_at == queue.home
    }

    async fn listed_by(&self, cloud: &CloudId) -> Result<BTreeMap<String, QueueStats>, Error> {
        let queues = self.with_patience(Patience::once(PAGE_TIMEOUT)).queues(&Route::Only(cloud.clone())).await?;
        Ok(queues.into_iter().map(|queue| (queue.name.clone(), queue)).collect())
    }
}
