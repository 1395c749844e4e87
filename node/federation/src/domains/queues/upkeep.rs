//! Background work of a leader that needs a second cloud's view: counting downtime towards delays and TTLs, and dropping the backlog
//! of removed targets.

use super::{Failed, QueueLeader, admission, expect_honest, honest_clouds};
use crate::peers::Shared;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::queues::{QueueName, Readings, Step};
use tercet_core::records::Fatal;
use tercet_core::time::WallMillis;
use tokio::time::{Instant, sleep, timeout};

/// Interval between clock comparisons while any message has a deadline, and the longest backoff.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first backoff after a failed comparison. It doubles.
const BACKOFF: Duration = Duration::from_millis(250);
/// Interval between attempts to upgrade the stored queues, and between checks for removed targets.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for a probe, and the longest time that one request waits for a clock comparison.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A new leader holds back messages that may have expired for this long at most. A cloud that is cut off then serves them.
const GRACE: Duration = Duration::from_secs(10);
/// How long one cloud's claim to be ahead in the register delays the dropping of a backlog.
const MAX_DOUBT: Duration = Duration::from_secs(30);

/// Asks another cloud for its wall clock and its register height.
#[derive(Serialize, Deserialize)]
pub struct ReadClock;

impl CloudRequest for ReadClock {
    const TOPIC: &'static str = "queues/clock";
    type Answer = Result<(WallMillis, u64), Failed>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// Any time and height may be true. Neither decides anything alone.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::answer(answer, |_| Ok(()))
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        Ok((shared.env.wall.now(), height(shared)?))
    }
}

/// Logs [`Step::Upgrade`] if it is missing. Returns whether it is logged.
pub(super) async fn upgrade(shared: &Shared, leader: &QueueLeader) -> bool {
    shared.replica.read(|view| Ok(view.state.queues().is_upgraded())).unwrap_or(false)
        || leader.propose(shared, Step::Upgrade).await.is_ok()
}

pub(super) async fn run(shared: &Shared, leader: &QueueLeader) {
    while !upgrade(shared, leader).await {
        sleep(PAUSE).await;
    }
    // These tasks end only when the replica stops, and the replica reports the reason.
    let _ = tokio::join!(
        compare_clocks(shared, leader),
        drop_removed_targets(shared, leader),
        super::trim::run(shared, leader)
    );
}

/// Waits briefly while this node's clock shows downtime that no other cloud has confirmed, and that would pass a
/// deadline in this queue (in any queue if `None`). Returns false if the downtime is still unconfirmed.
pub(super) async fn await_clocks(
    shared: &Shared,
    leader: &QueueLeader,
    queue: Option<&QueueName>,
) -> Result<bool, Fatal> {
    if leader.since.elapsed() >= GRACE {
        return Ok(true);
    }
    let is_settled = super::serve::until(shared, |view| {
        !view.state.queues().awaits_clocks(view.state, queue, leader.session, (shared.env.wall.now(), view.now))
    });
    timeout(PROBE_TIMEOUT, is_settled).await.map_or(Ok(false), |settled| settled.map(|()| true))
}

/// Compares clocks at the start of a leadership, when another cloud connects, and regularly while any message has a deadline.
async fn compare_clocks(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    let (mut connections, mut backoff) = (shared.watch_connections(), BACKOFF);
    loop {
        let (connected, asked) = (shared.connected_clouds().len(), shared.replica.read(|view| Ok(view.now))?);
        let others = ask_others(shared).await;
        let walls = others.iter().map(|(cloud, wall, _)| (cloud, *wall));
        let mut readings = Readings::default();
        for (cloud, wall) in walls.chain([(&shared.me, shared.env.wall.now())]) {
            readings[shared.position_of(cloud)] = Some(wall);
        }
        let is_logged = !others.is_empty() && leader.propose(shared, Step::Clocks { asked, readings }).await.is_ok();
        let pause = if is_logged { INTERVAL } else { backoff };
        backoff = if is_logged { BACKOFF } else { INTERVAL.min(2 * backoff) };
        let next = async {
            sleep(pause).await;
            super::serve::until(shared, |view| !is_logged || view.state.queues().due().is_some()).await
        };
        let another_cloud =
            async { while connections.changed().await.is_ok() && shared.connected_clouds().len() <= connected {} };
        tokio::select! {
            biased;
            due = next => due?,
            () = another_cloud => {}
        }
    }
}

/// Drops the backlog of targets that were removed from a queue. If this cloud lags in the register, it may hold
/// messages for a target that it does not know yet. So it drops a backlog only when its register is current, and only
/// the messages that it held before it asked.
async fn drop_removed_targets(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    let (genesis, mut applied) = (&shared.directory.genesis, shared.replica.applied());
    loop {
        applied.mark_unchanged();
        let queues = shared.replica.read(|view| Ok(view.state.queues().with_removed_targets(genesis)))?;
        if queues.is_empty() {
            applied.changed().await.map_err(|_| Fatal("the replica has stopped".into()))?;
        } else if is_current(|| heights(shared)).await? {
            for (name, last) in queues {
                let next =
                    |from| shared.replica.read(|view| Ok(view.state.queues().retarget(genesis, &name, from..=last)));
                let mut from = 0;
                while let Some((step, upto)) = next(from)?
                    && leader.propose(shared, step).await.is_ok()
                {
                    from = upto + 1;
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Whether no other cloud is ahead in the register, or one of two has not been for [`MAX_DOUBT`]. In that time a true
/// height would have reached that cloud or this one.
async fn is_current<F>(heights: impl Fn() -> F) -> Result<bool, Fatal>
where
    F: Future<Output = Result<(Vec<u64>, u64), Fatal>>,
{
    let begun = Instant::now();
    loop {
        let (others, own) = heights().await?;
        let ahead = others.iter().filter(|height| **height > own).count();
        if ahead == others.len() {
            return Ok(false);
        }
        if ahead == 0 || begun.elapsed() >= MAX_DOUBT {
            return Ok(true);
        }
        sleep(PAUSE).await;
    }
}

/// The register heights of the other clouds, and then this cloud's.
async fn heights(shared: &Shared) -> Result<(Vec<u64>, u64), Fatal> {
    Ok((ask_others(shared).await.into_iter().map(|(_, _, height)| height).collect(), height(shared)?))
}

/// The wall clock and register height of each connected cloud that is upgraded and not convicted.
pub(crate) async fn ask_others(shared: &Shared) -> Vec<(CloudId, WallMillis, u64)> {
    let answers = honest_clouds(shared).into_iter().map(|cloud| async move {
        let (wall, height) = shared.request(&cloud, ReadClock, PROBE_TIMEOUT).await?.ok()?;
        Some((cloud, wall, height))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

fn height(shared: &Shared) -> Result<u64, Fatal> {
    shared.replica.read(|view| Ok(view.state.register().head().results.height))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_false_height_only_delays_the_dropping_of_a_backlog() {
        for (others, expected) in [
            (vec![7, 7], (true, false)),
            (vec![7, u64::MAX], (true, true)),
            (vec![8, u64::MAX], (false, false)),
            (vec![], (false, false)),
        ] {
            let begun = Instant::now();
            let verdict = is_current(|| std::future::ready(Ok((others.clone(), 7)))).await.unwrap();
            assert_eq!((verdict, begun.elapsed() >= MAX_DOUBT), expected, "{others:?}");
        }
    }
}
