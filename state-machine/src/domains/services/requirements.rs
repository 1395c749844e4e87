//! Everything that a tier requires of a placement: the rule of its level, and the constraints that a custom tier adds. Clouds are a
//! failure domain like the others, but every device's cloud is known, so they need neither confidence nor evidence.

use super::device::Device;
use super::groups::Attribute;
use super::level::{Judgement, Miss, Rule, shortfall};
use crate::base::ids::CloudId;
use crate::base::severity::Severity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Bounds on how a placement is spread over one kind of failure domain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Spread {
    /// The minimum number of distinct failure domains, such as networks, among a service's devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_distinct: Option<u8>,
    /// The maximum number of a service's devices in one failure domain, such as one network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_devices: Option<u8>,
}

/// The placement constraints that a custom tier adds to those of its diversity level. Where both set a bound, the
/// stricter one holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Constraints {
    /// The bounds on how a service's devices are spread over networks.
    pub network: Spread,
    /// The bounds on how a service's devices are spread over hardware vendors.
    pub vendor: Spread,
    /// The bounds on how a service's devices are spread over power regions.
    pub power_region: Spread,
    /// The bounds on how a service's devices are spread over countries.
    pub country: Spread,
    /// The bounds on how a service's devices are spread over clouds.
    pub cloud: Spread,
    /// The minimum confidence, in permille, of every fact about a device that the tier relies on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_confidence_permille: Option<u16>,
}

impl Constraints {
    pub(super) fn by_attribute(&self) -> [(Attribute, Spread); 4] {
        [
            (Attribute::Network, self.network),
            (Attribute::Vendor, self.vendor),
            (Attribute::PowerRegion, self.power_region),
            (Attribute::Country, self.country),
        ]
    }

    /// Lists the bounds on each kind of failure domain, with the names of their two fields in a TOML file.
    pub(super) fn by_field(&self) -> [(&'static str, &'static str, Spread); 5] {
        [
            ("min_networks", "max_per_network", self.network),
            ("min_vendors", "max_per_vendor", self.vendor),
            ("min_power_regions", "max_per_power_region", self.power_region),
            ("min_countries", "max_per_country", self.country),
            ("min_clouds", "max_per_cloud", self.cloud),
        ]
    }

    pub(super) fn cloud_misses(&self, devices: &[&Device]) -> Vec<CloudMiss> {
        let sizes = cloud_sizes(devices);
        let (distinct, largest) = (sizes.len() as u32, sizes.values().max().map_or(0, |size| *size as u32));
        let too_few = self.cloud.min_distinct.map(u32::from).filter(|needs| distinct < *needs);
        let too_many = self.cloud.max_devices.map(u32::from).filter(|needs| largest > *needs);
        let too_few = too_few.map(|needs| CloudMiss::Different { has: distinct, needs });
        too_few.into_iter().chain(too_many.map(|needs| CloudMiss::Together { has: largest, needs })).collect()
    }
}

/// The tier's placement constraints as a TOML file writes them: `min_clouds = 3, max_per_country = 2`.
impl fmt::Display for Constraints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds =
            self.by_field().into_iter().flat_map(|(min, max, it)| [(min, it.min_distinct), (max, it.max_devices)]);
        let bounds = bounds.filter_map(|(field, value)| Some(format!("{field} = {}", value?)));
        let confidence =
            self.min_confidence_permille.map(|it| format!("min_confidence = {}.{:03}", it / 1000, it % 1000));
        let confidence = confidence.map(|text| text.trim_end_matches('0').trim_end_matches('.').to_owned());
        f.write_str(&bounds.chain(confidence).collect::<Vec<_>>().join(", "))
    }
}

/// All the requirements that the devices of one service must meet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Requirements {
    /// The required diversity level, number of replicas, evidence for devices' facts, and compliance labels.
    pub rule: Rule,
    /// The bounds that a custom tier adds on the spread of devices. A built-in tier has none.
    pub constraints: Constraints,
}

impl Requirements {
    /// Combines a service's basic placement requirements with the constraints that its custom tier adds.
    pub fn new(rule: Rule, constraints: Constraints) -> Self {
        Self { rule, constraints }
    }

    /// Evaluates a placement. The result's `missing` omits the constraints on clouds, but its `severity` includes them.
    /// [`Requirements::unmet`] lists every unmet requirement.
    pub fn judge(&self, devices: &[&Device]) -> Judgement {
        let judged = self.rule.judge_with(&self.constraints, devices);
        let clouds = self.constraints.cloud_misses(devices).iter().map(CloudMiss::severity).max();
        Judgement { severity: judged.severity.max(clouds), ..judged }
    }

    /// One sentence for each requirement that the devices do not meet.
    pub fn unmet(&self, devices: &[&Device]) -> Vec<String> {
        let (misses, clouds) = (self.rule.missing(&self.constraints, devices), self.constraints.cloud_misses(devices));
        misses.iter().map(Miss::to_string).chain(clouds.iter().map(CloudMiss::to_string)).collect()
    }

    /// Whether these devices meet all of the service's placement requirements, including those of a custom tier.
    pub fn are_met_by(&self, devices: &[&Device]) -> bool {
        self.unmet(devices).is_empty()
    }
}

/// A tier's bound on the spread over clouds that a placement does not meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "demand", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CloudMiss {
    /// The devices are in too few clouds.
    Different { has: u32, needs: u32 },
    /// Too many devices are in one cloud.
    Together { has: u32, needs: u32 },
}

impl CloudMiss {
    fn severity(&self) -> Severity {
        let (Self::Different { has, needs } | Self::Together { has, needs }) = *self;
        shortfall(has, needs, false)
    }
}

impl fmt::Display for CloudMiss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Different { has, needs } => write!(f, "the devices span only {has} of the {needs} required clouds"),
            Self::Together { has, needs } => write!(f, "{has} devices share one cloud, but the limit is {needs}"),
        }
    }
}

/// What remains of a service's placement if one cloud is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CloudLoss {
    /// The cloud that is assumed to be lost.
    pub cloud: CloudId,
    /// How many of the service's devices are outside the lost cloud.
    pub remaining: usize,
}

impl CloudLoss {
    /// For each cloud that holds any of these devices, returns how many would remain if it were lost. Sorted by cloud.
    pub fn of(devices: &[&Device]) -> Vec<Self> {
        let loss = |(cloud, size): (&CloudId, usize)| Self { cloud: cloud.clone(), remaining: devices.len() - size };
        cloud_sizes(devices).into_iter().map(loss).collect()
    }
}

pub(super) fn cloud_sizes<'a>(devices: &[&'a Device]) -> BTreeMap<&'a CloudId, usize> {
    let mut sizes = BTreeMap::new();
    devices.iter().for_each(|&device| *sizes.entry(&device.cloud).or_default() += 1);
    sizes
}
