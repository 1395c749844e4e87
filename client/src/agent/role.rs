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
use super::{Deployment, EngineError, Shared, grant, patience, progress};
use crate::client::{Patience, Route};
use crate::leases::{Candidate, Held, LeaderView};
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

/// How often the container is looked after, and the wish for a handover.
const LOOK: Duration = Duration::from_millis(500);
/// How long a cloud may take to say who is preferred.
const ASK: Duration = Duration::from_secs(2);
/// For how long a standby that is newly preferred reports at each look.
const ANSWERING: Duration = Duration::from_secs(5);
/// Pause after a tenure that failed, so that somebody else gets the role; twice as long after each further one, four times.
const AFTER_FAILURE: Duration = Duration::from_secs(5);
const LONGER: u32 = 3;
/// A container that is down again and again for so long does not run here, and one that runs for so long does.
const UNSETTLED: Duration = Duration::from_secs(10);
/// How long a container may take to stop when nothing presses.
const STOP: Duration = Duration::from_secs(10);
/// How long containers and `on_demote` may take together when nothing presses.
const DEMOTION: Duration = STOP.saturating_add(hooks::TIMEOUT);

struct Role {
    shared: Arc<Shared>,
    config: RoleConfig,
    /// What must not go on without the role. Containers and hooks see `grant` and `token` in its folder while it is held.
    tenure: Tenure,
    hooks: Hooks,
    /// The image of its container, if it has one.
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
        // Before anything else of the tenure. It outlives what does not end with this round.
        let mut watchdog = role.watchdog(&held).await;
        let lead = async {
            match role.promote(&held).await {
                Ok(()) => {
                    // Whoever was handed the role and did not take it has to report again.
                    role.wish.ask_again();
                    role.lead(&held, &mut deployments).await
                }
                Err(why) => Ended::Failed(why),
            }
        };
        // Whatever the work waits for, an engine or a silent cloud, the time is watched beside it.
        let reserve = held.duration() / 8;
        let ended = tokio::select! {
            biased;
            () = held.ends_within(held.duration() / 4) => Ended::Lost,
            () = role.keep_granted(&held) => Ended::Failed("this process was paused, so its watchdog stopped the role's container and hooks".into()),
            () = stopped(&mut stop) => Ended::Stopped,
            never = role.keep_told(&held, &mut watchdog, reserve) => match never {},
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
            // All that is left is for this process.
            Ended::Lost => role.give_up(held, None, watchdog, Duration::ZERO).await,
            Ended::Stopped | Ended::Failed(_) => role.give_up(held, None, watchdog, reserve).await,
        }
        match ended {
            Ended::Stopped => break,
            Ended::Lost | Ended::Wanted(_) => failures = 0,
            Ended::Failed(why) => {
                // Whoever is preferred would be handed the role at once.
                role.shared.explain(&role.config.name, Some(format!("gave the role up: {why}")));
                tokio::select! {
                    () = sleep(AFTER_FAILURE * 2u32.pow(failures)) => failures = (failures + 1).min(LONGER),
                    () = refuse(&mut deployments) => return,
                    () = stopped(&mut stop) => break,
                }
            }
        }
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // Whoever could say it being gone says it too.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Tells the watchdog for how long the tenure may last from now. False if there is none any more.
async fn allow(watchdog: &mut Option<Watchdog>, left: Duration) -> bool {
    match watchdog {
        Some(watchdog) => watchdog.allow(left).await,
        None => false,
    }
}

/// Who is no leader deploys nothing.
async fn refuse(deployments: &mut mpsc::Receiver<Deployment>) {
    while let Some(deployment) = deployments.recv().await {
        let _ = deployment.done.send(Err("not-leader".into()));
    }
}

impl Role {
    fn say(&self, text: &str) {
        crate::tell!("{}: {text}", self.config.name);
    }

