//! Explains why a service cannot be placed: which requirements cannot be met, the best placement without them, and
//! which devices to add.

use super::capacity::Exclusion;
use super::choose::{Price, Problem, names, select};
use super::countries::Country;
use super::device::{Device, DeviceId, Known, Vendor};
use super::groups::Attribute;
use super::level::{Asked, Demand, Limits, Miss, Rule};
use super::region::Region;
use super::requirements::{CloudMiss, Constraints, Spread, cloud_sizes};
use super::search::Effort;
use super::sieve::Sieve;
use crate::base::ids::{CloudId, Hash};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// Why a service cannot be placed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Obstacle {
    /// Whether it is certain that no placement exists. If false, the search hit its limit, which happens only with many
    /// replicas and a strict level.
    pub is_certain: bool,
    /// The smallest set of requirements that cannot be met, and how close a placement can get to each.
    pub in_the_way: Vec<Miss>,
    /// The best placement that meets every requirement except those in `in_the_way`. Empty if there are no devices.
    pub nearest: Vec<DeviceId>,
    /// The devices to add so that all requirements are met. Absent if adding devices does not help.
    pub add: Option<Addition>,
}

/// The devices to add so that a service can be placed. They must be outside every network, power region and country
/// listed here, and must not share one with each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Addition {
    /// The number of devices to add.
    pub count: usize,
    /// The vendors of trusted hardware that the added devices need, if any: all acceptable vendors for a single device,
    /// or one vendor each for several.
    pub vendors: Vec<Vendor>,
    /// The networks in which the added devices must not be, as autonomous system numbers.
    pub not_in_networks: Vec<u32>,
    /// The power regions in which the added devices must not be.
    pub not_in_power_regions: Vec<Region>,
    /// The countries in which the added devices must not be.
    pub not_in_countries: Vec<Country>,
}

/// An [`Obstacle`], with the unmet constraints on clouds and the reasons why devices were ruled out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NoPlace {
    /// The reason why no placement meets the service's requirements.
    #[serde(flatten)]
    pub obstacle: Obstacle,
    /// The tier's bounds on the spread over clouds that the best achievable placement does not meet.
    pub cloud_misses: Vec<CloudMiss>,
    /// The clouds in which adding a device would not help to place the service.
    pub not_in_clouds: Vec<CloudId>,
    /// How many live devices could not take a replica of the service, for each reason.
    pub excluded: BTreeMap<Exclusion, usize>,
}

impl fmt::Display for NoPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.obstacle.write(f, &self.cloud_misses)?;
        if !self.not_in_clouds.is_empty() {
            let clouds: Vec<&str> = self.not_in_clouds.iter().map(CloudId::as_str).collect();
            write!(f, ", not in cloud {}", clouds.join(" or "))?;
        }
        for (why, count) in &self.excluded {
            write!(f, "; {why} on {count} device{}", if *count == 1 { "" } else { "s" })?;
        }
        Ok(())
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &[])
    }
}

impl Obstacle {
    fn write(&self, f: &mut fmt::Formatter<'_>, clouds: &[CloudMiss]) -> fmt::Result {
        let misses = self.in_the_way.iter().map(ToString::to_string);
        let misses: Vec<String> = misses.chain(clouds.iter().map(ToString::to_string)).collect();
        let found = if self.is_certain {
            "no placement meets the requirements"
        } else {
            "the search found no placement that meets the requirements"
        };
        write!(f, "{found}; in the best one, {}", misses.join(", and "))?;
        self.add.as_ref().map_or(Ok(()), |add| write!(f, "; {add}"))
    }
}

