//! Checks the messages of a `global-quorum` queue that another cloud delivers through this one. The home checks each
//! quorum too, but a Byzantine home could answer with any message.

use super::{Failed, refusal};
use crate::federation::Shared;
use crate::raft::View;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_core::queues::{Guarantee, QueueName, Receipt, Shown};
use tercet_core::records::Broken;
use tercet_core::rejection::Code;
use tokio::time::{Instant, timeout_at};

/// How long this cloud may lag behind the home in seeing an event become FINAL.
const MAX_LAG: Duration = Duration::from_secs(2);

/// Removes the messages whose events this cloud does not see as FINAL, and fails if that leaves none. An honest home
/// delivers them again when their leases end.
pub(crate) async fn keep_confirmed(
    shared: &Shared,
    name: &QueueName,
    messages: &mut Vec<(Receipt, Shown)>,
) -> Result<(), Failed> {
    let guarantee =
        shared.replica.read(|view| Ok(view.state.queues().declaration(name).map(|it| it.spec.guarantee)))?;
    if messages.is_empty() || guarantee? != Guarantee::GlobalQuorum {
        return Ok(());
    }
    let (mut applied, deadline) = (shared.replica.applied(), Instant::now() + MAX_LAG);
    let mut unconfirmed = BTreeSet::from_iter(0..messages.len());
    loop {
        applied.mark_unchanged();
        shared.replica.read(|view| {
            for at in unconfirmed.clone() {
                if is_confirmed(&view, name, &messages[at].1)? {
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
    unconfirmed.into_iter().rev().for_each(|at| drop(messages.remove(at)));
    if messages.is_empty() {
        let detail =
            format!("cloud {} sees no quorum for the messages that the home of {name} sent; try again", shared.me);
        return Err(refusal(Code::OutcomeUnknown, detail));
    }
    Ok(())
}

/// Whether this is a message of the queue, and its content is FINAL here. That needs no body, which may be erased or
/// still missing.
fn is_confirmed(view: &View<'_>, name: &QueueName, shown: &Shown) -> Result<bool, Broken> {
    let Some((_, content)) = &shown.message else { return Ok(false) };
    let is_own = QueueName::of_event(&content.tenant, &content.key).as_ref() == Some(name);
    let (true, Some(tenant), Some(tag)) =
        (is_own, view.state.tenant(&name.tenant), view.state.tag(&name.tenant, &content.key))
    else {
        return Ok(false);
    };
    let settled = view.state.record_of(view.records, &tag)?.and_then(|record| record.settled);
    Ok(settled == Some(tenant.secret.salted_content(&content.hash())))
}