    /// Keeps ready, and waits until the role is won; `None` if the agent stops before.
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
            // Clouds that voted for this one would refuse everybody else for as long as a lease lasts.
            candidate.withdraw().await;
        }
    }

    /// Waits until this agent could lead.
    async fn candidate(&self) -> Candidate {
        let shared = &self.shared;
        loop {
            if !self.prepare().await {
                sleep(LOOK).await;
                continue;
            }
            let (client, trust, tenant) = (shared.client.clone(), shared.trust.clone(), shared.tenant.clone());
            match Candidate::new(client, trust, tenant, self.config.name.clone(), shared.id.clone()).await {
                Ok(candidate) => return candidate,
                Err(error) => self.say(&error.to_string()),
            }
            sleep(AFTER_FAILURE).await;
        }
    }

    /// For as long as this agent could lead.
    async fn keep_ready(&self) {
        loop {
            sleep(LOOK).await;
            if !self.prepare().await {
                return;
            }
            self.answer_wish().await;
        }
    }

    /// What a standby does again and again: a warm container runs, a cold one does not, and what is reported is true.
    /// Whether it could lead.
    async fn prepare(&self) -> bool {
        let able = self.could_lead().await;
        let epoch = self.config.epoch_file.as_deref().map_or(Ok(0), progress::read);
        self.shared.stand(&self.config.name, |standing| standing.epoch = *epoch.as_ref().unwrap_or(&0));
        let unready = able.and(epoch.map(drop)).err();
        let said = unready.as_ref().map_or_else(|| "is ready now".into(), |why| format!("is not ready: {why}"));
        let ready = unready.is_none();
        if self.shared.explain(&self.config.name, unready) {
            self.say(&said);
        }
        ready
    }

    async fn could_lead(&self) -> Result<(), String> {
        self.end_earlier().await?;
        if let (Some(engine), Some(container)) = (&self.shared.engine, &self.container()) {
            let kept = match container.standby {
                Standby::Warm => engine.ensure(&self.tenure.of, container, &self.tenure.folder).await.map(drop),
                Standby::Cold => match self.release_strays(engine).await {
                    Ok(()) => engine.could_run(&self.tenure.of, container).await,
                    Err(error) => Err(error.to_string()),
                },
            };
            kept.map_err(|why| format!("container {}: {why}", container.name))?;
        }
        hooks::check(&self.config.ready, &self.tenure.folder).await
    }

    /// Ends what is left of a tenure that did not end: of this process, or of one that was killed with its watchdog.
    async fn end_earlier(&self) -> Result<(), String> {
        let folder = &self.tenure.folder;
        let left = Promoted::lock(folder).and_then(|_| Promoted::left(folder)).map_err(|error| error.to_string())?;
        // Somebody else may have the role by now.
        if left.is_empty() { Ok(()) } else { self.demote(true, Duration::ZERO, || DEMOTION).await }
    }

    /// Stops containers of this role that run although this agent does not hold it.
    async fn release_strays(&self, engine: &Engine) -> Result<(), EngineError> {
        for stray in engine.of_role(&self.tenure.of, false).await? {
            self.say(&format!("container {} runs without the role; stopping it", &stray[..stray.len().min(12)]));
            engine.stop(&stray, Duration::ZERO).await?;
        }
        Ok(())
    }

    async fn promote(&self, held: &Held) -> Result<(), String> {
        let grant = held.check().map_err(|lost| lost.to_string())?;
        let folder = &self.tenure.folder;
        let written = Promoted::begin(folder, grant.claim.token).and_then(|()| grant::write(folder, &grant));
        written.map_err(|error| format!("cannot write to {}: {error}", folder.display()))?;
        if let Some(deployed) = &self.deployed {
            deployed.catch_up(&grant, held.duration() / 4).await;
        }
        let mut container = None;
        if let (Some(engine), Some(config)) = (&self.shared.engine, &self.container()) {
            let started = self.take_container(held, engine, config).await;
            container = Some(started.map_err(|error| format!("container {}: {error}", config.name))?);
        }
        // Not even a process that hangs lets it go on beside `on_demote`.
        let left = || held.left().saturating_sub(held.duration() / 4);
        self.hooks.run(&self.config.on_promote, &variables(&grant), folder, left).await?;
        let grant = held.check().map_err(|lost| lost.to_string())?;
        let owned = Owned { token: grant.claim.token, container };
        self.shared.stand(&self.config.name, |standing| standing.owns = Some(owned));
        self.say(&format!("leads with fencing token {}", grant.claim.token));
        Ok(())
    }

    /// Stops what belongs to the role, and gives it back: to whoever comes, or to `to` alone. Beside what did not stop nobody
    /// else may act, so then the role's time has to run out.
    async fn give_up(&self, held: Held, to: Option<&HolderId>, mut watchdog: Option<Watchdog>, reserve: Duration) {
        let left = || held.left().saturating_sub(reserve);
        // What it was told last may be over at this moment.
        allow(&mut watchdog, left()).await;
        // SIGTERM only if there is a second for it: less is none to the engine.
        let grace = left().saturating_sub(Duration::from_secs(1)).min(STOP);
        let ended = tokio::select! {
            ended = self.demote(left().is_zero(), grace, left) => ended,
            never = self.keep_told(&held, &mut watchdog, reserve) => match never {},
        };
        match ended {
            Ok(()) => held.release(to.cloned()).await,
            Err(why) => {
                self.say(&format!("{why}; no other candidate gets the role until the lease expires"));
                // It goes on trying, at once.
                allow(&mut watchdog, Duration::ZERO).await;
            }
        }
    }

    /// First the switch; what runs here finishes what it has begun.
    async fn hand_over(&self, held: Held, to: &HolderId, mut watchdog: Option<Watchdog>) {
        // Not ready for another turn until the drain is over.
        self.shared.explain(&self.config.name, Some("draining after a handover".into()));
        self.shared.stand(&self.config.name, |standing| standing.owns = None);
        let drain = self.config.drain;
        allow(&mut watchdog, held.left() + drain).await;
        // Telling the clouds may take longer than the grant holds.
        grant::forget(&self.tenure.folder, &self.shared.id);
        held.release(Some(to.clone())).await;
        allow(&mut watchdog, drain + LOOK).await;
        sleep(drain).await;
        allow(&mut watchdog, DEMOTION).await;
        if let Err(why) = self.demote(false, STOP, || DEMOTION).await {
            self.say(&why);
        }
    }

    /// Stops what belongs to the role in the time that is `left`, of which containers have `grace`, and with force after it. An
    /// error says what may go on. If it `is_late`, a watchdog is about to do the same, and waits meanwhile.
    async fn demote(&self, is_late: bool, grace: Duration, left: impl Fn() -> Duration) -> Result<(), String> {
        let folder = &self.tenure.folder;
        self.shared.stand(&self.config.name, |standing| standing.owns = None);
        let (promoted, mut kept) = (Promoted::lock(folder), None);
        let ended = match (&promoted, Promoted::left(folder)) {
            (Err(error), _) if error.kind() == ErrorKind::WouldBlock => Err(error.to_string()),
            // The watchdog did it while this process stood still: a second `on_demote` could undo what the next holder's hook
            // did. But the engine may have been about to start a container.
            (_, Ok(token)) if token.is_empty() => {
                kept = promoted.ok();
                self.tenure.stop_containers(Duration::ZERO, left()).await
            }
            // Without the file nobody knows.
            _ => {
                kept = promoted.ok().filter(|_| is_late);
                self.tenure.end(&self.hooks, grace, left).await
            }
        };
        if let Err(why) = ended {
            self.shared.explain(&self.config.name, Some(why.clone()));
            return Err(why);
        }
        let cleared = kept.map_or_else(|| Promoted::lock(folder), Ok).and_then(|mut it| it.clear());
        cleared.map_err(|error| error.to_string())
    }

    /// For what must not outlive the role.
    async fn watchdog(&self, held: &Held) -> Option<Watchdog> {
        let left = held.left().saturating_sub(held.duration() / 8);
        Watchdog::start(&self.tenure, held.check().ok()?.claim.token, left).await
    }

    /// Shows containers and hooks each renewal. Returns once the watchdog has begun to end the tenure: it was told too late for
    /// how long it may go on.
    async fn keep_granted(&self, held: &Held) {
        let folder = &self.tenure.folder;
        loop {
            sleep(LOOK.min(held.duration() / 8)).await;
            let Ok(grant) = held.check() else { continue };
            if Promoted::left(folder).is_ok_and(|left| left != grant.claim.token.to_string()) {
                return;
            }
            let _ = grant::write(folder, &grant);
        }
    }

    /// Tells the watchdog of each renewal, for ever; it takes `reserve` of the role's time to end what the agent does not. One
    /// that has ended is replaced.
    async fn keep_told(&self, held: &Held, watchdog: &mut Option<Watchdog>, reserve: Duration) -> Infallible {
        loop {
            sleep(LOOK.min(held.duration() / 8)).await;
            if !allow(watchdog, held.left().saturating_sub(reserve)).await {
                *watchdog = self.watchdog(held).await;
            }
        }
    }

    /// Until somebody else shall have the role, or its container does not stay up.
    async fn lead(&self, held: &Held, deployments: &mut mpsc::Receiver<Deployment>) -> Ended {
        // When it was found down, first and last.
        let mut down: Option<(Instant, Instant)> = None;
        loop {
            tokio::select! {
                biased;
                Some(deployment) = deployments.recv() => self.deploy(held, deployment).await,
                () = sleep(LOOK) => {
                    self.refresh_epoch();
                    if let Err(why) = self.look_after(held).await {
                        let first = down.map_or_else(Instant::now, |(first, _)| first);
                        down = Some((first, Instant::now()));
                        if first.elapsed() > UNSETTLED {
                            return Ended::Failed(why);
                        }
                    } else if down.is_some_and(|(_, last)| last.elapsed() > UNSETTLED) {
                        down = None;
                    }
                    if let Some(to) = self.wanted().await {
                        return Ended::Wanted(to);
                    }
                }
            }
        }
    }

    /// Reports the leader's progress, which a successor is measured against. An unreadable file leaves the last value in place.
    fn refresh_epoch(&self) {
        if let Some(Ok(epoch)) = self.config.epoch_file.as_deref().map(progress::read) {
            self.shared.stand(&self.config.name, |standing| standing.epoch = epoch);
        }
    }

    /// A standby that is newly preferred reports at once, and for a while at each look: the holder waits for a report that is
    /// younger than its own knowledge of the wish.
    async fn answer_wish(&self) {
        let shared = &self.shared;
        let Ok(view) = shared.client.leader_within(&shared.tenant, &self.config.name, patience()).await else { return };
        let wish = self.wish.since(view.preferred_holder.as_ref());
        if wish.is_some_and(|(preferred, since)| preferred == shared.id && since.elapsed() < ANSWERING) {
            shared.news.send_replace(());
        }
    }

    /// Who is preferred, not this agent, and has reported that it is ready since this agent knows of the wish: one that
    /// died before leaves the role where it is. So does a frozen role: nobody new would get it. A quorum of clouds must say each.
    async fn wanted(&self) -> Option<HolderId> {
        let preferred = self.agreed(|view| view.preferred_holder.clone()).await?;
        let (preferred, since) = self.wish.since(preferred.as_ref())?;
        if let Some(is_news) = self.wish.was_in_vain() {
            if is_news {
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

    /// A part of the role's state on which a quorum of clouds agrees.
    async fn agreed<K: PartialEq>(&self, part: impl Fn(&LeaderView) -> K) -> Option<K> {
        let (Shared { client, tenant, .. }, patience) = (&*self.shared, Patience::once(ASK));
        let read = |route: Route| async move { client.leader_at(&route, tenant, &self.config.name, patience).await };
        Some(client.poll_clouds(patience, read, |view| Some(part(view))).await.ok()?.ok()?.0.into_inner())
    }
}

fn variables(grant: &Grant) -> [(&'static str, String); 4] {
    [
        ("TERCET_ROLE", grant.claim.lease.to_string()),
        ("TERCET_HOLDER", grant.claim.holder.to_string()),
        ("TERCET_FENCING_TOKEN", grant.claim.token.to_string()),
        ("TERCET_GRANT", grant.to_text()),
    ]
}
