//! The life cycle of one role in an agent: standby, leader, handover. Everything that depends on the role is stopped before the lease
//! expires.

mod container;

use super::config::{RoleConfig, Standby};
use super::deployed::Deployed;
use super::engine::{Belongs, Engine};
use super::hooks::{self, Hooks};
use super::tenure::{Promoted, Tenure};
use super::watchdog::Watchdog;
use super::wish::{NOT_AGAIN, Wish};
use super::{Deployment, EngineError, Shared, grant, progress};
use crate::connection::client::Patience;
use crate::connection::one_cloud::OneCloud;
use crate::domains::leases::{Candidate, Held, LeaderView};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::agents::Owned;
use tercet_core::ids::HolderId;
use tercet_core::leases::Grant;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The interval at which the agent checks its readiness, its container and the role's preferred holder.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a cloud may take to return the role's state, such as its preferred holder.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// After a standby becomes the role's preferred holder, it reports to the clouds at every readiness check for this
/// long, so that the handover is quick.
const EAGER_REPORTING: Duration = Duration::from_secs(5);
/// The pause before campaigning again after a failed tenure, so that another agent gets the role. The pause doubles
/// with each further failure in a row, up to three times.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 3;
/// A leader gives up the role if its container keeps exiting for this long. A container that stays up for this long
/// resets that timer.
const CRASH_LOOP_LIMIT: Duration = Duration::from_secs(10);
/// How long a container may take to stop when the lease is not about to expire.
const STOP: Duration = Duration::from_secs(10);
/// How long stopping containers and `on_demote` may take together when the lease is not about to expire.
const DEMOTION: Duration = STOP.saturating_add(hooks::TIMEOUT);

struct Role {
    shared: Arc<Shared>,
    config: RoleConfig,
    /// The steps that end a tenure: the grant files to remove, the containers to stop and the `on_demote` hook to run.
    tenure: Tenure,
    hooks: Hooks,
    /// The deployed image of the role's container, if the role has a container.
    deployed: Option<Arc<Deployed>>,
    wish: Wish,
}

/// Why a tenure ended.
enum Ended {
    Failed(String),
    Lost,
    Stopped,
    Wanted(HolderId),
}

