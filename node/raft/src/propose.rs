//! Proposes commands: the leader stamps each one with logged time (the state machine's clock) and submits the command
//! to Raft, in order.
//!
//! Logged time continues from the last entry and advances only with this leader's monotonic clock. A new leader therefore waits until
//! all earlier entries are applied. Time without a leader is not counted here; queues add it themselves (`queues/clock.rs` in the core).

use super::apply::Store;
use super::leader::ForLeader;
use super::packed::compress;
use super::types::{LeaderId, Proposal, Raft, TypeConfig};
use super::{Committed, Leadership, ProposeError, Replica, START};
use bytes::Bytes;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tercet_core::command::{Command, Lane};
use tercet_core::ids::{NodeId, RequestId};
use tercet_core::leases;
use tercet_core::mutant;
use tercet_core::rejection::Rejection;
use tercetd_host::env::{MAX_FRAME_BYTES, WallClock};
use tercetd_host::peer::Method;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

/// Maximum client commands on this node that wait for their outcome.
const MAX_IN_FLIGHT: usize = 4096;
/// The size of commands that await their outcome is counted, for admission control, in units of this many bytes.
const BYTE_UNIT: usize = 1024;
const MAX_IN_FLIGHT_UNITS: usize = 64 << 10;
/// Maximum total size of the client events that are inside Raft at once, in `BYTE_UNIT`s. Further events wait outside.
/// Input from other clouds and votes on roles bypass that wait, so they queue behind at most this much event data.
const MAX_IN_RAFT_UNITS: usize = 256;
/// Maximum commands with input from other clouds that await their outcome: a few per peer, each with full chunks of
/// that cloud's log.
const MAX_CLOUDS: usize = 256;
const MAX_CLOUDS_UNITS: usize = 128 << 10;
/// Maximum role votes and agent reports that await their outcome. They are small, and a delay can cost a holder its
/// role, so they do not share a limit with events or with input from other clouds.
const MAX_LEASES: usize = 1024;
const MAX_LEASES_UNITS: usize = 4 << 10;
/// Maximum size of a command, in bytes. It must fit into one message to a follower.
const MAX_COMMAND_BYTES: usize = MAX_FRAME_BYTES / 2;
/// How long a command may take to be committed and applied.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Raft's result for a submitted command.
type Written = ClientWriteResult<TypeConfig>;

/// A command that is queued for the task that timestamps commands and submits them to Raft.
pub struct Pending {
    body: Bytes,
    answer: oneshot::Sender<Result<Sent, ProposeError>>,
}

/// The receiver for the outcome of a command that was submitted to Raft.
struct Sent(tokio::sync::oneshot::Receiver<Written>);

/// Admission control for commands. Input from other clouds (logs, evidence, epochs) has its own limits, so that a flood
/// of client requests cannot keep this cloud from auditing and voting. Clients are shed first.
pub struct Limits {
    /// Set while this cloud refuses to sign. An event that the cloud accepted now would be lost when the cloud is
    /// renewed.
    no_events: AtomicBool,
    clients: Budget,
    clouds: Budget,
    leases: Budget,
    /// Limits the total size of the client events that are inside Raft at once. Permits are granted in FIFO order.
    turns: Arc<Semaphore>,
}

struct Budget {
    commands: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl Limits {
    pub fn new() -> Self {
        Self {
            no_events: AtomicBool::new(false),
            clients: Budget::new(MAX_IN_FLIGHT, MAX_IN_FLIGHT_UNITS),
            clouds: Budget::new(MAX_CLOUDS, MAX_CLOUDS_UNITS),
            leases: Budget::new(MAX_LEASES, MAX_LEASES_UNITS),
            turns: Arc::new(Semaphore::new(MAX_IN_RAFT_UNITS)),
        }
    }

    fn refuses(&self, command: &Command) -> bool {
        let votes = match command {
            Command::Events(_) | Command::Queues(_) => true,
            Command::Leases(command) => {
                matches!(**command, leases::Command::Vote { .. } | leases::Command::Claim { .. })
            }
            _ => false,
        };
        votes && self.no_events.load(Ordering::Relaxed)
    }

    fn enter(
        &self,
        command: &Command,
        len: usize,
    ) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), ProposeError> {
        match command.lane() {
            Lane::Clients => self.clients.enter(len, MAX_IN_FLIGHT_UNITS),
            Lane::Clouds => self.clouds.enter(len, MAX_CLOUDS_UNITS),
            Lane::Leases => self.leases.enter(len, MAX_LEASES_UNITS),
        }
    }

