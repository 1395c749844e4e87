//! Deletes the pages of this cloud's queue journal that the other clouds have read, or that one of them has left unread for too long.
//! It has no timer while no cloud has read a page.

use super::QueueLeader;
use crate::peers::Shared;
use std::time::Duration;
use tercet_core::records::Fatal;
use tokio::time::sleep;

/// Pages accumulate for this long, so that trimming takes few Raft entries.
const DELAY: Duration = Duration::from_secs(10);

pub(super) async fn run(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    let mut copied = leader.copied.subscribe();
    let next = |upto| shared.replica.read(|view| view.state.queues().trim(view.records, &shared.me, upto));
    loop {
        copied.mark_unchanged();
        if next(*read_by_others(shared, leader).iter().max().unwrap_or(&0))?.is_none() {
            // The channel cannot close: `leader` holds its sender, and outlives this task.
            let _ = copied.changed().await;
            continue;
        }
        sleep(DELAY).await;
        let upto = unneeded(shared, leader)?;
        while let Some(step) = next(upto)?
            && leader.propose(shared, step).await.is_ok()
        {}
    }
}

/// The last page that may be deleted. A cloud that still lacks it gets a scan of all messages instead.
fn unneeded(shared: &Shared, leader: &QueueLeader) -> Result<u64, Fatal> {
    let read = read_by_others(shared, leader);
    let [by_all, by_one] = [read.iter().min(), read.iter().max()].map(|pages| *pages.unwrap_or(&0));
    Ok(shared.replica.read(|view| view.state.queues().stale_pages(view.records, view.now))?.clamp(by_all, by_one))
}

/// How many pages each other cloud has read. A convicted cloud cannot hold the journal back.
fn read_by_others(shared: &Shared, leader: &QueueLeader) -> Vec<u64> {
    let copied = *leader.copied.borrow();
    shared.directory.genesis.set(&shared.unconvicted_clouds()).iter().map(|cloud| copied[cloud]).collect()
}
