//! A leader's state for queues. It batches waiting requests into Raft proposals, and proposes a `Tick` when a deadline is due. Nothing
//! here runs until a queue is declared.

use super::failover::{self, Failover};
use super::{Failed, copies, dead_letters, takeover, upkeep};
use crate::peers::Shared;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::queues::{self, Done, MAX_BATCH, Options, QueueName, Request, Step, message};
use tercet_core::records::Fatal;
use tercetd_host::mutex::lock;
use tercetd_raft::ProposeError;
use tercetd_raft::batcher::{self, Limits};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of requests that wait for Raft. `MAX_WAITING_BYTES` bounds their size.
const MAX_WAITING: usize = 8_192;
const MAX_WAITING_BYTES: usize = 64 << 20;
/// The maximum number of Raft proposals in flight. More would only make each batch smaller.
const MAX_UNDER_WAY: usize = 2;
/// The maximum size of a batch with more than one request. Each message counts as at least `FULL_BYTES / MAX_BATCH`.
const FULL_BYTES: usize = 256 << 10;
/// The minimum interval between two checks for deadlines that are due.
const TICK: Duration = Duration::from_millis(20);
/// The maximum time between log entries while a deadline is pending. A new leader resumes the logged time from the last
/// entry, so this bounds the time that an election loses.
const MAX_SILENCE_MS: u64 = 10_000;

/// The leader's state, while this node leads.
#[derive(Default)]
pub struct WhileLeading(Mutex<Option<Arc<QueueLeader>>>);

impl WhileLeading {
    pub(super) fn get(&self) -> Option<Arc<QueueLeader>> {
        lock(&self.0).clone()
    }
}

/// Withdraws the leader's state when its task is cancelled.
struct Leading<'a>(&'a WhileLeading);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        *lock(&self.0.0) = None;
    }
}

pub(super) struct QueueLeader {
    pub session: u64,
    /// When this leadership began.
    pub since: Instant,
    /// How many pages of this cloud's journal each cloud has.
    pub copied: watch::Sender<[u64; CLOUDS]>,
    /// Up to which page each cloud with a nearly full disk has stored the changes of the messages that it holds (`intake.rs`).
    pub updated: watch::Sender<[u64; CLOUDS]>,
    /// The highest journal page whose replication a request is waiting for.
    pub urgent: watch::Sender<u64>,
    /// The highest token for whose merge, and the highest page for whose copy, a request has waited in vain.
    pub unmerged: AtomicU64,
    pub unconfirmed: AtomicU64,
    /// Whether this cloud, while it recovers, has reached the others' heights in the register.
    pub knows_tokens: AtomicBool,
    pub failover: Failover,
    /// A lock for each queue, so that only one of its long-polling consumers watches for messages at a time.
    pub lookouts: Mutex<BTreeMap<QueueName, Arc<tokio::sync::Mutex<()>>>>,
    /// A lock for each cloud, so that only one of its parcels or purges is processed at a time.
    turns: [tokio::sync::Mutex<()>; CLOUDS],
    requests: mpsc::Sender<Pending>,
    room: Semaphore,
}

struct Pending {
    request: (QueueName, Request, Options),
    bytes: usize,
    answer: oneshot::Sender<Result<Done, Failed>>,
}

pub(crate) async fn lead(shared: Arc<Shared>) {
    let mut session = [0; 8];
    shared.env.entropy.fill(&mut session);
    let (requests, pending) = mpsc::channel(MAX_WAITING);
    let (session, room) = (u64::from_be_bytes(session), Semaphore::new(MAX_WAITING_BYTES));
    let (copied, urgent, unmerged, unconfirmed, knows_tokens, lookouts, turns) = Default::default();
    let leader = Arc::new(QueueLeader {
        session,
        since: Instant::now(),
        copied,
        updated: watch::Sender::default(),
        urgent,
        unmerged,
        unconfirmed,
        knows_tokens,
        failover: Failover::default(),
        lookouts,
        turns,
        requests,
        room,
    });
    *lock(&shared.domains().queues.0) = Some(leader.clone());
    let _leading = Leading(&shared.domains().queues);
    let mut agreed = shared.replica.agreed();
    while shared.replica.read(|view| Ok(view.state.queues().is_unused())).unwrap_or(true) {
        if agreed.changed().await.is_err() {
            return;
        }
    }
    // Upgrade before the first request, so that the current rules already apply to it.
    upkeep::upgrade(&shared, &leader).await;
    let copying = join_all(shared.other_clouds().into_iter().map(|cloud| copies::send(&shared, &leader, cloud)));
    // These tasks end only when the replica stops, and the replica reports the reason.
    let _ = tokio::join!(
        gather(&shared, &leader, pending),
        keep_time(&shared, &leader),
        copying,
        failover::run(&shared, &leader),
        takeover::run(&shared, &leader),
        dead_letters::run(&shared, &leader),
        upkeep::run(&shared, &leader)
    );
}