    /// Waits until a command may enter Raft. Only client events wait, because their total size inside Raft is limited.
    /// An event that times out while waiting has changed nothing.
    async fn turn(
        &self,
        command: &Command,
        len: usize,
        deadline: Instant,
    ) -> Result<Option<OwnedSemaphorePermit>, ProposeError> {
        if !matches!(command, Command::Events(_)) {
            return Ok(None);
        }
        let turn = self.turns.clone().acquire_many_owned(units(len, MAX_IN_RAFT_UNITS));
        let turn = tokio::time::timeout_at(deadline, turn).await.map_err(|_| ProposeError::Overloaded)?;
        turn.map(Some).map_err(|_| ProposeError::Stopped)
    }
}

fn units(len: usize, most: usize) -> u32 {
    (len / BYTE_UNIT + 1).min(most) as u32
}

impl Budget {
    fn new(commands: usize, units: usize) -> Self {
        Self { commands: Arc::new(Semaphore::new(commands)), bytes: Arc::new(Semaphore::new(units)) }
    }

    fn enter(&self, len: usize, most: usize) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), ProposeError> {
        let command = self.commands.clone().try_acquire_owned().map_err(|_| ProposeError::Overloaded)?;
        let bytes =
            self.bytes.clone().try_acquire_many_owned(units(len, most)).map_err(|_| ProposeError::Overloaded)?;
        Ok((command, bytes))
    }
}

pub fn queue() -> (mpsc::Sender<Pending>, mpsc::Receiver<Pending>) {
    mpsc::channel(MAX_IN_FLIGHT + MAX_CLOUDS + MAX_LEASES)
}

/// The clock that timestamps Raft entries during one leader's term.
struct Clock {
    leader: LeaderId,
    base: u64,
    started: Instant,
    last: u64,
}

impl Clock {
    fn stamp(&mut self) -> u64 {
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last = self.base.saturating_add(elapsed).max(self.last);
        self.last
    }
}

/// Timestamps commands and submits them to Raft, in order.
pub async fn run(
    raft: Raft,
    store: Arc<Store>,
    wall: Arc<dyn WallClock>,
    mut leadership: watch::Receiver<Leadership>,
    mut queue: mpsc::Receiver<Pending>,
) {
    let mut clock: Option<Clock> = None;
    loop {
        let pending = tokio::select! {
            pending = queue.recv() => pending,
            // A new leader starts its clock for entry timestamps at once, even if nothing is proposed yet.
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }
                if leadership.borrow_and_update().is_leader {
                    let _ = current_clock(&raft, &store, &mut leadership, &mut clock).await;
                }
                continue;
            }
        };
        let Some(pending) = pending else { return };
        if pending.answer.is_closed() {
            continue;
        }
        let sent = match current_clock(&raft, &store, &mut leadership, &mut clock).await {
            Ok(clock) => {
                let at = if mutant!(WallClockForAt) { wall.now().0 } else { clock.stamp() };
                submit(&raft, clock.leader, Proposal { at, body: pending.body }).await
            }
            Err(error) => Err(error),
        };
        // Replying to the caller fails if it has stopped waiting. A command that was submitted to Raft proceeds anyway.
        let _ = pending.answer.send(sent);
    }
}

async fn submit(raft: &Raft, leader: LeaderId, proposal: Proposal) -> Result<Sent, ProposeError> {
    let (responder, outcome) = ProgressResponder::<TypeConfig, Written>::complete_only();
    let written = raft.write(proposal).with_leader(leader).responder(responder).await;
    written.map(|()| Sent(outcome)).map_err(|_| ProposeError::Stopped)
}

