//! The `device`, `tier`, `placement` and `move` kinds. A placement is accepted only if its devices, as they are at that point
//! of the register, satisfy the service's tier.

use super::classify::Sources;
use super::device::{Device, DeviceId, Known, Label, Vendor};
use super::kind;
use super::level::Miss;
use super::region::RegionTable;
use super::service::ServiceDefinition;
use super::survey::{self, GridSpec, OWN_GRID, SurveySpec};
use super::tier::{MAX_REPLICAS, Standard, Tier, TierSpec};
use crate::base::declared::{Declared, Needs, ObjectId, Others, Writers};
use crate::base::ids::{CloudId, HolderId};
use crate::base::rejection::{Answer, Code, Rejection};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;

/// The most devices of a placement: those that run, and as many that take over while it moves.
pub const MAX_DEVICES: usize = 2 * MAX_REPLICAS as usize;
/// The longest text that names an address or an image, in bytes.
const MAX_TEXT_BYTES: usize = 255;

/// The version of the register's rules that brought these kinds.
pub(super) const SINCE: u32 = 2;

/// A machine that can run services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeviceSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Who runs containers on it and reports for it, as `TENANT/NAME`. Without one nobody knows whether it lives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    pub cloud: CloudId,
    /// In thousandths of whatever the operator counts in.
    #[serde(default)]
    pub cost_milli: u64,
    #[serde(default)]
    pub declared: DeclaredFacts,
    /// Nothing is placed on it any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
}

/// What somebody says of a device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclaredFacts {
    /// The number of its network, also written `AS14671`.
    #[serde(default, deserialize_with = "asn", skip_serializing_if = "Option::is_none")]
    pub asn: Option<u32>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub compliance: BTreeSet<Label>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Its trusted hardware, by its vendor or by its own name (`amd-sev-snp`).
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

impl DeviceSpec {
    /// The device with what follows from its facts. Power regions are Tercet's own table.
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

    fn reporter(&self) -> Result<Option<ObjectId>, String> {
        let Some(agent) = &self.agent else { return Ok(None) };
        let id = ObjectId::new("agent", agent.as_str());
        HolderId::new(id.in_tenant()?.1).map_err(|error| error.to_string())?;
        Ok(Some(id))
    }
}

impl Declared for DeviceSpec {
    const KIND: &'static str = kind::DEVICE;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        self.device(DeviceId::new(&id.name).map_err(|error| error.to_string())?)?;
        short(self.address.as_deref())?;
        let (cloud, objects) = (Some(self.cloud.clone()), self.reporter()?.into_iter().collect());
        let writers = Writers::Delegate(ObjectId::new(kind::ENROLMENT, &id.name));
        let since = super::region::since(self.declared.country.as_deref(), self.declared.state.as_deref());
        Ok(Needs { cloud, objects, writers, since, ..Needs::default() })
    }

    /// An enrolled device reports facts. The other fields decide whose services it gets.
    fn check_delegated(before: Option<&Self>, after: Option<&Self>) -> Result<(), String> {
        let Some(after) = after else { return Err("delete a device".into()) };
        let settings = |it: &Self| (it.agent.clone(), it.cost_milli, it.declared.compliance.clone(), it.drained);
        match before.map(settings).unwrap_or_default() == settings(after) {
            true => Ok(()),
            false => Err("change a device's agent, cost, compliance or drain state".into()),
        }
    }
}

impl Declared for TierSpec {
    const KIND: &'static str = kind::TIER;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if Standard::named(&id.name).is_some() {
            return Err(format!("{} is a built-in tier; choose another name, and use `like` to copy it", id.name));
        }
        DeviceId::new(&id.name)
            .map_err(|_| "a tier's name may contain only lowercase letters, digits and '-'".to_owned())?;
        self.tier()?;
        Ok(Needs::default())
    }
}

/// On which devices the service of the same name runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlacementSpec {
    pub devices: BTreeSet<DeviceId>,
}

impl Declared for PlacementSpec {
    const KIND: &'static str = kind::PLACEMENT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.devices.len() > MAX_DEVICES {
            return Err(format!("a service runs on at most {MAX_DEVICES} devices at once"));
        }
        // The service may go before its placement, and then nothing runs any more.
        let objects = self.devices.iter().map(|device| ObjectId::new(DeviceSpec::KIND, device.as_str())).collect();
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
            Some(known) => Ok(known.tier()),
            None => find::<TierSpec>(others, &ObjectId::new(TierSpec::KIND, &service.tier))?.tier(),
        };
        let grid = look::<GridSpec>(others, &ObjectId::new(kind::GRID, OWN_GRID))?;
        let grid = grid.map(|grid| grid.regions).unwrap_or_default();
        let mut devices = Vec::with_capacity(self.devices.len());
        for device in &self.devices {
            let spec: DeviceSpec = find(others, &ObjectId::new(DeviceSpec::KIND, device.as_str()))?;
            let survey = look::<SurveySpec>(others, &ObjectId::new(kind::SURVEY, device.as_str()))?;
            devices.push(Sources { spec: &spec, survey: survey.as_ref(), grid: &grid }.device(device.clone()));
        }
        let devices = devices.into_iter().collect::<Result<Vec<Device>, String>>();
        match tier.and_then(|tier| Ok((tier, devices?))) {
            Ok((tier, devices)) => keeps(&tier, service.compliance_requirements, &devices, id),
            Err(why) => refuse(Code::InvalidRequest, format!("{id}: {why}")),
        }
    }
}

/// Where the service of the same name is about to run. Its containers start there, and count once that is its placement.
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
}

fn keeps(tier: &Tier, compliance: BTreeSet<Label>, devices: &[Device], id: &ObjectId) -> Answer {
    let judged = tier.rule(compliance).judge(&devices.iter().collect::<Vec<_>>());
    if judged.missing.is_empty() || mutant!(PlacementNotJudged) {
        return Ok(());
    }
    let missing: Vec<String> = judged.missing.iter().map(Miss::to_string).collect();
    refuse(Code::InvalidRequest, format!("{id} does not keep its tier: {}", missing.join("; ")))
}

fn find<T: Declared + DeserializeOwned>(others: Others<'_>, id: &ObjectId) -> Answer<T> {
    look(others, id)?
        .map_or_else(|| refuse(Code::MissingReference, format!("{id} does not exist; declare it first")), Ok)
}

fn look<T: Declared>(others: Others<'_>, id: &ObjectId) -> Answer<Option<T>> {
    Ok(others.get(id)?.and_then(|spec| serde_json::from_slice(&spec).ok()))
}

pub(super) fn refuse<T>(code: Code, detail: String) -> Answer<T> {
    Err(Rejection::Refused { code, detail }.into())
}

pub(super) fn short(text: Option<&str>) -> Result<(), String> {
    match text {
        Some(text) if text.len() > MAX_TEXT_BYTES || text.chars().any(char::is_control) => {
            Err(format!("each text field must be one line of at most {MAX_TEXT_BYTES} bytes"))
        }
        _ => Ok(()),
    }
}
