//! Sends a request on to the cloud that serves it, and through the third cloud if the direct link is closed or silent. While the
//! queue is about to move (`failover.rs`), the client's cloud holds the request.

use super::{
    Failed, ForwardedRequest, Found, LIMIT, QueueLeader, Served, Task, admission, honest_clouds, quorum, refusal,
};
use crate::peers::{Shared, Stats};
use std::convert::Infallible;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::queues::route::Route;
use tercet_core::queues::{QueueName, Request, Settlement};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep, timeout};

/// How often a waiting request looks at its link.
const CHECK: Duration = Duration::from_millis(125);
/// Once a ping has been unanswered for this long, a waiting request tests the way through the third cloud.
const TEST_AFTER: Duration = Duration::from_millis(250);
/// Once a ping has been unanswered for this long, requests take that way.
const DETOUR_AFTER: Duration = Duration::from_millis(500);
/// The longest time for which a request is held after its first failure.
const MAX_HOLD: Duration = Duration::from_secs(2);
/// The interval at which a held request is tried again, while its home is silent and once it has a new one.
const RETRY: Duration = Duration::from_millis(250);
const CATCH_UP: Duration = Duration::from_millis(30);

/// The cloud that must serve a request, and the queue's home when that was decided.
pub(super) struct Goal {
    pub cloud: CloudId,
    pub home: Option<CloudId>,
}

/// How the wait for another cloud's answer has ended.
enum Sent {
    Answered(Served),
    /// The link is silent, and the third cloud reaches the goal. The request may still arrive.
    Bypassed(CloudId),
    /// The link has closed, the time is up, or the queue has moved.
    Unanswered(CloudId),
}

pub(super) enum Forwarded {
    Served(Served),
    /// The request was held, and is to be routed anew.
    Again(ForwardedRequest),
}

/// `held_since` is the time of the request's first failure, if this is a repeat.
pub(super) async fn forward(
    shared: &Shared,
    leader: &QueueLeader,
    request: ForwardedRequest,
    goal: &Goal,
    held_since: Option<Instant>,
) -> Result<Forwarded, Failed> {
    admission::expect_forwardable(&request.task)?;

    // A request that cannot be sent again is not entrusted to a quiet link before that has answered a ping.
    let is_direct = is_first(&request.route) && shared.connected_clouds().contains(&goal.cloud);
    if is_direct && !is_idempotent(shared, &request)? {
        shared.await_ping(&goal.cloud, DETOUR_AFTER).await;
    }

    // Only the client's cloud tries again, so that the attempts do not multiply.
    let kept = is_first(&request.route).then(|| request.clone());
    let (failed, is_bypassed) = match send(shared, leader, request, goal).await {
        Ok(Sent::Answered(served)) => return Ok(Forwarded::Served(served)),
        Ok(Sent::Bypassed(next)) => (unanswered(&next), true),
        Ok(Sent::Unanswered(next)) => (unanswered(&next), false),
        Err(failed) => (failed, false),
    };
    let Some(mut request) = kept else { return Err(failed) };

    if is_bypassed {
        let may_resend = held_since.is_none() && is_idempotent(shared, &request)?;
        return if may_resend { Ok(Forwarded::Again(request)) } else { Err(failed) };
    }

    if !may_repeat(shared, &request, &failed)? || !hold(shared, leader, &request.queue, goal, held_since).await {
        return Err(failed);
    }

    // The caller polls again for the time that is left.
    if let Task::Change(_, waiting, _) = &mut request.task {
        waiting.poll = Duration::ZERO;
    }
    Ok(Forwarded::Again(request))
}

/// Whether a request that has failed like this may go to the queue's next home.
fn may_repeat(shared: &Shared, request: &ForwardedRequest, failed: &Failed) -> Result<bool, Fatal> {
    let Failed::Refused(refused) = failed else { return Ok(false) };
    let has_attempt = matches!(&request.task, Task::Change(Request::Receive { .. }, _, it) if it.attempt.is_some());

    Ok(match refused.code() {
        Code::HomeUnreachable | Code::LoopDetected => true,
        // A new home has the leases of an attempt, or overrules them.
        Code::OutcomeUnknown => has_attempt || is_idempotent(shared, request)?,
        _ => false,
    })
}

/// Waits a moment for the queue to move. Returns `false` at once if that is not to be expected.
async fn hold(shared: &Shared, leader: &QueueLeader, name: &QueueName, goal: &Goal, since: Option<Instant>) -> bool {
    let connected = honest_clouds(shared);
    let may_move = goal.home.as_ref() == Some(&goal.cloud) && leader.failover.may_move(&goal.cloud);
    if !may_move || connected.is_empty() || since.is_some_and(|since| since.elapsed() >= MAX_HOLD) {
        return false;
    }

    if has_moved(shared, name, goal) {
        return true;
    }

    if !connected.contains(&goal.cloud) || shared.silence_of(&goal.cloud) >= TEST_AFTER {
        let _ = timeout(RETRY, until_moved(shared, name, goal)).await;
        return true;
    }

    // The new home may execute the move a moment after this cloud.
    if since.is_some() {
        sleep(CATCH_UP).await;
    }
    since.is_some()
}

fn unanswered(cloud: &CloudId) -> Failed {
    refusal(Code::OutcomeUnknown, format!("cloud {cloud} did not answer; it is safe to retry with the same ids"))
}

