//! One replica of a service on a device. The replica's task keeps the assigned revision's container running and probes
//! it every second. The task restarts a container that has exited. A container that fails its liveness check is
//! restarted only in this replica's time slot, so that replicas do not all restart at once. A container is replaced
//! only once its successor's image and secrets have been fetched. Each replica has its own task, so a slow image or
//! container delays no other.

use super::candidacy::Candidacy;
use super::checks::{Checks, Passed};
use super::container::Template;
use super::engine::Container;
use super::fetch::{Fetch, Outcome, Past};
use super::health::{Health, START_GRACE};
use super::host::Host;
use super::probe::Failure;
use super::replaced::Replaced;
use super::secrets::Resolved;
use super::volumes::{Volumes, anonymous_paths};
use super::{EngineError, grant, peers};
use crate::{base::clock, lock};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::services::agreement::Assigned as Wanted;
use tercet_core::services::{
    Assignment, DeviceNote, Phase, Prepared, ReplicaStatus, RestartTurn, Revision, RevisionId, ServiceDefinition,
};
use tercet_core::time::WallMillis;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const EVERY: Duration = Duration::from_secs(1);
const WHILE_STARTING: Duration = Duration::from_millis(250);
/// How long the container engine may take to describe a container.
const INSPECT: Duration = Duration::from_secs(5);
/// A container without any health check counts as healthy once it has run for this long.
const UNCHECKED: Duration = Duration::from_secs(1);
/// How long an exiting agent waits for a container replacement that is under way.
const FINISH: Duration = Duration::from_secs(15);

#[derive(Clone, PartialEq)]
pub enum Order {
    Run(Arc<Wanted>),
    /// No quorum has agreed yet on whether this device runs the service, so keep the existing container running.
    Keep,
    Stop,
}

pub struct Replica {
    host: Arc<Host>,
    /// The service, as `TENANT/NAME`.
    service: String,
    template: Template,
    /// The replica's container, as last inspected.
    container: Option<Container>,
    /// The service revision of the container or, without a container, the revision to start. `None` if an older version
    /// of the agent created the container and its revision is unknown.
    revision: Option<Revision>,
    health: Health,
    checks: Checks,
    volumes: Volumes,
    /// When this agent last started the container.
    started: Option<Instant>,
    /// Whether the replica's current revision has ever passed a probe. Probes count towards the SLA only from then on.
    has_answered: bool,
    /// The expiry time of the TLS certificate that the latest probe saw, if that time is near.
    certificate_expires: Option<WallMillis>,
    /// This replica's turn to restart a running container, as two clouds last assigned it. Turns keep a service's
    /// replicas from restarting together. The turn stays while the clouds agree on no assignment.
    turn: Option<RestartTurn>,
    fetches: BTreeMap<RevisionId, Fetch>,
    replaced: Replaced,
    /// The error, if the folders, files or volumes that the replica's next container mounts are not available.
    mount_error: Option<String>,
    wake: Arc<Notify>,
    candidacy: Option<Candidacy>,
}

impl Replica {
    /// Returns `None` unless `service` is a valid `TENANT/NAME`.
    pub fn new(host: Arc<Host>, service: String) -> Option<Self> {
        let template = Template::of(&host, &service)?;
        Some(Self {
            volumes: Volumes::new(host.clone(), service.clone()),
            checks: Checks::default(),
            host,
            service,
            template,
            container: None,
            revision: None,
            health: Health::default(),
            started: None,
            has_answered: false,
            certificate_expires: None,
            turn: None,
            fetches: BTreeMap::new(),
            replaced: Replaced::default(),
            mount_error: None,
            wake: Arc::default(),
            candidacy: None,
        })
    }

    /// Runs, keeps or stops the replica as the `orders` channel says, until `Stop` is carried out or the sender is
    /// dropped. A dropped sender releases the replica's role, but leaves its container running.
    pub async fn run(mut self, orders: watch::Receiver<Order>) {
        let mut closing = orders.clone();
        let overdue = async {
            while closing.changed().await.is_ok() {}
            sleep(FINISH).await;
        };
        tokio::select! {
            () = self.follow(orders) => {}
            () = overdue => {}
        }
        self.resign().await;
    }

