//! The rollout controller. It gathers this cloud's observations of each service with an image, and proposes the next
//! version of its `rollout` object. The state machine crate has the rule. This controller runs before placement and
//! traffic, which follow [`Round::rollouts`].

use super::primary::{Primary, role_of};
use super::{placement, releases, volumes};
use crate::controllers::{Controller, Current, Desired, Raised, Reconciling, Round};
use crate::domains::services::assignments;
use crate::domains::traffic::dns::Published;
use crate::domains::traffic::failover::endpoint_names;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::agents::Status;
use tercet_core::alerts::{self, ALERT, Severity};
use tercet_core::leases::Spec;
use tercet_core::quote::Command;
use tercet_core::records::{Fatal, Records};
use tercet_core::secrets::SECRET;
use tercet_core::services::kind::{DEVICE, PLACEMENT, ROLLOUT, SERVICE};
use tercet_core::services::rollout::{
    Agent, Dns, Inputs, Observation, Pause, RevisionRef, RolloutSpec, Stage, Timers, release_key,
};
use tercet_core::services::{DeviceId, DeviceNote, Observed, Planner, ReplicaStatus, Revision};
use tercet_core::traffic::{Health, Subject};
use tokio::time::Instant;

/// A connected cloud that has not confirmed the removal of an endpoint after this long counts as cut off.
const CLOUD_LAG: Duration = Duration::from_secs(10);

pub struct Rollouts {
    published: Published,
    started: Instant,
    services: BTreeMap<String, Service>,
    /// The services that are reconciled in every round. The others wait for a change.
    unsteady: BTreeSet<String>,
    /// Rollouts without a service.
    orphans: Vec<String>,
}

/// A service that has an image.
struct Service {
    wanted: Revision,
    rollout: Option<Arc<RolloutSpec>>,
    /// The stable version with the current secrets, if the declared version has another container.
    earlier: Option<Revision>,
    /// Whether the declared version returns to a container whose release command has succeeded before.
    is_released: bool,
    former_addresses: BTreeMap<DeviceId, String>,
    timers: Timers,
    /// For each replica without endpoints: the register's height when that was first seen, and the time.
    removed: BTreeMap<DeviceId, (u64, Instant)>,
}

/// How far this cloud has executed the register, and how far all clouds that it can reach have.
#[derive(Clone, Copy)]
struct Heights {
    own: u64,
    reachable: u64,
}

impl Controller for Rollouts {
    fn kinds(&self) -> Vec<&'static str> {
        vec![ROLLOUT, SECRET]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { self.reconcile_all(round) })
    }

    fn forget_observations(&mut self) {
        for service in self.services.values_mut() {
            (service.timers, service.removed) = Default::default();
        }
        self.unsteady = self.services.keys().cloned().collect();
    }
}

impl Rollouts {
    pub fn new(published: Published) -> Self {
        let (services, unsteady, orphans) = Default::default();
        Self { published, started: Instant::now(), services, unsteady, orphans }
    }

    fn reconcile_all(&mut self, round: &mut Round<'_>) -> Result<(), Fatal> {
        self.follow_changes(round)?;
        let objects = round.objects;
        if !round.is_unchanged {
            round.rollouts.clear();
            self.unsteady = self.services.keys().cloned().collect();
            let names = objects.of(ROLLOUT).map(|id| &id.name);
            self.orphans = names.filter(|name| !self.services.contains_key(*name)).cloned().collect();
        }
        for name in &self.orphans {
            round.desired.push(Desired::delete(ROLLOUT, name, "the service is gone, or has no image"));
        }
        if self.unsteady.is_empty() {
            return Ok(());
        }
        let mut hosts = BTreeMap::<&str, Vec<(&str, &str)>>::new();
        for (host, route) in &objects.traffic.routes {
            if let Some((service, zone)) = route.service.as_ref().zip(objects.traffic.zone_of(host))
                && !objects.traffic.primary_hosts().contains(host)
            {
                hosts.entry(service.as_str()).or_default().push((host.as_str(), zone));
            }
        }
        let (own, sealed) = round
            .replica
            .read(|view| Ok((view.state.register().head().results.height, view.state.register().sealed())))?;
        let has_all_clouds = round.federation.peers().iter().all(|peer| peer.connected);
        let heights = Heights { own, reachable: if has_all_clouds { sealed } else { own } };
        let now_ms = self.started.elapsed().as_millis() as u64;
        for name in std::mem::take(&mut self.unsteady) {
            let Some(service) = self.services.get_mut(&name) else { continue };
            let hosts = hosts.get(name.as_str()).map_or(&[][..], Vec::as_slice);
            let routed = Routed { hosts, heights, published: &self.published };
            if !service.reconcile(round, &name, &routed, now_ms)? {
                self.unsteady.insert(name);
            }
        }
        Ok(())
    }

