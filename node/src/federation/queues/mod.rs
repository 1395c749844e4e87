//! Queue traffic between clouds. A client request becomes an [`Errand`] (a forwarded request): it goes to the leader of its cloud, and
//! from there over the inter-cloud streams to the cloud that serves it (`serve.rs`). Leaders also batch Raft proposals (`desk.rs`),
//! replicate messages (`copies.rs`), and compare clocks (`upkeep.rs`).

mod copies;
mod desk;
mod serve;
mod trim;
mod upkeep;

pub(super) use copies::take;
pub(super) use desk::{Desk, lead};

use super::board::{Stats, lock};
use super::frames::{Answer, Question};
use super::{Federation, Shared};
use crate::peer::Method;
use crate::raft::ProposeError;
use crate::raft::leader::ForLeader;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::CloudId;
use tercet_core::queues::message::Key;
use tercet_core::queues::route::Route;
use tercet_core::queues::{self, Done, QueueName, QueueSpec, Receipt, Request, Shown, Stage};
use tercet_core::records::Broken;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::time::WallMillis;

/// The most errands under way on one stream between clouds.
pub(super) const MAX_ERRANDS: usize = 2_048;
/// So long one errand waits for messages. Whoever has more time sends another.
pub const MAX_POLL: Duration = Duration::from_secs(5);
/// What an errand may take beside what it waits for.
const LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Errand {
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

/// What the answer to a request waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Another cloud holds what was published.
    pub copied: bool,
    /// There is something to receive, within so long. It is not taken then: who asked may be gone, and asks again if not.
    pub poll: Duration,
    /// Earlier deliveries, which count towards the most that is to be received as long as they last.
    pub holding: Vec<Receipt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The last of them did it.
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
    /// The answer to another cloud's probe: the wall clock and the register height here.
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

/// The replica has stopped over it, and says why.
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

/// An errand on its way from a follower.
#[derive(Serialize, Deserialize)]
pub(super) struct Forwarded(Errand);

impl ForLeader for Forwarded {
    const METHOD: Method = Method::Queue;
    type Answer = Result<Served, Failed>;
    type Node = Shared;

    async fn answer(self, shared: &Shared) -> Result<Self::Answer, ProposeError> {
        Ok(run(shared, self.0).await)
    }
}

impl Federation {
    /// On any node.
    pub async fn run(&self, errand: Errand) -> Result<Served, Failed> {
        let limit = errand.task.limit();
        self.shared.replica.ask(Forwarded(errand), &self.shared, limit).await?
    }
}

/// An errand that another cloud passed on.
pub(super) async fn run_for(shared: &Shared, from: &CloudId, errand: Errand) -> Result<Served, Failed> {
    expect_honest(shared, from)?;
    if errand.route.path.is_empty() && errand == upkeep::probe() {
        return Ok(upkeep::answer_probe(shared)?);
    }
    run(shared, errand).await.map_err(|failed| match failed {
        // Who leads here means nothing to a client there.
        Failed::Raft(ProposeError::NotLeader { .. } | ProposeError::NoLeader | ProposeError::Stopped) => {
            refusal(Code::HomeUnreachable, format!("cloud {} has no leader at the moment; try again", shared.me))
        }
        other => other,
    })
}

async fn run(shared: &Shared, mut errand: Errand) -> Result<Served, Failed> {
    let (desk, stats) = (desk(shared)?, &shared.board.stats);
    errand.route.arrive(&shared.me).inspect_err(|_| Stats::add(&stats.errands_looped))?;
    let (goal, home) = shared.replica.read(|view| {
        let (queues, name) = (view.state.queues(), &errand.queue);
        Ok((
            queues.goal(view.state, name, errand.task.request()).cloned(),
            queues.declaration(name).ok().map(|it| it.home.clone()),
        ))
    })?;
    let goal = goal.map_err(|refused| match refused.code() {
        Code::UnknownQueue if errand.route.path.len() > 1 => {
            refusal(Code::HomeUnreachable, format!("cloud {} does not know the queue yet; try again", shared.me))
        }
        _ => refused.into(),
    })?;
    if goal == shared.me {
        let found = serve::serve(shared, &desk, &errand.queue, errand.task).await?;
        return Ok(Served { path: errand.route.path, found });
    }
    let mut links = shared.board.links();
    links.retain(|link| expect_honest(shared, &link.cloud).is_ok());
    let connected: Vec<CloudId> = links.iter().map(|link| link.cloud.clone()).collect();
    let next = errand.route.leave(&goal, &connected).inspect_err(|refused| {
        Stats::add(if refused.code() == Code::NoHopsLeft {
            &stats.errands_without_hops
        } else {
            &stats.errands_without_way
        });
    })?;
    let link = links.iter().find(|link| link.cloud == *next).expect("it was chosen among these");
    let (name, limit) = (errand.queue.clone(), errand.task.limit());
    // A home that hangs is not waited for once there is another one.
    let mut agreed = shared.replica.agreed();
    let moved = async {
        let now =
            || shared.replica.read(|view| Ok(view.state.queues().declared().get(&name).map(|it| it.home.clone())));
        while agreed.changed().await.is_ok() && now().is_ok_and(|now| now == home) {}
    };
    let answer = tokio::select! {
        biased;
        answer = link.ask_within(Question::Errand(Box::new(errand)), limit) => answer,
        () = moved => None,
    };
    match answer {
        Some(Answer::Errand(served)) => served,
        _ => Err(refusal(
            Code::OutcomeUnknown,
            format!("cloud {next} did not answer; it is safe to retry with the same ids"),
        )),
    }
}

/// A state that was put back from a backup would decide again, and maybe otherwise, whether a quorum came in time.
fn desk(shared: &Shared) -> Result<Arc<Desk>, Failed> {
    if shared.board.is_outdated(shared)? {
        return Err(Rejection::EpochNotOpen.into());
    }
    Ok(lock(&shared.desk).clone().ok_or(ProposeError::NoLeader)?)
}

/// A cloud that is proven to lie has no say in what was delivered.
fn expect_honest(shared: &Shared, cloud: &CloudId) -> Result<(), Failed> {
    match shared.replica.read(|view| Ok(view.state.is_flagged(cloud)))? {
        true => Err(refusal(
            Code::HomeUnreachable,
            format!("cloud {cloud} is convicted of Byzantine behaviour; use another cloud"),
        )),
        false => Ok(()),
    }
}
