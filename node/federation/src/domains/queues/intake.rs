//! Stores another cloud's parcel, within the bounds that depend on this cloud's state.
//!
//! A parcel with an unknown or overfull queue is deferred while its sender is ahead in the register or on another branch, so this
//! cloud claims no copy that it lacks. After that, such copies can only come from a faulty cloud. They are dropped, and the
//! sender's other queues go on.
//!
//! While the disk is nearly full, a parcel that needs space is refused. Its sender then offers the same and later pages as
//! [updates](Extent::HeldOnly), so that consumers and purges can go on making room.

use super::serve::until;
use super::upkeep::{PROBE_TIMEOUT, ReadClock};
use super::{Failed, QueueLeader, expect_honest, refusal};
use crate::peers::Shared;
use crate::peers::health::stuck::AskPosition;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::CloudId;
use tercet_core::mutant;
use tercet_core::queues::Step;
use tercet_core::queues::admission::{Excess, MIN_COPIES_ROOM};
use tercet_core::queues::copies::CopyBatch;
use tercet_core::records::Fatal;
use tercet_core::register::waits::Position;
use tercet_core::rejection::Code;
use tercetd_raft::{ProposeError, View};
use tokio::time::timeout;

/// How long a parcel waits for its turn, and again for this cloud's register. Its sender then tries again.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(2);
/// The free disk space that other clouds' messages and tombstones must leave. On a small disk, it is one part in `RESERVE_PARTS`.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_PARTS: u64 = 20;
/// The alert about a cloud whose copies have been deferred or dropped for `ALERT_AFTER`.
const ALERT: &str = "copies-refused";
const ALERT_AFTER: Duration = Duration::from_secs(30);
/// A takeover may use all but this part of the reserve, because it must fetch messages before any consumer can remove one.
const TAKEOVER_PARTS: u64 = 4;

/// How much of a parcel is to be stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    /// Only what needs no space. The parcel does not count as read.
    HeldOnly,
}

pub(super) async fn store(
    shared: &Shared,
    leader: &QueueLeader,
    from: &CloudId,
    mut parcel: CopyBatch,
    extent: Extent,
) -> Result<(), Failed> {
    let _turn = timeout(MAX_WAIT, leader.turn_of(shared, from).lock()).await.map_err(|_| ProposeError::Overloaded)?;
    if extent == Extent::HeldOnly {
        let sender = shared.position_of(from);
        shared.replica.read(|view| {
            parcel.upto = view.state.queues().has(leader.session).read[sender];
            view.state.queues().remove_growth(view.records, &mut parcel)
        })?;
    }

    let fitted = fit(shared, from, &mut parcel).await;
    let why = fitted.clone().unwrap_or_else(|deferred| Some(deferred.to_string()));
    let message = why.map(|why| format!("this cloud does not store all copies of messages from {from}: {why}"));
    if extent == Extent::Whole {
        let alerts = shared.replica.local_alerts().while_leading().after(ALERT_AFTER);
        alerts.set(from.as_str(), ALERT, Severity::High, message);
    }
    fitted?;
    expect_honest(shared, from)?;
    leader.propose(shared, Step::Copy { from: from.clone(), parcel }).await.map(drop)
}

pub(super) fn clear_alert(shared: &Shared, cloud: &CloudId) {
    shared.replica.local_alerts().clear(cloud.as_str(), ALERT);
}

/// Refuses to let another cloud fill the disk.
pub(super) fn expect_free_disk(shared: &Shared) -> Result<(), Failed> {
    expect_reserve(shared, 1)
}

/// Fails if less than one of `parts` parts of the reserve is free.
fn expect_reserve(shared: &Shared, parts: u64) -> Result<(), Failed> {
    if shared.replica.disk().is_some_and(|disk| disk.free < RESERVE_BYTES.min(disk.total / RESERVE_PARTS) / parts) {
        let detail = format!("the disk of the leader of cloud {} is nearly full; free space or enlarge it", shared.me);
        return Err(refusal(Code::QueueFull, detail));
    }
    Ok(())
}

/// Refuses a parcel that needs space on a nearly full disk. No count can bound tombstones, because a correct cloud sends any number.
fn expect_space_for(shared: &Shared, parcel: &mut CopyBatch) -> Result<(), Failed> {
    let Err(full) = expect_free_disk(shared) else { return Ok(()) };

    let takes_over = shared.replica.read(|view| Ok(view.state.queues().unmerged(&shared.me).next().is_some()))?;
    if takes_over && expect_reserve(shared, TAKEOVER_PARTS).is_ok() {
        return Ok(());
    }

    let needs_space = shared.replica.read(|view| view.state.queues().remove_growth(view.records, parcel))?;
    if needs_space || mutant!(QueueReserveStopsConsumers) { Err(full) } else { Ok(()) }
}

/// Removes the copies that exceed a bound, and says why if there are any. Fails if the parcel must be deferred.
async fn fit(shared: &Shared, from: &CloudId, parcel: &mut CopyBatch) -> Result<Option<String>, Failed> {
    expect_space_for(shared, parcel)?;
    let excess =
        |view: &View<'_>, parcel: &CopyBatch| view.state.queues().excess(view.records, parcel, MIN_COPIES_ROOM);
    let Some((name, _)) = shared.replica.read(|view| excess(&view, parcel))?.pop_first() else { return Ok(None) };
    let deferred = || {
        let detail = format!(
            "queue {name} is unknown, has moved or is full, and {from} may be ahead in the register; see `tercet status`"
        );
        refusal(Code::UnknownQueue, detail)
    };
    let (_, theirs) = shared.request(from, ReadClock, PROBE_TIMEOUT).await.and_then(Result::ok).ok_or_else(deferred)?;
    let caught_up = until(shared, |view| view.state.register().head().results.height >= theirs);
    timeout(MAX_WAIT, caught_up).await.map_err(|_| deferred())??;

    // A Byzantine cloud can have the other two execute different blocks, of which only the sender's declares the queue.
    let is_unknown = shared.replica.read(|view| excess(&view, parcel))?.values().any(|it| *it == Excess::Undeclared);
    if is_unknown && !is_level_with(shared, from).await? {
        return Err(deferred());
    }

    let first = shared.replica.read(|view| {
        let mut excess = excess(&view, parcel)?;
        view.state.queues().remove_excess(parcel, &excess);
        Ok(excess.pop_first())
    })?;
    Ok(first.map(|(name, excess)| match excess {
        Excess::Undeclared => format!("queue {name} was never declared, so a faulty cloud has invented it"),
        Excess::UnknownToken => format!("copies of queue {name} name a fencing token that the register never gave"),
        Excess::Full => format!("queue {name} or the cluster is far above its capacity; purge it, or raise its limits"),
    }))
}

/// Whether this cloud has executed the same blocks as another, and no change waits. After a rollback, the changes of the
/// undone blocks wait again.
async fn is_level_with(shared: &Shared, cloud: &CloudId) -> Result<bool, Fatal> {
    let theirs = shared.request(cloud, AskPosition, PROBE_TIMEOUT).await.flatten();

    shared.replica.read(|View { state, records, .. }| {
        let ours = state.register().position();
        let is_same = |it: Position| it.hash == ours.hash && !it.is_behind && !ours.is_behind;
        Ok(theirs.is_some_and(is_same) && state.register().oldest_item(state, records)?.is_none())
    })
}
