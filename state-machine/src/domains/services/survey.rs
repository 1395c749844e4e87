//! Surveys (verified device facts) and their inputs: attestations, hardware roots, networks and the power region table. Each cloud
//! verifies attestations and looks up addresses by itself, outside `apply`. The register stores the survey that two clouds agree on.

use super::declared::{asn, short};
use super::device::{DeviceId, Vendor};
use super::kind;
use super::region::{self, RegionTable, Regions};
use crate::base::address::Range;
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use crate::base::ids::{FedId, Hash};
use crate::base::time::{DAY_MS, WallMillis};
use crate::base::wire::{Writer, domain};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long an attestation is valid, unless something that it depends on expires earlier.
pub const ATTESTATION_LIFE_MS: u64 = 30 * DAY_MS;
/// The name of the cluster's only custom table of power regions.
pub const OWN_GRID: &str = "own";
/// The version of the register rules that introduced surveys and the related object kinds, such as attestations.
pub(super) const SINCE: u32 = crate::base::rules::MOTIONS_SINCE;
const MAX_FILES: usize = 8;

/// The spec of a `survey` object: the verified facts about the device that has the object's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SurveySpec {
    /// The device's address whose network and location were looked up. The results, in `found`, are ignored once the
    /// device has another address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The facts about the device's network and location that the lookup of its `address` gave.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub found: BTreeMap<Field, Finding>,
    /// The device's trusted hardware, if its attestation was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Hardware>,
    /// The reason why the device's attestation was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// A kind of fact about a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Field {
    /// The autonomous system of the device's network.
    Network,
    /// The vendor of the device's trusted hardware.
    Vendor,
    /// The country in which the device is located.
    Country,
    /// The state or province in which the device is located.
    State,
    /// The region of the power grid that supplies the device.
    PowerRegion,
    /// The synchronous grid that contains the device's power region.
    Interconnection,
    /// The company that operates the device's network.
    Provider,
    /// The provider's site at which the device is located.
    Site,
    /// Whether the network is `data-centre`, `edge` or `home`.
    NetworkKind,
}

/// One fact that the lookup of a device's address gave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Finding {
    /// The confidence that this fact about the device is true, in permille.
    pub confidence: u16,
    /// The IP address database or the `network` object from which this fact about the device comes.
    pub source: String,
    /// The fact as text, such as an AS number or a country.
    pub value: String,
}

/// Trusted hardware whose attestation was verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Hardware {
    /// The time after which the attestation no longer counts.
    pub expires: WallMillis,
    /// The hash of the chip's identifier. Absent if the chip does not report one.
    pub id: Option<Hash>,
    /// The verifier's remarks on the hardware attestation, as text for people.
    pub remarks: Vec<String>,
    /// The root of trust that the attestation's certificates lead to.
    pub root: String,
    /// Whether `root` is a test root, which proves nothing about real hardware.
    pub test: bool,
    /// The vendor whose hardware signed the attestation.
    pub vendor: Vendor,
}

/// The spec of an `attestation` object, named after its device: the report that the device's trusted hardware signed,
/// with its certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AttestationSpec {
    /// The files of a hardware attestation: the signed report and its certificates.
    pub files: Files,
}

/// A root of trust for attestations, in addition to the built-in roots of AMD and Intel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HardwareRootSpec {
    /// The certificates of this root of trust for hardware attestations.
    pub files: Files,
    /// For AMD: the minimum versions of boot loader, TEE, SNP firmware and microcode that an attestation must show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub least_tcb: Option<[u8; 4]>,
    /// Whether this is a test root, which proves nothing about real hardware.
    #[serde(default)]
    pub test: bool,
}

/// The contents of several files. In JSON, each is a base64 string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Files(pub Vec<Vec<u8>>);

/// An operator's facts about an address range. They override every IP address database, and a narrower range overrides
/// a wider one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkSpec {
    /// The autonomous system number of the range.
    #[serde(default, deserialize_with = "asn", skip_serializing_if = "Option::is_none")]
    pub asn: Option<u32>,
    /// The country, as an ISO 3166-1 code or an English name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    /// `data-centre`, `edge` or `home`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The power region of the address range. It may be set only together with `country`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_region: Option<Regions>,
    /// The company that operates the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The addresses that these facts apply to, in CIDR notation.
    pub range: Range,
    /// The provider's site at which the range is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The address range's state or province, which selects its power region. It may be set only together with
    /// `country`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
}

/// Custom power regions of places, which override the built-in table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GridSpec {
    /// The power regions by place, where a place is a country or `COUNTRY-STATE`.
    pub regions: RegionTable,
}