/// Returns the clock that timestamps entries in the current term. A new clock continues from the last timestamp in the
/// Raft log.
async fn current_clock<'c>(
    raft: &Raft,
    store: &Store,
    leadership: &mut watch::Receiver<Leadership>,
    clock: &'c mut Option<Clock>,
) -> Result<&'c mut Clock, ProposeError> {
    let mut leader = raft.as_leader().map_err(forwarded)?.to_committed_leader_id();
    if clock.as_ref().is_none_or(|clock| clock.leader != leader) {
        let started = Instant::now();
        let mut applied = store.applied.subscribe();
        // Once an entry of this term is applied, so are all entries of earlier terms.
        let base = loop {
            applied.mark_unchanged();
            {
                let machine = store.read();
                if machine.applied.is_some_and(|id| id.leader_id == leader) {
                    break machine.state.now().0;
                }
            }
            tokio::select! {
                _ = applied.changed() => {}
                // If the term changes, wait for the new term's first entry instead.
                _ = leadership.changed() => leader = raft.as_leader().map_err(forwarded)?.to_committed_leader_id(),
            }
        };
        *clock = Some(Clock { leader, base, started, last: base });
    }
    clock.as_mut().ok_or(ProposeError::Stopped)
}

pub fn not_leader(leader: Option<NodeId>) -> ProposeError {
    match leader {
        Some(leader) => ProposeError::NotLeader { leader: Some(leader) },
        None => ProposeError::NoLeader,
    }
}

pub fn forwarded(forward: ForwardToLeader<TypeConfig>) -> ProposeError {
    not_leader(forward.leader_node.and_then(|name| NodeId::new(name).ok()))
}

/// A command that a follower forwards to the leader.
#[derive(Serialize, Deserialize)]
pub struct Forwarded {
    request_id: Option<RequestId>,
    command: Command,
}

impl ForLeader for Forwarded {
    const METHOD: Method = Method::Propose;
    type Answer = Committed;
    type Node = Replica;

    async fn answer(self, replica: &Replica) -> Result<Committed, ProposeError> {
        replica.propose(self.request_id, self.command).await
    }
}

impl Replica {
    /// Sets whether this node, as leader, refuses events, queue commands and votes on roles because its cloud must not
    /// sign.
    pub fn refuse_events(&self, refuse: bool) {
        self.inner.limits.no_events.store(refuse, Ordering::Relaxed);
    }

    /// Like [`Replica::propose`], but this node applies `command` itself, while the others decode it. So the command
    /// must have no field that its encoding omits and that changes its result. With `retry`, a command that admission
    /// control refuses is tried again at that interval.
    pub async fn propose_owned(&self, command: Command, retry: Option<Duration>) -> Result<Committed, ProposeError> {
        self.propose_here(None, Cow::Owned(command), retry).await
    }