    fn follow_changes(&mut self, round: &Round<'_>) -> Result<(), Fatal> {
        let changed = round.changed.iter().filter(|id| [SERVICE, ROLLOUT].contains(&id.kind.as_str()));
        let mut names: BTreeSet<String> = changed.map(|id| id.name.clone()).collect();
        if round.changed.iter().any(|id| id.kind == SECRET) {
            let has_secrets = |it: &Service| it.earlier.iter().chain([&it.wanted]).any(|it| !it.secrets.is_empty());
            names.extend(self.services.iter().filter(|(_, it)| has_secrets(it)).map(|(name, _)| name.clone()));
        }
        let devices = round.changed.iter().filter(|id| id.kind == DEVICE);
        let devices: BTreeSet<&str> = devices.map(|id| id.name.as_str()).collect();
        if !devices.is_empty() {
            let is_there = |it: &Arc<RolloutSpec>| it.replicas.keys().any(|device| devices.contains(device.as_str()));
            let affected = self.services.iter().filter(|(_, it)| it.rollout.as_ref().is_some_and(is_there));
            names.extend(affected.map(|(name, _)| name.clone()));
        }
        for name in names {
            let before = self.services.remove(&name);
            let Some(found) = round.replica.read(|view| Service::read(view.records, &name))? else { continue };
            let (timers, removed) = before.map(|it| (it.timers, it.removed)).unwrap_or_default();
            self.services.insert(name, Service { timers, removed, ..found });
        }
        Ok(())
    }
}

impl Service {
    fn read(records: &dyn Records, name: &str) -> Result<Option<Self>, Fatal> {
        let Some(wanted) = assignments::wanted(records, name)?.filter(|it| it.definition.image.is_some()) else {
            return Ok(None);
        };
        let rollout = assignments::rollout(records, name, &wanted)?;
        let stable =
            rollout.as_ref().and_then(|rollout| rollout.stable.as_ref()).filter(|it| it.version != wanted.version);
        let stable = stable.map(|stable| assignments::revision(records, name, stable)).transpose()?.flatten();
        let earlier = stable.filter(|stable| !stable.definition.has_container_of(&wanted.definition));
        let earlier = earlier.map(|it| assignments::with_current_secrets(records, name, it)).transpose()?;
        let is_stable =
            rollout.as_ref().and_then(|it| it.stable.as_ref()).is_some_and(|it| it.version == wanted.version);
        let is_released =
            wanted.definition.has_release() && !is_stable && releases::is_rollback(records, name, &wanted)?;
        let former_addresses = assignments::former_addresses(records, name, &wanted, rollout.as_ref())?;
        let (rollout, (timers, removed)) = (rollout.map(Arc::new), Default::default());
        Ok(Some(Self { wanted, rollout, earlier, is_released, former_addresses, timers, removed }))
    }

    /// Whether the service has volumes to keep. The stable version's count too, because a version that drops a volume
    /// may fail and be reverted.
    fn keeps_data(&self) -> bool {
        let declared = &self.wanted.definition;
        declared.keeps_data() || self.earlier.iter().any(|it| declared.keeps_data_of(&it.definition))
    }

