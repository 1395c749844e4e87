//! Raises an alert for each device that reports a nearly full disk.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use tercet_core::agents::Status;
use tercet_core::alerts::Severity;
use tercet_core::services::DeviceNote;

pub struct Disks;

impl Controller for Disks {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        let (fleet, reports) = (&round.objects.fleet, round.reports);
        for device in fleet.agents.keys().filter(|device| reports.status(device) == Some(Status::Alive)) {
            let Some(status) = reports.device(device).filter(|it| DeviceNote::DiskLow.is_in(it)) else { continue };
            let services = status.replicas.keys().filter(|name| fleet.services.contains_key(*name));
            let hit = services.map(String::as_str).filter(|service| DeviceNote::VolumeLow(service).is_in(status));
            let holds = match Vec::from_iter(hit).join(", ") {
                services if services.is_empty() => "its container engine or its agent uses".to_owned(),
                services => format!("holds the volumes of {services}"),
            };
            let says = format!("on device {device}, the disk that {holds} is nearly full; free space, or enlarge it");
            round.alerts.push(Raised::new(device.as_str(), "disk-low", Severity::High, says));
        }
        Box::pin(async { Ok(()) })
    }
}
