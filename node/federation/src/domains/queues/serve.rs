//! Serves a request at the responsible cloud: the checks before Raft, and the waits for a quorum, copies or messages after it.

use super::change::Change;
use super::purge::purge_or_redrive;
use super::{Failed, Found, MAX_POLL, Published, QueueLeader, Task, Waiting, refusal, upkeep};
use crate::peers::Shared;
use std::time::Duration;
use tercet_core::content::Content;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::Hash;
use tercet_core::queues::message::Key;
use tercet_core::queues::{Done, Guarantee, QueueName, Request, Signed, Stage};
use tercet_core::records::Fatal;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::tenants::BatchTree;
use tercetd_host::mutex::lock;
use tercetd_raft::{ProposeError, View};
use tokio::time::timeout;

/// How long the next long-polling consumer waits, so that the previous one can take the messages that woke it.
const HEAD_START: Duration = Duration::from_millis(10);

pub(super) async fn serve(
    shared: &Shared,
    leader: &QueueLeader,
    name: &QueueName,
    task: Task,
) -> Result<Found, Failed> {
    let (replica, limit) = (&shared.replica, task.limit());
    let change = |request: Request, waiting: Waiting, options| async move {
        let (mut change, signed) = (Change::begin((shared, leader), name, &request, options).await?, request.signed());
        match request {
            Request::Publish { messages, timeout_ms, .. } | Request::PublishSalted { messages, timeout_ms, .. } => {
                let published = publish(change, (messages, signed, timeout_ms), waiting.copied);
                timeout(limit, published).await.map_err(|_| ProposeError::OutcomeUnknown)?
            }
            Request::Receive { max, lease_ms } => receive(change, (max, lease_ms), waiting).await,
            Request::Purge { .. } | Request::Redrive { .. } => purge_or_redrive(change, request).await,
            Request::Settle { .. } => {
                let done = change.apply(request).await?;
                change.confirm().await?;
                Ok(Found::Changed { done, is_alone: change.is_alone, upto: None, missing: CloudSet::default() })
            }
        }
    };
    Ok(match task {
        Task::Change(request, waiting, options) => change(request, waiting, options).await?,
        Task::Show(key) => {
            Found::Messages(Vec::from_iter(replica.read(|view| view.state.queues().message(view.records, name, key))?))
        }
        Task::Peek { stage, after, limit } => {
            Found::Messages(replica.read(|view| view.state.queues().peek(view.records, name, stage, after, limit))?)
        }
        Task::Stats => Found::Stats(Box::new(replica.read(|view| Ok(view.state.queues().stats(name, view.now)))?)),
    })
}

async fn publish(
    mut change: Change<'_>,
    (messages, signature, timeout_ms): (Vec<Content>, Option<Signed>, Option<u64>),
    wants_copy: bool,
) -> Result<Found, Failed> {
    let Change { shared, name, .. } = change;
    let needs_quorum = change.spec.guarantee == Guarantee::GlobalQuorum;
    let signature = if needs_quorum { verified(shared, name, &messages, signature)? } else { None };
    let keys: Vec<Key> = messages.iter().map(|it| Key::of(it.key.id())).collect();
    let Done::Published(taken) = change.apply(Request::publish(messages, signature, timeout_ms)).await? else {
        return Err(ProposeError::OutcomeUnknown.into());
    };
    let mut results: Vec<Result<_, Rejection>> =
        taken.into_iter().map(|new| Ok(Published::Accepted { new: new? })).collect();
    if needs_quorum {
        until(shared, |view| keys.iter().all(|key| view.state.queues().stage(name, *key) != Some(Stage::Voting)))
            .await?;
    }
    let page = shared.replica.read(|view| {
        let queues = view.state.queues();
        for (result, key) in results.iter_mut().zip(&keys) {
            let Ok(Published::Accepted { new }) = *result else { continue };
            if (new && !needs_quorum) || queues.stage(name, *key).is_some() {
                continue;
            }

            let Some(ended) = queues.message(view.records, name, *key)? else { continue };
            match ended.stage {
                Stage::TimeoutExceeded => {
                    *result = Ok(Published::TimedOut { voted: ended.reached, missing: ended.missing })
                }
                Stage::Expired | Stage::Purged if !new => *result = Err(ended_undelivered(ended.stage)),
                _ => {}
            }
        }

        // A duplicate may have arrived in another cloud's parcel, so wait for the copies of all pages, not only this
        // cloud's own.
        Ok(if results.contains(&Ok(Published::Accepted { new: false })) { queues.pages() } else { queues.own_pages() })
    })?;
    if !results.iter().any(|result| matches!(result, Ok(Published::Accepted { .. }))) {
        // Callers take this refusal to mean that the queue has a message with that id.
        if !needs_quorum && results.iter().any(|result| result.as_ref().is_err_and(|it| it.code() == Code::IdReuse)) {
            change.confirm().await?;
        }
        return Ok(Found::Published { results, held_by: CloudSet::default() });
    }
    // A message with a quorum needs a copy, so that the next home knows that the quorum came in time. A broadcast does
    // not fail without copies: the answer tells its sender which clouds lack one.
    let needs_copy = wants_copy || needs_quorum;
    let held_by = change.await_copies(page, needs_copy).await?;
    if needs_copy && held_by.iter().count() == 1 {
        let detail = format!(
            "cloud {} accepted the messages, but no other cloud has a copy yet; retry with the same ids",
            shared.me
        );
        return Err(refusal(Code::OutcomeUnknown, detail));
    }
    Ok(Found::Published { results, held_by })
}