impl fmt::Display for Addition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn listed<T: ToString>(of: &[T], or: &str) -> String {
            of.iter().map(ToString::to_string).collect::<Vec<_>>().join(or)
        }
        let (several, or) =
            if self.count == 1 { ("", " or ") } else { ("s in different networks and locations", " and ") };
        write!(f, "add {} device{several}", self.count)?;
        if !self.vendors.is_empty() {
            write!(f, " with trusted hardware from {}", listed(&self.vendors, or))?;
        }
        if !self.not_in_networks.is_empty() {
            write!(f, ", not in network {}", listed(&self.not_in_networks, " or "))?;
        }
        if !self.not_in_power_regions.is_empty() {
            write!(f, ", not in power region {}", listed(&self.not_in_power_regions, " or "))?;
        }
        if !self.not_in_countries.is_empty() {
            write!(f, ", not in {}", listed(&self.not_in_countries, " or "))?;
        }
        Ok(())
    }
}

/// The budget for each of the trial searches that explain why a service cannot be placed.
const EFFORT: Effort = Effort { to_find: 200_000, to_improve: 200_000 };

pub(super) fn explain<'a>(
    devices: impl IntoIterator<Item = &'a Device> + Clone,
    problem: &Problem<'_>,
    is_certain: bool,
) -> NoPlace {
    let (rule, asked) = (problem.rule, problem.rule.asked(&problem.constraints));
    let devices = for_any_rule(devices, problem);
    // The placement search spreads over clouds as far as it can anyway, so the tier's bounds on clouds are only checked
    // afterwards.
    let constraints = Constraints { cloud: Spread::default(), ..problem.constraints };
    let select = |asked: &[Option<Asked>], effort: Effort| {
        let asked: Vec<Asked> = asked.iter().flatten().copied().collect();
        select(devices.iter().copied(), &Limits::new(rule, &constraints, &asked), problem, effort).0
    };
    let fits = |asked: &[Option<Asked>]| select(asked, Effort { to_improve: 0, ..EFFORT }).is_some();
    let (add, not_in_clouds) = addition(&devices, problem).unzip();
    let no_place = |in_the_way, nearest: &[&Device]| NoPlace {
        obstacle: Obstacle { is_certain, in_the_way, nearest: names(nearest), add },
        cloud_misses: problem.constraints.cloud_misses(nearest),
        not_in_clouds: not_in_clouds.unwrap_or_default(),
        excluded: BTreeMap::new(),
    };
    let Some(mut nearest) = without_fewest(&asked, &fits) else {
        let needs = u32::from(rule.replicas);
        return no_place(vec![Miss { demand: Demand::Replicas, has: 0, needs }], &[]);
    };
    // Restore each placement requirement that had to be dropped, in the strictest form that can still be met.
    let dropped: Vec<usize> = (0..asked.len()).filter(|index| nearest[*index].is_none()).collect();
    for index in dropped {
        for step in 1.. {
            nearest[index] = loosened(asked[index], step, rule.replicas);
            if nearest[index].is_none() || fits(&nearest) {
                break;
            }
        }
    }
    let nearest = select(&nearest, EFFORT).unwrap_or_default();
    no_place(rule.missing(&constraints, &nearest), &nearest)
}

/// Reduces the devices to the candidates that suffice for a placement search under any subset of the service's
/// requirements.
fn for_any_rule<'a>(devices: impl IntoIterator<Item = &'a Device> + Clone, problem: &Problem<'_>) -> Vec<&'a Device> {
    let Problem { rule, constraints, price } = *problem;
    // The required confidence in a device's facts is relaxed in steps of 100 permille, so devices are classed by the
    // step that their confidence reaches.
    let required = rule.asked(&constraints).into_iter().find(|(demand, _)| *demand == Demand::Confidence);
    let offset = required.map_or(0, |(_, required)| required.next_multiple_of(100) - required);
    let grade = |device: &Device| {
        let fact = |attribute| {
            device
                .fact(attribute)
                .map_or(0, |fact| ((u32::from(fact.confidence) + offset) / 100).min(10) << 1 | fact.evidence as u32)
        };
        let facts = Attribute::JUDGED.into_iter().fold(0, |grade, attribute| grade << 5 | fact(attribute));
        facts << 1 | u32::from(rule.compliance.is_subset(&device.compliance))
    };
    let limits = Limits::new(rule, &constraints, &[(Demand::Replicas, u32::from(rule.replicas))]);
    Sieve::new(&limits, price).graded(&grade).sift(devices).gathered()
}

