//! Diversity levels: how well a set of devices is protected against failing together. Whether a placement meets its
//! rule is a pure function of the devices, so every cloud reaches the same verdict on a controller's proposal.

use super::device::{Device, Evidence, Known, Label, name};
use super::groups::{Attribute, Group, Groups, UNKNOWN, different, largest};
use super::requirements::Constraints;
use crate::base::severity::Severity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// How diverse a placement is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    /// No diversity is required.
    None,
    /// Two locations: two countries, or two power regions of one country.
    Basic,
    /// The devices span at least two networks, with at most two devices in each, and two countries or power regions.
    Enhanced,
    /// No two devices share a network or a power region, and their trusted hardware is from two vendors.
    Gold,
    /// The Gold level's requirements, and a majority of the devices survives the loss of any one network, hardware
    /// vendor, power region or country.
    GoldStrict,
}

impl Level {
    /// Every level, the weakest first.
    pub const ALL: [Self; 5] = [Self::None, Self::Basic, Self::Enhanced, Self::Gold, Self::GoldStrict];

    /// Whether this diversity level needs verified facts about devices or accepts declared ones, unless a tier
    /// overrides it.
    pub fn evidence(self) -> Evidence {
        if self >= Self::Gold { Evidence::Verified } else { Evidence::Declared }
    }

    /// The minimum number of replicas that can reach this level.
    pub fn least_replicas(self) -> u8 {
        match self {
            Self::None => 1,
            Self::Basic | Self::Enhanced => 2,
            Self::Gold | Self::GoldStrict => 3,
        }
    }
}

/// One kind of requirement on a placement. The variants are ordered from least to most important.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Demand {
    /// Every fact about a device that the placement's requirements depend on must be verified, not just declared.
    Evidence,
    /// The minimum confidence, in permille, in each fact about a device that the placement's requirements depend on.
    Confidence,
    /// The minimum number of devices that must remain after the loss of the largest failure domain of this kind.
    Remaining(Attribute),
    /// The maximum number of a placement's devices in one failure domain of this kind, such as one network.
    Together(Attribute),
    /// The minimum number of distinct failure domains of this kind, such as networks, that a placement must span.
    Different(Attribute),
    /// The minimum number of locations that a placement must span: countries, or power regions of one country.
    Places,
    /// The minimum number of distinct machines in a placement.
    Replicas,
    /// Every device declares the compliance labels that the service requires.
    Compliance,
}

/// A requirement that a placement does not meet, and by how much.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Miss {
    /// The requirement that is not met.
    pub demand: Demand,
    /// What the placement achieves for the unmet requirement, such as its number of networks, in the same unit as
    /// `needs`.
    pub has: u32,
    /// The bound of the unmet requirement: a minimum, or for [`Demand::Together`] a maximum.
    pub needs: u32,
}

impl fmt::Display for Miss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { demand, has, needs } = self;
        match demand {
            Demand::Evidence => write!(f, "{has} of {needs} devices are verified"),
            Demand::Confidence => {
                write!(f, "the lowest confidence in a device fact is {has} permille, but {needs} is required")
            }
            Demand::Remaining(of) => write!(f, "{has} devices remain when one {of} fails, but {needs} are required"),
            Demand::Together(of) => write!(f, "{has} devices share one {of}, but the limit is {needs}"),
            Demand::Different(of) => {
                let groups = if *of == Attribute::Country { "countries".into() } else { format!("{of}s") };
                write!(f, "the devices span only {has} of the {needs} required {groups}")
            }
            Demand::Places => write!(f, "all devices are in one location, but {needs} are required"),
            Demand::Replicas => write!(f, "{has} of the {needs} required machines are available"),
            Demand::Compliance => write!(f, "{has} of {needs} devices declare the required compliance labels"),
        }
    }
}