pub async fn run(
    shared: Arc<Shared>,
    config: RoleConfig,
    mut deployments: mpsc::Receiver<Deployment>,
    mut stop: watch::Receiver<bool>,
) {
    let is_cold = config.container.as_ref().is_some_and(|container| container.standby == Standby::Cold);
    let tenure = Tenure {
        of: Belongs {
            tenant: shared.tenant.clone(),
            role: config.name.clone(),
            is_service: false,
            agent: shared.id.clone(),
        },
        folder: shared.state_dir.join(config.name.as_str()),
        engine: shared.engine_socket.clone().filter(|_| is_cold),
        on_demote: config.on_demote.clone(),
    };
    let deployed =
        config.container.as_ref().map(|it| Deployed::new(shared.clone(), config.name.clone(), it.image.clone()));
    let deployed = deployed.map(Arc::new);
    let _following: JoinSet<()> = deployed.iter().cloned().map(Deployed::follow).collect();
    let (hooks, wish) = Default::default();
    let role = Role { shared, config, tenure, hooks, deployed, wish };
    let mut failures = 0;
    loop {
        let held = tokio::select! {
            held = role.stand_by(&mut stop) => held,
            () = refuse(&mut deployments) => return,
        };
        let Some(held) = held else { break };
        // Start the watchdog process before any container or hook, so that they are stopped even if this agent is
        // killed. If the cleanup of this tenure fails, the watchdog keeps running to retry it.
        let mut watchdog = role.watchdog(&held).await;
        let lead = async {
            match role.promote(&held).await {
                Ok(()) => {
                    // Before any handover, require a new report from the role's preferred holder: that agent may have
                    // been handed the role earlier, and died without taking it.
                    role.wish.ask_again();
                    role.lead(&held, &mut deployments).await
                }
                Err(why) => Ended::Failed(why),
            }
        };
        // A holder may act only until its lease expires (PROTOCOL.md, "Roles", Time). The deadline is watched
        // concurrently with the work, so that a hung container engine or cloud cannot leave two leaders running. The
        // agent stops with a quarter of the lease left; the watchdog process takes over with an eighth left.
        let reserve = held.duration() / 8;
        let ended = tokio::select! {
            biased;
            () = held.ends_within(held.duration() / 4) => Ended::Lost,
            () = role.keep_grant_current(&held) => Ended::Failed("this process was paused, so its watchdog stopped the role's container and hooks".into()),
            () = stopped(&mut stop) => Ended::Stopped,
            never = role.feed_watchdog(&held, &mut watchdog, reserve) => match never {},
            ended = lead => ended,
        };
        match &ended {
            Ended::Failed(why) => role.say(&format!("gives the role up: {why}")),
            Ended::Lost => role.say("the role is lost: it could not be renewed in time"),
            Ended::Stopped => {}
            Ended::Wanted(to) => {
                role.say(&format!("handing over to {to}"));
                role.wish.handed_to(to);
            }
        }
        match &ended {
            Ended::Wanted(to) if role.config.container.is_some() => role.hand_over(held, to, watchdog).await,
            Ended::Wanted(to) => role.give_up(held, Some(to), watchdog, reserve).await,
            // The lease is about to expire, so this process uses all remaining time to stop the role's containers and
            // hooks, and reserves none for the watchdog process.
            Ended::Lost => role.give_up(held, None, watchdog, Duration::ZERO).await,
            Ended::Stopped | Ended::Failed(_) => role.give_up(held, None, watchdog, reserve).await,
        }
        match ended {
            Ended::Stopped => break,
            Ended::Lost | Ended::Wanted(_) => failures = 0,
            Ended::Failed(why) => {
                // Report not ready during the pause after a failed tenure. Otherwise a preferred agent would be handed
                // the role again at once.
                role.shared.set_unready(&role.config.name, Some(format!("gave the role up: {why}")));
                tokio::select! {
                    () = sleep(FAILURE_PAUSE * 2u32.pow(failures)) => failures = (failures + 1).min(MAX_DOUBLINGS),
                    () = refuse(&mut deployments) => return,
                    () = stopped(&mut stop) => break,
                }
            }
        }
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // If the sender of the `stop` channel is dropped, that also counts as a request to stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Tells the watchdog process to stop the role's containers after `left`, unless it gets a new deadline. Returns false
/// if there is no watchdog, or it has exited.
async fn allow(watchdog: &mut Option<Watchdog>, left: Duration) -> bool {
    match watchdog {
        Some(watchdog) => watchdog.allow(left).await,
        None => false,
    }
}

/// Rejects every `POST /deploy` request with `not-leader`. This function runs while the agent does not hold the role.
async fn refuse(deployments: &mut mpsc::Receiver<Deployment>) {
    while let Some(deployment) = deployments.recv().await {
        let _ = deployment.done.send(Err("not-leader".into()));
    }
}

impl Role {
    fn say(&self, text: &str) {
        crate::tell!("{}: {text}", self.config.name);
    }

    /// Campaigns for the role whenever this agent is ready, until it is elected. Returns `None` if the agent stops
    /// first.
    async fn stand_by(&self, stop: &mut watch::Receiver<bool>) -> Option<Held> {
        loop {
            let candidate = tokio::select! {
                candidate = self.candidate() => candidate,
                () = stopped(stop) => return None,
            };
            tokio::select! {
                held = candidate.acquire(None) => match held {
                    Ok(held) => return Some(held),
                    Err(error) => self.say(&error.to_string()),
                },
                () = self.keep_ready() => {}
                () = stopped(stop) => {}
            }
            // Withdraw this agent's claim on the role. Otherwise clouds that voted for the claim would refuse other
            // candidates for a whole lease.
            candidate.withdraw().await;
        }
    }

    /// Waits until this agent is ready to lead, and creates the `Candidate` that campaigns for the role.
    async fn candidate(&self) -> Candidate {
        let shared = &self.shared;
        loop {
            if !self.prepare().await {
                sleep(CHECK_INTERVAL).await;
                continue;
            }
            let (client, trust, tenant) = (shared.client.clone(), shared.trust.clone(), shared.tenant.clone());
            match Candidate::new(client, trust, tenant, self.config.name.clone(), shared.id.clone()).await {
                Ok(candidate) => return candidate,
                Err(error) => self.say(&error.to_string()),
            }
            sleep(FAILURE_PAUSE).await;
        }
    }

    /// Repeats the readiness check, and returns when this agent is no longer ready to lead.
    async fn keep_ready(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.prepare().await {
                return;
            }
            self.report_if_preferred().await;
        }
    }

    /// Runs one readiness check while the agent does not hold the role. Ensures that a warm standby's container runs
    /// and a cold standby's does not, and updates the reported readiness and replication position. Returns whether the
    /// agent is ready to lead.
    async fn prepare(&self) -> bool {
        let able = self.could_lead().await;
        let epoch = self.config.epoch_file.as_deref().map_or(Ok(0), progress::read);
        self.shared.update_standing(&self.config.name, |standing| standing.epoch = *epoch.as_ref().unwrap_or(&0));
        let unready = able.and(epoch.map(drop)).err();
        let message = unready.as_ref().map_or_else(|| "is ready now".into(), |why| format!("is not ready: {why}"));
        let ready = unready.is_none();
        if self.shared.set_unready(&self.config.name, unready) {
            self.say(&message);
        }
        ready
    }

    async fn could_lead(&self) -> Result<(), String> {
        self.end_earlier().await?;
        if let (Some(engine), Some(container)) = (&self.shared.engine, &self.container()) {
            let kept = match container.standby {
                Standby::Warm => engine.ensure(&self.tenure.of, container, &self.tenure.folder).await.map(drop),
                Standby::Cold => match self.stop_leftover_containers(engine).await {
                    Ok(()) => engine.could_run(&self.tenure.of, container).await,
                    Err(error) => Err(error.to_string()),
                },
            };
            kept.map_err(|why| format!("container {}: {why}", container.name))?;
        }
        self.deployed.as_ref().map_or(Ok(()), |deployed| deployed.expect_current())?;
        hooks::check(&self.config.ready, &self.tenure.folder).await
    }

    /// Finishes the cleanup (stopping containers, running `on_demote`) of an earlier tenure: one of this process, or of
    /// an agent that was killed together with its watchdog process.
    async fn end_earlier(&self) -> Result<(), String> {
        let folder = &self.tenure.folder;
        let left = Promoted::lock(folder).and_then(|_| Promoted::left(folder)).map_err(|error| error.to_string())?;
        // The earlier tenure's containers get no grace period, because another agent may hold the role by now.
        if left.is_empty() { Ok(()) } else { self.demote(true, Duration::ZERO, || DEMOTION).await }
    }

    /// Stops containers of this role that run although this agent does not hold the role.
    async fn stop_leftover_containers(&self, engine: &Engine) -> Result<(), EngineError> {
        for leftover in engine.of_role(&self.tenure.of, false).await? {
            self.say(&format!("container {} runs without the role; stopping it", &leftover[..leftover.len().min(12)]));
            engine.stop(&leftover, Duration::ZERO).await?;
        }
        Ok(())
    }

    async fn promote(&self, held: &Held) -> Result<(), String> {
        let grant = held.check().map_err(|lost| lost.to_string())?;
        let folder = &self.tenure.folder;
        let written = Promoted::begin(folder, held.first_token).and_then(|()| grant::write(folder, &grant));
        written.map_err(|error| format!("cannot write to {}: {error}", folder.display()))?;
        if let Some(deployed) = &self.deployed {
            deployed.catch_up(&grant, held.duration() / 4).await;
            deployed.expect_current()?;
        }
        let mut container = None;
        if let (Some(engine), Some(config)) = (&self.shared.engine, &self.container()) {
            let started = self.take_container(held, engine, config).await;
            container = Some(started.map_err(|error| format!("container {}: {error}", config.name))?);
        }
        // `on_promote` is killed when a quarter of the lease is left, even if this process hangs, so that the hook
        // never runs at the same time as `on_demote`.
        let left = || held.left().saturating_sub(held.duration() / 4);
        self.hooks.run(&self.config.on_promote, &variables(&grant), folder, left).await?;
        let grant = held.check().map_err(|lost| lost.to_string())?;
        let owned = Owned { token: grant.claim.token, container };
        self.shared.update_standing(&self.config.name, |standing| standing.owns = Some(owned));
        self.say(&format!("leads with fencing token {}", grant.claim.token));
        Ok(())
    }

    /// Stops the role's containers and hooks, and releases the role: to `to` if given, otherwise to any candidate. If
    /// the cleanup fails, the lease is left to expire, so that no successor starts early beside a running container.
    async fn give_up(&self, held: Held, to: Option<&HolderId>, mut watchdog: Option<Watchdog>, reserve: Duration) {
        let left = || held.left().saturating_sub(reserve);
        // Extend the watchdog process's deadline before the cleanup begins, because the previous deadline may be about
        // to pass.
        allow(&mut watchdog, left()).await;
        // The container engine counts a container's grace period after SIGTERM in whole seconds. Keep one second of the
        // lease for the SIGKILL that follows.
        let grace = left().saturating_sub(Duration::from_secs(1)).min(STOP);
        let ended = tokio::select! {
            ended = self.demote(left().is_zero(), grace, left) => ended,
            never = self.feed_watchdog(&held, &mut watchdog, reserve) => match never {},
        };
        match ended {
            Ok(()) => held.release(to.cloned()).await,
            Err(why) => {
                self.say(&format!("{why}; no other candidate gets the role until the lease expires"));
                // A deadline of zero makes the watchdog process retry the failed cleanup of containers and hooks at
                // once.
                allow(&mut watchdog, Duration::ZERO).await;
            }
        }
    }

    /// Hands the role to `to` first, and stops the container only after the `drain` period, so that the container can
    /// finish its requests.
    async fn hand_over(&self, held: Held, to: &HolderId, mut watchdog: Option<Watchdog>) {
        // Report not ready, so that this agent is not given the role again while its container finishes its requests.
        self.shared.set_unready(&self.config.name, Some("draining after a handover".into()));
        self.shared.update_standing(&self.config.name, |standing| standing.owns = None);
        let drain = self.config.drain;
        allow(&mut watchdog, held.left() + drain).await;
        // Remove the grant files before releasing the role, because the grant may expire while the clouds are being
        // reached.
        grant::forget(&self.tenure.folder, &self.shared.id);
        held.release(Some(to.clone())).await;
        allow(&mut watchdog, drain + CHECK_INTERVAL).await;
        sleep(drain).await;
        allow(&mut watchdog, DEMOTION).await;
        if let Err(why) = self.demote(false, STOP, || DEMOTION).await {
            self.say(&why);
        }
    }

    /// Stops the role's containers and runs `on_demote`, within the time that `left` returns. Containers are killed
    /// after `grace`. An error names the container or hook that may still be running. With `is_late`, the watchdog
    /// process is about to start the same cleanup, so the tenure's `promoted` file stays locked to make the watchdog
    /// wait.
    async fn demote(&self, is_late: bool, grace: Duration, left: impl Fn() -> Duration) -> Result<(), String> {
        let folder = &self.tenure.folder;
        self.shared.update_standing(&self.config.name, |standing| standing.owns = None);
        let (promoted, mut kept) = (Promoted::lock(folder), None);
        let ended = match (&promoted, Promoted::left(folder)) {
            (Err(error), _) if error.kind() == ErrorKind::WouldBlock => Err(error.to_string()),
            // The watchdog process ended the tenure while the agent was paused. Skip `on_demote`, which could now undo
            // the next holder's `on_promote`. Still stop containers, because the container engine may have been about
            // to start one.
            (_, Ok(token)) if token.is_empty() => {
                kept = promoted.ok();
                self.tenure.stop_containers(Duration::ZERO, left()).await
            }
            // The tenure has not ended, or the `promoted` file that records it is unreadable, so stop the containers
            // and run `on_demote`.
            _ => {
                kept = promoted.ok().filter(|_| is_late);
                self.tenure.end(&self.hooks, grace, left).await
            }
        };
        if let Err(why) = ended {
            self.shared.set_unready(&self.config.name, Some(why.clone()));
            return Err(why);
        }
        let cleared = kept.map_or_else(|| Promoted::lock(folder), Ok).and_then(|mut it| it.clear());
        cleared.map_err(|error| error.to_string())
    }

    /// Starts the watchdog process, which ends this tenure if the agent dies or hangs. Its deadline is an eighth of the
    /// lease before the lease expires.
    async fn watchdog(&self, held: &Held) -> Option<Watchdog> {
        let left = held.left().saturating_sub(held.duration() / 8);
        held.check().ok()?;
        Watchdog::start(&self.tenure, held.first_token, left).await
    }

    /// Keeps the `grant` file current for containers and hooks. Returns once the watchdog process has begun to end the
    /// tenure, which happens when the agent was too late to extend the watchdog's deadline.
    async fn keep_grant_current(&self, held: &Held) {
        let folder = &self.tenure.folder;
        loop {
            sleep(CHECK_INTERVAL.min(held.duration() / 8)).await;
            let Ok(grant) = held.check() else { continue };
            if Promoted::left(folder).is_ok_and(|left| left != held.first_token.to_string()) {
                return;
            }
            let _ = grant::write(folder, &grant);
            // The fencing token rises after a cloud is renewed.
            self.shared.update_standing(&self.config.name, |standing| {
                standing.owns.iter_mut().for_each(|owned| owned.token = grant.claim.token);
            });
        }
    }

    /// Keeps extending the watchdog process's deadline to `reserve` before the lease expires, which leaves the watchdog
    /// time to stop the role's containers if the agent does not. Restarts a watchdog that has exited.
    async fn feed_watchdog(&self, held: &Held, watchdog: &mut Option<Watchdog>, reserve: Duration) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL.min(held.duration() / 8)).await;
            if !allow(watchdog, held.left().saturating_sub(reserve)).await {
                *watchdog = self.watchdog(held).await;
            }
        }
    }

    /// The role holder's loop: serves `POST /deploy` requests, and restarts the container if it exits. Returns when the
    /// role should be handed over, or the container keeps exiting.
    async fn lead(&self, held: &Held, deployments: &mut mpsc::Receiver<Deployment>) -> Ended {
        // The first and the latest time at which the role's container was found down, to detect a crash loop.
        let mut down: Option<(Instant, Instant)> = None;
        loop {
            tokio::select! {
                biased;
                Some(deployment) = deployments.recv() => self.deploy(held, deployment).await,
                () = sleep(CHECK_INTERVAL) => {
                    self.refresh_epoch();
                    if let Err(why) = self.restart_if_exited(held).await {
                        let first = down.map_or_else(Instant::now, |(first, _)| first);
                        down = Some((first, Instant::now()));
                        if first.elapsed() > CRASH_LOOP_LIMIT {
                            return Ended::Failed(why);
                        }
                    } else if down.is_some_and(|(_, last)| last.elapsed() > CRASH_LOOP_LIMIT) {
                        down = None;
                    }
                    if let Some(to) = self.successor().await {
                        return Ended::Wanted(to);
                    }
                }
            }
        }
    }

    /// Updates the leader's reported replication position, against which a successor is measured. An unreadable
    /// `epoch_file` leaves the last value in place.
    fn refresh_epoch(&self) {
        if let Some(Ok(epoch)) = self.config.epoch_file.as_deref().map(progress::read) {
            self.shared.update_standing(&self.config.name, |standing| standing.epoch = epoch);
        }
    }

    /// Triggers a report to the clouds at every readiness check for a while after this standby becomes the role's
    /// preferred holder. The leader hands the role over only after a report that this standby is known to have sent
    /// since it became preferred.
    async fn report_if_preferred(&self) {
        let shared = &self.shared;
        let Some(preferred) = self.agreed(|view| view.preferred_holder.clone()).await else { return };
        let wish = self.wish.since(preferred.as_ref());
        if wish.is_some_and(|(preferred, since)| preferred == shared.id && since.elapsed() < EAGER_REPORTING) {
            shared.report_now.send_replace(());
        }
    }

    /// Returns the agent to hand the role to, if any. That agent must be the preferred holder, and must have reported
    /// ready after this agent learned of the preference, so that a dead agent is not handed the role. A frozen role is
    /// never handed over, because no successor could get the role. A quorum of clouds must confirm each condition.
    async fn successor(&self) -> Option<HolderId> {
        let preferred = self.agreed(|view| view.preferred_holder.clone()).await?;
        let (preferred, since) = self.wish.since(preferred.as_ref())?;
        if let Some(should_log) = self.wish.was_in_vain() {
            if should_log {
                self.say(&format!(
                    "{preferred} was handed the role and did not keep it; no further handover to it for {NOT_AGAIN:?}"
                ));
            }
            return None;
        }
        let can_take_over = |view: &LeaderView| {
            let candidate = view.candidates.iter().find(|candidate| candidate.agent == preferred);
            let is_ready =
                candidate.is_some_and(|it| it.ready && Duration::from_millis(it.heard_ms_ago) < since.elapsed());
            is_ready && !view.frozen && view.preferred_holder.as_ref() == Some(&preferred)
        };
        (preferred != self.shared.id && self.agreed(can_take_over).await?).then_some(preferred)
    }

    /// Reads the role's state from the clouds, and returns the value that `part` extracts from it, if a quorum agrees
    /// on that value.
    async fn agreed<K: PartialEq>(&self, part: impl Fn(&LeaderView) -> K) -> Option<K> {
        let (Shared { client, tenant, .. }, patience) = (&*self.shared, Patience::once(READ_TIMEOUT));
        let read = |cloud: OneCloud| async move { cloud.leader(tenant, &self.config.name).await };
        Some(client.poll_clouds(patience, read, |view| Some(part(view))).await.ok()?.ok()?.0.into_inner())
    }
}

/// The environment variables that describe a grant to a hook or a command.
pub fn variables(grant: &Grant) -> [(&'static str, String); 4] {
    [
        ("TERCET_ROLE", grant.claim.lease.to_string()),
        ("TERCET_HOLDER", grant.claim.holder.to_string()),
        ("TERCET_FENCING_TOKEN", grant.claim.token.to_string()),
        ("TERCET_GRANT", grant.to_text()),
    ]
}