    async fn follow(&mut self, mut orders: watch::Receiver<Order>) {
        while orders.has_changed().is_ok() {
            let (order, begun) = (orders.borrow_and_update().clone(), Instant::now());
            match order {
                Order::Run(wanted) => self.reconcile(Some(&wanted)).await,
                Order::Keep => self.reconcile(None).await,
                Order::Stop => match self.remove().await {
                    Ok(()) => return self.host.publish(&self.service, None),
                    Err(error) => tracing::warn!("cannot stop {}: {error}", self.service),
                },
            }
            let pause = if self.health.status().phase == Phase::Starting { WHILE_STARTING } else { EVERY };
            tokio::select! {
                () = sleep_until(begun + pause) => {}
                () = self.wake.notified() => {}
                _ = orders.changed() => {}
            }
        }
    }

    async fn reconcile(&mut self, wanted: Option<&Wanted>) {
        self.turn = wanted.and_then(|wanted| wanted.assignment.turn).or(self.turn);
        if let Err(why) = self.adopt(wanted).await {
            self.count(clock::now(), None);
            let mut status = self.status(wanted);
            (status.phase, status.error) = (Phase::Failed, Some(why));
            return self.host.publish(&self.service, Some(status));
        }
        self.observe(wanted).await;
        self.fetch(wanted);
        self.publish(wanted);
        if let Some(wanted) = wanted {
            self.maintain(wanted).await;
        }
        let replacement = wanted.filter(|wanted| self.needs_container(wanted)).and_then(|wanted| {
            let run = &wanted.assignment.run;
            let secrets = self.outcome(run)?.ok()?;
            (!self.is(run) || !self.health.is_backing_off()).then_some((wanted, secrets))
        });
        match replacement {
            Some((wanted, secrets)) => self.replace(wanted, &secrets).await,
            None if self.health.is_restart_due() && (!self.health.is_running() || self.may_kill()) => {
                self.restart().await;
            }
            None => return,
        }
        self.publish(wanted);
    }

    /// Keeps the list of replicas, the record of volumes and the images for a revert up to date.
    async fn maintain(&mut self, wanted: &Wanted) {
        let Assignment { run, is_stable, .. } = &wanted.assignment;
        if let Some(revision) = self.revision.as_ref().filter(|_| self.container.is_some())
            && let Err(why) =
                peers::write_file(&self.template.grant_folder(&revision.definition), &self.host.device, wanted)
        {
            tracing::warn!("{}: {why}", self.service);
        }
        let is_running = self.health.is_running() && !self.needs_container(wanted);
        let running = self.container.as_ref().filter(|_| is_running);
        let _ = timeout(INSPECT, self.volumes.report(&wanted.assignment, running)).await;
        let works = *is_stable && is_running && self.health.status().phase == Phase::Healthy;
        if let Some(image) = run.definition.image.as_ref().filter(|_| works) {
            self.host.images.keep_stable(self.host.engine(), &self.service, image).await;
        }
    }

    /// Whether the running container may be restarted now: replicas restart in separate time slots. Always false for a
    /// container of unknown revision: its probe is unknown too, so only an exit restarts that container.
    fn may_kill(&self) -> bool {
        let Some((revision, container)) = self.revision.as_ref().zip(self.container.as_ref()) else { return false };
        let start = revision.definition.start_grace_ms.map_or(START_GRACE, Duration::from_millis);
        let restart_ms = (container.stop_grace() + start).as_millis() as u64;
        self.turn.is_none_or(|turn| turn.is_at(clock::now(), restart_ms))
    }

    /// Takes over the service's existing container, if any, and determines which revision this replica runs.
    async fn adopt(&mut self, wanted: Option<&Wanted>) -> Result<(), String> {
        let run = wanted.map(|wanted| &wanted.assignment.run);
        let is_new = self.container.is_none();
        if is_new {
            self.container = self.inspect().await?;
        }
        let revision = match &self.container {
            None => run.cloned(),
            Some(_) if !is_new && self.revision.is_some() => self.revision.clone(),
            Some(found) => {
                found.revision().or_else(|| run.filter(|run| self.template.is_earlier_form(found, run)).cloned())
            }
        };
        // If the assigned service revision differs from the container's only in its version number, take that number: a
        // new version may change nothing in the container.
        let is_newer = |run: &&Revision| revision.as_ref().is_some_and(|it| it.id() == run.id());
        let revision = run.filter(is_newer).cloned().or(revision);
        if self.become_revision(revision) || is_new {
            self.attach_logs();
            if let Some(container) = &self.container {
                self.keep_anonymous_volumes(container);
            }
        }
        Ok(())
    }