/// The requirements that a placement must meet. They follow from the tier and the service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The diversity that the service's devices must reach.
    pub level: Level,
    /// The number of devices on which the service runs.
    pub replicas: u8,
    /// Whether the facts about the devices must be verified, or may be only declared.
    pub evidence: Evidence,
    /// The compliance labels that every device must declare.
    pub compliance: BTreeSet<Label>,
}

/// A requirement on a placement with its numeric bound, such as a minimum of 3 distinct networks.
pub(super) type Asked = (Demand, u32);

impl Rule {
    /// Lists the placement requirements of this rule and of a custom tier's constraints, in the order of [`Demand`].
    /// Constraints on the spread over clouds are left out.
    pub(super) fn asked(&self, constraints: &Constraints) -> Vec<Asked> {
        use Attribute::{Network, PowerRegion, Vendor};
        use Demand::{Compliance, Confidence, Different, Places, Remaining, Replicas, Together};
        let replicas = u32::from(self.replicas);
        let mut asked = vec![(Replicas, replicas)];
        asked.extend_from_slice(match self.level {
            Level::None => &[],
            Level::Basic => &[(Places, 2)],
            Level::Enhanced => &[(Confidence, 700), (Together(Network), 2), (Different(Network), 2), (Places, 2)],
            Level::Gold | Level::GoldStrict => &[
                (Confidence, 800),
                (Together(Network), 1),
                (Together(PowerRegion), 1),
                (Different(Network), 3),
                (Different(Vendor), 2),
                (Different(PowerRegion), 2),
            ],
        });
        if self.level == Level::GoldStrict {
            asked.extend(Attribute::JUDGED.map(|attribute| (Remaining(attribute), replicas / 2 + 1)));
        }
        let of_level = asked.len();
        for (attribute, spread) in constraints.by_attribute() {
            asked.extend(spread.min_distinct.filter(|min| *min > 1).map(|min| (Different(attribute), u32::from(min))));
            asked.extend(spread.max_devices.map(|max| (Together(attribute), u32::from(max))));
        }
        let needs_facts = self.level >= Level::Enhanced || asked.len() > of_level;
        asked.extend(constraints.min_confidence_permille.map(|min| (Confidence, u32::from(min))));
        if needs_facts && self.evidence == Evidence::Verified {
            asked.push((Demand::Evidence, replicas));
        }
        if !self.compliance.is_empty() {
            asked.push((Compliance, replicas));
        }
        // Sort the stricter of two requirements of one kind first, so that deduplication keeps it.
        asked.sort_unstable_by_key(|&(demand, amount)| {
            (demand, if matches!(demand, Together(_)) { amount } else { !amount })
        });
        asked.dedup_by_key(|(demand, _)| *demand);
        asked
    }

    /// Evaluates a placement, which may have more devices than the rule requires, as during a move. The time is
    /// quadratic in the number of devices, so a caller must bound the size of an untrusted placement.
    pub fn judge(&self, devices: &[&Device]) -> Judgement {
        self.judge_with(&Constraints::default(), devices)
    }

    pub(super) fn judge_with(&self, constraints: &Constraints, devices: &[&Device]) -> Judgement {
        let limits = Limits::of(self, constraints);
        let groups: Vec<Groups> = devices.iter().map(|device| limits.groups(device)).collect();
        let of = |attribute: Attribute| -> Vec<Group> { groups.iter().map(|all| all[attribute as usize]).collect() };
        let reaches = |level: &Level| {
            // If the service accepts declared facts about devices, accept them also when testing which diversity level
            // its placement reaches, even for a level that normally needs verified facts.
            let evidence = self.evidence.min(level.evidence());
            let replicas = u8::try_from(devices.len()).unwrap_or(u8::MAX);
            let rule = Self { level: *level, replicas, evidence, compliance: BTreeSet::new() };
            *level == Level::None || rule.missing(&Constraints::default(), devices).is_empty()
        };
        let missing = self.missing(constraints, devices);
        let needed = devices.iter().flat_map(|device| limits.needed().map(move |attribute| device.fact(attribute)));
        Judgement {
            level: Level::ALL.into_iter().rev().find(reaches).unwrap_or(Level::None),
            rests_on: needed.map(|fact| fact.map_or(Evidence::Declared, |fact| fact.evidence)).min(),
            score: Score::new(|attribute| different(&of(attribute)), devices.len()),
            losses: Attribute::ALL.map(|attribute| Loss::new(attribute, &of(attribute))).to_vec(),
            severity: missing.iter().map(severity).max(),
            missing,
        }
    }