    /// Reconciles one service's rollout, and returns whether the rollout is steady.
    fn reconcile(
        &mut self,
        round: &mut Round<'_>,
        name: &str,
        routed: &Routed<'_>,
        now_ms: u64,
    ) -> Result<bool, Fatal> {
        let (objects, fleet) = (round.objects, &round.objects.fleet);
        let placed = fleet.placements.get(name).into_iter().chain(fleet.moves.get(name)).flatten();
        let paused = fleet.paused(name);
        let other_build = other_build(round, name, &self.wanted, placed.clone());
        let mut inputs =
            Inputs::new(&self.wanted, now_ms, placed.filter(|it| !paused.contains(*it)).cloned().collect());
        inputs.replicated = fleet.placements.get(name).filter(|_| fleet.is_replicated(name)).map(BTreeSet::len);
        let primary = Primary::of(round, name, self.rollout.as_deref())?;
        let is_vacant = matches!(primary, Primary::Vacant);
        let role = round.replica.read(|view| role_of(&view, name, &self.wanted.definition))?.map(|lease| lease.spec);
        inputs.primary = primary.device();
        inputs.is_frozen = role.as_ref().is_some_and(|role| role.frozen);
        inputs.is_released = self.is_released;
        inputs.former_addresses.clone_from(&self.former_addresses);
        if !self.wanted.definition.after.is_empty() {
            inputs.prerequisite =
                round.replica.read(|view| releases::prerequisite(view.records, name, &self.wanted))?;
        }
        inputs.ttl_ms = routed.hosts.iter().map(|(_, zone)| objects.traffic.zones[*zone].ttl_ms).max();
        let mut devices = inputs.placed.clone();
        devices.extend(self.rollout.iter().flat_map(|rollout| rollout.replicas.keys().cloned()));
        if let Some(device) = self.rollout.as_ref().and_then(|rollout| rollout.release.as_ref()?.device.as_ref()) {
            inputs.release = round.reports.replica(device, &release_key(name));
            devices.insert(device.clone());
        }
        inputs.rotated = self.earlier.as_ref().map(RevisionRef::of);
        round.is_active |= !devices.is_empty();
        self.removed.retain(|device, _| devices.contains(device));
        for device in devices {
            let silence_ms = round.reports.silence(&device).map_or(u64::MAX, |silence| silence.as_millis() as u64);
            let dns = routed.dns(round, &device, &mut self.removed);
            let failed =
                other_build.as_ref().filter(|(of, _)| *of == device).map(|(_, status)| Agent::Reports(Some(status)));
            let mut observation =
                Observation::new(failed.unwrap_or_else(|| agent(round, name, &device)), silence_ms, dns);
            observation.is_drained = fleet.drained.contains(&device);
            inputs.devices.insert(device, observation);
        }
        let Some(rollout) = self.rollout.clone() else {
            // Without a device nothing runs yet, and a later version can take this one's place at once.
            if !inputs.placed.is_empty() {
                round.desired.push(Desired::put(ROLLOUT, name, &RolloutSpec::first(&inputs), "its first rollout"));
            } else if objects.has(ROLLOUT, name) {
                round.desired.push(Desired::delete(ROLLOUT, name, "its service was deleted"));
            }
            return Ok(false);
        };
        // A single replica is not moved for an update if it has volumes, or if a person chose its device.
        let is_by_hand = objects.version(PLACEMENT, name).is_some_and(|version| version.is_by_hand);
        let single = fleet.placements.get(name).filter(|placed| placed.len() == 1).and_then(BTreeSet::first);
        let keeps_data = self.keeps_data();
        let single = single.filter(|_| !is_by_hand && !keeps_data);
        inputs.is_movable_single = single.is_some();
        inputs.has_spare = single.is_some_and(|device| has_spare(round, name, &rollout, device));
        let decision = rollout.decide(&inputs, &mut self.timers);
        if decision.next != *rollout {
            round.desired.push(Desired::put(ROLLOUT, name, &decision.next, decision.why));
        }
        let quiet = round.alerts.len();
        raise_alerts(round, name, &rollout, decision.all_fail);
        let is_in_sync =
            |it: &&Observation<'_>| matches!(it.agent, Agent::Reports(Some(status)) if status.is_in_sync());
        round.alerts.extend(out_of_sync(
            name,
            &decision.out_of_sync,
            inputs.devices.values().filter(is_in_sync).count(),
            is_vacant,
        ));
        round
            .alerts
            .extend(decision.pause.map(|pause| pause_alert(name, rollout.target.version, pause, role.as_ref())));
        round.is_unchanged &= round.rollouts.get(name).is_some_and(|before| before.avoid == decision.avoid);
        let (avoid, former_addresses) = (decision.avoid, inputs.former_addresses);
        round.rollouts.insert(name.to_owned(), Current { spec: rollout, avoid, keeps_data, former_addresses });
        // A service with an alert is not steady: an alert that is not raised again in each round is resolved.
        Ok(decision.is_steady && round.alerts.len() == quiet)
    }
}