    /// Sets the replica's revision and returns whether the revision's id changed. A new id resets the replica's health.
    fn become_revision(&mut self, revision: Option<Revision>) -> bool {
        let has_changed = revision.as_ref().map(Revision::id) != self.revision.as_ref().map(Revision::id);
        if has_changed {
            (self.health, self.has_answered) = (Health::default(), false);
        }
        self.revision = revision;
        has_changed
    }

    /// Probes the container, and updates the replica's health and probe counts. A successful probe counts only if the
    /// container still runs afterwards; otherwise another process on its port answered.
    async fn observe(&mut self, wanted: Option<&Wanted>) {
        let at = clock::now();
        let Some(container) = &self.container else { return self.count(at, None) };
        let definition = self.revision.as_ref().map(|revision| revision.definition.clone()).or_else(|| {
            // An older version of the agent created this container, so its service revision is unknown. Probe it as the
            // assigned revision specifies, but without published ports, which older agents did not support.
            let mut guessed = wanted?.assignment.run.definition.clone();
            guessed.ports.clear();
            Some(guessed)
        });
        let (id, was_running) = (container.id.clone(), container.state.running);
        let probed = match was_running {
            true => self.checks.run(&self.host, container, definition.as_ref()).await,
            false => Ok(Passed::default()),
        };
        self.certificate_expires = probed.as_ref().ok().and_then(|passed| passed.certificate_expires);
        if let Ok(passed) = &probed {
            self.host.set_position(&self.service, passed.position);
        }
        let redact = |it: Failure| Failure { why: self.host.secrets.redact(&self.service, &it.why), ..it };
        let probed = probed.map(|passed| passed.took).map_err(redact);
        let inspected = self.inspect().await.map(|found| self.container = found.filter(|found| found.id == id));
        let state = self.container.as_ref().map(|container| &container.state);
        if !state.is_some_and(|state| state.running) {
            self.health.exited(state.and_then(|state| state.exit_code), state.is_some_and(|state| state.oom_killed));
            return self.count(at, None);
        }
        if !self.health.is_running() {
            self.health.started();
        }
        let has_probe = definition.as_ref().is_none_or(|it| it.probe.is_some() || !it.probe_command.is_empty());
        let image_health = state.and_then(|state| state.health.as_ref()).filter(|_| !has_probe && inspected.is_ok());
        let probed = match image_health.map(|health| health.status.as_str()).filter(|_| probed.is_ok()) {
            Some("starting") => return self.health.waits("the image's HEALTHCHECK has not passed yet"),
            Some("unhealthy") => Err(Failure::not_ready("the image's HEALTHCHECK fails")),
            _ => probed,
        };
        // While the container engine is unreachable, a container's health depends on its probe alone.
        let outcome = match (probed, inspected) {
            (Ok(Some(took)), _) => Ok(took),
            (Err(failure), _) => Err(failure),
            (Ok(None), Err(why)) => Err(Failure::not_ready(why)),
            (Ok(None), Ok(())) if !was_running || self.started.is_some_and(|at| at.elapsed() < UNCHECKED) => return,
            (Ok(None), Ok(())) => Ok(Duration::ZERO),
        };
        self.count(at, outcome.as_ref().ok().copied());
        match outcome {
            Ok(_) => {
                self.health.passed();
                self.probe_sync(definition.as_ref()).await;
            }
            Err(failure) => self
                .health
                .probe_failed(failure, definition.and_then(|it| it.start_grace_ms).map(Duration::from_millis)),
        }
    }

    async fn probe_sync(&mut self, definition: Option<&ServiceDefinition>) {
        let Some((container, definition)) = self.container.as_ref().zip(definition) else { return };
        let Some(check) = definition.sync_probe.clone() else { return };
        let failure = match container.target(definition, check) {
            Ok(target) => {
                self.host.prober.check(&target, definition.probe_host.as_deref()).await.err().map(|it| it.why)
            }
            Err(why) => Some(why),
        };
        self.health.sync_probed(failure.map(|why| self.host.secrets.redact(&self.service, &why)));
    }