    pub(super) fn missing(&self, constraints: &Constraints, devices: &[&Device]) -> Vec<Miss> {
        let asked = self.asked(constraints);
        let limits = Limits::new(self, constraints, &asked);
        let groups: Vec<Groups> = devices.iter().map(|device| limits.groups(device)).collect();
        let of = |attribute: Attribute| -> Vec<Group> { groups.iter().map(|all| all[attribute as usize]).collect() };
        let facts = || devices.iter().flat_map(|device| limits.needed().map(move |attribute| device.fact(attribute)));
        let all = devices.len();
        let count = |keeps: &dyn Fn(&Device) -> bool| devices.iter().filter(|device| keeps(device)).count();
        let miss = |(demand, needs): Asked| {
            let (has, needs) = match demand {
                Demand::Evidence => (count(&|device| limits.is_proven(device)), all),
                Demand::Confidence => {
                    let least = facts().map(|fact| fact.map_or(0, |fact| fact.confidence)).min();
                    (least.map_or(needs as usize, usize::from), needs as usize)
                }
                Demand::Remaining(attribute) => (all - largest(&of(attribute)).1, needs as usize),
                Demand::Together(attribute) => (largest(&of(attribute)).1, needs as usize),
                Demand::Different(attribute) => (different(&of(attribute)), needs as usize),
                // Devices share one location if they may all be in one country and in one power region.
                Demand::Places => {
                    (different(&of(Attribute::Country)).max(different(&of(Attribute::PowerRegion))), needs as usize)
                }
                Demand::Replicas => (machines(devices), needs as usize),
                Demand::Compliance => (count(&|device| self.compliance.is_subset(&device.compliance)), all),
            };
            let is_kept = if matches!(demand, Demand::Together(_)) { has <= needs } else { has >= needs };
            (!is_kept).then_some(Miss { demand, has: has as u32, needs: needs as u32 })
        };
        asked.into_iter().filter_map(miss).collect()
    }
}

/// Counts distinct machines. Devices with the same name or the same hardware id count once.
fn machines(devices: &[&Device]) -> usize {
    let same = |a: &Device, b: &Device| a.id == b.id || (a.hardware.is_some() && a.hardware == b.hardware);
    let is_first = |(index, device): &(usize, &&Device)| !devices[..*index].iter().any(|other| same(device, other));
    devices.iter().enumerate().filter(is_first).count()
}

/// A service's placement requirements as numeric bounds, so that many devices can be checked against them quickly.
#[derive(Debug, Clone)]
pub(super) struct Limits<'a> {
    pub replicas: usize,
    /// For each kind of failure domain, the maximum number of devices in one domain. `different` is the minimum number
    /// of distinct domains.
    pub together: [usize; 4],
    pub different: [usize; 4],
    /// The minimum number of locations (countries or power regions) that a placement must span.
    pub places: usize,
    /// The minimum number of clouds that a placement must span. `per_cloud` is the maximum number of devices in one
    /// cloud.
    pub clouds: usize,
    pub per_cloud: usize,
    needed: [bool; 4],
    confidence: u16,
    evidence: Evidence,
    compliance: Option<&'a BTreeSet<Label>>,
}

impl<'a> Limits<'a> {
    pub fn of(rule: &'a Rule, constraints: &Constraints) -> Self {
        Self::new(rule, constraints, &rule.asked(constraints))
    }