impl QueueLeader {
    pub(super) fn turn_of(&self, shared: &Shared, cloud: &CloudId) -> &tokio::sync::Mutex<()> {
        &self.turns[shared.position_of(cloud)]
    }

    /// Waits until a condition on `copied` and `updated` holds.
    pub(super) async fn until_stored(&self, holds: impl Fn() -> bool) {
        let mut copied = self.copied.subscribe();
        let mut updated = self.updated.subscribe();

        while !holds() {
            // Neither can fail, because `self` holds the senders.
            tokio::select! {
                biased;
                _ = copied.changed() => {}
                _ = updated.changed() => {}
            }
        }
    }

    /// Has the journal sent up to `page` without delay.
    pub(super) fn urge(&self, page: u64) {
        self.urgent.send_if_modified(|urgent| std::mem::replace(urgent, page.max(*urgent)) < page);
    }

    pub(super) async fn request(&self, queue: &QueueName, request: Request, options: Options) -> Result<Done, Failed> {
        const LEAST: usize = FULL_BYTES / MAX_BATCH;
        let bytes = match &request {
            Request::Publish { messages, .. } | Request::PublishSalted { messages, .. } => {
                messages.iter().map(|it| message::size(it).max(LEAST)).sum()
            }
            Request::Receive { max, .. } => MAX_BATCH.min(*max) * LEAST,
            Request::Settle { receipts, .. } => receipts.len() * LEAST,
            Request::Redrive { .. } | Request::Purge { .. } => FULL_BYTES,
        };
        // Only publishes count against the byte limit. Consumers drain the queue, so the limit never refuses them.
        let takes = if request.messages().is_some() { bytes } else { 0 };
        let _room = self.room.try_acquire_many(takes as u32).map_err(|_| ProposeError::Overloaded)?;
        let (answer, answered) = oneshot::channel();
        let pending = Pending { request: (queue.clone(), request, options), bytes, answer };
        self.requests.try_send(pending).map_err(|_| ProposeError::Overloaded)?;
        answered.await.map_err(|_| ProposeError::OutcomeUnknown)?
    }

    pub(super) async fn propose(&self, shared: &Shared, step: Step) -> Result<Reply, Failed> {
        let command = Command::Queues(Box::new(queues::Command { session: self.session, step }));
        Ok(shared.replica.propose_owned(command, None).await?.reply?)
    }
}

async fn gather(shared: &Arc<Shared>, leader: &Arc<QueueLeader>, pending: mpsc::Receiver<Pending>) {
    let limits = Limits { in_flight: MAX_UNDER_WAY, items: MAX_BATCH, bytes: FULL_BYTES };
    let propose = |batch| propose_batch(shared.clone(), leader.clone(), batch);
    batcher::run(pending, limits, |pending: &Pending| pending.bytes, propose).await;
}

async fn propose_batch(shared: Arc<Shared>, leader: Arc<QueueLeader>, mut batch: Vec<Pending>) {
    batch.retain(|pending| !pending.answer.is_closed());
    let (requests, answers): (Vec<_>, Vec<_>) = batch.into_iter().map(|it| (it.request, it.answer)).unzip();
    let step = Step::Serve { at: shared.env.wall.now(), requests };
    let results = match leader.propose(&shared, step).await {
        Ok(Reply::Queued(results)) => results.into_iter().map(|result| Ok(result?)).collect(),
        Ok(_) => Vec::new(),
        Err(failed) => vec![Err(failed); answers.len()],
    };
    // A caller may have disconnected, so a failed send is ignored.
    answers.into_iter().zip(results).for_each(|(answer, result)| drop(answer.send(result)));
}

async fn keep_time(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    let mut applied = shared.replica.applied();
    loop {
        applied.mark_unchanged();
        let left = shared.replica.read(|view| {
            let queues = view.state.queues();
            let tick = queues.tick_due(view.records, &shared.me)?.map_or(u64::MAX, |due| due.0);
            let due = queues.due().map(|_| tick.min(view.state.now().0 + MAX_SILENCE_MS));
            Ok(due.map(|due| due.saturating_sub(view.now.0)))
        })?;
        match left {
            // If the proposal fails, the deadline is still due, and the next iteration retries.
            Some(0) => drop(leader.propose(shared, Step::Tick).await),
            Some(ms) => drop(timeout(Duration::from_millis(ms), applied.changed()).await),
            None => drop(applied.changed().await),
        }
        sleep(TICK).await;
    }
}
