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
use crate::raft::Replica;
use gate::{Gate, Log};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::records::Broken;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long a request waits for admission before it is refused, and how many may.
const PATIENCE: Duration = Duration::from_millis(250);
const MAX_AT_DOOR: usize = 1024;
/// What a request costs beside its bytes: events that come one by one cost more than those of a batch.
const REQUEST_BYTES: u64 = 1024;
/// How often audits are looked at while something waits for them.
const LOOK: Duration = Duration::from_millis(5);
/// For so long after a refusal this node counts as one that refuses.
const REFUSES: Duration = Duration::from_secs(2);

pub struct Admission {
    inner: Mutex<Inner>,
    /// Told when a request is committed.
    committed: watch::Sender<()>,
    /// Whose turn it is to be parsed and verified. The other workers are left for Raft, the other clouds and leases.
    turns: Semaphore,
}

struct Inner {
    gate: Gate,
    /// Waiting requests: their bytes, and how to wake them.
    queue: VecDeque<(u64, oneshot::Sender<Pass>)>,
}

/// A request that was let in. It gives back its room when it is dropped.
pub struct Pass {
    admission: Arc<Admission>,
    bytes: u64,
    since: Instant,
}

/// How long this node's clients wait for FINAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// What became FINAL just now.
    pub latest: Duration,
    /// The oldest that is not FINAL yet.
    pub oldest: Duration,
    /// Whether events are refused because that is too long.
    pub refuses: bool,
}

impl Admission {
    /// Begins to look at audits. The task ends with the last handler.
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

    fn inner(&self) -> MutexGuard<'_, Inner> {
        // Nothing panics while it is held, and it stays valid between its statements.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a request of so many bytes in, or says when to come back.
    pub async fn enter(self: &Arc<Self>, bytes: usize) -> Result<Pass, Problem> {
        let bytes = bytes as u64 + REQUEST_BYTES;
        let mut turn = {
            let mut inner = self.inner();
            if inner.queue.is_empty() && inner.gate.enter(bytes) {
                return Ok(self.pass(bytes));
            }
            if inner.queue.len() >= MAX_AT_DOOR {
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
        // It may have been let in at this very moment.
        turn.try_recv().map_err(|_| Problem::busy(self.inner().gate.refuse(bytes, Instant::now())))
    }

    /// Waits for its turn to do what keeps a worker busy for long: parsing and verifying.
    pub async fn turn(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("this semaphore is never closed")
    }

    /// How much of the room is taken, 0 to 1.
    pub fn load(&self) -> f64 {
        self.inner().gate.load()
    }

    pub fn wait(&self) -> Wait {
        let (inner, now) = (self.inner(), Instant::now());
        let refuses = inner.gate.refused.is_some_and(|at| now - at < REFUSES);
        Wait { latest: inner.gate.took, oldest: inner.gate.oldest(now), refuses }
    }

    fn pass(self: &Arc<Self>, bytes: u64) -> Pass {
        Pass { admission: self.clone(), bytes, since: Instant::now() }
    }

    /// Lets in who waits and has room now.
    fn call(self: &Arc<Self>) {
        loop {
            let next = self.inner().next();
            let Some((bytes, tell)) = next else { return };
            // Whoever left at this very moment gives the room back by that.
            let _ = tell.send(self.pass(bytes));
        }
    }
}

impl Inner {
    /// The next waiting request, with the room that it needs.
    fn next(&mut self) -> Option<(u64, oneshot::Sender<Pass>)> {
        while self.queue.front().is_some_and(|(_, tell)| tell.is_closed()) {
            self.queue.pop_front();
        }
        let (bytes, _) = self.queue.front()?;
        if self.gate.enter(*bytes) { self.queue.pop_front() } else { None }
    }
}

impl Pass {
    /// The request is committed: from now on it waits for FINAL.
    pub fn committed(mut self, replica: &Replica) -> Result<(), Broken> {
        let end = replica.read(|view| Ok(view.state.own_size()))?;
        let bytes = std::mem::take(&mut self.bytes);
        self.admission.inner().gate.commit(bytes, self.since, end, Instant::now());
        self.admission.committed.send_replace(());
        Ok(())
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.admission.inner().gate.leave(self.bytes, self.since, Instant::now());
        }
        self.admission.call();
    }
}

/// This cloud's own log, and how far the other cloud is that audited the most of it.
fn log_of(replica: &Replica, me: &CloudId) -> Result<Log, Broken> {
    replica.read(|view| {
        let others = view.state.genesis().clouds().filter(|cloud| *cloud != me);
        let audited = others.map(|by| view.state.audited(me, by)).max().unwrap_or(0);
        Ok(Log { size: view.state.own_size(), audited })
    })
}

/// Looks at audits for as long as something waits for them.
async fn look(admission: Weak<Admission>, mut commits: watch::Receiver<()>, replica: Replica, me: CloudId) {
    while commits.changed().await.is_ok() {
        let mut waits = true;
        while waits {
            sleep(LOOK).await;
            let (Some(admission), Ok(log)) = (admission.upgrade(), log_of(&replica, &me)) else { return };
            waits = admission.inner().gate.look(log, Instant::now());
            admission.call();
        }
    }
}
