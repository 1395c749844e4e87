//! Merges another cloud's journal when this cloud becomes a queue's home, and both others' after a renewal. `queues/fence.rs` in the
//! state machine has the reasons. One merge serves all queues, because tokens are heights of the register.

use super::serve::until;
use super::{Failed, QueueLeader, admission, expect_honest, leading};
use crate::peers::Shared;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use futures::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::queues::Step;
use tercet_core::queues::copies::Mark;
use tercet_core::records::Fatal;
use tercetd_raft::{ProposeError, View};
use tokio::time::{sleep, timeout};

/// How long a request waits for the register, and how long its answer is used before the cloud is asked again.
const MAX_WAIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// How long each step of a recovery waits for the second of the other clouds. One that stays silent beside a renewed cloud is a
/// second fault, and must not stop the queues for good.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Asks a cloud for the end of its journal, once its register has reached `token`. A recovery asks with 0.
#[derive(Serialize, Deserialize)]
pub(crate) struct Promise {
    token: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Promised {
    height: u64,
    session: u64,
    end: Mark,
}

impl CloudRequest for Promise {
    const TOPIC: &'static str = "queues/promise";
    type Answer = Result<Promised, Failed>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// Any position may be true. Nothing waits for one cloud's alone.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::answer(answer, |_| Ok(()))
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        let can_promise = |view: View<'_>| self.token == 0 || (height(view) >= self.token && !must_recover(view));
        timeout(MAX_WAIT, until(shared, can_promise)).await.map_err(|_| ProposeError::Overloaded)??;
        let leader = leading(shared)?;
        let leader = shared.is_vouched_for().then_some(leader).ok_or(ProposeError::NoLeader)?;
        let (height, end) = shared.replica.read(|view| Ok((height(view), view.state.queues().journal_end())))?;
        leader.urge(end.page);
        Ok(Promised { height, session: leader.session, end })
    }
}

fn height(view: View<'_>) -> u64 {
    view.state.register().head().results.height
}

fn must_recover(view: View<'_>) -> bool {
    view.state.queues().must_recover(view.state)
}

/// Whether this cloud may store a home's changes, which confirms them.
pub(super) fn may_confirm(shared: &Shared, leader: &QueueLeader) -> Result<bool, Fatal> {
    shared.replica.read(|view| Ok(leader.knows_tokens.load(Relaxed) || !must_recover(view)))
}

pub(super) async fn run(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    until(shared, |view| view.state.may_vote()).await?;
    let has_journal = |view: View<'_>, cloud, it: &Promised| view.state.queues().has_read(cloud, it.end, it.session);
    if shared.replica.read(|view| Ok(must_recover(view)))? {
        catch_up(shared, 0, MAX_SILENCE, |view, _, it| height(view) >= it.height).await?;
        leader.knows_tokens.store(true, Relaxed);
        catch_up(shared, 0, MAX_SILENCE, has_journal).await?;
    }
    let (mut agreed, mut merged) = (shared.replica.agreed(), 0);
    loop {
        while !shared.replica.read(|view| Ok(view.state.queues().has_merged(merged)))? {
            if leader.propose(shared, Step::Merged { token: merged }).await.is_err() {
                sleep(PAUSE).await;
            }
        }
        agreed.mark_unchanged();
        let highest = shared.replica.read(|view| {
            let queues = view.state.queues();
            Ok(queues.unmerged(&shared.me).map(|name| queues.token(name)).max())
        })?;
        match highest {
            Some(token) => {
                catch_up(shared, token, Duration::ZERO, has_journal).await?;
                merged = token;
            }
            None => agreed.changed().await.map_err(|_| Fatal("the replica has stopped".into()))?,
        }
    }
}

/// Waits until this cloud has reached what one other cloud promises, and then at most `grace` for the other.
async fn catch_up(
    shared: &Shared,
    token: u64,
    grace: Duration,
    has_reached: fn(View<'_>, usize, &Promised) -> bool,
) -> Result<(), Fatal> {
    let with = |cloud: CloudId| async move {
        let position = shared.position_of(&cloud);
        // A busy journal keeps growing, so the first answer of a leadership stays the goal.
        let mut goal = None::<Promised>;
        loop {
            if let Some(Ok(latest)) = shared.request(&cloud, Promise { token }, 2 * MAX_WAIT).await {
                goal.take_if(|it| it.session != latest.session);
                let goal = &*goal.get_or_insert(latest);
                let reached = until(shared, |view| !view.state.is_flagged(&cloud) && has_reached(view, position, goal));
                if let Ok(reached) = timeout(MAX_WAIT, reached).await {
                    return reached;
                }
            }
            sleep(PAUSE).await;
        }
    };
    let mut clouds = FuturesUnordered::from_iter(shared.other_clouds().into_iter().map(with));
    clouds.next().await.transpose()?;
    if !grace.is_zero() && shared.unconvicted_clouds().len() > 1 {
        let _ = timeout(grace, clouds.next()).await;
    }
    Ok(())
}
