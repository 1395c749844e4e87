//! Deletes the pages of this cloud's queue journal that the other clouds have read. It has no timer while there are none.

use super::QueueLeader;
use crate::federation::{Shared, all_know};
use std::time::Duration;
use tercet_core::records::Broken;
use tercet_core::rules::TRIMMING_SINCE;
use tokio::time::sleep;

/// Pages accumulate for this long, so that trimming takes few Raft entries.
const DELAY: Duration = Duration::from_secs(10);

pub(super) async fn run(shared: &Shared, leader: &QueueLeader) -> Result<(), Broken> {
    let mut copied = leader.copied.subscribe();
    let next = |upto| shared.replica.read(|view| view.state.queues().trim(view.records, &shared.me, upto));
    loop {
        copied.mark_unchanged();
        if next(read_by_all(shared, leader)?)?.is_none() {
            // The channel cannot close: `leader` holds its sender, and outlives this task.
            let _ = copied.changed().await;
            continue;
        }
        sleep(DELAY).await;
        if all_know(shared, TRIMMING_SINCE).await {
            let upto = read_by_all(shared, leader)?;
            while let Some(step) = next(upto)?
                && leader.propose(shared, step).await.is_ok()
            {}
        }
    }
}

/// The last page that every other cloud has read. A convicted cloud cannot hold the journal back.
fn read_by_all(shared: &Shared, leader: &QueueLeader) -> Result<u64, Broken> {
    let copied = *leader.copied.borrow();
    shared.replica.read(|view| {
        let clouds = shared.directory.genesis.clouds().zip(copied);
        let others = clouds.filter(|(cloud, _)| **cloud != shared.me && !view.state.is_flagged(cloud));
        Ok(others.map(|(_, pages)| pages).min().unwrap_or(0))
    })
}
