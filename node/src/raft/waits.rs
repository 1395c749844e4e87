//! Measures how long this node has waited for its disk, and a leader for its next commit. Any finished write or applied entry starts
//! the wait again, so a node that is busy or catching up does not wait. Time is counted in ticks, so a process that was paused has not
//! waited either. No timer runs while nothing is written.

use super::group::Group;
use super::{Replica, Shared};
use crate::storage::wal::Done;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

const TICK: Duration = Duration::from_millis(100);
/// A shorter wait is published as none.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// Published waits are rounded down to this many milliseconds.
const STEP_MS: u64 = 500;
/// A node that has waited this long is not ready.
pub(crate) const NOT_READY_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Waits {
    /// How long writes to the Raft log have been pending, without one of them finishing.
    pub disk: Duration,
    /// On a leader, how long its log has had entries to apply, without one of them being applied.
    pub commit: Duration,
}

impl Waits {
    /// Why this node is not ready, if its disk is the cause.
    pub fn hung_disk(self) -> Option<String> {
        let seconds = self.disk.as_secs();
        (self.disk >= NOT_READY_AFTER)
            .then(|| format!("this node's disk has not completed a write for {seconds} s; repair or replace the disk"))
    }

    /// Why this node is not ready, if it has waited too long.
    pub fn stall(self) -> Option<String> {
        let seconds = self.commit.as_secs();
        self.hung_disk().or_else(|| {
            (self.commit >= NOT_READY_AFTER).then(|| {
                format!("this cloud has committed nothing for {seconds} s; check its nodes' disks and their network")
            })
        })
    }
}

/// Counts the writes to the Raft log.
#[derive(Default)]
pub(super) struct Writes {
    begun: AtomicU64,
    ended: AtomicU64,
    /// The index of the entry that was appended last.
    appended: AtomicU64,
    wake: Notify,
}

impl Writes {
    /// Counts a write until `done` is called. `last` is the index of its last entry.
    pub fn count(self: &Arc<Self>, last: Option<u64>, done: Done) -> Done {
        self.begun.fetch_add(1, SeqCst);
        if let Some(last) = last {
            self.appended.store(last, SeqCst);
        }
        self.wake.notify_one();
        let writes = self.clone();
        Done::new(move |result| {
            writes.ended.fetch_add(1, SeqCst);
            done.tell(result);
        })
    }
}

/// The number of finished writes while more are pending, and the applied index while the log has later entries.
fn pending(shared: &Shared) -> (Option<u64>, Option<u64>) {
    let (writes, applied) = (&shared.writes, *shared.store.applied.borrow());
    let ended = writes.ended.load(SeqCst);
    ((writes.begun.load(SeqCst) > ended).then_some(ended), (writes.appended.load(SeqCst) > applied).then_some(applied))
}

fn rounded(wait: Duration) -> Duration {
    if wait < MIN_WAIT { Duration::ZERO } else { Duration::from_millis(wait.as_millis() as u64 / STEP_MS * STEP_MS) }
}

impl Replica {
    pub(crate) fn waits(&self) -> watch::Receiver<Waits> {
        self.inner.shared.waits.subscribe()
    }

    /// Keeps [`Replica::waits`] current, and makes a leader whose disk hangs give way. Never ends.
    pub(crate) async fn measure_waits(&self) {
        let (shared, mut waits) = (&self.inner.shared, Waits::default());
        loop {
            let (disk, commit) = pending(shared);
            let is_calm = waits == Waits::default() && !*shared.gives_way.borrow();
            match disk.or(commit) {
                Some(_) => sleep(TICK).await,
                None if is_calm => shared.writes.wake.notified().await,
                None => {}
            }
            let (now, is_leader) = (pending(shared), shared.leadership.borrow().is_leader);
            let longer = |wait: Duration, is_stuck: bool| if is_stuck { wait + TICK } else { Duration::ZERO };
            waits.disk = longer(waits.disk, disk.is_some() && disk == now.0);
            waits.commit = longer(waits.commit, is_leader && commit.is_some() && commit == now.1);
            let published = Waits { disk: rounded(waits.disk), commit: rounded(waits.commit) };
            shared.waits.send_if_modified(|known| std::mem::replace(known, published) != published);
            // On a slow disk, one finished write does not mean that Raft has stored the next vote.
            let knows_leader = shared.leadership.borrow().leader.is_some();
            if waits.disk.is_zero() && (now.0.is_none() || knows_leader) {
                shared.gives_way.send_if_modified(std::mem::take);
            } else if is_leader && waits.disk >= shared.election_min && self.others_write_on() {
                tracing::warn!("giving up leadership, because the disk has not completed a write for {:?}", waits.disk);
                self.hand_over().await;
                shared.gives_way.send_replace(true);
            }
        }
    }

    /// Whether a majority of the voters has stored an entry that this node's disk has not, and so can do without it.
    fn others_write_on(&self) -> bool {
        let shared = &self.inner.shared;
        let Some(raft) = shared.raft.get() else { return false };
        let Some(replicated) = raft.metrics().borrow_watched().replication.clone() else { return false };
        let (group, unwritten) = (Group::latest(raft), *shared.store.log.durable().borrow());
        let stored = |node| replicated.get(group.ids.get(node)?).copied().flatten();
        let others = group.voters.iter().filter(|node| **node != shared.known.node);
        2 * others.filter_map(stored).filter(|last| last.index >= unwritten).count() > group.voters.len()
    }
}