    pub(super) async fn propose_here(
        &self,
        request_id: Option<RequestId>,
        command: Cow<'_, Command>,
        retry: Option<Duration>,
    ) -> Result<Committed, ProposeError> {
        self.check_running()?;
        let leadership = self.leadership().borrow().clone();
        if !leadership.is_leader {
            return Err(not_leader(leadership.leader));
        }

        // This is the only gate on the rules: no other code needs to ask whether its cloud has been upgraded.
        if !self.has_started() && *command != START {
            return Err(ProposeError::NotStarted);
        }

        let body = Proposal::encode_body(&request_id, &command);
        if body.len() > MAX_COMMAND_BYTES {
            let text = format!(
                "the command has {} bytes, and the limit is {MAX_COMMAND_BYTES}; send less at once",
                body.len()
            );
            let index = *self.inner.shared.store.applied.borrow();
            return Ok(Committed { index, reply: Err(Rejection::TooLarge(text)) });
        }
        if self.inner.limits.refuses(&command) {
            let index = *self.inner.shared.store.applied.borrow();
            return Ok(Committed { index, reply: Err(Rejection::EpochNotOpen) });
        }
        let _room = loop {
            match (self.inner.limits.enter(&command, body.len()), retry) {
                (Err(_), Some(pause)) => tokio::time::sleep(pause).await,
                (room, _) => break room?,
            }
        };
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let _turn = self.inner.limits.turn(&command, body.len(), deadline).await?;
        let (answer, answered) = oneshot::channel();
        let pending = Pending { body: compress(body), answer };
        let _kept = match (request_id, command) {
            (None, Cow::Owned(command)) => Some(self.inner.shared.store.proposed.keep(&pending.body, command)),
            _ => None,
        };
        self.inner.proposals.send(pending).await.map_err(|_| ProposeError::Stopped)?;
        // On a timeout, dropping the reply channel `answered` keeps the proposer task from submitting the command to
        // Raft later. That task may be submitting the command at this very moment, so the outcome is unknown.
        let sent = tokio::time::timeout_at(deadline, answered).await.map_err(|_| ProposeError::OutcomeUnknown)?;
        let Sent(outcome) = sent.map_err(|_| ProposeError::Stopped)??;
        let outcome = tokio::time::timeout_at(deadline, outcome).await.map_err(|_| ProposeError::OutcomeUnknown)?;
        match outcome.map_err(|_| ProposeError::OutcomeUnknown)? {
            Ok(written) => {
                let reply = written.data.0.ok_or(ProposeError::OutcomeUnknown)?;
                Ok(Committed { index: written.log_id.index, reply })
            }
            Err(ClientWriteError::ForwardToLeader(forward)) => Err(forwarded(forward)),
            Err(ClientWriteError::PreconditionFailed(_)) => Err(not_leader(self.leadership().borrow().leader.clone())),
            Err(_) => Err(ProposeError::OutcomeUnknown),
        }
    }

    pub(super) async fn propose_there(
        &self,
        request_id: Option<RequestId>,
        command: &Command,
    ) -> Result<Committed, ProposeError> {
        #[derive(Serialize)]
        struct Borrowed<'a> {
            request_id: Option<RequestId>,
            command: &'a Command,
        }
        let forwarded = Borrowed { request_id, command };
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        // A command that failed and certainly changed nothing is retried for as long as a Raft election may take.
        let retry_until = (Instant::now() + 2 * self.inner.election_max).min(deadline);
        let mut leadership = self.leadership();
        // The Raft leader that the error of the previous attempt named. The next attempt sends the command there.
        let mut hint: Option<NodeId> = None;
        loop {
            self.check_running()?;
            let elected = leadership.wait_for(|now| now.leader.is_some() || now.is_leader);
            let now = tokio::time::timeout_at(retry_until, elected).await.map(|now| now.map(|now| now.clone()));
            let Ok(Ok(now)) = now else { return Err(ProposeError::NoLeader) };
            let result = match hint.take().or(now.leader) {
                _ if now.is_leader => self.propose_here(request_id, Cow::Borrowed(command), None).await,
                Some(leader) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    self.ask_at(&leader, Forwarded::METHOD, &forwarded, left).await
                }
                None => Err(ProposeError::NoLeader),
            };
            match &result {
                Err(ProposeError::NotLeader { leader }) => hint.clone_from(leader),
                Err(ProposeError::NoLeader) => {}
                _ => return result,
            }
            if Instant::now() >= retry_until {
                return result;
            }
            // The new leader, or this node, may need a moment to learn the election's result.
            let _ = tokio::time::timeout(self.inner.heartbeat, leadership.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::{events, mirrors};

    #[test]
    fn a_flood_of_clients_leaves_room_for_the_other_clouds() {
        let limits = Limits::new();
        let submit = Command::Events(events::Command::Submit { created_at: Default::default(), items: Vec::new() });
        let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies: Vec::new() });
        let flood: Vec<_> = (0..MAX_IN_FLIGHT).map(|_| limits.enter(&submit, 10).expect("there is room")).collect();
        assert_eq!(limits.enter(&submit, 10).err(), Some(ProposeError::Overloaded));
        let _room = limits.enter(&ingest, MAX_COMMAND_BYTES).expect("the other clouds have room of their own");
        drop(flood);
        let _room = limits.enter(&submit, 10).expect("there is room again");
    }
}