/// Drops as few requirements as possible so that a placement exists, and returns the rest. On a tie it prefers to keep
/// the number of replicas, and to drop the less important requirements.
fn without_fewest(asked: &[Asked], fits: &dyn Fn(&[Option<Asked>]) -> bool) -> Option<Vec<Option<Asked>>> {
    let replicas = asked.iter().position(|(demand, _)| *demand == Demand::Replicas).expect("every rule asks it");
    let others: Vec<usize> = (0..asked.len()).filter(|index| *index != replicas).collect();
    let mut best: Option<(u32, Vec<Option<Asked>>)> = None;
    for count in (1..=asked[replicas].1).rev() {
        let only = |kept: u32| -> Vec<Option<Asked>> {
            let mut only: Vec<_> =
                asked.iter().enumerate().map(|(index, asked)| (kept >> index & 1 == 1).then_some(*asked)).collect();
            only[replicas] = Some((Demand::Replicas, count));
            only
        };
        // A requirement that cannot be met even alone is always dropped, which leaves few subsets to try.
        let may_stay: u32 = others.iter().map(|index| 1 << index).filter(|kept| fits(&only(*kept))).sum();
        let dropped = |kept: u32| others.len() as u32 - kept.count_ones() + u32::from(count < asked[replicas].1);
        let most = best.as_ref().map_or(u32::MAX, |(dropped, _)| *dropped);
        let mut sets: Vec<u32> = (0..=may_stay).filter(|kept| kept & !may_stay == 0 && dropped(*kept) < most).collect();
        sets.sort_unstable_by_key(|kept| Reverse((kept.count_ones(), *kept)));
        if let Some(kept) = sets.into_iter().find(|kept| fits(&only(*kept))) {
            best = Some((dropped(kept), only(kept)));
        }
    }
    best.map(|(_, asked)| asked)
}

/// Relaxes a placement requirement by `step` steps: a count by 1 per step, a confidence by 100 permille. Returns `None`
/// if nothing of the requirement remains.
fn loosened((demand, amount): Asked, step: u32, replicas: u8) -> Option<Asked> {
    let amount = match demand {
        Demand::Together(_) => Some(amount + step).filter(|amount| *amount < u32::from(replicas)),
        Demand::Confidence => amount.checked_sub(step * 100),
        Demand::Remaining(_) | Demand::Different(_) => amount.checked_sub(step),
        Demand::Evidence | Demand::Places | Demand::Replicas | Demand::Compliance => None,
    };
    amount.filter(|amount| *amount > 0).map(|amount| (demand, amount))
}

/// The base of the AS numbers of hypothetical devices. The highest AS numbers are reserved, so no real network has one.
const FIRST_IMAGINED: u32 = u32::MAX - 64;

/// Creates a hypothetical ideal device, which shares no network, location or cloud with any real device.
fn imagined(slot: u8, vendor: Vendor, rule: &Rule) -> Device {
    let id = DeviceId::new(format!("new-{slot}-{vendor}")).expect("a name");
    let mut device = Device::new(id, CloudId::new(format!("new-{slot}")).expect("a name"));
    device.network = Some(Known::verified(FIRST_IMAGINED + u32::from(slot)));
    device.vendor = Some(Known::verified(vendor));
    // No real region or country has `?` in its name.
    device.power_region = Some(Known::verified(Region([b'?', slot, 0, 0, 0, 0, 0, 0]).into()));
    device.country = Some(Known::verified(Country([b'?', slot])));
    device.compliance.clone_from(&rule.compliance);
    // The vendor variants of one hypothetical device share a hardware id, so a placement contains at most one of them.
    device.hardware = Some(Hash([slot; 32]));
    device
}

