//! Checks the messages of a `global-quorum` queue that another cloud accepts or delivers through this one. The home checks
//! each quorum too, but a Byzantine home could give any answer.

use super::{Failed, ForwardedRequest, Found, Published, refusal};
use crate::peers::Shared;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, Hash};
use tercet_core::queues::{Guarantee, QueueName, Receipt, Request, Shown};
use tercet_core::records::Fatal;
use tercet_core::rejection::{Code, Rejection};
use tercetd_raft::View;
use tokio::time::{Instant, timeout_at};

/// How long this cloud may lag behind the home in seeing an event become FINAL.
const MAX_LAG: Duration = Duration::from_secs(2);

/// The key and the content hash of a message's event, or `None` if the message is not of this queue.
type Event = Option<(EventKey, Hash)>;

fn event_of(name: &QueueName, content: &Content) -> Event {
    let is_own = QueueName::of_event(&content.tenant, &content.key).as_ref() == Some(name);
    is_own.then(|| (content.key.clone(), content.hash()))
}

fn needs_quorum(shared: &Shared, name: &QueueName) -> Result<bool, Failed> {
    let guarantee =
        shared.replica.read(|view| Ok(view.state.queues().declaration(name).map(|it| it.spec.guarantee)))?;
    Ok(guarantee? == Guarantee::GlobalQuorum)
}

/// The events of the messages that a request publishes, if they need a quorum.
pub fn published(shared: &Shared, request: &ForwardedRequest) -> Result<Vec<Event>, Failed> {
    Ok(match request.task.request().and_then(Request::messages) {
        Some(messages) if needs_quorum(shared, &request.queue)? => {
            messages.iter().map(|message| event_of(&request.queue, message)).collect()
        }
        _ => Vec::new(),
    })
}

/// Replaces the result of each accepted message with a retryable error, unless this cloud sees its event as FINAL.
pub async fn check_accepted(
    shared: &Shared,
    name: &QueueName,
    events: Vec<Event>,
    results: &mut [Result<Published, Rejection>],
) -> Result<(), Fatal> {
    let accepted =
        events.into_iter().zip(results).filter(|(_, result)| matches!(result, Ok(Published::Accepted { .. })));
    let (events, mut results): (Vec<_>, Vec<_>) = accepted.unzip();
    for at in unconfirmed(shared, name, &events).await? {
        let detail =
            format!("cloud {} sees no quorum for the message; it is safe to retry with the same id", shared.me);
        *results[at] = Err(Rejection::Refused { code: Code::OutcomeUnknown, detail });
    }
    Ok(())
}

/// Replaces the timeouts in the answer to a repeated publish. They rule out a delivery only for that attempt, and an
/// earlier one may have reached another home.
pub fn doubt_timeouts(found: &mut Found) {
    let Found::Published { results, .. } = found else { return };
    for result in results.iter_mut().filter(|result| matches!(result, Ok(Published::TimedOut { .. }))) {
        let detail = "the message missed its quorum, but an earlier attempt may have succeeded; retry with the same id";
        *result = Err(Rejection::Refused { code: Code::OutcomeUnknown, detail: detail.into() });
    }
}

/// Removes the messages whose events this cloud does not see as FINAL, and fails if that leaves none. An honest home
/// delivers them again when their leases end.
pub async fn keep_confirmed(
    shared: &Shared,
    name: &QueueName,
    messages: &mut Vec<(Receipt, Shown)>,
) -> Result<(), Failed> {
    if messages.is_empty() || !needs_quorum(shared, name)? {
        return Ok(());
    }
    let events = Vec::from_iter(messages.iter().map(|(_, shown)| event_of(name, &shown.message.as_ref()?.1)));
    unconfirmed(shared, name, &events).await?.into_iter().rev().for_each(|at| drop(messages.remove(at)));
    if messages.is_empty() {
        let detail =
            format!("cloud {} sees no quorum for the messages that the home of {name} sent; try again", shared.me);
        return Err(refusal(Code::OutcomeUnknown, detail));
    }
    Ok(())
}

/// Waits up to [`MAX_LAG`] for these events to be FINAL here, and returns the positions of those that are not.
async fn unconfirmed(shared: &Shared, name: &QueueName, events: &[Event]) -> Result<BTreeSet<usize>, Fatal> {
    let (mut applied, deadline) = (shared.replica.applied(), Instant::now() + MAX_LAG);
    let mut unconfirmed = BTreeSet::from_iter(0..events.len());
    while !unconfirmed.is_empty() {
        applied.mark_unchanged();
        shared.replica.read(|view| {
            for at in unconfirmed.clone() {
                if is_confirmed(&view, name, &events[at])? {
                    unconfirmed.remove(&at);
                }
            }
            Ok(())
        })?;
        let is_over = unconfirmed.is_empty() || Instant::now() >= deadline;
        if is_over || !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
            break;
        }
    }
    Ok(unconfirmed)
}

/// Whether the event is FINAL here with this content. That needs no body, which may be erased or still missing.
fn is_confirmed(view: &View<'_>, name: &QueueName, event: &Event) -> Result<bool, Fatal> {
    let Some((key, content)) = event else { return Ok(false) };
    let Some((tenant, tag)) = view.state.tenant(&name.tenant).zip(view.state.tag(&name.tenant, key)) else {
        return Ok(false);
    };
    let settled = view.state.record_of(view.records, &tag)?.and_then(|record| record.settled);
    Ok(settled == Some(tenant.secret.salted_content(content)))
}
