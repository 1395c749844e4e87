//! The identities of a service's volumes. The register keeps them, because a machine that loses a volume may lose everything else too.
//!
//! An identity is a generation, which is part of the volume's name on the device. Giving up a volume starts the next generation, so the
//! old data is never mounted again, even if its disk returns. A device reports a volume, under [`volume_key`], only while its container
//! engine differs from the record, and it never creates one that the record says it has had. Only the device knows the volumes that an
//! image declares, so these enter the record with their first report, under a name that begins with an underscore.

use super::device::DeviceId;
use super::revision::{Phase, ReplicaStatus};
use super::service::ServiceDefinition;
use super::status::DeviceStatus;
use super::{STATEFUL_SINCE, kind};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, Writers};
use crate::base::ids::HolderId;
use crate::base::rejection::{Answer, Code, refuse};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    let (service, volume) = key.split_once(KEY_SEPARATOR)?;
    HolderId::new(volume.strip_prefix('_').unwrap_or(volume)).is_ok().then_some(service)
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
    /// The next version of the record of the service `name`. `devices` are those on which it is placed or still runs,
    /// each with its status if it has reported one.
    pub fn next(
        &self,
        name: &str,
        service: Option<&ServiceDefinition>,
        devices: &BTreeMap<DeviceId, Option<&DeviceStatus>>,
    ) -> Self {
        let prefix = volume_key(name, "");
        let reports = |device: &DeviceId| {
            let all = devices.get(device).copied().flatten().into_iter().flat_map(|status| &status.replicas);
            BTreeMap::from_iter(all.filter_map(|(key, report)| Some((key.strip_prefix(&prefix)?, report))))
        };
        let is_disposable = |name: &str| service.is_some_and(|service| service.disposable_volumes.contains(name));
        let mut next = self.clone();
        for (device, volumes) in &mut next.devices {
            for (name, volume) in volumes.iter_mut() {
                *volume = match (devices.contains_key(device), volume.state) {
                    (false, VolumeState::New) => *volume,
                    (false, _) => volume.given_up(),
                    (true, _) if is_disposable(name) => VolumeIdentity { state: VolumeState::New, ..*volume },
                    (true, _) => volume.after(reports(device).get(name.as_str()).copied()),
                };
            }
            volumes.retain(|_, volume| devices.contains_key(device) || *volume != VolumeIdentity::default());
        }
        let mounted = service.iter().flat_map(|service| &service.volumes).filter(|it| !is_disposable(&it.name));
        for device in devices.keys() {
            let of_image = reports(device).into_keys().filter(|volume| volume.starts_with('_'));
            for volume in mounted.clone().map(|it| it.name.as_str()).chain(of_image) {
                if next.len() < MAX_RECORDED {
                    next.devices.entry(device.clone()).or_default().entry(volume.to_owned()).or_default();
                }
            }
        }
        next.devices.retain(|_, volumes| !volumes.is_empty());
        next
    }

    /// Each missing volume, with its device.
    pub fn missing(&self) -> impl Iterator<Item = (&DeviceId, &str)> {
        self.all().filter(|(.., volume)| volume.state == VolumeState::Missing).map(|(device, name, _)| (device, name))
    }

    fn all(&self) -> impl Iterator<Item = (&DeviceId, &str, VolumeIdentity)> {
        let devices = self.devices.iter();
        devices.flat_map(|(device, volumes)| volumes.iter().map(move |(name, volume)| (device, name.as_str(), *volume)))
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

    /// A person may only give a volume up. Any other edit would put an empty or an outdated volume under a replica.
    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        for Edit { id, before, after } in edits.iter().filter(|_| !objects.is_motion()) {
            let Some(after) = after else {
                if objects.get(&ObjectId::new(kind::PLACEMENT, &id.name))?.is_some() {
                    return refuse(Code::InvalidRequest, format!("{id} is in use; delete the placement first"));
                }
                continue;
            };
            for (device, name, old) in before.iter().flat_map(Self::all) {
                let new = after.devices.get(device).and_then(|volumes| volumes.get(name));
                if new != Some(&old) && new != Some(&old.given_up()) {
                    let why = format!(
                        "{id}: volume {name} on {device} must stay as recorded, or be given up for generation {} in state `new`",
                        old.given_up().generation
                    );
                    return refuse(Code::InvalidRequest, why);
                }
            }
        }
        Ok(())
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
        next(record, Some(&serde_json::from_value(service).unwrap()), placed, "data", report)
    }

    fn next(
        record: &VolumeSpec,
        service: Option<&ServiceDefinition>,
        placed: &[&str],
        volume: &str,
        report: Option<ReplicaStatus>,
    ) -> VolumeSpec {
        let mut status = DeviceStatus::default();
        status.replicas.extend(report.map(|report| (volume_key("shop/db", volume), report)));
        record.next("shop/db", service, &placed.iter().map(|it| (it.parse().unwrap(), Some(&status))).collect())
    }

    #[test]
    fn a_volume_of_the_image_is_recorded_from_its_first_report() {
        assert_eq!(volume_service(&volume_key("shop/db", "_10b4")), Some("shop/db"));
        let (mut record, mut known) = (VolumeSpec::default(), VolumeIdentity::default());
        for (is_found, state) in [(true, New), (true, Present), (false, Missing)] {
            record = next(&record, None, &["a"], "_10b4", known.report(is_found));
            known = record.all().next().unwrap().2;
            assert_eq!(known.state, state);
        }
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
        let returned = next(&left, None, &["a"], "data", data(&new).report(true));
        assert_eq!(data(&returned), VolumeIdentity { generation: 1, state: New });
    }
}
