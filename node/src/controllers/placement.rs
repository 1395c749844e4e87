//! Keeps each service on live devices that satisfy its tier, and raises alerts where that fails.

use super::{Controller, Desired, Raised, Reconciling, Round};
use crate::fleet::Reports;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_core::agents::Status;
use tercet_core::alerts::{self, ALERT, SILENT, Severity};
use tercet_core::services::kind::{MOVE, PLACEMENT};
use tercet_core::services::{DeviceId, Fleet, Miss, PlacementSpec, Rule, Sight, Step};

/// After so long other devices are tried in place of those on which a service does not come up.
const MOVE_LIMIT_MS: u64 = 600_000;
/// What is mended within so long calls nobody.
const GRACE: Duration = Duration::from_secs(20);
/// Devices that come up together are all there before the first three of them are chosen.
const SETTLED: Duration = Duration::from_secs(1);

type Devices = BTreeSet<DeviceId>;

/// A choice among many devices takes time, so it is made again only when something has changed.
#[derive(Default)]
pub struct Placement {
    unusable: Devices,
    /// These, and those without an agent: nobody starts a container there.
    unattended: Devices,
    steps: BTreeMap<String, ((Devices, bool), Step)>,
}

impl Controller for Placement {
    fn kinds(&self) -> Vec<&'static str> {
        Fleet::KINDS.into()
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(self.place(round).map(Ok))
    }
}

impl Placement {
    async fn place(&mut self, round: &mut Round<'_>) {
        let (objects, fleet, reports) = (round.objects, &round.objects.fleet, round.reports);
        round.is_active |= !fleet.devices.is_empty();
        let unusable = unusable(round, reports);
        if unusable != self.unusable || round.changed.iter().any(|id| Fleet::KINDS.contains(&id.kind.as_str())) {
            let without_agent = fleet.devices.keys().filter(|device| !fleet.agents.contains_key(device));
            *self = Self {
                unattended: without_agent.chain(&unusable).cloned().collect(),
                unusable,
                steps: BTreeMap::new(),
            };
        }
        for (name, service) in &fleet.services {
            let Ok(rule) = fleet.rule(service) else { continue };
            let involved = fleet.placements.get(name).into_iter().chain(fleet.moves.get(name)).flatten();
            let running: Devices = involved.filter(|it| reports.state(it, name, service).counts()).cloned().collect();
            let is_overdue = objects.version(MOVE, name).is_some_and(|it| it.time.0 + MOVE_LIMIT_MS < round.now.0);
            let seen = (running, is_overdue);
            if self.steps.get(name).is_none_or(|(before, _)| *before != seen) {
                let is_by_hand = objects.version(PLACEMENT, name).is_some_and(|version| version.is_by_hand);
                let sight = Sight { unusable: &self.unusable, running: &seen.0, is_overdue, is_by_hand };
                // An image goes where agents are, if those devices can keep its tier.
                let step = (service.image.is_some() && !is_by_hand && self.unattended.len() > self.unusable.len())
                    .then(|| fleet.next_step(name, &rule, &Sight { unusable: &self.unattended, ..sight }))
                    .filter(|step| !matches!(step, Step::Stuck(_) | Step::EndMove))
                    .unwrap_or_else(|| fleet.next_step(name, &rule, &sight));
                self.steps.insert(name.clone(), (seen, step));
                tokio::task::yield_now().await;
            }
            let ((running, _), step) = &self.steps[name];
            self.take(round, name, step);
            judge(round, name, &rule, running);
        }
        for id in objects.of(PLACEMENT).chain(objects.of(MOVE)).filter(|id| !fleet.services.contains_key(&id.name)) {
            round.desired.push(Desired::delete(&id.kind, &id.name, "the service is gone"));
        }
    }

    fn take(&self, round: &mut Round<'_>, name: &str, step: &Step) {
        let fleet = &round.objects.fleet;
        let placed = fleet.placements.get(name);
        let put = |kind, devices: &Devices| {
            let why = match placed.map(|placed| placed.intersection(&self.unusable).next()) {
                None => "its first placement".into(),
                Some(Some(device)) if fleet.drained.contains(device) => format!("{device} is drained"),
                Some(Some(device)) => format!("{device} is silent"),
                Some(None) => "other devices fit it better".into(),
            };
            Desired::put(kind, name, &PlacementSpec { devices: devices.clone() }, why)
        };
        match step {
            Step::Stay => {}
            Step::Place(devices) if placed.is_none() => round.desired.push(put(PLACEMENT, devices).after(SETTLED)),
            Step::Place(devices) => round.desired.push(put(PLACEMENT, devices)),
            Step::Move(devices) => round.desired.push(put(MOVE, devices)),
            Step::EndMove => round.desired.push(Desired::delete(MOVE, name, "it is over")),
            Step::Stuck(why) => {
                let labels = fleet.services[name].compliance_requirements.iter();
                let says =
                    labels.fold(why.to_string(), |says, label| format!("{says}; the device must declare {label}"));
                round.alerts.push(Raised::new(name, "no-place", Severity::High, says).after(GRACE / 4));
            }
        }
    }
}

/// Devices that take nothing. One that fell silent stays so until its alert is resolved, which waits longer each time.
fn unusable(round: &mut Round<'_>, reports: &Reports) -> Devices {
    let fleet = &round.objects.fleet;
    let mut unusable = fleet.drained.clone();
    for device in fleet.agents.keys().filter(|device| !fleet.drained.contains(*device)) {
        let (status, has_alert) =
            (reports.status(device), round.objects.has(ALERT, &alerts::name(device.as_str(), SILENT)));
        // One that never reported is not there yet, unless this cloud forgot what it heard.
        if status == Some(Status::Stale) || (has_alert && status != Some(Status::Alive)) {
            let says = format!("no heartbeat from device {device}; start `tercet device run` there, or drain it");
            round.alerts.push(Raised::new(device.as_str(), SILENT, Severity::Medium, says));
        }
        if has_alert || status != Some(Status::Alive) {
            unusable.insert(device.clone());
        }
    }
    unusable
}

fn judge(round: &mut Round<'_>, name: &str, rule: &Rule, running: &Devices) {
    let fleet = &round.objects.fleet;
    let Some(placed) = fleet.placements.get(name) else { return };
    if !fleet.keeps(rule, placed) {
        let judged = fleet.judge(rule, placed);
        let missing: Vec<String> = judged.missing.iter().map(Miss::to_string).collect();
        round.alerts.push(Raised::new(name, "diversity", judged.severity.unwrap_or(Severity::Low), missing.join("; ")));
    }
    let is_started = |device: &&DeviceId| fleet.services[name].image.is_none() || fleet.agents.contains_key(device);
    let (run, all) = (placed.intersection(running).filter(is_started).count(), placed.len());
    if run < all {
        let severity = if 2 * run > all { Severity::High } else { Severity::Critical };
        round.alerts.push(
            Raised::new(
                name,
                "replicas",
                severity,
                format!("{run} of {all} replicas are running; see `tercet service show`"),
            )
            .after(GRACE),
        );
    }
}
