//! Queue traffic between clouds. A client request becomes a [`ForwardedRequest`]: it goes to the leader of its cloud, and from there to
//! the cloud that serves it (`forward.rs`, `serve.rs`). Leaders also batch Raft proposals (`leader.rs`), replicate messages (`copies.rs`), and compare
//! clocks (`upkeep.rs`).

mod admission;
mod change;
mod copies;
mod dead_letters;
mod failover;
mod forward;
pub(crate) mod homes;
mod intake;
mod leader;
mod purge;
pub mod quorum;
mod serve;
mod takeover;
mod trim;
mod upkeep;

pub use copies::Copies;
pub(crate) use copies::{NextCopies, Updates};
use forward::{Forwarded, Goal};
use leader::QueueLeader;
pub(crate) use leader::{WhileLeading, lead};
pub(crate) use purge::PurgeRedriven;
pub(crate) use takeover::Promise;
pub use upkeep::ReadClock;
pub(crate) use upkeep::ask_others;

use crate::peers::queues::{Failed, ForwardedRequest, Found, MAX_POLL, Published, Served, Task, Waiting};
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use crate::peers::{Federation, Shared, Stats};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::queues::{QueueSpec, Request};
use tercet_core::rejection::{Code, Rejection};
use tercetd_host::peer::Method;
use tercetd_raft::ProposeError;
use tercetd_raft::leader::ForLeader;
use tokio::time::Instant;

/// The timeout of a request, on top of the time that it may wait.
const LIMIT: Duration = Duration::from_secs(5);
/// The same for a consumer's request. It waits for up to three syncs at the home, and a receive that is given up still leases its
/// messages. So this is nearly as long as a client waits for one attempt.
const CONSUMER_LIMIT: Duration = Duration::from_secs(8);

fn refusal(code: Code, detail: impl Into<String>) -> Failed {
    Rejection::Refused { code, detail: detail.into() }.into()
}

impl Task {
    fn request(&self) -> Option<&Request> {
        if let Self::Change(request, ..) = self { Some(request) } else { None }
    }

    fn limit(&self) -> Duration {
        match self {
            _ if self.request().and_then(Request::messages).is_some() => {
                LIMIT + Duration::from_millis(QueueSpec::MAX_TIMEOUT_MS)
            }
            Self::Change(_, waiting, _) => CONSUMER_LIMIT + waiting.poll.min(MAX_POLL),
            _ => LIMIT,
        }
    }
}

/// A queue request that a follower forwards to its leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct ToLeader(ForwardedRequest);

impl ForLeader for ToLeader {
    const METHOD: Method = Method::Queue;
    type Answer = Result<Served, Failed>;
    type Node = Shared;

    async fn answer(self, shared: &Shared) -> Result<Self::Answer, ProposeError> {
        Ok(run(shared, self.0, false).await)
    }
}

impl Federation {
    /// Serves a queue request. Any node may call it.
    pub async fn run(&self, request: ForwardedRequest) -> Result<Served, Failed> {
        let limit = request.task.limit();
        self.shared.replica.ask(ToLeader(request), &self.shared, limit).await?
    }
}

impl Stats {
    /// Queue requests that were not forwarded, by the code of their refusal.
    pub fn forwards_refused(&self) -> [(Code, u64); 3] {
        [
            (Code::LoopDetected, &self.errands_looped),
            (Code::NoHopsLeft, &self.errands_without_hops),
            (Code::HomeUnreachable, &self.errands_without_way),
        ]
        .map(|(code, counter)| (code, counter.load(Ordering::Relaxed)))
    }
}

impl CloudRequest for ForwardedRequest {
    const TOPIC: &'static str = "queues/request";
    type Answer = Result<Served, Failed>;

    fn admit(&mut self) -> Result<(), Refused> {
        admission::request(self)
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::answer(answer, admission::served)
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        run(shared, self, true).await.map_err(|failed| match failed {
            // The client of another cloud cannot use this cloud's leader, so report the cloud as unreachable.
            Failed::Raft(
                ProposeError::NotLeader { .. }
                | ProposeError::NoLeader
                | ProposeError::NotStarted
                | ProposeError::Stopped,
            ) => refusal(Code::HomeUnreachable, format!("cloud {} has no leader at the moment; try again", shared.me)),
            other => other,
        })
    }
}

async fn run(shared: &Shared, mut request: ForwardedRequest, is_from_other_cloud: bool) -> Result<Served, Failed> {
    let (leader, stats) = (leading(shared)?, shared.stats());
    request.route.arrive(&shared.me).inspect_err(|_| Stats::add(&stats.errands_looped))?;

    let mut held_since = None;
    let mut served = loop {
        let goal = goal_of(shared, &request)?;
        if goal.cloud == shared.me {
            if is_from_other_cloud && request.task.request().and_then(Request::messages).is_some() {
                intake::expect_free_disk(shared)?;
            }

            let found = serve::serve(shared, &leader, &request.queue, request.task).await?;
            break Served { path: request.route.path, found };
        }

        match forward::forward(shared, &leader, request, &goal, held_since).await? {
            Forwarded::Served(served) => break served,
            Forwarded::Again(held) => request = held,
        }
        held_since.get_or_insert_with(Instant::now);
    };

    if held_since.is_some() {
        quorum::doubt_timeouts(&mut served.found);
    }
    Ok(served)
}

fn goal_of(shared: &Shared, request: &ForwardedRequest) -> Result<Goal, Failed> {
    let (goal, home) = shared.replica.read(|view| {
        let (queues, name) = (view.state.queues(), &request.queue);
        Ok((
            queues.goal(view.state, name, request.task.request()).cloned(),
            queues.declaration(name).ok().map(|it| it.home.clone()),
        ))
    })?;
    let goal = goal.map_err(|refused| match refused.code() {
        Code::UnknownQueue if request.route.path.len() > 1 => {
            refusal(Code::HomeUnreachable, format!("cloud {} does not know the queue yet; try again", shared.me))
        }
        _ => refused.into(),
    })?;
    // Any cloud can purge a queue with targets, but only the home is sure to have the latest messages.
    let purges_at_home = request.task.request() == Some(&Request::Purge { dead: false });
    let goal = home.clone().filter(|_| purges_at_home).unwrap_or(goal);
    Ok(Goal { cloud: goal, home })
}

/// Returns the leader's queue state, unless this cloud's state is outdated. A state restored from a backup would decide
/// again, and maybe differently, whether a quorum came in time.
fn leading(shared: &Shared) -> Result<Arc<QueueLeader>, Failed> {
    if shared.is_outdated()? {
        return Err(Rejection::EpochNotOpen.into());
    }
    Ok(shared.domains().queues.get().ok_or(ProposeError::NoLeader)?)
}

/// The connected clouds that are not convicted.
fn honest_clouds(shared: &Shared) -> Vec<CloudId> {
    shared.connected_clouds().into_iter().filter(|cloud| expect_honest(shared, cloud).is_ok()).collect()
}

/// Refuses a convicted cloud, which must not influence which messages count as delivered.
fn expect_honest(shared: &Shared, cloud: &CloudId) -> Result<(), Failed> {
    match shared.replica.read(|view| Ok(view.state.is_flagged(cloud)))? {
        true => Err(refusal(
            Code::HomeUnreachable,
            format!("cloud {cloud} is convicted of Byzantine behaviour; use another cloud"),
        )),
        false => Ok(()),
    }
}
