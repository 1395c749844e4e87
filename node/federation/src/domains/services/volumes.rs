//! Keeps the `volume` object of each service with volumes up to date, and raises an alert for a volume that has vanished.
//! The state machine crate has the rule.

use super::fleet::spec;
use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::alerts::Severity;
use tercet_core::quote::Command;
use tercet_core::records::Fatal;
use tercet_core::services::VolumeSpec;
use tercet_core::services::kind::VOLUME;

/// The alert for a volume that has vanished.
pub const LOST: &str = "volume-lost";

#[derive(Default)]
pub struct Volumes {
    recorded: BTreeMap<String, VolumeSpec>,
    /// The results of the latest pass over all services. They are reused while nothing changes.
    found: Option<(Vec<Desired>, Vec<Raised>)>,
}

impl Controller for Volumes {
    fn kinds(&self) -> Vec<&'static str> {
        vec![VOLUME]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { self.record(round) })
    }
}

impl Volumes {
    fn record(&mut self, round: &mut Round<'_>) -> Result<(), Fatal> {
        for id in round.changed.iter().filter(|id| id.kind == VOLUME) {
            match round.replica.read(|view| spec(view.records, id))? {
                Some(spec) => self.recorded.insert(id.name.clone(), spec),
                None => self.recorded.remove(&id.name),
            };
        }
        let found = self.found.take().filter(|_| round.is_unchanged).unwrap_or_else(|| self.compare(round));
        round.desired.extend_from_slice(&found.0);
        round.alerts.extend_from_slice(&found.1);
        self.found = Some(found);
        Ok(())
    }

    fn compare(&self, round: &Round<'_>) -> (Vec<Desired>, Vec<Raised>) {
        let (fleet, none) = (&round.objects.fleet, VolumeSpec::default());
        let (mut desired, mut alerts) = (Vec::new(), Vec::new());
        let declared = fleet.definitions.iter().filter(|(_, it)| it.image.is_some() && it.keeps_data());
        for name in declared.map(|(name, _)| name).chain(self.recorded.keys()).collect::<BTreeSet<_>>() {
            let (recorded, service) = (self.recorded.get(name).unwrap_or(&none), fleet.definitions.get(name));
            let placed = fleet.placements.get(name).into_iter().chain(fleet.moves.get(name)).flatten();
            let running = round.rollouts.get(name).into_iter().flat_map(|rollout| rollout.spec.replicas.keys());
            let devices = placed.chain(running).map(|device| (device.clone(), round.reports.device(device))).collect();
            let next = recorded.next(name, service, &devices);
            if next != *recorded {
                desired.push(Desired::put(VOLUME, name, &next, "as its devices and its placement show"));
            }
            alerts.extend(lost(name, recorded).filter(|_| service.is_some()));
        }
        (desired, alerts)
    }
}

fn lost(service: &str, recorded: &VolumeSpec) -> Option<Raised> {
    let (device, volume) = recorded.missing().next()?;
    let reset = Command::new("tercet service reset-volumes").arg(service).option("--device", device);
    let says = format!(
        "volume {volume} is missing on {device}, so its replica is held back; mount or restore its disk, or start it empty with \
         `{reset}`"
    );
    Some(Raised::new(service, LOST, Severity::Critical, says))
}