    fn count(&mut self, at: WallMillis, took: Option<Duration>) {
        self.has_answered |= took.is_some();
        if !self.has_answered {
            return;
        }
        let mut counter = lock(&self.host.counter);
        let minute = counter.at(at, &self.service);
        if took.is_some() {
            minute.answered(at);
        }
        if self.revision.as_ref().is_some_and(|revision| revision.definition.probe.is_some()) {
            minute.counts.probed(took.map(|took| took.as_micros().div_ceil(1000).try_into().unwrap_or(u16::MAX)));
        }
    }

    /// Starts fetching the images and secrets of the revisions that this replica must run or prepare, and cancels all
    /// other fetches.
    fn fetch(&mut self, wanted: Option<&Wanted>) {
        let Some(wanted) = wanted else { return };
        let Assignment { run, prepare, is_stable, .. } = &wanted.assignment;
        let needed: Vec<&Revision> = self.needs_container(wanted).then_some(run).into_iter().chain(prepare).collect();
        self.fetches.retain(|id, _| needed.iter().any(|revision| revision.id() == *id));
        for revision in needed {
            if !self.fetches.contains_key(&revision.id()) {
                let past = self.past_of(revision, revision == run && *is_stable);
                let (host, tenant) = (self.host.clone(), self.template.belongs.tenant.clone());
                let fetch = Fetch::start(host, tenant, self.service.clone(), revision.clone(), past, self.wake.clone());
                self.fetches.insert(revision.id(), fetch);
            }
        }
    }

    /// A version that has worked is neither pulled again nor refused, because a move or a revert must not fail for that.
    fn past_of(&self, revision: &Revision, is_stable: bool) -> Past {
        let running = self.revision.as_ref().filter(|_| self.container.is_some()).map(|it| &it.definition);
        let wanted = &revision.definition;
        let has_same_build = running.is_some_and(|it| (&it.image, it.restart) == (&wanted.image, wanted.restart));

        let anonymous = self.container.iter().flat_map(anonymous_paths).map(str::to_owned);
        Past {
            former_image: self.replaced.image_of(revision).map(str::to_owned),
            pulls_again: !is_stable && !has_same_build,
            anonymous: (!is_stable).then(|| anonymous.collect()),
        }
    }

    /// Whether the replica needs a new container for its assigned revision: it has none, the revision, a volume or the
    /// device's address changed, or the container failed to start.
    fn needs_container(&self, Wanted { assignment, address }: &Wanted) -> bool {
        let Some(container) = &self.container else { return true };
        let has_moved = !assignment.run.definition.ports.is_empty() && !container.has_address(address.as_deref());
        let has_changed = !self.is(&assignment.run) || !Volumes::are_mounted(container, assignment);
        has_changed || has_moved || self.health.status().phase == Phase::Failed
    }

    async fn replace(&mut self, wanted: &Wanted, secrets: &Resolved) {
        let (host, run) = (self.host.clone(), &wanted.assignment.run);
        let image = run.definition.image.as_deref().unwrap_or_default();
        let former = self.former_image(run, image).await;
        if host.engine().has_image(former.as_deref().unwrap_or(image)).await.is_err() {
            // The image was removed after it was fetched, or the container engine is unreachable. Fetch the image
            // again.
            self.fetches.remove(&run.id());
            return;
        }
        let prepared = self.prepare(wanted, secrets, former).await;
        self.mount_error = prepared.as_ref().err().cloned();
        let Ok(body) = prepared else { return };
        if let (Some(old), Some(id)) = (&self.revision, self.container.as_ref().and_then(|old| old.image.clone()))
            && self.has_answered
        {
            self.replaced.record(old, id);
        }
        if let Some(id) = self.container.as_ref().map(|old| old.id.clone()) {
            // Report the planned stop for an update to the clouds only if the container runs. A container that could
            // not start is replaced at each start attempt, and the report would hide its error.
            if self.health.is_running() {
                crate::tell!("{}: replacing its container with {image}", self.service);
                self.announce_stop("the container is stopping for an update");
            }
            self.resign().await;
            if let Err(error) = self.end(&id, run.definition.keeps_data()).await {
                return tracing::warn!("cannot stop {}: {error}", self.service);
            }
            self.container = None;
        }
        self.template.remove_secret_files(Some(run));
        self.become_revision(Some(run.clone()));
        match host.engine().create(&self.template.name, body).await {
            Ok(id) => self.start(&id).await,
            Err(error) => self.cannot_start(&error),
        }
        self.attach_logs();
    }

