//! The identities of a service's volumes. The register keeps them, because a machine that loses a volume may lose everything else too.
//!
//! An identity is a generation, which is part of the volume's name on the device. Giving up a volume starts the next generation, so the
//! old data is never mounted again, even if its disk returns. A device reports a volume, under [`volume_key`], only while its container
//! engine differs from the record, and it never creates one that the record says it has had.

use super::device::DeviceId;
use super::revision::{Phase, ReplicaStatus};
use super::service::ServiceDefinition;
use super::{STATEFUL_SINCE, kind};
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use crate::base::ids::HolderId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Stands between a service and a volume in the key of a report. Neither name can contain it.
const KEY_SEPARATOR: &str = ":volume:";
/// The most volumes that are recorded for one service, over all devices that it has ever had.
const MAX_RECORDED: usize = 1_024;

/// The spec of a `volume` object: the volumes of the service of the same name that are not disposable. It outlives the
/// service, as they do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VolumeSpec {
    /// For each device, its volumes by name.
    pub devices: BTreeMap<DeviceId, BTreeMap<String, VolumeIdentity>>,
}

/// The record of one volume on one device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VolumeIdentity {
    /// How often this volume was given up on this device.
    pub generation: u32,
    pub state: VolumeState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum VolumeState {
    /// The device has not reported this generation yet, and may create it.
    #[default]
    New,
    Present,
    /// The device has had the volume, and cannot find it.
    Missing,
}

/// The key under which a device reports one of a service's volumes.
pub fn volume_key(service: &str, volume: &str) -> String {
    format!("{service}{KEY_SEPARATOR}{volume}")
}

/// The service whose volume has this key.
pub fn volume_service(key: &str) -> Option<&str> {
    key.split_once(KEY_SEPARATOR).filter(|(_, volume)| HolderId::new(*volume).is_ok()).map(|(service, _)| service)
}

impl VolumeIdentity {
    /// Whether a container may start. `is_found` says whether the device has this generation of the volume.
    pub fn admits(self, is_found: bool) -> bool {
        is_found || self.state == VolumeState::New || mutant!(MissingVolumeIgnored)
    }

    /// The device's report about the volume, if the record is out of date.
    pub fn report(self, is_found: bool) -> Option<ReplicaStatus> {
        let phase = if is_found { Phase::Healthy } else { Phase::Failed };
        let status = ReplicaStatus { version: self.generation.into(), phase, ..ReplicaStatus::default() };
        (is_found != (self.state == VolumeState::Present)).then_some(status)
    }

    /// The identity of the empty volume that takes this one's place.
    #[must_use]
    pub fn given_up(self) -> Self {
        Self { generation: self.generation.saturating_add(1), state: VolumeState::New }
    }

    fn after(self, report: Option<&ReplicaStatus>) -> Self {
        let phase = report.filter(|report| report.version == u64::from(self.generation)).map(|report| report.phase);
        match (self.state, phase) {
            (_, Some(Phase::Healthy)) => Self { state: VolumeState::Present, ..self },
            (VolumeState::Present, Some(Phase::Failed)) => Self { state: VolumeState::Missing, ..self },
            _ => self,
        }
    }
}

impl VolumeSpec {
    /// The next version of the record. `devices` are those on which the service is placed or still runs, and `reported`
    /// gives a device's report about a volume.
    pub fn next<'a>(
        &self,
        service: Option<&ServiceDefinition>,
        devices: &BTreeSet<DeviceId>,
        reported: impl Fn(&DeviceId, &str) -> Option<&'a ReplicaStatus>,
    ) -> Self {
        let is_disposable = |name: &str| service.is_some_and(|service| service.disposable_volumes.contains(name));
        let mut next = self.clone();
        for (device, volumes) in &mut next.devices {
            for (name, volume) in volumes.iter_mut() {
                *volume = match (devices.contains(device), volume.state) {
                    (false, VolumeState::New) => *volume,
                    (false, _) => volume.given_up(),
                    (true, _) if is_disposable(name) => VolumeIdentity { state: VolumeState::New, ..*volume },
                    (true, _) => volume.after(reported(device, name)),
                };
            }
            volumes.retain(|_, volume| devices.contains(device) || *volume != VolumeIdentity::default());
        }
        let mounted = service.iter().flat_map(|service| &service.volumes).filter(|it| !is_disposable(&it.name));
        for (volume, device) in mounted.flat_map(|volume| devices.iter().map(move |device| (volume, device))) {
            if next.len() < MAX_RECORDED {
                next.devices.entry(device.clone()).or_default().entry(volume.name.clone()).or_default();
            }
        }
        next.devices.retain(|_, volumes| !volumes.is_empty());
        next
    }

    /// Each missing volume, with its device.
    pub fn missing(&self) -> impl Iterator<Item = (&DeviceId, &str)> {
        self.devices.iter().flat_map(|(device, volumes)| {
            let missing = volumes.iter().filter(|(_, volume)| volume.state == VolumeState::Missing);
            missing.map(move |(name, _)| (device, name.as_str()))
        })
    }

    fn len(&self) -> usize {
        self.devices.values().map(BTreeMap::len).sum()
    }
}

impl Declared for VolumeSpec {
    const KIND: &'static str = kind::VOLUME;
    const SINCE: u32 = STATEFUL_SINCE;

    /// It refers neither to its service nor to its devices, which may be deleted and declared again.
    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.len() > MAX_RECORDED {
            return Err(format!("at most {MAX_RECORDED} volumes are recorded for one service"));
        }
        Ok(Needs { tenant: Some(id.in_tenant()?.0), writers: Writers::AdministratorsOrClouds, ..Needs::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use VolumeState::{Missing, New, Present};
    use serde_json::json;

    /// The record after device `a` has said whether it finds its volume.
    fn observe(record: &VolumeSpec, placed: &[&str], is_found: bool) -> VolumeSpec {
        let service = json!({ "tier": "bronze", "volumes": ["data:/data", "tmp:/tmp"], "disposableVolumes": ["tmp"] });
        let report = record.devices.values().next().and_then(|volumes| volumes["data"].report(is_found));
        let placed = placed.iter().map(|device| device.parse().unwrap()).collect();
        record.next(Some(&serde_json::from_value(service).unwrap()), &placed, |_, _| report.as_ref())
    }

    fn data(record: &VolumeSpec) -> VolumeIdentity {
        assert_eq!(record.len(), 1, "a disposable volume is not recorded");
        record.devices.values().next().unwrap()["data"]
    }

    #[test]
    fn a_volume_that_was_there_is_never_created_again_until_it_is_given_up() {
        let mut record = VolumeSpec::default();
        for (is_found, state) in [(false, New), (false, New), (true, Present), (false, Missing), (true, Present)] {
            record = observe(&record, &["a"], is_found);
            assert_eq!(data(&record), VolumeIdentity { generation: 0, state });
            assert_eq!(data(&record).admits(false), state == New);
        }
        assert!(data(&record).given_up().admits(false));
    }

    #[test]
    fn a_replica_that_returns_to_a_device_gets_the_next_generation_and_an_old_report_changes_nothing() {
        let new = observe(&VolumeSpec::default(), &["a"], false);
        let left = observe(&observe(&new, &["a"], true), &[], true);
        assert_eq!(observe(&left, &[], false), left);
        let (old_report, placed) = (data(&new).report(true), ["a".parse().unwrap()].into());
        let returned = left.next(None, &placed, |_, _| old_report.as_ref());
        assert_eq!(data(&returned), VolumeIdentity { generation: 1, state: New });
    }
}