/// The refusal of a duplicate whose original will not be delivered, so that success would promise too much.
fn ended_undelivered(stage: Stage) -> Rejection {
    let how = if stage == Stage::Expired { "has expired" } else { "was purged, or moved to a dead-letter queue" };
    let detail = format!("the message with this id {how}; to have it delivered, publish it under a new id");
    Rejection::Refused { code: Code::IdReuse, detail }
}

/// Verifies the tenant's signature of a batch (PROTOCOL.md, "Tenant signatures"). The other clouds do not vote for a
/// message without a valid one, so its quorum would time out.
fn verified(
    shared: &Shared,
    name: &QueueName,
    messages: &[Content],
    signature: Option<Signed>,
) -> Result<Option<Signed>, Failed> {
    let tenant = shared.replica.read(|view| Ok(view.state.tenant(&name.tenant).cloned()))?;
    let tenant = tenant.ok_or_else(|| Rejection::UnknownTenant(name.tenant.clone()))?;
    if tenant.unsigned || messages.is_empty() {
        return Ok(None);
    }
    let hashes: Vec<Hash> = messages.iter().map(Content::hash).collect();
    let message = |salt: Option<&Hash>| BatchTree::new(&hashes, salt).message(&shared.fed);
    let why = match &signature {
        None => "the request has no signature".to_owned(),
        Some((key, ..)) if !tenant.keys.contains(key) => format!("{key} is not one of the tenant's keys"),
        Some((key, bytes, salt)) if key.verify(&message(salt.as_ref()), bytes).is_ok() => return Ok(signature),
        Some(_) => format!("the signature does not cover them; the first one has content hash {}", hashes[0]),
    };
    Err(refusal(
        Code::BadSignature,
        format!("messages for queue {name} must be signed by tenant {}, but {why}", tenant.id),
    ))
}

async fn receive(
    mut change: Change<'_>,
    (max, lease_ms): (usize, Option<u64>),
    Waiting { poll, mut holding, .. }: Waiting,
) -> Result<Found, Failed> {
    let Change { shared, leader, name, options, .. } = change;
    if !upkeep::await_clocks(shared, leader, Some(name)).await? {
        return Ok(Found::Received { messages: Vec::new(), holding });
    }
    let has_some = |view: View<'_>| view.state.queues().deliverable(name) > 0;
    let is_ready = shared.replica.read(|view| {
        holding.retain(|receipt| view.state.queues().is_leased(name, receipt, view.now));
        Ok(has_some(view) || view.state.queues().was_attempted(name, options.attempt))
    })?;
    let max = max.saturating_sub(holding.len());
    if max == 0 || !is_ready {
        let waiting = async {
            if max == 0 {
                return until(shared, |view| {
                    !holding.iter().all(|it| view.state.queues().is_leased(name, it, view.now))
                })
                .await;
            }
            let lookout = lock(&leader.lookouts).entry(name.clone()).or_default().clone();
            let is_first = lookout.try_lock().is_ok();
            let _turn = lookout.lock().await;
            if !is_first {
                let _ = timeout(HEAD_START, shared.replica.applied().changed()).await;
            }
            until(shared, has_some).await
        };
        timeout(poll.min(MAX_POLL), waiting).await.unwrap_or(Ok(()))?;
        return Ok(Found::Received { messages: Vec::new(), holding });
    }
    let Done::Received(receipts) = change.apply(Request::Receive { max, lease_ms }).await? else {
        return Err(ProposeError::OutcomeUnknown.into());
    };
    let messages = shared.replica.read(|view| view.state.queues().delivered(view.records, name, &receipts))?;
    if !messages.is_empty() {
        change.confirm().await?;
    }
    Ok(if change.is_alone { Found::ReceivedAlone { messages, holding } } else { Found::Received { messages, holding } })
}

pub(super) async fn until(shared: &Shared, holds: impl Fn(View<'_>) -> bool) -> Result<(), Fatal> {
    let mut applied = shared.replica.applied();
    while !shared.replica.read(|view| Ok(holds(view)))? {
        applied.changed().await.map_err(|_| Fatal("the replica is gone".into()))?;
    }
    Ok(())
}
