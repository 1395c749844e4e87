//! The `device`, `tier`, `placement` and `move` kinds. A placement is accepted only if its devices, as they are at that point
//! of the register, satisfy the service's tier.

use super::capacity::{self, Resources};
use super::classify::Sources;
use super::compat::{DeviceSpec, TierSpec};
use super::device::{Device, DeviceId, Known, Label, Vendor};
use super::region::RegionTable;
use super::requirements::{Constraints, Requirements};
use super::service::ServiceDefinition;
use super::status::MAX_REPORTED_REPLICAS;
use super::survey::{self, GridSpec, OWN_GRID, SurveySpec};
use super::tier::{MAX_REPLICAS, Standard, TierDefinition};
use super::{RELEASES_SINCE, ROLLOUTS_SINCE, STATEFUL_SINCE, bounds, checks, kind, volumes};
use crate::base::declared::{
    Declared, Edit, MAX_NAME_BYTES, Needs, ObjectId, Objects, Others, Writers, has_any_field, other_spec, since_unless,
};
use crate::base::ids::{CloudId, HolderId};
use crate::base::rejection::{Answer, Code, refuse};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;

/// The maximum number of devices in a placement: the running replicas, and as many replacements during a move.
pub const MAX_DEVICES: usize = 2 * MAX_REPLICAS as usize;
/// The longest text that names an address or an image, in bytes.
const MAX_TEXT_BYTES: usize = 255;

/// The version of the register's rules that introduced devices, services, tiers and placements.
pub(super) const SINCE: u32 = crate::base::rules::SERVICES_SINCE;

/// The spec of a device: a machine that can run services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct DeviceDefinition {
    /// The device's IP address or host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The agent that runs its containers and sends its heartbeats, as `TENANT/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The cloud that the device belongs to.
    pub cloud: CloudId,
    /// The device's cost, in thousandths of a unit that the operator chooses.
    #[serde(default)]
    pub cost_milli: u64,
    /// The operator's statements about the device. A survey overrides them.
    #[serde(default)]
    pub declared: DeclaredFacts,
    /// Whether the device is drained: no service is placed on it any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// The memory that services may reserve. Unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The CPU that services may reserve, in thousandths of a core. Unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u32>,
    /// Whether replicas leave the drained device even though their volumes stay behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
    /// Like `abandon_volumes`, but only for these services, each as `TENANT/NAME`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub abandon_services: BTreeSet<String>,
}

/// The facts about a device that its declaration states. They are not verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclaredFacts {
    /// The autonomous system number of the device's network. It may also be written like `AS14671`.
    #[serde(default, deserialize_with = "asn", skip_serializing_if = "Option::is_none")]
    pub asn: Option<u32>,
    /// The compliance labels that the device declares, which services may require.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub compliance: BTreeSet<Label>,
    /// The country, as an ISO 3166-1 code or an English name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    /// The state or province, which selects the power region. It needs `country`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The device's trusted hardware, written as its vendor or its product name (`amd-sev-snp`).
    #[serde(default, deserialize_with = "vendor", skip_serializing_if = "Option::is_none")]
    pub tee: Option<Vendor>,
}

pub(super) fn asn<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Written {
        Number(u32),
        Text(String),
    }
    match Written::deserialize(from)? {
        Written::Number(number) => Ok(Some(number)),
        Written::Text(text) => {
            let digits = text.trim().trim_start_matches(['A', 'a']).trim_start_matches(['S', 's']);
            let wrong = |_| D::Error::custom(format!("{text:?} is not an AS number; write 14671 or AS14671"));
            digits.parse().map(Some).map_err(wrong)
        }
    }
}

fn vendor<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vendor>, D::Error> {
    String::deserialize(from)?.parse().map(Some).map_err(D::Error::custom)
}

impl DeviceDefinition {
    /// Builds the device from its declared facts. The power region comes from the built-in table.
    pub fn device(&self, id: DeviceId) -> Result<Device, String> {
        self.device_in(id, &RegionTable::default())
    }

    pub(super) fn device_in(&self, id: DeviceId, grid: &RegionTable) -> Result<Device, String> {
        let DeclaredFacts { asn, compliance, country, state, tee } = &self.declared;
        let mut device = Device::new(id, self.cloud.clone());
        device.network = asn.map(Known::declared);
        device.vendor = tee.map(Known::declared);
        match (country, state) {
            (Some(country), state) => {
                let place = grid.locate(country, state.as_deref()).map_err(|why| why.to_string())?;
                device.country = Some(Known::declared(place.country));
                let sure = |regions| Known::declared(regions).with_confidence(place.confidence);
                (device.power_region, device.interconnection) =
                    (place.power.map(sure), place.interconnection.map(sure));
            }
            (None, Some(state)) => return Err(format!("state {state:?} needs its country, as in `country = \"US\"`")),
            (None, None) => {}
        }
        device.cost_milli = self.cost_milli;
        device.compliance = compliance.clone();
        Ok(device)
    }