fn is_imagined(device: &Device) -> bool {
    device.country.is_some_and(|country| country.value.0[0] == b'?')
}

/// Returns the devices to add so that the service can be placed, and the clouds in which they must not be.
fn addition(devices: &[&Device], problem: &Problem<'_>) -> Option<(Addition, Vec<CloudId>)> {
    let Problem { rule, constraints, .. } = *problem;
    let limits = Limits::of(rule, &constraints);
    let price =
        |device: &Device| if is_imagined(device) { Some(Price::of(device, false)) } else { (problem.price)(device) };
    let problem = Problem { rule, constraints, price: &price };
    (1..=rule.replicas).find_map(|count| {
        let new: Vec<Device> =
            (1..=count).flat_map(|slot| Vendor::ALL.map(|vendor| imagined(slot, vendor, rule))).collect();
        let placement = select(devices.iter().copied().chain(&new), &limits, &problem, EFFORT).0?;
        let (new, known): (Vec<&Device>, Vec<&Device>) = placement.into_iter().partition(|device| is_imagined(device));
        let (first, others) = new.split_first()?;
        let others: Vec<&Device> = others.iter().chain(&known).copied().collect();
        let keeps = |device: &Device| {
            let all: Vec<&Device> = others.iter().copied().chain([device]).collect();
            rule.missing(&constraints, &all).is_empty()
        };
        let mut sample = (*first).clone();
        let countries = known.iter().filter_map(|device| Some(device.country?.value));
        let regions = known
            .iter()
            .filter_map(|device| Some(device.power_region?.value))
            .flat_map(|regions| regions.iter().collect::<Vec<_>>());
        let networks = known.iter().filter_map(|device| Some(device.network?.value));
        let not_in_countries =
            forbidden(&mut sample, countries, &keeps, |device, value| device.country = Some(Known::verified(value)));
        let not_in_power_regions = forbidden(&mut sample, regions, &keeps, |device, value| {
            device.power_region = Some(Known::verified(value.into()));
        });
        let not_in_networks =
            forbidden(&mut sample, networks, &keeps, |device, value| device.network = Some(Known::verified(value)));
        let vendors = match new.len() {
            _ if !limits.needs(Attribute::Vendor) => Vec::new(),
            1 => {
                let with = |vendor| Device { vendor: Some(Known::verified(vendor)), ..sample.clone() };
                Vendor::ALL.into_iter().filter(|vendor| keeps(&with(*vendor))).collect()
            }
            _ => new.iter().filter_map(|device| Some(device.vendor?.value)).collect(),
        };
        let sizes = cloud_sizes(&known);
        let needs_new_clouds = sizes.len() + new.len() <= limits.clouds;
        let full = sizes.into_iter().filter(|(_, size)| needs_new_clouds || *size >= limits.per_cloud);
        let addition = Addition { count: new.len(), vendors, not_in_networks, not_in_power_regions, not_in_countries };
        Some((addition, full.map(|(cloud, _)| cloud.clone()).collect()))
    })
}

/// Returns the values of one attribute, such as the country, that an added device must not have. It also gives the
/// hypothetical device `sample` an allowed value, so that the results for later attributes are valid with this one.
fn forbidden<T: Copy + Ord>(
    sample: &mut Device,
    values: impl Iterator<Item = T>,
    keeps: &dyn Fn(&Device) -> bool,
    set: fn(&mut Device, T),
) -> Vec<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    values.dedup();
    let tried = |value: T| {
        let mut device = sample.clone();
        set(&mut device, value);
        device
    };
    let (fine, forbidden): (Vec<T>, Vec<T>) = values.into_iter().partition(|value| keeps(&tried(*value)));
    if let Some(value) = fine.first() {
        set(sample, *value);
    }
    forbidden
}