    /// Returns the request that creates the assigned container. `image` replaces the revision's.
    async fn prepare(&self, wanted: &Wanted, secrets: &Resolved, image: Option<String>) -> Result<Value, String> {
        let run = &wanted.assignment.run;
        let mut body = self.template.prepare(run, wanted.address.as_deref(), secrets)?;
        if let Some(id) = image {
            body["Image"] = id.into();
        }
        if let Some(container) = self.container.as_ref().filter(|it| run.definition.keeps_data() || self.keeps_data(it))
        {
            self.volumes.adopt(container)?;
        }
        self.volumes.mount(&mut body, &wanted.assignment).await?;
        self.template.join_network(self.host.engine(), &mut body).await?;
        peers::add_variables(&mut body, &self.service, &self.host.device, wanted);
        peers::write_file(&self.template.grant_folder(&run.definition), &self.host.device, wanted)?;
        Ok(body)
    }

    /// The label counts too, because a replica that stops right after the agent's start knows no other revision.
    fn keeps_data(&self, container: &Container) -> bool {
        self.revision.iter().chain(&container.revision()).any(|revision| revision.definition.keeps_data())
    }

    /// Records an older agent's anonymous volumes while their container exists, and before a release command needs them.
    fn keep_anonymous_volumes(&self, container: &Container) {
        if self.keeps_data(container)
            && let Err(why) = self.volumes.adopt(container)
        {
            tracing::warn!("{}: {why}; the next container may lack its anonymous volumes", self.service);
        }
    }

    /// The id of the image that this service revision ran with earlier, if the container engine still has that image
    /// but the image name `name` now refers to another.
    async fn former_image(&self, revision: &Revision, name: &str) -> Option<String> {
        let engine = self.host.engine();
        let former = engine.image_id(self.replaced.image_of(revision)?).await.ok()??;
        (engine.image_id(name).await.ok()?.as_ref() != Some(&former)).then_some(former)
    }

    /// Restarts the existing container instead of replacing it. A restart needs neither the clouds nor an image
    /// registry, and keeps the container's log.
    async fn restart(&mut self) {
        let Some((id, grace)) = self.container.as_ref().map(|it| (it.id.clone(), it.stop_grace())) else { return };
        match self.host.engine().stop(&id, grace).await {
            Ok(()) => self.start(&id).await,
            Err(error) => tracing::warn!("cannot restart {}: {error}", self.service),
        }
    }

    async fn start(&mut self, id: &str) {
        // A replica that is not healthy holds no role, so any token in its folder is that of an ended tenure.
        if let Some(revision) = &self.revision {
            grant::forget(&self.template.grant_folder(&revision.definition), &self.host.shared.id);
        }
        match self.host.engine().start(id).await {
            Ok(()) => self.health.started(),
            Err(error) => self.cannot_start(&error),
        }
        self.started = Some(Instant::now());
        // Inspect the container again, because its address may have changed. If the inspection fails, the next
        // reconciliation finds the container again.
        self.container = self.inspect().await.ok().flatten();
    }

    fn cannot_start(&mut self, error: &EngineError) {
        // Docker's error names a new network endpoint id at each attempt. Strip the id, or every status report would
        // differ from the last.
        let is_id = |word: &&str| word.starts_with('(') && word.bytes().filter(u8::is_ascii_hexdigit).count() == 64;
        let why = self.host.secrets.redact(&self.service, &format!("cannot start its container: {error}"));
        self.health.cannot_start(why.split(' ').filter(|word| !is_id(word)).collect::<Vec<_>>().join(" "));
    }

    /// Stops the replica, and removes its containers and secret files. Named volumes stay.
    async fn remove(&mut self) -> Result<(), EngineError> {
        self.fetches.clear();
        self.announce_stop("the container is stopping");
        self.resign().await;
        for (id, service) in self.host.own_containers().await? {
            if service == self.service {
                crate::tell!("{service} is no longer placed here; stopping it");
                self.end(&id, false).await?;
            }
        }
        self.template.remove_secret_files(None);
        self.volumes.withdraw(BTreeSet::new());
        self.host.publish(&DeviceNote::Digests(&self.service).key(), None);
        self.host.set_position(&self.service, None);
        // A replica that a drain has stopped must start again without its registry.
        if !self.revision.as_ref().is_some_and(|revision| revision.definition.may_replicate()) {
            self.host.images.forget(self.host.engine(), &self.service).await;
        }
        Ok(())
    }

