//! Measures how long this node has waited for its disk, and a leader for its next commit. Any finished write or applied entry starts
//! the wait again, so a node that is busy or catching up does not wait. Time is counted in ticks, so a process that was paused has not
//! waited either. No timer runs while nothing is written.
//!
//! A leader also counts the commits for which its disk was slow. After a few, it writes empty entries until the disk is fast again, so
//! that its judgement does not depend on the load.

use super::group::Group;
use super::{Replica, Shared};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tercetd_storage::wal::Done;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(100);
/// A shorter wait is published as none.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// Published waits are rounded down to this many milliseconds.
const STEP_MS: u64 = 500;
/// A node that has waited this long is not ready.
pub const NOT_READY_AFTER: Duration = Duration::from_secs(5);
/// A commit is slow if it waited this long for one write. A backlog or a busy processor does not cause that.
const SLOW_COMMIT: Duration = Duration::from_millis(1_500);
/// After this many slow commits in a row, a leader begins to write empty entries, and its disk counts as slow.
const PROBE_AFTER: u32 = 2;
const SLOW_AFTER: u32 = 4;
/// The number of fast commits in a row that end a shorter series of slow ones, and that clear a slow disk. One sync may be applied in
/// two steps, so one fast commit proves nothing.
const SERIES_ENDS_AFTER: u32 = 2;
const FAST_AFTER: u32 = 5;
/// The shortest time between two empty entries.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waits {
    /// How long writes to the Raft log have been pending, without one of them finishing.
    pub disk: Duration,
    /// On a leader, how long its log has had entries to apply, without one of them being applied.
    pub commit: Duration,
    /// On a leader, whether its disk keeps its commits slow.
    pub is_slow: bool,
    /// When this leader's latest slow commit ended.
    pub slow_at: Option<Instant>,
}

/// Counts a leader's slow and fast commits.
#[derive(Default)]
struct Pace {
    /// The longest wait for the disk since the last commit.
    longest: Duration,
    slow: u32,
    fast: u32,
    slow_at: Option<Instant>,
}

impl Pace {
    fn is_slow(&self) -> bool {
        self.slow >= SLOW_AFTER
    }

    fn count_commit(&mut self) {
        if std::mem::take(&mut self.longest) >= SLOW_COMMIT {
            (self.slow, self.fast, self.slow_at) = (self.slow.saturating_add(1), 0, Some(Instant::now()));
            return;
        }
        self.fast = self.fast.saturating_add(1);
        let needed = if self.is_slow() { FAST_AFTER } else { SERIES_ENDS_AFTER };
        if self.fast >= needed {
            self.slow = 0;
        }
    }
}

impl Waits {
    /// The text of the alert about a slow disk. The node stays ready, because it still works.
    pub fn slow_disk(self) -> Option<String> {
        self.is_slow.then(|| {
            format!("this node's disk takes {SLOW_COMMIT:?} or more for each commit; relieve or replace the disk")
        })
    }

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
    pub fn waits(&self) -> watch::Receiver<Waits> {
        self.inner.shared.waits.subscribe()
    }

    /// Keeps [`Replica::waits`] current, and makes a leader whose disk hangs give way. Never ends.
    pub async fn measure_waits(&self) {
        let (wants_probes, wanted) = watch::channel(false);
        tokio::join!(self.count_waits(wants_probes), self.probe_disk(wanted));
    }

    /// Commits empty entries while `wanted` is set.
    async fn probe_disk(&self, mut wanted: watch::Receiver<bool>) {
        while wanted.wait_for(|is_wanted| *is_wanted).await.is_ok() {
            let pause = sleep(PROBE_INTERVAL);
            if let Some(raft) = self.inner.shared.raft.get() {
                // It fails only if this node no longer leads.
                let _ = Box::pin(raft.write_blank()).await;
            }
            pause.await;
        }
    }

    async fn count_waits(&self, wants_probes: watch::Sender<bool>) {
        let (shared, mut waits) = (&self.inner.shared, Waits::default());
        let (mut pace, mut counted) = (Pace::default(), 0);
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
            pace.longest = pace.longest.max(waits.disk.min(waits.commit));
            let applied = *shared.store.applied.borrow();
            if std::mem::replace(&mut counted, applied) != applied {
                pace.count_commit();
            }
            if !is_leader {
                pace = Pace::default();
            }
            let is_wanted = pace.slow >= PROBE_AFTER;
            wants_probes.send_if_modified(|known| std::mem::replace(known, is_wanted) != is_wanted);
            let (is_slow, slow_at) = (pace.is_slow(), pace.slow_at);
            let published = Waits { disk: rounded(waits.disk), commit: rounded(waits.commit), is_slow, slow_at };
            shared.waits.send_if_modified(|known| std::mem::replace(known, published) != published);
            // On a slow disk, one finished write does not mean that Raft has stored the next vote.
            let knows_leader = shared.leadership.borrow().leader.is_some();
            if waits.disk.is_zero() && (now.0.is_none() || knows_leader) {
                shared.gives_way.send_if_modified(std::mem::take);
            } else if is_leader && waits.disk >= shared.election_min && self.others_write_on() {
                tercetd_host::warn!(
                    "giving up leadership, because the disk has not completed a write for {:?}",
                    waits.disk
                );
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
