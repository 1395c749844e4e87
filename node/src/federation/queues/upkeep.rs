//! Background work of a leader that needs a second cloud's view: counting downtime towards delays and TTLs, and dropping the backlog
//! of removed targets. Both start only once every node of this cloud can apply the commands that they propose.

use super::{Desk, Errand, Found, Served, Task, expect_honest};
use crate::federation::Shared;
use crate::federation::frames::{Answer, Question};
use crate::peer::Method;
use bytes::Bytes;
use futures::future::join_all;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::queues::route::Route;
use tercet_core::queues::{QueueName, Readings, Step};
use tercet_core::records::Broken;
use tercet_core::time::WallMillis;
use tokio::time::{sleep, timeout};

/// The register rules that came with [`Step::Upgrade`]. A node that knows them can apply it.
const UPGRADED_RULES: u32 = 5;
/// Interval between clock comparisons while any message has a deadline, and the longest backoff.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first backoff after a failed comparison. It doubles.
const BACKOFF: Duration = Duration::from_millis(250);
/// Interval between checks for upgraded nodes, and between checks for removed targets.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for a probe, and the longest time that one request waits for a clock comparison.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A new leader holds back messages that may have expired for this long at most. A cloud that is cut off then serves them.
const GRACE: Duration = Duration::from_secs(10);

/// Asks another cloud for its clock and its register height. It is a request to a queue that cannot exist, because an older node
/// refuses that, whereas it would close the connection on a new kind of question.
pub(super) fn probe() -> Errand {
    Errand { queue: "system/clock".parse().expect("a valid name"), route: Route::new(0), task: Task::Stats }
}

pub(super) fn answer_probe(shared: &Shared) -> Result<Served, Broken> {
    let found = Found::Probed { wall: shared.env.wall.now(), height: height(shared)? };
    Ok(Served { path: Vec::new(), found })
}

/// Logs [`Step::Upgrade`] if it is missing and all nodes of this cloud can apply it. Returns whether it is logged.
pub(super) async fn upgrade(shared: &Shared, desk: &Desk) -> bool {
    shared.replica.read(|view| Ok(view.state.queues().is_upgraded())).unwrap_or(false)
        || (all_can_apply(shared, UPGRADED_RULES).await && desk.propose(shared, Step::Upgrade).await.is_ok())
}

/// A node that does not answer may be an older one, and its absence is often why this leader was elected. So every node has to
/// answer, unless the Raft log already holds entries that only upgraded nodes can apply.
pub(super) async fn all_can_apply(shared: &Shared, wanted: u32) -> bool {
    let link = shared.replica.read(|view| view.state.register().last_link(view.records));
    if link.is_ok_and(|link| link.is_some_and(|link| link.rules >= wanted)) {
        return true;
    }
    let nodes = shared.directory.cloud_of(&shared.node).into_iter().flat_map(|cloud| &cloud.nodes);
    let mut asked = Vec::new();
    for other in nodes.filter(|other| other.node != shared.node) {
        asked.push(timeout(PROBE_TIMEOUT, shared.peers.call(&other.node, Method::Rules, Bytes::new())));
    }
    let answers = join_all(asked).await;
    answers.iter().all(|answer| matches!(answer, Ok(Ok(rules)) if rules[..] >= wanted.to_be_bytes()[..]))
}

pub(super) async fn run(shared: &Shared, desk: &Desk) {
    while !upgrade(shared, desk).await {
        sleep(PAUSE).await;
    }
    // These end only with the replica, which reports why.
    let _ =
        tokio::join!(compare_clocks(shared, desk), drop_removed_targets(shared, desk), super::trim::run(shared, desk));
}

/// Waits briefly while this node's clock shows downtime that is not confirmed yet, and that would pass a deadline in this queue (in
/// any queue if `None`). Returns false if that is still so.
pub(super) async fn await_clocks(shared: &Shared, desk: &Desk, queue: Option<&QueueName>) -> Result<bool, Broken> {
    if desk.since.elapsed() >= GRACE {
        return Ok(true);
    }
    let is_settled = super::serve::until(shared, |view| {
        !view.state.queues().awaits_clocks(view.state, queue, desk.session, (shared.env.wall.now(), view.now))
    });
    timeout(PROBE_TIMEOUT, is_settled).await.map_or(Ok(false), |settled| settled.map(|()| true))
}

/// Compares clocks at the start of a leadership, when another cloud connects, and regularly while any message has a deadline.
async fn compare_clocks(shared: &Shared, desk: &Desk) -> Result<(), Broken> {
    let (mut board, mut backoff) = (shared.board.watch(), BACKOFF);
    loop {
        let (connected, asked) = (shared.board.links().len(), shared.replica.read(|view| Ok(view.now))?);
        let others = ask_others(shared).await;
        let walls = others.iter().map(|(cloud, wall, _)| (cloud, *wall));
        let mut readings = Readings::default();
        for (cloud, wall) in walls.chain([(&shared.me, shared.env.wall.now())]) {
            readings[shared.directory.genesis.position(cloud).expect("a cloud of the genesis")] = Some(wall);
        }
        let is_logged = !others.is_empty() && desk.propose(shared, Step::Clocks { asked, readings }).await.is_ok();
        let pause = if is_logged { INTERVAL } else { backoff };
        backoff = if is_logged { BACKOFF } else { INTERVAL.min(2 * backoff) };
        let next = async {
            sleep(pause).await;
            super::serve::until(shared, |view| !is_logged || view.state.queues().due().is_some()).await
        };
        let another_cloud = async { while board.changed().await.is_ok() && shared.board.links().len() <= connected {} };
        tokio::select! {
            biased;
            due = next => due?,
            () = another_cloud => {}
        }
    }
}

/// A cloud that lags in the register may hold messages for a target that it has not heard of yet. So the backlog is dropped only
/// when no other cloud is ahead, and only as far as it was here before they were asked.
async fn drop_removed_targets(shared: &Shared, desk: &Desk) -> Result<(), Broken> {
    let (genesis, mut applied) = (&shared.directory.genesis, shared.replica.applied());
    loop {
        applied.mark_unchanged();
        let queues = shared.replica.read(|view| Ok(view.state.queues().with_removed_targets(genesis)))?;
        if queues.is_empty() {
            applied.changed().await.map_err(|_| Broken("the replica has stopped".into()))?;
        } else if let Some(highest) = ask_others(shared).await.into_iter().map(|(_, _, height)| height).max()
            && highest <= height(shared)?
        {
            for (name, last) in queues {
                let next =
                    |from| shared.replica.read(|view| Ok(view.state.queues().retarget(genesis, &name, from..=last)));
                let mut from = 0;
                while let Some((step, upto)) = next(from)?
                    && desk.propose(shared, step).await.is_ok()
                {
                    from = upto + 1;
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// The wall clock and register height of each connected cloud that is upgraded and not convicted.
async fn ask_others(shared: &Shared) -> Vec<(CloudId, WallMillis, u64)> {
    let links = shared.board.links().into_iter().filter(|link| expect_honest(shared, &link.cloud).is_ok());
    let answers = links.map(|link| async move {
        match link.ask_within(Question::Errand(Box::new(probe())), PROBE_TIMEOUT).await? {
            Answer::Errand(Ok(Served { found: Found::Probed { wall, height }, .. })) => {
                Some((link.cloud, wall, height))
            }
            _ => None,
        }
    });
    join_all(answers).await.into_iter().flatten().collect()
}

fn height(shared: &Shared) -> Result<u64, Broken> {
    shared.replica.read(|view| Ok(view.state.register().head().results.height))
}