/// The DNS state of the hosts that are routed to one service.
struct Routed<'a> {
    /// The service's hosts, each with its zone.
    hosts: &'a [(&'a str, &'a str)],
    heights: Heights,
    published: &'a Published,
}

impl Routed<'_> {
    fn dns(&self, round: &Round<'_>, device: &DeviceId, removed: &mut BTreeMap<DeviceId, (u64, Instant)>) -> Dns {
        let traffic = &round.objects.traffic;
        let endpoint = |(host, _): &(&str, &str)| {
            let mut endpoints = traffic.endpoints_of(host);
            endpoints.find(|(_, it)| it.device.as_deref() == Some(device.as_str())).map(|(name, _)| name.clone())
        };
        let endpoints: Vec<String> = self.hosts.iter().filter_map(endpoint).collect();
        if !endpoints.is_empty() {
            removed.remove(device);
            let is_complete = endpoints.len() == self.hosts.len();
            let is_down = endpoints.into_iter().any(|name| traffic.health(&Subject::Endpoint(name)) == Health::Down);
            return match (is_down, is_complete) {
                (true, _) => Dns::Down,
                (false, true) => Dns::Listed,
                (false, false) => Dns::Changing,
            };
        }
        if self.hosts.is_empty() || round.objects.fleet.declared.get(device).is_none_or(|it| it.address.is_none()) {
            return Dns::Unrouted;
        }
        let (height, since) = *removed.entry(device.clone()).or_insert((self.heights.own, Instant::now()));
        let cloud_lags = self.heights.reachable < height && since.elapsed() < CLOUD_LAG;
        let is_answered =
            |(host, zone): &(&str, &str)| self.published.may_answer(zone, host, &endpoint_names(device, host));
        if cloud_lags || self.hosts.iter().any(is_answered) { Dns::Changing } else { Dns::Absent }
    }
}

fn agent<'a>(round: &Round<'a>, name: &str, device: &DeviceId) -> Agent<'a> {
    let reports = round.reports;
    match reports.status(device) {
        None => Agent::Absent,
        Some(status) if status != Status::Alive || reports.cannot_run_containers(device).is_some() => Agent::Dead,
        _ => Agent::Reports(reports.replica(device, name)),
    }
}

/// A device that has pulled another build of the wanted image than the first one, with a status in which that pull has failed.
fn other_build<'a>(
    round: &Round<'_>,
    name: &str,
    wanted: &Revision,
    devices: impl Iterator<Item = &'a DeviceId>,
) -> Option<(DeviceId, ReplicaStatus)> {
    let mut pulled = devices.filter_map(|device| {
        let Agent::Reports(Some(status)) = agent(round, name, device) else { return None };
        let digests = BTreeSet::from_iter(DeviceNote::Digests(name).lines(round.reports.device(device)?));
        (status.prepared.as_ref()?.revision == wanted.id() && !digests.is_empty()).then_some((device, status, digests))
    });

    let (first, _, build) = pulled.next()?;
    let (device, status, _) = pulled.find(|(.., other)| other.is_disjoint(&build))?;
    let mut status = status.clone();
    status.prepared.as_mut()?.error = Some(format!(
        "its tag names another build than on {first}; run `tercet service restart`, or name the image by its digest"
    ));
    Some((device.clone(), status))
}

/// Whether another device can take a service's single replica. The search runs only while that replica waits for its
/// update.
fn has_spare(round: &Round<'_>, name: &str, rollout: &RolloutSpec, device: &DeviceId) -> bool {
    if !rollout.is_outdated(device) || rollout.stage(device) != Some(Stage::Serving) {
        return false;
    }
    let (fleet, mut availability) = (&round.objects.fleet, placement::availability(round));
    availability.unusable.extend(fleet.devices.keys().filter(|it| !fleet.agents.contains_key(*it)).cloned());
    let mut observed = Observed::default();
    observed.avoid.clone_from(&rollout.failing);
    Planner::new(fleet, &availability).spare(name, device, &observed).is_some()
}

