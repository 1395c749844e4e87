//! Devices: the known facts of a machine that can run services. Each fact has a confidence, and is either verified or only declared.

use super::countries::Country;
use super::groups::{Attribute, Group};
use super::region::{Region, Regions};
use crate::base::ids::{CloudId, Hash, InvalidId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::str::FromStr;

name_id!(
    /// A machine that can run services.
    DeviceId,
    "device",
    64
);

/// How a fact about a device, such as its network or country, is known: declared or verified. An unknown fact is
/// absent, and so has no such value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Evidence {
    /// The fact about the device was declared by an operator, and has not been checked.
    Declared,
    /// Tercet verified the fact, by an attestation or by looking up the device's address.
    Verified,
}

/// A fact about a device, such as its country, with how it is known and with a confidence. The confidence is in
/// permille, and assumes that the fact's source is truthful.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Known<T> {
    /// The value of the fact about the device, such as a country or a network.
    pub value: T,
    /// The confidence in the value, from 0 to 1,000.
    pub confidence: u16,
    /// Whether the value was only declared, or verified.
    pub evidence: Evidence,
}

impl<T> Known<T> {
    /// A fact about a device that an operator stated, with full confidence.
    pub fn declared(value: T) -> Self {
        Self { value, confidence: 1000, evidence: Evidence::Declared }
    }

    /// A fact about a device that the clouds verified, with full confidence.
    pub fn verified(value: T) -> Self {
        Self { value, confidence: 1000, evidence: Evidence::Verified }
    }

    /// Returns the same fact about a device with another confidence, in permille.
    pub fn with_confidence(self, confidence: u16) -> Self {
        Self { confidence, ..self }
    }

    fn grouped(&self, group: impl FnOnce(&T) -> Group) -> Known<Group> {
        Known { value: group(&self.value), confidence: self.confidence, evidence: self.evidence }
    }
}

/// A vendor of trusted hardware.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Vendor {
    /// AMD, with SEV-SNP.
    Amd,
    /// Arm, with CCA.
    Arm,
    /// Intel, with TDX or SGX.
    Intel,
}

impl Vendor {
    /// Every vendor of trusted hardware, sorted by name.
    pub const ALL: [Self; 3] = [Self::Amd, Self::Arm, Self::Intel];

    /// The vendor's name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Amd => "amd",
            Self::Arm => "arm",
            Self::Intel => "intel",
        }
    }
}

format_as_str!(Display for Vendor, pad);

impl FromStr for Vendor {
    type Err = InvalidId;

    /// Parses the name of a vendor or of its product: `amd`, `amd-sev-snp`, `Intel TDX`.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let words: Vec<String> =
            text.split(|char: char| !char.is_alphanumeric()).map(str::to_ascii_lowercase).collect();
        let has = |names: &[&str]| words.iter().any(|word| names.contains(&word.as_str()));
        let found: Vec<Self> = [
            (Self::Amd, has(&["amd", "sev", "snp"])),
            (Self::Arm, has(&["arm", "cca"])),
            (Self::Intel, has(&["intel", "tdx", "sgx"])),
        ]
        .into_iter()
        .filter_map(|(vendor, named)| named.then_some(vendor))
        .collect();
        match found[..] {
            [vendor] => Ok(vendor),
            _ => Err(InvalidId::new("trusted hardware", text, "use amd-sev-snp, intel-tdx or arm-cca")),
        }
    }
}

string_conversions!(Label, Self::new, InvalidId);

/// A compliance label, such as `SOC2` or `PCI-DSS`. Labels are case-insensitive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Label(String);

impl Label {
    /// The longest label, in bytes.
    pub const MAX_BYTES: usize = 32;

    /// Validates 1 to 32 letters, digits, `-`, `.` and `_`, and converts them to upper case.
    pub fn new(text: impl AsRef<str>) -> Result<Self, InvalidId> {
        let text = text.as_ref();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if (1..=Self::MAX_BYTES).contains(&text.len()) && text.bytes().all(allowed) {
            return Ok(Self(text.to_ascii_uppercase()));
        }
        Err(InvalidId::new("compliance label", text, "use 1 to 32 of A-Z, 0-9, '-', '.' and '_'"))
    }

    /// The label in upper case.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

format_as_str!(Display for Label, pad);

/// The facts about a device that placement uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Device {
    /// The name of the `device` object.
    pub id: DeviceId,
    /// The cloud that the device belongs to.
    pub cloud: CloudId,
    /// The autonomous system number (ASN) of the device's network.
    #[serde(default)]
    pub network: Option<Known<u32>>,
    /// The vendor of the device's trusted hardware.
    #[serde(default)]
    pub vendor: Option<Known<Vendor>>,
    /// The device's power region, or two candidate regions if it is not known which of them supplies the device.
    #[serde(default)]
    pub power_region: Option<Known<Regions>>,
    /// The country in which the device is located.
    #[serde(default)]
    pub country: Option<Known<Country>>,
    /// The synchronous grid that contains the device's power region. A blackout can affect all of it.
    #[serde(default)]
    pub interconnection: Option<Known<Regions>>,
    /// The hash of the trusted hardware's identifier. Devices with the same hash count as one machine.
    #[serde(default)]
    pub hardware: Option<Hash>,
    /// The device's cost, in thousandths of a unit that the operator chooses.
    #[serde(default)]
    pub cost_milli: u64,
    /// The compliance labels that the device declares, which services may require.
    #[serde(default)]
    pub compliance: BTreeSet<Label>,
}

impl Device {
    /// Creates a device without any known facts.
    pub fn new(id: DeviceId, cloud: CloudId) -> Self {
        Self {
            id,
            cloud,
            network: None,
            vendor: None,
            power_region: None,
            country: None,
            interconnection: None,
            hardware: None,
            cost_milli: 0,
            compliance: BTreeSet::new(),
        }
    }

    #[inline]
    pub(super) fn fact(&self, attribute: Attribute) -> Option<Known<Group>> {
        match attribute {
            // Add 1 to the network's number, because 0 stands for an unknown failure domain.
            Attribute::Network => self.network.as_ref().map(|fact| fact.grouped(|asn| [u64::from(*asn) + 1, 0])),
            Attribute::Vendor => self.vendor.as_ref().map(|fact| fact.grouped(|vendor| [*vendor as u64 + 1, 0])),
            Attribute::PowerRegion => self.power_region.as_ref().map(|fact| fact.grouped(|regions| regions.groups())),
            Attribute::Country => {
                self.country.as_ref().map(|fact| fact.grouped(|country| [u64::from(u16::from_be_bytes(country.0)), 0]))
            }
            Attribute::Interconnection => {
                self.interconnection.as_ref().map(|fact| fact.grouped(|regions| regions.groups()))
            }
        }
    }
}

/// Returns the display name of a failure domain, such as `AS14671`, from the number that [`Device::fact`] gave it.
pub(super) fn name(attribute: Attribute, group: u64) -> String {
    match attribute {
        Attribute::Network => format!("AS{}", group - 1),
        Attribute::Vendor => Vendor::ALL[group as usize - 1].to_string(),
        Attribute::Country => Country((group as u16).to_be_bytes()).to_string(),
        Attribute::PowerRegion | Attribute::Interconnection => Region(group.to_be_bytes()).to_string(),
    }
}
