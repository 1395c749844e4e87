//! Combines a device's declared facts with its survey into the facts that placement uses, with a reason for each field. Verified
//! facts override declared ones.

use super::declared::DeviceDefinition;
use super::device::{Device, DeviceId, Evidence, Known};
use super::region::{RegionTable, Regions};
use super::survey::{Field, Finding, Hardware, SurveySpec};
use serde::{Deserialize, Serialize};

/// The confidence, in permille, that a verified fact about a device needs to replace a declared fact with the same
/// value. Below it, the replacement would only lower the confidence in that value.
const MIN_OVERRIDE: u16 = 800;
/// The confidence, in permille, in a device's declared hardware vendor after its attestation was refused. It is too low
/// for any diversity level that requires a minimum confidence.
const DOUBTED: u16 = 500;

/// One fact about a device, with an explanation of where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reason {
    /// The kind of fact.
    pub field: Field,
    /// The fact's value, confidence and evidence. Absent if the fact is unknown.
    pub known: Option<Known<String>>,
    /// In words, where this fact about the device comes from, or why it is unknown.
    pub why: String,
}

/// The sources of one device's facts: its declaration, its survey and the table of power regions.
pub(super) struct Sources<'a> {
    pub spec: DeviceDefinition,
    pub survey: Option<&'a SurveySpec>,
    pub grid: &'a RegionTable,
}

impl Sources<'_> {
    pub fn device(&self, id: DeviceId) -> Result<Device, String> {
        let mut device = self.spec.device_in(id, self.grid)?;
        let network = self.found(Field::Network).and_then(|it| Some(verified(it.value.parse().ok()?, it.confidence)));
        prefer(&mut device.network, network);
        self.locate(&mut device);
        if let Some(hardware) = self.hardware() {
            (device.vendor, device.hardware) = (Some(Known::verified(hardware.vendor)), hardware.id);
        } else if self.survey.is_some_and(|survey| survey.refused.is_some()) {
            device.vendor = device.vendor.map(|vendor| vendor.with_confidence(DOUBTED));
        }
        Ok(device)
    }

    fn locate(&self, device: &mut Device) -> Option<()> {
        let (country, state) = (self.found(Field::Country)?, self.found(Field::State));
        let mut own = RegionTable::default();
        let grid = match self.found(Field::PowerRegion).and_then(|region| Regions::new(&region.value).ok()) {
            Some(regions) => own.set(&country.value, None, regions).map_or(self.grid, |()| &own),
            None => self.grid,
        };
        let whole = grid.locate(&country.value, None).ok()?;
        let part = state.and_then(|it| Some((grid.locate(&country.value, Some(&it.value)).ok()?, it.confidence)));
        // If the device's country alone gives the same power region as its state or province, use the confidence in the
        // country: an uncertain state then does not matter.
        let (place, sure) = part.filter(|(part, _)| *part != whole).unwrap_or((whole, country.confidence));
        if device.country.is_some_and(|declared| declared.value != place.country) {
            (device.power_region, device.interconnection) = (None, None);
        }
        prefer(&mut device.country, Some(verified(place.country, country.confidence)));
        let sure = sure.min(country.confidence).min(place.confidence);
        prefer(&mut device.power_region, place.power.map(|regions| verified(regions, sure)));
        prefer(&mut device.interconnection, place.interconnection.map(|regions| verified(regions, sure)));
        Some(())
    }

    pub fn reasons(&self, device: &Device) -> Vec<Reason> {
        fn text<T: ToString>(fact: Option<Known<T>>, before: &str) -> Option<Known<String>> {
            let Known { value, confidence, evidence } = fact?;
            Some(Known { value: before.to_owned() + &value.to_string(), confidence, evidence })
        }
        let found = |field| self.found(field).map(|found| verified(found.value.clone(), found.confidence));
        let fields = [
            (Field::Network, text(device.network, "AS")),
            (Field::Vendor, text(device.vendor, "")),
            (Field::Country, text(device.country, "")),
            (Field::State, found(Field::State).or_else(|| self.spec.declared.state.clone().map(Known::declared))),
            (Field::PowerRegion, text(device.power_region, "")),
            (Field::Interconnection, text(device.interconnection, "")),
            (Field::Provider, found(Field::Provider)),
            (Field::Site, found(Field::Site)),
            (Field::NetworkKind, found(Field::NetworkKind)),
        ];
        let reason = |(field, known): (Field, Option<Known<String>>)| Reason {
            why: self.why(field, known.as_ref().map(|known| known.evidence)),
            field,
            known,
        };
        fields.into_iter().map(reason).collect()
    }

    fn why(&self, field: Field, evidence: Option<Evidence>) -> String {
        let address = self.spec.address.as_deref();
        match (field, self.found(field), evidence) {
            (Field::Vendor, ..) => self.why_vendor(),
            (_, Some(found), Some(Evidence::Verified)) => {
                format!("{} found in {}", address.unwrap_or_default(), found.source)
            }
            (_, Some(found), _) => {
                format!("the confidence of {} is too low: {} permille", found.source, found.confidence)
            }
            (Field::PowerRegion, _, Some(_)) => "derived from country and state".into(),
            (Field::Interconnection, _, Some(_)) => "derived from the power region".into(),
            (Field::PowerRegion | Field::Interconnection, ..) => "the country or the state is unknown".into(),
            _ => match address {
                None => "the device has no address to look up".into(),
                Some(name) if name.trim().parse::<std::net::IpAddr>().is_err() => {
                    format!("{name} is not an IP address, and host names are not resolved")
                }
                Some(address) => format!("not found for {address} in a network or in the databases of two clouds"),
            },
        }
    }

    fn why_vendor(&self) -> String {
        match (self.hardware(), self.survey.and_then(|survey| survey.refused.as_ref())) {
            (Some(Hardware { root, test, expires, remarks, .. }), _) => {
                let test = if *test { "the TEST root " } else { "" };
                let said = format!("attested under {test}{root}, until {}", expires.to_rfc3339());
                remarks.iter().fold(said, |said, remark| said + "; " + remark)
            }
            (None, Some(why)) => format!("the attestation is refused: {why}"),
            (None, None) => "the device has no verified attestation".into(),
        }
    }

    fn hardware(&self) -> Option<&Hardware> {
        self.survey?.hardware.as_ref()
    }

    fn found(&self, field: Field) -> Option<&Finding> {
        self.survey.filter(|survey| survey.address == self.spec.address)?.found.get(&field)
    }
}

fn verified<T>(value: T, confidence: u16) -> Known<T> {
    Known::verified(value).with_confidence(confidence)
}

fn prefer<T: PartialEq>(declared: &mut Option<Known<T>>, found: Option<Known<T>>) {
    let Some(found) = found else { return };
    if found.confidence >= MIN_OVERRIDE || declared.as_ref().is_none_or(|declared| declared.value != found.value) {
        *declared = Some(found);
    }
}
