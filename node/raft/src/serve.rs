//! Handlers for requests from the other members of the Raft group.

use super::snapshot::{self, MemberAnswer, MemberRequest};
use super::types::{Raft, TypeConfig, Vote, log_id, vote};
use super::wire::{AppendAnswer, VoteRequest};
use super::{Replica, Shared, divergence, group, handover, leader, propose, region, reverted, sessions, starting};
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use tercet_core::codec;
use tercet_core::ids::NodeId;
use tercetd_host::mutex::lock;
use tercetd_host::peer::{Handler, Method};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// The result of fetching and installing a Raft snapshot.
type Fetched = Result<SnapshotResponse<TypeConfig>, String>;

/// A Raft snapshot that the leader offered and this node fetches.
pub struct Incoming {
    session: u64,
    from: NodeId,
    result: Arc<Mutex<Option<Fetched>>>,
    _task: AbortOnDropHandle<()>,
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, String> {
    codec::decode(bytes).map_err(|error| error.to_string())
}

pub(super) fn encode<T: Serialize>(value: Result<T, impl ToString>) -> Result<Bytes, String> {
    value.map(|value| codec::encode(&value).into()).map_err(|error| error.to_string())
}

fn handler<F>(replica: &Replica, answer: impl Fn(Replica, NodeId, Bytes) -> F + Send + Sync + 'static) -> Handler
where
    F: Future<Output = Result<Bytes, String>> + Send + 'static,
{
    let replica = replica.clone();
    Arc::new(move |from, request| Box::pin(answer(replica.clone(), from, request)))
}

pub fn methods(replica: &Replica) -> Vec<(Method, Handler)> {
    vec![
        (
            Method::RaftAppend,
            handler(replica, |replica, from, request| async move { append(&replica, &from, request).await }),
        ),
        (
            Method::RaftVote,
            handler(replica, |replica, _, request| async move { answer_vote(&replica, request, false).await }),
        ),
        (
            Method::RaftPreVote,
            handler(replica, |replica, _, request| async move { answer_vote(&replica, request, true).await }),
        ),
        (
            Method::RaftSnapshot,
            handler(replica, |replica, from, request| async move { transfer(&replica, from, request).await }),
        ),
        leader::method::<propose::Forwarded>(Arc::new(replica.clone())),
        (
            Method::RaftTransfer,
            handler(replica, |replica, _, request| async move { handover::take(&replica, request).await }),
        ),
    ]
}

pub(super) fn raft(replica: &Replica) -> Result<&Raft, String> {
    replica.inner.shared.raft.get().ok_or_else(|| "this node has not joined its Raft group yet; retry".to_owned())
}

/// Handles an append request. The future passes the entries to Raft when it is first polled, so requests reach Raft in
/// the order in which they arrived.
async fn append(replica: &Replica, from: &NodeId, request: Bytes) -> Result<Bytes, String> {
    let request: AppendEntriesRequest<TypeConfig> = decode(&request)?;
    group::check_sole_voter(replica, from)?;
    // Until Raft has started, this node may lack the vote by which it tells a deposed leader from the current one.
    let raft = raft(replica)?;
    let shared = &replica.inner.shared;
    let entries = request.entries.iter().map(|entry| Some(entry.log_id));
    let named = Vec::from_iter(entries.chain([request.prev_log_id, request.leader_commit]));
    reverted::check_history(shared, &request.vote, &named).await?;
    if shared.heard_leader.borrow().is_none() {
        shared.reports.note_commit(from, request.leader_commit);
    }

    let heard = || shared.heard_leader.send_replace(Some(Instant::now()));
    // Record now that the leader was heard from, because the answer to its append request may wait for the disk.
    if replica.leadership().borrow().leader.as_ref() == Some(from) {
        heard();
    }
    let answer = raft.append_entries(request).await.map(|result| AppendAnswer::of(&result));
    if !matches!(answer, Err(_) | Ok(AppendAnswer::HigherVote(_))) {
        heard();
    }
    encode(answer)
}

async fn answer_vote(replica: &Replica, request: Bytes, pre_vote: bool) -> Result<Bytes, String> {
    let request: VoteRequest = decode(&request)?;
    let raft = raft(replica)?;
    let shared = &replica.inner.shared;
    let current = raft.server_metrics().borrow_watched().vote;
    if !shared.may_vote.load(Ordering::SeqCst) || !shared.reports.admit(request.last_log_id) {
        let last = shared.store.log.state().last.map(log_id);
        return encode::<VoteResponse<TypeConfig>>(Ok::<_, String>(VoteResponse::new(current, last, false)));
    }

    let request = request.for_voter(current);
    match pre_vote {
        true => encode(raft.pre_vote(request).await),
        false => encode(raft.vote(request).await),
    }
}

async fn transfer(replica: &Replica, from: NodeId, request: Bytes) -> Result<Bytes, String> {
    let shared = &replica.inner.shared;
    let answer = match decode(&request)? {
        MemberRequest::Offer { vote, session } => take_offer(shared, raft(replica)?, from, vote, session),
        MemberRequest::Open => snapshot::open(&shared.store).map_err(|error| error.to_string()),
        MemberRequest::Fetch { session, piece } => {
            let read = sessions::read(&shared.store, session, piece).await;
            read.map(|(rows, end)| MemberAnswer::Rows { rows, end }).map_err(|error| error.to_string())
        }
        MemberRequest::Status => {
            let state = shared.store.log.state();
            Ok(MemberAnswer::Status { vote: state.vote.map(vote), last: state.last.map(log_id) })
        }
        MemberRequest::Learner => group::answer_learner(replica, &from).await,
        MemberRequest::Lists => {
            Ok(MemberAnswer::Lists(shared.known.members.iter().flat_map(|it| it.lists().lists).collect()))
        }
        MemberRequest::CaughtUp { index } => Ok(group::answer_caught_up(shared, index).await),
        MemberRequest::Acknowledged => Ok(reverted::acknowledged(shared, &from)),
        MemberRequest::Progress => Ok(starting::answer(shared)),
        MemberRequest::Region => Ok(region::answer(shared)),
        MemberRequest::ConfiguredRegion => {
            Ok(MemberAnswer::Region { region: shared.configured_region.clone(), is_recorded: false })
        }
        MemberRequest::Hash { entry } => Ok(divergence::answer(&shared.store, entry).await),
        MemberRequest::Lacks { index } if reverted::has_applied(shared, index) => Ok(MemberAnswer::Applied),
        MemberRequest::Lacks { .. } => reverted::rejoin(shared).await.map_err(|error| error.to_string()),
    };
    encode(answer)
}

/// Starts fetching a Raft snapshot that the leader offers. For a repeated offer, returns the status of the running
/// fetch.
fn take_offer(
    shared: &Arc<Shared>,
    raft: &Raft,
    from: NodeId,
    vote: Vote,
    session: u64,
) -> Result<MemberAnswer, String> {
    let mut incoming = lock(&shared.incoming);
    let known = incoming.as_ref().filter(|incoming| incoming.session == session && incoming.from == from);
    if let Some(known) = known {
        let mut result = lock(&known.result);
        return match result.take() {
            None => Ok(MemberAnswer::Working),
            Some(Ok(response)) => {
                *result = Some(Ok(response.clone()));
                Ok(MemberAnswer::Installed(response))
            }
            Some(Err(why)) => {
                drop(result);
                *incoming = None;
                Err(why)
            }
        };
    }
    tercetd_host::info!(%from, "fetching a snapshot");
    let result = Arc::new(Mutex::new(None));
    let (slot, fetch) = (result.clone(), fetch_offer(shared.clone(), raft.clone(), from.clone(), vote, session));
    let task = tokio::spawn(async move {
        let outcome = fetch.await;
        *lock(&slot) = Some(outcome);
    });
    *incoming = Some(Incoming { session, from, result, _task: AbortOnDropHandle::new(task) });
    Ok(MemberAnswer::Working)
}

async fn fetch_offer(shared: Arc<Shared>, raft: Raft, from: NodeId, vote: Vote, session: u64) -> Fetched {
    let fetched = snapshot::fetch(&shared.peers, &shared.store, &from, session).await;
    let failure = fetched.as_ref().err().map(|error| {
        format!("this node is behind and cannot fetch a snapshot from {from}: {error}; check its disk and the network")
    });
    shared.alerts.set("node.snapshot", "fetch-fails", tercet_core::alerts::Severity::High, failure);
    let fetched = fetched.map_err(|error| error.to_string())?;
    reverted::check_history(&shared, &vote, &[fetched.meta.last_log_id]).await?;
    raft.install_full_snapshot(vote, fetched).await.map_err(|error| error.to_string())
}
