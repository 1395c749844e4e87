//! Admission control for events. It limits how long events wait for FINAL, not how many wait: capacity depends on the machine, and a
//! cloud sees the other clouds' backlog only through its own latency.
//!
//! A request is admitted if there is capacity, waits briefly otherwise, and is then refused before it is parsed, verified or proposed.
//! It holds its capacity until another cloud has audited this cloud's log up to its events, which is when they become FINAL. Once per
//! round, `gate.rs` adjusts the capacity to the measured latency.
//!
//! If nothing is audited for a long time, no other cloud is reachable and latency is no useful signal. Events are then accepted as
//! PENDING, up to their tenant's quota, and hold capacity only until they are committed.

mod gate;

use super::error::Problem;
use gate::{Gate, Log};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercetd_host::mutex::lock;
use tercetd_raft::Replica;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long a request waits for admission before it is refused. Waiting here costs no CPU. The next constant limits
/// how many may wait.
const PATIENCE: Duration = Duration::from_secs(1);
const MAX_WAITING: usize = 1024;
/// A request's fixed cost, added to its size, because single events cost more than events in a batch.
const REQUEST_BYTES: u64 = 1024;
/// The interval at which other clouds' audits are polled while events wait for FINAL.
const LOOK: Duration = Duration::from_millis(5);
/// After a refusal, this node reports for this long that it is refusing events.
const REFUSES: Duration = Duration::from_secs(2);

pub struct Admission {
    inner: Mutex<Inner>,
    /// Signalled when a request is committed.
    committed: watch::Sender<()>,
    /// Limits how many requests are parsed and verified at once, to leave workers for Raft, the other clouds and
    /// leases.
    turns: Semaphore,
}

struct Inner {
    gate: Gate,
    /// Waiting requests: their bytes, and how to wake them.
    queue: VecDeque<(u64, oneshot::Sender<Permit>)>,
}

/// The permit of an admitted request. Dropping it releases the request's capacity.
pub struct Permit {
    admission: Arc<Admission>,
    bytes: u64,
    since: Instant,
}

/// How long this node's clients wait for FINAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The latency of the events that most recently became FINAL.
    pub latest: Duration,
    /// The age of the oldest event that is not FINAL yet.
    pub oldest: Duration,
    /// Whether events are being refused because the wait for FINAL is too long.
    pub refuses: bool,
}

impl Admission {
    /// Starts admission control and its task that polls audits. The task ends when the last handler is dropped.
    pub fn start(replica: &Replica, me: &CloudId) -> Arc<Self> {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let log = log_of(replica, me).unwrap_or_default();
        let (committed, commits) = watch::channel(());
        let admission = Arc::new(Self {
            inner: Mutex::new(Inner { gate: Gate::new(log, Instant::now()), queue: VecDeque::new() }),
            committed,
            turns: Semaphore::new((workers / 2).max(1)),
        });
        tokio::spawn(look(Arc::downgrade(&admission), commits, replica.clone(), me.clone()));
        admission
    }

    /// Admits a request of this size, or refuses it with a time to retry after.
    pub async fn enter(self: &Arc<Self>, bytes: usize) -> Result<Permit, Problem> {
        let bytes = bytes as u64 + REQUEST_BYTES;
        let mut turn = {
            let mut inner = lock(&self.inner);
            if inner.queue.is_empty() && inner.gate.enter(bytes) {
                return Ok(self.pass(bytes));
            }
            if inner.queue.len() >= MAX_WAITING {
                return Err(Problem::busy(inner.gate.refuse(bytes, Instant::now())));
            }
            let (tell, turn) = oneshot::channel();
            inner.queue.push_back((bytes, tell));
            turn
        };
        if let Ok(Ok(pass)) = timeout(PATIENCE, &mut turn).await {
            return Ok(pass);
        }
        turn.close();
        // The request may have been admitted just as the timeout expired.
        turn.try_recv().map_err(|_| Problem::busy(lock(&self.inner).gate.refuse(bytes, Instant::now())))
    }

    /// Waits for a permit for the CPU-heavy work of a request: parsing and verifying.
    pub async fn turn(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("this semaphore is never closed")
    }

    /// The fraction of the admission capacity that is in use, from 0 to 1.
    pub fn load(&self) -> f64 {
        lock(&self.inner).gate.load()
    }

    pub fn wait(&self) -> Wait {
        let (inner, now) = (lock(&self.inner), Instant::now());
        let refuses = inner.gate.refused.is_some_and(|at| now - at < REFUSES);
        Wait { latest: inner.gate.took, oldest: inner.gate.oldest(now), refuses }
    }

    fn pass(self: &Arc<Self>, bytes: u64) -> Permit {
        Permit { admission: self.clone(), bytes, since: Instant::now() }
    }

    /// Admits waiting requests, in order, while there is capacity.
    fn call(self: &Arc<Self>) {
        loop {
            let next = lock(&self.inner).next();
            let Some((bytes, tell)) = next else { return };
            // If the request has just given up, the send fails, and dropping the pass releases its capacity.
            let _ = tell.send(self.pass(bytes));
        }
    }
}

impl Inner {
    /// Dequeues the next waiting request and reserves its capacity, if it fits.
    fn next(&mut self) -> Option<(u64, oneshot::Sender<Permit>)> {
        while self.queue.front().is_some_and(|(_, tell)| tell.is_closed()) {
            self.queue.pop_front();
        }
        let (bytes, _) = self.queue.front()?;
        if self.gate.enter(*bytes) { self.queue.pop_front() } else { None }
    }
}

impl Permit {
    /// Records that the request is committed. It keeps its capacity until its events are FINAL.
    pub fn committed(mut self, replica: &Replica) -> Result<(), Fatal> {
        let end = replica.read(|view| Ok(view.state.own_size()))?;
        let bytes = std::mem::take(&mut self.bytes);
        lock(&self.admission.inner).gate.commit(bytes, self.since, end, Instant::now());
        self.admission.committed.send_replace(());
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.bytes > 0 {
            lock(&self.admission.inner).gate.leave(self.bytes, self.since, Instant::now());
        }
        self.admission.call();
    }
}

/// Returns the size of this cloud's log, and the longest prefix of it that another cloud has audited.
fn log_of(replica: &Replica, me: &CloudId) -> Result<Log, Fatal> {
    replica.read(|view| {
        let others = view.state.genesis().clouds().filter(|cloud| *cloud != me);
        let audited = others.map(|by| view.state.audited(me, by)).max().unwrap_or(0);
        Ok(Log { size: view.state.own_size(), audited })
    })
}

/// Polls the other clouds' audits while committed requests wait for FINAL, and admits waiting requests.
async fn look(admission: Weak<Admission>, mut commits: watch::Receiver<()>, replica: Replica, me: CloudId) {
    while commits.changed().await.is_ok() {
        let mut waits = true;
        while waits {
            sleep(LOOK).await;
            let (Some(admission), Ok(log)) = (admission.upgrade(), log_of(&replica, &me)) else { return };
            waits = lock(&admission.inner).gate.look(log, Instant::now());
            admission.call();
        }
    }
}
