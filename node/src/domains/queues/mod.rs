//! Queue traffic between clouds. A client request becomes a [`ForwardedRequest`]: it goes to the leader of its cloud, and from there to
//! the cloud that serves it (`serve.rs`). Leaders also batch Raft proposals (`leader.rs`), replicate messages (`copies.rs`), and compare
//! clocks (`upkeep.rs`).

mod copies;
pub(crate) mod homes;
mod leader;
pub(crate) mod older;
pub(crate) mod quorum;
mod serve;
mod trim;
mod upkeep;

pub(crate) use copies::Copies;
use leader::QueueLeader;
pub(crate) use leader::{WhileLeading, lead};
pub(crate) use upkeep::{ReadClock, ask_others};

use crate::federation::frames::{Answer, Question};
use crate::federation::requests::CloudRequest;
use crate::federation::{Federation, Shared, Stats};
use crate::peer::Method;
use crate::raft::ProposeError;
use crate::raft::leader::ForLeader;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::CloudId;
use tercet_core::queues::message::Key;
use tercet_core::queues::route::Route;
use tercet_core::queues::{self, Done, QueueName, QueueSpec, Receipt, Request, Shown, Stage};
use tercet_core::records::Broken;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::time::WallMillis;

/// The longest time that one request waits for messages. A client that has more time sends another.
pub const MAX_POLL: Duration = Duration::from_secs(5);
/// The timeout of a request, on top of the time that it may wait.
const LIMIT: Duration = Duration::from_secs(5);

/// The earlier name of [`ForwardedRequest`].
#[deprecated(note = "use `ForwardedRequest`")]
pub type Errand = ForwardedRequest;

/// A client's request to a queue, with its route through the clouds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    pub queue: QueueName,
    pub route: Route,
    pub task: Task,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    Do(Request, Waiting),
    Show(Key),
    Peek { stage: Option<Stage>, after: u64, limit: usize },
    Stats,
}

/// The conditions that a request waits for before it is answered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Whether to wait until another cloud holds a copy of the published messages.
    pub copied: bool,
    /// The long-poll time of a receive. A message that arrives meanwhile is not delivered, because the caller may have
    /// disconnected; the caller asks again instead.
    pub poll: Duration,
    /// The receipts of earlier deliveries. While their leases last, they count towards the maximum number to receive.
    pub holding: Vec<Receipt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The clouds that the request passed through. The last one served it.
    pub path: Vec<CloudId>,
    pub found: Found,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    Published {
        results: Vec<Result<Published, Rejection>>,
        held_by: CloudSet,
    },
    Received {
        messages: Vec<(Receipt, Shown)>,
        holding: Vec<Receipt>,
    },
    Done(Done),
    Messages(Vec<Shown>),
    Stats(Box<queues::Stats>),
    /// The wall clock and the register height here, for a node of version 0.2.0.
    Probed {
        wall: WallMillis,
        height: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Published {
    Accepted { new: bool },
    TimedOut { voted: CloudSet, missing: CloudSet },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failed {
    #[error(transparent)]
    Refused(#[from] Rejection),
    #[error(transparent)]
    Raft(#[from] ProposeError),
}

/// A fatal error has stopped the replica, which reports the reason. The request's outcome is unknown.
impl From<Broken> for Failed {
    fn from(_: Broken) -> Self {
        ProposeError::OutcomeUnknown.into()
    }
}

fn refusal(code: Code, detail: impl Into<String>) -> Failed {
    Rejection::Refused { code, detail: detail.into() }.into()
}

impl Task {
    fn request(&self) -> Option<&Request> {
        if let Self::Do(request, _) = self { Some(request) } else { None }
    }

    fn limit(&self) -> Duration {
        match self {
            Self::Do(Request::Publish { .. }, _) => LIMIT + Duration::from_millis(QueueSpec::MAX_TIMEOUT_MS),
            Self::Do(_, waiting) => LIMIT + waiting.poll.min(MAX_POLL),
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
        Ok(run(shared, self.0).await)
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

    /// The earlier name of [`Stats::forwards_refused`].
    pub fn errands_refused(&self) -> [(Code, u64); 3] {
        self.forwards_refused()
    }
}

impl CloudRequest for ForwardedRequest {
    const TOPIC: &'static str = "queues/request";
    type Answer = Result<Served, Failed>;

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        run(shared, self).await.map_err(|failed| match failed {
            // The client of another cloud cannot use this cloud's leader, so report the cloud as unreachable.
            Failed::Raft(ProposeError::NotLeader { .. } | ProposeError::NoLeader | ProposeError::Stopped) => {
                refusal(Code::HomeUnreachable, format!("cloud {} has no leader at the moment; try again", shared.me))
            }
            other => other,
        })
    }

    fn for_older(self) -> Option<Question> {
        Some(Question::Errand(Box::new(self)))
    }

    fn older_answer(answer: Answer) -> Option<Self::Answer> {
        if let Answer::Errand(served) = answer { Some(served) } else { None }
    }
}

async fn run(shared: &Shared, mut request: ForwardedRequest) -> Result<Served, Failed> {
    let (leader, stats) = (leading(shared)?, shared.stats());
    request.route.arrive(&shared.me).inspect_err(|_| Stats::add(&stats.errands_looped))?;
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
    if goal == shared.me {
        let found = serve::serve(shared, &leader, &request.queue, request.task).await?;
        return Ok(Served { path: request.route.path, found });
    }
    let connected = honest_clouds(shared);
    let next = request.route.leave(&goal, &connected).inspect_err(|refused| {
        Stats::add(if refused.code() == Code::NoHopsLeft {
            &stats.errands_without_hops
        } else {
            &stats.errands_without_way
        });
    })?;
    let (name, limit) = (request.queue.clone(), request.task.limit());
    let published = quorum::published(shared, &request)?;
    // Stop waiting for a home cloud that hangs once the queue has failed over to another.
    let mut agreed = shared.replica.agreed();
    let moved = async {
        let now =
            || shared.replica.read(|view| Ok(view.state.queues().declared().get(&name).map(|it| it.home.clone())));
        while agreed.changed().await.is_ok() && now().is_ok_and(|now| now == home) {}
    };
    let answer = tokio::select! {
        biased;
        answer = shared.request(next, request, limit) => answer,
        () = moved => None,
    };
    let mut served = answer.unwrap_or_else(|| {
        Err(refusal(
            Code::OutcomeUnknown,
            format!("cloud {next} did not answer; it is safe to retry with the same ids"),
        ))
    })?;
    match &mut served.found {
        Found::Published { results, .. } => quorum::check_accepted(shared, &name, published, results).await?,
        Found::Received { messages, .. } => quorum::keep_confirmed(shared, &name, messages).await?,
        _ => {}
    }
    Ok(served)
}

/// Returns the leader's queue state, unless this cloud's state is outdated. A state restored from a backup would decide
/// again, and maybe differently, whether a quorum came in time.
fn leading(shared: &Shared) -> Result<Arc<QueueLeader>, Failed> {
    if shared.is_outdated()? {
        return Err(Rejection::EpochNotOpen.into());
    }
    Ok(shared.domains.queues.get().ok_or(ProposeError::NoLeader)?)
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