/// Whether the request has come from a client of this cloud.
fn is_first(route: &Route) -> bool {
    route.path.len() == 1
}

/// Whether the home executes the request at most once, however late a second one arrives.
fn is_idempotent(shared: &Shared, request: &ForwardedRequest) -> Result<bool, Fatal> {
    let Some(change) = request.task.request() else { return Ok(true) };

    // A tombstone makes these harmless. A late receive would lease other messages, and a late extension undo a newer one.
    let leaves_tombstone =
        change.messages().is_some() || matches!(change, Request::Settle { settlement: Settlement::Acknowledge, .. });
    Ok(leaves_tombstone && !shared.replica.read(|view| Ok(view.state.queues().forgets_ids(&request.queue)))?)
}

async fn send(
    shared: &Shared,
    leader: &QueueLeader,
    mut request: ForwardedRequest,
    goal: &Goal,
) -> Result<Sent, Failed> {
    let route = request.route.clone();
    let name = request.queue.clone();

    shared.ping(&goal.cloud);
    note_silence(shared, leader, &name, &route, goal);

    let next = leave(shared, &mut request.route, &goal.cloud)?;
    let limit = request.task.limit();
    let published = quorum::published(shared, &request)?;
    let answer = tokio::select! {
        biased;
        answer = shared.request(&next, request, limit) => answer,
        // Stop waiting for a home that hangs once the queue has failed over to another.
        () = until_moved(shared, &name, goal) => None,
        () = until_bypassed(shared, &name, &route, goal), if next == goal.cloud => return Ok(Sent::Bypassed(next)),
        never = watch(shared, leader, &name, &route, goal) => match never {},
    };
    let Some(mut served) = answer.transpose()? else { return Ok(Sent::Unanswered(next)) };

    match &mut served.found {
        Found::Published { results, .. } => quorum::check_accepted(shared, &name, published, results).await?,
        Found::Received { messages, .. } | Found::ReceivedAlone { messages, .. } => {
            quorum::keep_confirmed(shared, &name, messages).await?
        }
        _ => {}
    }
    Ok(Sent::Answered(served))
}

/// Pings the goal for as long as a request waits, and reports its silence.
async fn watch(shared: &Shared, leader: &QueueLeader, name: &QueueName, route: &Route, goal: &Goal) -> Infallible {
    loop {
        sleep(CHECK).await;
        shared.ping(&goal.cloud);
        note_silence(shared, leader, name, route, goal);
    }
}

fn note_silence(shared: &Shared, leader: &QueueLeader, name: &QueueName, route: &Route, goal: &Goal) {
    if goal.home.as_ref() != Some(&goal.cloud) {
        return;
    }

    if shared.silence_of(&goal.cloud) >= TEST_AFTER || !shared.connected_clouds().contains(&goal.cloud) {
        leader.failover.want(name, &goal.cloud, !is_first(route));
    }
}

/// Chooses the next cloud, and uses up a hop.
fn leave(shared: &Shared, route: &mut Route, goal: &CloudId) -> Result<CloudId, Failed> {
    let mut connected = honest_clouds(shared);
    if shared.silence_of(goal) >= DETOUR_AFTER && third_cloud(shared, route, goal).is_some() {
        connected.retain(|cloud| cloud != goal);
    }

    let stats = shared.stats();
    let next = route.leave(goal, &connected).inspect_err(|refused| match refused.code() {
        Code::NoHopsLeft => Stats::add(&stats.errands_without_hops),
        _ => Stats::add(&stats.errands_without_way),
    })?;
    Ok(next.clone())
}

/// The cloud through which a request could reach its goal, unless that one is silent too.
fn third_cloud(shared: &Shared, route: &Route, goal: &CloudId) -> Option<CloudId> {
    let is_new = |cloud: &CloudId| cloud != goal && !route.path.contains(cloud);
    let third = honest_clouds(shared).into_iter().find(is_new).filter(|_| route.hops >= 2)?;

    shared.ping(&third);
    (shared.silence_of(&third) < DETOUR_AFTER).then_some(third)
}

fn has_moved(shared: &Shared, name: &QueueName, goal: &Goal) -> bool {
    let home = shared.replica.read(|view| Ok(view.state.queues().declared().get(name).map(|it| it.home.clone())));
    !home.is_ok_and(|home| home == goal.home)
}

async fn until_moved(shared: &Shared, name: &QueueName, goal: &Goal) {
    let mut agreed = shared.replica.agreed();
    while !has_moved(shared, name, goal) && agreed.changed().await.is_ok() {}
}

/// Waits until the direct link is silent although the goal answers through the third cloud. Silence alone may be a slow home,
/// which will still answer.
async fn until_bypassed(shared: &Shared, name: &QueueName, route: &Route, goal: &Goal) {
    loop {
        sleep(CHECK).await;
        if shared.silence_of(&goal.cloud) < TEST_AFTER {
            continue;
        }

        let Some(third) = third_cloud(shared, route, &goal.cloud) else { continue };
        let test = ForwardedRequest { queue: name.clone(), route: route.clone(), task: Task::Stats };
        let is_reached = matches!(shared.request(&third, test, LIMIT).await, Some(Ok(_)));
        if is_reached && shared.silence_of(&goal.cloud) >= DETOUR_AFTER {
            return;
        }
    }
}