    /// With `has_heir`, the next container mounts the anonymous volumes.
    async fn end(&self, id: &str, has_heir: bool) -> Result<(), EngineError> {
        let engine = self.host.engine();
        let Some(container) = engine.inspect::<Container>(id).await? else { return Ok(()) };
        engine.stop(id, container.stop_grace()).await?;
        self.host.logs.keep(id).await;
        self.keep_anonymous_volumes(&container);
        engine.remove_keeping(id, has_heir || self.keeps_data(&container)).await
    }

    async fn resign(&mut self) {
        if let Some(candidacy) = self.candidacy.take() {
            candidacy.resign().await;
        }
    }

    async fn inspect(&self) -> Result<Option<Container>, String> {
        let found = timeout(INSPECT, self.host.engine().find(&self.template.belongs, &self.template.name)).await;
        found.map_err(|_| "the container engine does not answer".to_owned())?
    }

    fn attach_logs(&self) {
        if let (Some(container), Some(revision)) = (&self.container, &self.revision) {
            self.host.logs.attach(&self.service, &container.id, revision);
        }
    }

    /// Reports the replica's status to the clouds, and its health to the task that campaigns for the service's role.
    fn publish(&mut self, wanted: Option<&Wanted>) {
        let status = self.status(wanted);
        if self.container.is_none() {
            // Without a container, stop campaigning: dropping the candidacy releases the role. The next container may
            // have a different role.
            self.candidacy = None;
        } else if self.candidacy.is_none() {
            let definition = self.revision.as_ref().map(|revision| &revision.definition);
            let role = definition.filter(|it| it.agents_campaign()).and_then(|it| self.template.role(it));
            let (tenant, folder) = (self.template.belongs.tenant.clone(), self.template.folder());
            let has_probe = definition.is_some_and(|it| it.sync_probe.is_some());
            self.candidacy = role.map(|role| Candidacy::start(self.host.clone(), tenant, role, folder, has_probe));
        }
        if let Some(candidacy) = &self.candidacy {
            candidacy.set_health(status.phase == Phase::Healthy, status.is_in_sync());
        }

        // The clouds compare the builds that the devices have pulled for the next revision.
        let digests = status.prepared.as_ref().and_then(|next| self.fetches.get(&next.revision)?.digests.get());
        let digests = Vec::from_iter(digests.into_iter().flatten().map(String::as_str));
        self.host.publish(
            &DeviceNote::Digests(&self.service).key(),
            (!digests.is_empty()).then(|| DeviceNote::entry(&digests)),
        );
        self.host.publish(&self.service, Some(status));
    }

    /// Reports the replica as starting during a planned stop, so that the replica counts as neither failed nor healthy.
    fn announce_stop(&self, why: &str) {
        let mut status = self.status(None);
        (status.phase, status.error) = (Phase::Starting, Some(why.into()));
        self.host.publish(&self.service, Some(status));
    }

    fn status(&self, wanted: Option<&Wanted>) -> ReplicaStatus {
        let mut status = self.health.status().clone();
        self.certificate_expires.into_iter().for_each(|expires| status.warn_of_certificate(expires));
        self.health.out_of_sync().into_iter().for_each(|why| status.mark_out_of_sync(why));
        status.revision = self.revision.as_ref().map(Revision::id);
        status.version = self.revision.as_ref().map_or(0, |revision| revision.version);
        let Some(Assignment { run, prepare, .. }) = wanted.map(|wanted| &wanted.assignment) else { return status };
        let error = |revision: &Revision| {
            let mount_error = self.mount_error.clone().filter(|_| revision == run);
            self.outcome(revision).map(|outcome| outcome.err().or(mount_error))
        };
        let cannot_mount = self.mount_error.is_some() && self.is(run) && !self.health.is_running();
        if let Some(why) = error(run).flatten().filter(|_| self.container.is_none() || cannot_mount) {
            (status.phase, status.error) = (Phase::Failed, Some(why));
        }
        let next = if self.is(run) { prepare.as_ref() } else { Some(run) };
        status.prepared = next.and_then(|next| Some(Prepared { revision: next.id(), error: error(next)? }));
        status
    }

    fn outcome(&self, revision: &Revision) -> Outcome {
        self.fetches.get(&revision.id())?.outcome()
    }

    fn is(&self, revision: &Revision) -> bool {
        self.revision.as_ref().is_some_and(|own| own.id() == revision.id())
    }
}