/// The spec of an `enrolment` object, named after a device. It lets an account register that device, attest it and
/// report for it, without any other permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EnrolmentSpec {
    /// The name of the account that may register the device. The account must exist.
    pub account: String,
}

/// The challenge that a device's attestation must contain (PROTOCOL.md, "The register"). It hashes the cluster's id,
/// the device's name and `before`, the id of the change that stored the previous attestation. So an attestation cannot
/// be replayed, or used for another device or cluster.
pub fn challenge(fed: &FedId, device: &DeviceId, before: Option<Hash>) -> Hash {
    let out = Writer::new(domain::CHALLENGE).raw(&fed.0).lp(device.as_str().as_bytes());
    out.raw(&before.map_or([0; 32], |change| change.0)).hash()
}

impl NetworkSpec {
    /// Overrides the facts that were looked up for a device's address with those that this `network` object declares.
    pub fn correct(&self, name: &str, found: &mut BTreeMap<Field, Finding>) {
        if self.country.is_some() {
            found.retain(|field, _| !matches!(field, Field::State | Field::PowerRegion | Field::Site));
        }
        for (field, value) in [
            (Field::Network, self.asn.map(|asn| asn.to_string())),
            (Field::Country, self.country.clone()),
            (Field::State, self.state.clone()),
            (Field::PowerRegion, self.power_region.map(String::from)),
            (Field::Provider, self.provider.clone()),
            (Field::Site, self.site.clone()),
            (Field::NetworkKind, self.kind.clone()),
        ] {
            let source = format!("network {name}");
            found.extend(value.map(|value| (field, Finding { confidence: 1000, source, value })));
        }
    }
}

impl TryFrom<Vec<String>> for Files {
    type Error = String;
    fn try_from(texts: Vec<String>) -> Result<Self, String> {
        if texts.len() > MAX_FILES {
            return Err(format!("there are more than {MAX_FILES} files; join PEM certificates into one file"));
        }
        let files = texts.iter().map(|text| STANDARD.decode(text)).collect::<Result<_, _>>();
        files.map(Self).map_err(|_| "each file must be base64; use `tercet device attest` or `pin`".into())
    }
}

impl From<Files> for Vec<String> {
    fn from(files: Files) -> Self {
        files.0.iter().map(|file| STANDARD.encode(file)).collect()
    }
}

/// Checks the name of a cluster-wide object, which belongs to no tenant.
fn plain(id: &ObjectId) -> Result<Needs, String> {
    DeviceId::new(&id.name).map_err(|_| "the name must be 1 to 64 lower-case letters, digits and '-'".to_owned())?;
    Ok(Needs::default())
}

impl Declared for SurveySpec {
    const KIND: &'static str = kind::SURVEY;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { writers: Writers::Clouds, ..plain(id)? })
    }
}

impl Declared for AttestationSpec {
    const KIND: &'static str = kind::ATTESTATION;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let writers = Writers::Delegate(ObjectId::new(kind::ENROLMENT, &id.name));
        Ok(Needs { writers, objects: vec![ObjectId::new(kind::DEVICE, &id.name)], ..plain(id)? })
    }
}

impl Declared for HardwareRootSpec {
    const KIND: &'static str = kind::HARDWARE_ROOT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        plain(id)
    }
}

impl Declared for NetworkSpec {
    const KIND: &'static str = kind::NETWORK;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        [&self.country, &self.state, &self.provider, &self.site].iter().try_for_each(|text| short(text.as_deref()))?;
        if self.kind.as_deref().is_some_and(|kind| !["data-centre", "edge", "home"].contains(&kind)) {
            return Err("kind must be data-centre, edge or home".into());
        }
        if let Some(country) = &self.country {
            RegionTable::default().locate(country, self.state.as_deref()).map_err(|why| why.to_string())?;
        } else if self.state.is_some() || self.power_region.is_some() {
            return Err("a state or a power region needs its country, as in `country = \"US\"`".into());
        }
        Ok(Needs { since: region::since(self.country.as_deref(), self.state.as_deref()), ..plain(id)? })
    }
}

impl Declared for GridSpec {
    const KIND: &'static str = kind::GRID;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if id.name != OWN_GRID {
            return Err(format!("a cluster has only one grid table; name it {OWN_GRID:?}"));
        }
        Ok(Needs { since: self.regions.since(), ..Needs::default() })
    }
}

impl Declared for EnrolmentSpec {
    const KIND: &'static str = kind::ENROLMENT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        short(Some(&self.account))?;
        Ok(Needs { objects: vec![ObjectId::new("account", &self.account)], ..plain(id)? })
    }
}