    /// Builds the numeric bounds of a placement from a tier's constraints on clouds and from the requirements in
    /// `asked`, which may be a subset of those of `rule`.
    pub fn new(rule: &'a Rule, constraints: &Constraints, asked: &[Asked]) -> Self {
        let replicas = asked.iter().find(|(demand, _)| *demand == Demand::Replicas).map_or(0, |asked| asked.1 as usize);
        let mut limits = Self {
            replicas,
            together: [replicas; 4],
            different: [0; 4],
            places: 0,
            clouds: constraints.cloud.min_distinct.map_or(0, usize::from),
            per_cloud: constraints.cloud.max_devices.map_or(replicas, usize::from),
            needed: [false; 4],
            confidence: 0,
            evidence: Evidence::Declared,
            compliance: None,
        };
        for (demand, amount) in asked {
            let amount = *amount as usize;
            let at = match demand {
                Demand::Remaining(of) | Demand::Together(of) | Demand::Different(of) => *of as usize,
                _ => 0,
            };
            match demand {
                Demand::Remaining(_) => {
                    limits.together[at] = limits.together[at].min(replicas.saturating_sub(amount));
                }
                Demand::Together(_) => limits.together[at] = limits.together[at].min(amount),
                Demand::Different(_) => limits.different[at] = amount,
                Demand::Places => limits.places = amount,
                Demand::Confidence => limits.confidence = amount as u16,
                Demand::Evidence => limits.evidence = Evidence::Verified,
                Demand::Compliance => limits.compliance = Some(&rule.compliance),
                Demand::Replicas => {}
            }
        }
        // Take the facts that a device must have, such as its network, from all of the rule's requirements: a fact must
        // be known even if its requirement was left out of the subset `asked`.
        for (demand, _) in rule.asked(constraints) {
            if let Demand::Remaining(of) | Demand::Together(of) | Demand::Different(of) = demand {
                limits.needed[of as usize] = true;
            }
        }
        limits
    }

    /// Whether any of the placement's requirements concerns this kind of failure domain.
    pub fn needs(&self, attribute: Attribute) -> bool {
        self.needed.get(attribute as usize).is_some_and(|needed| *needed)
    }

    fn needed(&self) -> impl Iterator<Item = Attribute> {
        Attribute::JUDGED.into_iter().filter(|attribute| self.needs(*attribute))
    }

    fn is_proven(&self, device: &Device) -> bool {
        self.evidence == Evidence::Declared
            || self.needed().all(|of| device.fact(of).is_none_or(|fact| fact.evidence == Evidence::Verified))
    }

    /// Whether a device is eligible for the placement: its facts are verified and confident enough, and it declares the
    /// required compliance labels.
    pub fn admits(&self, device: &Device) -> bool {
        self.needed().all(|of| device.fact(of).map_or(0, |fact| fact.confidence) >= self.confidence)
            && self.is_proven(device)
            && self.compliance.is_none_or(|labels| labels.is_subset(&device.compliance))
    }

    pub fn groups(&self, device: &Device) -> Groups {
        Attribute::ALL.map(|attribute| self.group(device, attribute))
    }

    /// Returns a device's failure domain of one kind, such as its network. If a placement requirement concerns that
    /// kind, the device's fact is used as it is, because low confidence or missing verification is reported separately.
    /// Otherwise the domain counts as unknown unless the fact has the required confidence and verification.
    #[inline]
    pub fn group(&self, device: &Device, attribute: Attribute) -> Group {
        let needed = self.needs(attribute);
        let is_sure = |fact: &Known<Group>| fact.confidence >= self.confidence && fact.evidence >= self.evidence;
        device.fact(attribute).filter(|fact| needed || is_sure(fact)).map_or(UNKNOWN, |fact| fact.value)
    }
}

