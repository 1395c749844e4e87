//! Controllers run on each cloud's leader, compare the register with what that cloud observes, and propose changes to objects. A change
//! needs two clouds that propose exactly the same (`motions.rs`) and is validated when it is executed, so controllers need no leader
//! election across clouds and no fencing. They sleep while nothing that they reconcile is declared.
//!
//! This module has the reconcile loop. Each controller is in its domain's folder, under `domains/`, and `domains/mod.rs` lists them.

mod motions;
pub mod object_cache;
pub mod reports;
mod results;
mod unapplied;

pub(crate) use motions::Desired;
pub use results::{Answered, Current, Raised};

use crate::peers::Federation;
use crate::supervisor::supervise;
use futures::future::BoxFuture;
use motions::Motions;
use object_cache::ObjectCache;
use reports::Reports;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercet_core::time::WallMillis;
use tercetd_host::env::Env;
use tercetd_raft::Replica;

/// The reconcile interval.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// How long proposals may fail before that raises an alert.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);

/// The dependencies that all controllers share.
pub struct Controllers {
    pub replica: Replica,
    pub federation: Arc<Federation>,
    pub env: Env,
    /// The directory of IP address databases.
    pub databases: Option<PathBuf>,
}

/// Compares objects with what this cloud observes. A new leader starts each controller afresh.
pub trait Controller: Send {
    /// The kinds that it needs in [`Round::objects`].
    fn kinds(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Adds the complete desired state to the round, not only its changes. It must not wait for the network.
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a>;

    /// Called while this cloud is cut off from both others, when its probes say nothing about them.
    fn forget_observations(&mut self) {}
}

pub(crate) type Reconciling<'a> = BoxFuture<'a, Result<(), Fatal>>;

/// The changes outside the register that wake idle controllers.
pub trait Wakeup: Send {
    /// Resolves when another round is needed. It is called before each round, and awaited only after an idle one.
    fn next(&mut self) -> BoxFuture<'_, ()>;
}

/// Creates the controllers, in the order in which they run, and their [`Wakeup`]. It is called each time this node becomes leader.
pub(crate) type Factory = Box<dyn Fn(&Controllers) -> (Vec<Box<dyn Controller>>, Box<dyn Wakeup>) + Send + Sync>;

/// The inputs and results of running every controller once.
pub struct Round<'a> {
    pub replica: &'a Replica,
    pub federation: &'a Federation,
    pub env: &'a Env,
    pub objects: &'a ObjectCache,
    pub reports: &'a Reports,
    /// The objects that have changed since the previous round. In the first round, these are all objects.
    pub changed: &'a [ObjectId],
    /// Whether no object, device report or rollout result has changed since the previous round, so that earlier results
    /// still hold.
    pub is_unchanged: bool,
    pub now: WallMillis,
    /// The desired state of objects. Each entry takes effect once two clouds propose it.
    pub desired: Vec<Desired>,
    /// Every current problem. An alert that is not among these is resolved.
    pub alerts: Vec<Raised>,
    /// Commands for this cloud's own Raft log.
    pub commands: Vec<Command>,
    /// The current rollout of each service that has one. The map is kept from round to round.
    pub rollouts: &'a mut BTreeMap<String, Current>,
    /// The answer of each endpoint that responded to this cloud's latest probe.
    pub answers: BTreeMap<String, Answered>,
    /// The clouds that this cloud wants recorded as down.
    pub seen_down: Vec<CloudId>,
    /// Whether a controller needs the next round even if no object changes.
    pub is_active: bool,
}

impl Controllers {
    pub fn run(self, factory: Factory) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                supervise(&self.replica, "controllers", || self.run_while_leading(&factory)),
                supervise(&self.replica, "unapplied", || unapplied::run(&self.replica))
            );
        })
    }

    async fn run_while_leading(&self, factory: &Factory) {
        let mut leadership = self.replica.leadership();
        while leadership.wait_for(|now| now.is_leader).await.is_ok() {
            tokio::select! {
                biased;
                _ = leadership.wait_for(|now| !now.is_leader) => {}
                // `lead` returns only if the replica has stopped, and the replica reports the reason.
                _ = self.lead(factory) => return,
            }
        }
    }

    async fn lead(&self, factory: &Factory) -> Result<(), Fatal> {
        self.replica.until_started().await;

        let ((mut controllers, mut wakeup), mut motions) = (factory(self), Motions::default());
        let mut objects = ObjectCache::new(controllers.iter().flat_map(|controller| controller.kinds()));
        let mut agreed = self.replica.agreed();
        let local_alerts = self.replica.local_alerts().while_leading().after(BLOCKED_AFTER);
        let (mut rollouts, mut earlier_reports) = (BTreeMap::new(), None);
        loop {
            self.replica.until_replayed().await;
            agreed.mark_unchanged();
            let other_change = wakeup.next();
            let changed = objects.follow(&self.replica).await?;
            let reports = Reports::of(&self.replica, &objects.fleet)?;
            let is_unchanged = changed.is_empty() && earlier_reports.take().is_some_and(|it| reports.say_the_same(&it));
            let mut round = Round {
                replica: &self.replica,
                federation: &self.federation,
                env: &self.env,
                objects: &objects,
                reports: &reports,
                changed: &changed,
                is_unchanged,
                now: self.env.wall.now(),
                desired: Vec::new(),
                alerts: Vec::new(),
                commands: Vec::new(),
                rollouts: &mut rollouts,
                answers: BTreeMap::new(),
                seen_down: Vec::new(),
                is_active: false,
            };
            for controller in &mut controllers {
                controller.reconcile(&mut round).await?;
            }
            let is_idle = round.desired.is_empty() && !round.is_active;
            if !self.federation.peers().iter().any(|peer| peer.connected) {
                (motions, round.desired) = Default::default();
                controllers.iter_mut().for_each(|controller| controller.forget_observations());
            }
            let commands = std::mem::take(&mut round.commands);
            let moved = motions.due(round)?;
            earlier_reports = Some(reports);
            let mut blocked = None;
            for command in moved.into_iter().chain(commands) {
                // After a failure, this leader or the next proposes the remaining desired state again.
                blocked = self.replica.propose(None, &command).await.err();
                if blocked.is_some() {
                    motions.write_again();
                    break;
                }
            }
            let blocked =
                blocked.map(|why| format!("this cloud cannot propose failovers, placements or alerts: {why}"));
            local_alerts.set("controllers", "blocked", Severity::High, blocked);
            if is_idle {
                let woken = tokio::select! {
                    biased;
                    changed = agreed.changed() => changed,
                    () = other_change => Ok(()),
                };
                if woken.is_err() {
                    return Ok(());
                }
            }
            tokio::time::sleep(TICK).await;
        }
    }
}
