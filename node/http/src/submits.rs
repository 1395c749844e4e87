//! Proposes the handlers' commands, and batches single submissions.
//!
//! The queue is bounded. When it is full it refuses at once, and it never drops a submission that it has accepted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::events::{self, MAX_SUBMIT, Receipt, Submission};
use tercet_core::ids::{Hash, RequestId};
use tercet_core::rejection::Rejection;
use tercet_core::time::WallMillis;
use tercetd_raft::batcher::{self, Limits};
use tercetd_raft::{Committed, ProposeError, Replica};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// The most single submissions that wait to be proposed.
pub const MAX_QUEUED: usize = 8192;
const BATCHES: Limits = Limits { in_flight: 4, items: MAX_SUBMIT, bytes: 4 << 20 };
/// The most commands in flight that are not coalesced: batches, decisions, keyed requests.
pub const MAX_DIRECT: usize = 64;
/// How long a proposal may take before its outcome is called unknown.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of one committed submission.
type Received = Result<Receipt, Rejection>;

struct Queued {
    submission: Submission,
    answer: oneshot::Sender<Result<Received, ProposeError>>,
}

/// Proposes the handlers' commands to Raft.
pub struct Submits {
    proposer: Arc<Proposer>,
    queue: mpsc::Sender<Queued>,
    direct: Semaphore,
}

struct Proposer {
    replica: Replica,
    wall: Arc<dyn tercetd_host::env::WallClock>,
    /// Exponentially weighted mean of the time from proposal to apply, in microseconds.
    latency_us: AtomicU64,
    /// A ring buffer of the latest commit latencies, indexed by proposal number; 0 marks an unused entry.
    latest_us: [AtomicU64; 32],
    proposals: AtomicU64,
}

impl Submits {
    pub fn start(replica: Replica, wall: Arc<dyn tercetd_host::env::WallClock>) -> Self {
        let (queue, queued) = mpsc::channel(MAX_QUEUED);
        let (latency_us, proposals) = (AtomicU64::new(0), AtomicU64::new(0));
        let proposer = Arc::new(Proposer { replica, wall, latency_us, latest_us: Default::default(), proposals });
        let (shared, bytes) = (proposer.clone(), |queued: &Queued| queued.submission.content.payload.len());
        tokio::spawn(batcher::run(queued, BATCHES, bytes, move |items| propose_together(shared.clone(), items)));
        Self { proposer, queue, direct: Semaphore::new(MAX_DIRECT) }
    }

    /// Submits one event together with whatever else is waiting.
    pub async fn submit(&self, submission: Submission) -> Result<Received, ProposeError> {
        let (answer, outcome) = oneshot::channel();
        self.queue.try_send(Queued { submission, answer }).map_err(|_| ProposeError::Overloaded)?;
        // The sender is dropped only with the proposing task, which may already have proposed the submission.
        outcome.await.unwrap_or(Err(ProposeError::OutcomeUnknown))
    }

    /// Submits these events as a command of their own.
    pub async fn submit_alone(
        &self,
        request_id: Option<RequestId>,
        items: Vec<Submission>,
    ) -> Result<Vec<Received>, ProposeError> {
        let count = items.len();
        let sent: Option<Vec<Hash>> = request_id.map(|_| items.iter().map(|item| item.content.hash()).collect());
        let created_at = self.proposer.wall.now();
        let committed = self.propose(request_id, submit_command(created_at, items)).await?;
        let receipts = receipts(committed.reply, count);
        let is_other =
            |(receipt, sent): (&Received, &Hash)| receipt.as_ref().is_ok_and(|receipt| receipt.content_hash != *sent);
        let reused = receipts.iter().zip(sent.iter().flatten()).any(is_other);
        Ok(if reused { vec![Err(reused_key()); count] } else { receipts })
    }

    /// Proposes any command, on whichever node leads.
    pub async fn propose(&self, request_id: Option<RequestId>, command: Command) -> Result<Committed, ProposeError> {
        let _permit = self.direct.try_acquire().map_err(|_| ProposeError::Overloaded)?;
        self.proposer.propose(request_id, command).await
    }

    /// How full the queue is, 0 to 1.
    pub fn load(&self) -> f64 {
        1.0 - self.queue.capacity() as f64 / MAX_QUEUED as f64
    }

    pub fn queued(&self) -> usize {
        MAX_QUEUED - self.queue.capacity()
    }

    pub fn latency_ms(&self) -> f64 {
        self.proposer.latency_us.load(Ordering::Relaxed) as f64 / 1000.0
    }

    pub fn median_ms(&self) -> f64 {
        let mut latest: Vec<u64> =
            self.proposer.latest_us.iter().map(|us| us.load(Ordering::Relaxed)).filter(|us| *us > 0).collect();
        latest.sort_unstable();
        latest.get(latest.len() / 2).map_or(0.0, |us| *us as f64 / 1000.0)
    }

    pub fn proposals(&self) -> u64 {
        self.proposer.proposals.load(Ordering::Relaxed)
    }
}

impl Proposer {
    async fn propose(&self, request_id: Option<RequestId>, command: Command) -> Result<Committed, ProposeError> {
        let started = Instant::now();
        let number = self.proposals.fetch_add(1, Ordering::Relaxed);
        let committed = timeout(PROPOSE_TIMEOUT, self.replica.propose_anywhere(request_id, command)).await;
        let committed = committed.map_err(|_| ProposeError::OutcomeUnknown)??;
        let sample = started.elapsed().as_micros() as u64;
        self.latest_us[number as usize % self.latest_us.len()].store(sample, Ordering::Relaxed);
        let before = self.latency_us.load(Ordering::Relaxed);
        let mean = if before == 0 { sample } else { (before * 7 + sample) / 8 };
        self.latency_us.store(mean, Ordering::Relaxed);
        Ok(committed)
    }
}

async fn propose_together(proposer: Arc<Proposer>, items: Vec<Queued>) {
    let (submissions, answers): (Vec<_>, Vec<_>) = items.into_iter().map(|q| (q.submission, q.answer)).unzip();
    let command = submit_command(proposer.wall.now(), submissions);
    let outcome = proposer.propose(None, command).await;
    match outcome {
        Ok(Committed { reply, .. }) => {
            let receipts = receipts(reply, answers.len());
            for (answer, receipt) in answers.into_iter().zip(receipts) {
                // A caller that went away needs no answer.
                let _ = answer.send(Ok(receipt));
            }
        }
        Err(error) => {
            for answer in answers {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

fn submit_command(created_at: WallMillis, items: Vec<Submission>) -> Command {
    Command::Events(events::Command::Submit { created_at, items })
}

/// One answer for each submission: a rejected command rejects all of them.
fn receipts(reply: Result<Reply, Rejection>, count: usize) -> Vec<Received> {
    match reply {
        Ok(Reply::Submitted(receipts)) if receipts.len() == count => receipts,
        // A reply of another shape can only be the cached answer to a different request with the same Idempotency-Key.
        Ok(_) => vec![Err(reused_key()); count],
        Err(rejection) => vec![Err(rejection); count],
    }
}

fn reused_key() -> Rejection {
    Rejection::InvalidContent("this Idempotency-Key was already used for a different request; use a new key".into())
}