/// The evaluation of a placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Judgement {
    /// The highest diversity level that the placement reaches.
    pub level: Level,
    /// The requirements that the placement does not meet. Empty if it meets its rule.
    pub missing: Vec<Miss>,
    /// Whether the facts about devices that the placement's requirements depend on are all verified, or some only
    /// declared. `None` if the requirements depend on no facts.
    pub rests_on: Option<Evidence>,
    /// The placement's diversity scores for networks, hardware vendors, power regions and countries.
    pub score: Score,
    /// For each kind of failure domain, how many devices remain when the domain with the most devices fails.
    pub losses: Vec<Loss>,
    /// The severity of the worst unmet requirement, or `None` if all are met.
    pub severity: Option<Severity>,
}

/// A placement's diversity scores: the number of distinct failure domains divided by the number of devices, in
/// permille.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Score {
    /// Distinct networks per device, in permille.
    pub network: u32,
    /// Distinct hardware vendors per device, in permille.
    pub vendor: u32,
    /// Distinct power regions per device, in permille.
    pub power_region: u32,
    /// Distinct countries per device, in permille.
    pub country: u32,
    /// The overall diversity score, a weighted sum: networks and vendors 0.3 each, power regions 0.25, countries 0.15.
    pub total: u32,
}

impl Score {
    fn new(different: impl Fn(Attribute) -> usize, devices: usize) -> Self {
        let devices = devices.max(1) as u32;
        let share = |attribute| different(attribute) as u32 * 1000 / devices;
        Self {
            network: share(Attribute::Network),
            vendor: share(Attribute::Vendor),
            power_region: share(Attribute::PowerRegion),
            country: share(Attribute::Country),
            total: points(different) / devices,
        }
    }
}

/// The weighted sum of a placement's numbers of distinct networks, vendors, power regions and countries. It ranks
/// placements of equal size as the diversity score does, but without rounding.
pub(super) fn points(different: impl Fn(Attribute) -> usize) -> u32 {
    Attribute::JUDGED.iter().map(|attribute| attribute.weight() * different(*attribute) as u32).sum()
}

/// The effect on a placement of losing its largest failure domain of one kind, such as the network with the most
/// devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Loss {
    /// The kind of failure domain that is lost.
    pub attribute: Attribute,
    /// The failure domain with the most devices: `AS14671`, `amd`, `NPCC`, `US`. Absent if no device's domain is known.
    pub group: Option<String>,
    /// How many of the placement's devices remain, in the worst case, after its largest failure domain is lost.
    pub remaining: usize,
}

impl Loss {
    fn new(attribute: Attribute, devices: &[Group]) -> Self {
        let (group, size) = largest(devices);
        let group = (group != 0).then(|| name(attribute, group));
        Self { attribute, group, remaining: devices.len() - size }
    }
}

/// The severity of an unmet requirement. It depends on the fraction of the requirement that is met, not on the
/// diversity score. So a placement that meets its rule never raises an alert, and one that breaks it is at least `Low`.
fn severity(miss: &Miss) -> Severity {
    use Attribute::Network;
    match miss.demand {
        // The service was promised three networks, but the failure of a single one would take it down.
        Demand::Different(Network) if miss.has <= 1 && miss.needs >= 3 => Severity::Critical,
        Demand::Remaining(Network) | Demand::Together(Network) | Demand::Different(Network) => {
            shortfall(miss.has, miss.needs, true)
        }
        _ => shortfall(miss.has, miss.needs, false),
    }
}

pub(super) fn shortfall(has: u32, needs: u32, is_of_networks: bool) -> Severity {
    let share = has.min(needs) * 1000 / has.max(needs).max(1);
    let thresholds = if is_of_networks { [100, 300, 500] } else { [200, 400, 600] };
    let grades = [Severity::Critical, Severity::High, Severity::Medium];
    thresholds.iter().zip(grades).find(|(below, _)| share < **below).map_or(Severity::Low, |(_, grade)| grade)
}