fn raise_alerts(round: &mut Round<'_>, name: &str, rollout: &RolloutSpec, all_fail: bool) {
    if let Some(failure) = &rollout.failure {
        let outcome = match &rollout.stable {
            Some(stable) if rollout.failed_rotation.is_some() => {
                format!("version {} keeps its old secrets, because it fails with the changed ones", stable.version)
            }
            Some(stable) if stable.version == failure.revision.version => {
                "the service reverts to the earlier values of its secrets".into()
            }
            Some(stable) => format!("the service reverts to version {}", stable.version),
            None => "there is no earlier version to revert to".into(),
        };
        let says =
            format!("the rollout of version {} failed, and {outcome}: {}", failure.revision.version, failure.reason);
        round.alerts.push(Raised::new(name, "rollout", Severity::High, says));
    }
    let expiring =
        rollout.replicas.keys().filter_map(|device| round.reports.replica(device, name)?.certificate_expires());
    if let Some(expires) = expiring.min() {
        let says = format!("its probe sees a TLS certificate that expires at {}; renew it", expires.to_rfc3339());
        round.alerts.push(Raised::new(name, "certificate", Severity::High, says));
    }
    if all_fail && !round.objects.has(ALERT, &alerts::name(name, volumes::LOST)) {
        let logs = Command::new("tercet service logs").arg(name);
        let says = format!("every replica keeps failing, so none is moved; see `{logs}`");
        round.alerts.push(Raised::new(name, "failing", Severity::Critical, says));
    }
}

fn out_of_sync(name: &str, devices: &BTreeSet<DeviceId>, in_sync: usize, is_vacant: bool) -> Option<Raised> {
    let first = devices.first()?;

    // Without a primary no standby can be in sync, and any of them may have the latest data.
    if is_vacant {
        let show = Command::new("tercet service show").arg(name);
        let says = format!(
            "no replica is the primary, so the standbys are not in sync; keep their volumes, and see `{show}`. Bring the last primary \
             back, or accept the loss of what a standby lacks with `tercet role handover ROLE --to on-DEVICE --force`. \
             If the program elects its primary, use its own command for that"
        );
        return Some(Raised::new(name, "out-of-sync", Severity::Critical, says));
    }

    let logs = Command::new("tercet service logs").arg(name).option("--device", first);
    let reset = Command::new("tercet service reset-volumes").arg(name).option("--device", first);
    let (severity, effect) = match in_sync < 2 {
        true => (Severity::Critical, ", so a failover would lose data or be refused"),
        false => (Severity::High, ""),
    };
    let named = Vec::from_iter(devices.iter().map(DeviceId::as_str)).join(", ");
    let says = format!(
        "{named} {} not in sync{effect}; `{logs}` shows why. Repair the network or the settings between the replicas. If one is \
         too far behind to catch up, let it copy the data again with `{reset}`",
        if devices.len() == 1 { "is" } else { "are" }
    );
    Some(Raised::new(name, "out-of-sync", severity, says))
}

fn pause_alert(name: &str, version: u64, pause: Pause, role: Option<&Spec>) -> Raised {
    let why = match (pause, role) {
        (Pause::Frozen, Some(Spec { tenant, lease, .. })) => format!(
            "the primary has to stop next, and its role is frozen. It continues after `{}`",
            Command::new("tercet role thaw").arg(lease).option("--tenant", tenant)
        ),
        (Pause::OutOfSync, _) => {
            "too few replicas are in sync to stop another one. It continues when they are; if this version \
            is the repair, apply it with `sync_probe = \"\"`, and set the probe again afterwards"
                .to_owned()
        }
        _ => format!(
            "replicas that have worked fail too. It continues when they recover; see `{}`",
            Command::new("tercet service logs").arg(name)
        ),
    };
    Raised::new(name, "paused", Severity::High, format!("the rollout of version {version} is paused, because {why}"))
}