    /// The memory and CPU that services may reserve.
    pub fn capacity(&self) -> Resources {
        Resources::new(self.memory_bytes, self.cpu_milli)
    }

    fn reporter(&self) -> Result<Option<ObjectId>, String> {
        let Some(agent) = &self.agent else { return Ok(None) };
        let id = ObjectId::new("agent", agent.as_str());
        HolderId::new(id.in_tenant()?.1).map_err(|error| error.to_string())?;
        Ok(Some(id))
    }
}

impl Declared for DeviceDefinition {
    const KIND: &'static str = kind::DEVICE;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["abandonServices"]) {
            STATEFUL_SINCE
        } else if has_any_field(spec, &["abandonVolumes"]) {
            RELEASES_SINCE
        } else {
            since_unless::<DeviceSpec>(spec, ROLLOUTS_SINCE)
        }
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        self.device(DeviceId::new(&id.name).map_err(|error| error.to_string())?)?;
        short(self.address.as_deref()).map_err(|why| format!("address: {why}"))?;
        bounds::check_resources(self.memory_bytes, self.cpu_milli)?;
        // Refuse `abandon_volumes` on a device that is not drained. The flag would otherwise stay set, and a later
        // drain would abandon volumes although its author did not ask for that.
        if self.abandon_volumes && !self.drained {
            return Err("abandon_volumes is only for a drained device; set it to false as well".into());
        }
        if !self.abandon_services.is_empty() && !self.drained {
            return Err("abandon_services is only for a drained device; empty it as well".into());
        }
        let is_service = |name: &String| name.len() <= MAX_NAME_BYTES && name.contains('/');
        if self.abandon_services.len() > MAX_REPORTED_REPLICAS || !self.abandon_services.iter().all(is_service) {
            return Err(format!(
                "abandon_services takes at most {MAX_REPORTED_REPLICAS} services, each as TENANT/NAME"
            ));
        }
        let (cloud, objects) = (Some(self.cloud.clone()), self.reporter()?.into_iter().collect());
        let writers = Writers::Delegate(ObjectId::new(kind::ENROLMENT, &id.name));
        let since = super::region::since(self.declared.country.as_deref(), self.declared.state.as_deref());
        Ok(Needs { cloud, objects, writers, since, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        checks::new_values(edits, objects, "address", |device| device.address.as_slice(), checks::check_address)?;
        for Edit { id, before, after } in edits {
            let [before, after] = [before, after].map(|spec| spec.as_ref().map(Self::capacity).unwrap_or_default());
            if after != before && after != Resources::default() {
                capacity::check_capacity(id, after, objects)?;
            }
        }
        for Edit { id, before, after } in edits {
            let is_new = |service: &&String| before.as_ref().is_none_or(|it| !it.abandon_services.contains(*service));
            for service in after.iter().flat_map(|it| &it.abandon_services).filter(is_new) {
                if objects.get(&ObjectId::new(kind::SERVICE, service))?.is_none() {
                    return refuse(
                        Code::MissingReference,
                        format!("{id}: abandon_services: no service {service} exists"),
                    );
                }
            }
        }
        Ok(())
    }

    /// Limits a device that writes its own object through an enrolment to changing its facts and capacity. Its agent,
    /// cost, compliance labels and drain state are protected, because they decide whose services it gets.
    fn check_delegated(before: Option<&Self>, after: Option<&Self>) -> Result<(), String> {
        let Some(after) = after else { return Err("delete a device".into()) };
        let settings = |it: &Self| {
            let drain = (it.drained, it.abandon_volumes, it.abandon_services.clone());
            (it.agent.clone(), it.cost_milli, it.declared.compliance.clone(), drain)
        };
        match before.map(settings).unwrap_or_default() == settings(after) {
            true => Ok(()),
            false => Err("change a device's agent, cost, compliance or drain state".into()),
        }
    }
}

impl Declared for TierDefinition {
    const KIND: &'static str = kind::TIER;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        since_unless::<TierSpec>(spec, ROLLOUTS_SINCE)
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if Standard::named(&id.name).is_some() {
            return Err(format!("{} is a built-in tier; choose another name, and use `like` to copy it", id.name));
        }
        DeviceId::new(&id.name)
            .map_err(|_| "a tier's name may contain only lowercase letters, digits and '-'".to_owned())?;
        self.resolve()?;
        Ok(Needs::default())
    }
}

/// The spec of a placement: the devices on which a service runs. The object has the same name as the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlacementSpec {
    /// One device for each replica, at most `MAX_DEVICES`.
    pub devices: BTreeSet<DeviceId>,
}

impl Declared for PlacementSpec {
    const KIND: &'static str = kind::PLACEMENT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.devices.len() > MAX_DEVICES {
            return Err(format!("a service runs on at most {MAX_DEVICES} devices at once"));
        }
        // A placement does not list its service as a dependency: the service may be deleted first, and the placement
        // then runs nothing.
        let objects = self.devices.iter().map(|device| ObjectId::new(kind::DEVICE, device.as_str())).collect();
        Ok(Needs {
            tenant: Some(id.in_tenant()?.0),
            objects,
            writers: Writers::AdministratorsOrClouds,
            ..Needs::default()
        })
    }

    fn follows(&self, id: &ObjectId, others: Others<'_>) -> Answer {
        let service: ServiceDefinition = find(others, &ObjectId::new(kind::SERVICE, &id.name))?;
        let tier = match Standard::named(&service.tier) {
            Some(known) => Ok((known.tier(), Constraints::default())),
            None => find::<TierDefinition>(others, &ObjectId::new(kind::TIER, &service.tier))?.resolve(),
        };
        let grid = other_spec::<GridSpec>(others, &ObjectId::new(kind::GRID, OWN_GRID))?;
        let grid = grid.map(|grid| grid.regions).unwrap_or_default();
        let mut devices = Vec::with_capacity(self.devices.len());
        for device in &self.devices {
            let spec = find::<DeviceDefinition>(others, &ObjectId::new(kind::DEVICE, device.as_str()))?;
            let survey = other_spec::<SurveySpec>(others, &ObjectId::new(kind::SURVEY, device.as_str()))?;
            devices.push(Sources { spec, survey: survey.as_ref(), grid: &grid }.device(device.clone()));
        }
        let devices = devices.into_iter().collect::<Result<Vec<Device>, String>>();
        match tier.and_then(|tier| Ok((tier, devices?))) {
            Ok(((tier, constraints), devices)) => {
                let rule = tier.of_service(&service).rule(service.compliance_requirements);
                keeps(&Requirements::new(rule, constraints), &devices, id)
            }
            Err(why) => refuse(Code::InvalidRequest, format!("{id}: {why}")),
        }
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        edits.iter().try_for_each(|edit| volumes::check_kept(edit, objects))?;
        capacity::check_placed(edits.iter().filter_map(|edit| Some((edit.id, edit.after.as_ref()?))), objects)
    }
}

/// The spec of a move: the devices to which a service is migrating. The object has the same name as the service. The
/// service's containers start on those devices, but count as replicas only once the devices become its placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSpec(pub PlacementSpec);

impl Declared for MoveSpec {
    const KIND: &'static str = kind::MOVE;
    const SINCE: u32 = survey::SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { writers: Writers::Clouds, ..self.0.needs(id)? })
    }

    fn follows(&self, id: &ObjectId, others: Others<'_>) -> Answer {
        self.0.follows(id, others)
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        capacity::check_placed(edits.iter().filter_map(|edit| Some((edit.id, &edit.after.as_ref()?.0))), objects)
    }
}

fn keeps(requirements: &Requirements, devices: &[Device], id: &ObjectId) -> Answer {
    let missing = requirements.unmet(&devices.iter().collect::<Vec<_>>());
    if missing.is_empty() || mutant!(PlacementNotJudged) {
        return Ok(());
    }
    refuse(Code::InvalidRequest, format!("{id} does not keep its tier: {}", missing.join("; ")))
}

fn find<T: Declared + DeserializeOwned>(others: Others<'_>, id: &ObjectId) -> Answer<T> {
    other_spec(others, id)?
        .map_or_else(|| refuse(Code::MissingReference, format!("{id} does not exist; declare it first")), Ok)
}

pub(super) fn short(text: Option<&str>) -> Result<(), String> {
    match text {
        Some(text) if text.len() > MAX_TEXT_BYTES || text.chars().any(char::is_control) => {
            Err(format!("each text field must be one line of at most {MAX_TEXT_BYTES} bytes"))
        }
        _ => Ok(()),
    }
}
