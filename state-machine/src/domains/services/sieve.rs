//! Reduces any number of devices to the few that the best placement can contain.
//!
//! A device can be dropped if a better one could replace it in every placement. A substitute works if it has the same
//! groups in some attributes and, in each remaining attribute, a group that no other device of the placement has. If
//! the substitutes share no group in those remaining attributes, the rest of the placement can rule out only a bounded
//! number of them. With one more substitute than that bound, the device is never needed. This is tried for every subset
//! of attributes. A substitute is always in the same cloud.

use super::choose::Price;
use super::device::{Device, DeviceId, Vendor};
use super::groups::{Attribute, Group, Groups, UNKNOWN, meet};
use super::level::Limits;
use crate::base::ids::{CloudId, Hash};
use std::collections::{BTreeMap, BTreeSet};

/// The number of candidate devices that are collected before those that no best placement needs are first pruned.
const ROOM: usize = 1024;

/// One device in this many is examined first, as a sample that sets the price cutoffs for pruning the others.
const SAMPLE: usize = 101;

/// A device that may be chosen for a placement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub device: &'a Device,
    pub groups: Groups,
    pub price: Price,
    /// The number of the device's cloud, from 0.
    pub cloud: usize,
    /// Only devices with the same value here can replace each other in a placement. It encodes the device's cloud, and
    /// anything that relaxed requirements would treat differently.
    grade: u64,
}

type Rank<'a> = (Price, &'a DeviceId);

impl<'a> Candidate<'a> {
    fn rank(&self) -> Rank<'a> {
        (self.price, &self.device.id)
    }

    fn class(&self) -> Class {
        let group = |attribute: Attribute| self.groups[attribute as usize];
        class(group(Attribute::Vendor), group(Attribute::PowerRegion), group(Attribute::Country), self.grade)
    }
}

type Class = (u64, Group, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// More candidate devices will be added, so only the cheap pruning rules run.
    Passing,
    /// All candidate devices were added, but the caller may build a placement from the remaining ones and other
    /// devices.
    Gathered,
    /// All candidate devices were added and no others will be placed, so it is known which of them share a machine.
    Last,
}

pub(super) struct Sieve<'a, 'b> {
    limits: &'b Limits<'b>,
    price: &'b dyn Fn(&Device) -> Option<Price>,
    /// The clouds of the candidate devices, in the order in which they were first seen.
    clouds: Vec<&'a CloudId>,
    /// Gives different numbers to devices that relaxed placement requirements would treat differently, so that neither
    /// is pruned for the other. If `None`, only devices that the unrelaxed requirements admit are kept.
    grade: Option<&'b dyn Fn(&Device) -> u32>,
    kept: Vec<Candidate<'a>>,
    /// For each class of devices (same cloud, vendor, power region and country), the price and name of the cheapest one
    /// that was pruned. More expensive devices of that class are dropped at once.
    cuts: Cuts<'a>,
    room: usize,
}

impl<'a, 'b> Sieve<'a, 'b> {
    pub fn new(limits: &'b Limits<'b>, price: &'b dyn Fn(&Device) -> Option<Price>) -> Self {
        Self { limits, price, clouds: Vec::new(), grade: None, kept: Vec::new(), cuts: Cuts::new(), room: ROOM }
    }

    pub fn graded(self, grade: &'b dyn Fn(&Device) -> u32) -> Self {
        Self { grade: Some(grade), ..self }
    }

    /// Adds all devices as candidates for a placement. A sample goes first and sets the price cutoffs, so that most of
    /// the others are dropped by one comparison, even if the most expensive come first.
    pub fn sift(mut self, devices: impl IntoIterator<Item = &'a Device> + Clone) -> Self {
        devices.clone().into_iter().step_by(SAMPLE).for_each(|device| self.push(device));
        let others = devices.into_iter().enumerate().filter(|(index, _)| index % SAMPLE != 0);
        others.for_each(|(_, device)| self.push(device));
        self
    }

    fn push(&mut self, device: &'a Device) {
        let Some(price) = (self.price)(device) else { return };
        let cloud = self.clouds.iter().position(|cloud| **cloud == device.cloud).unwrap_or(self.clouds.len());
        if cloud == self.clouds.len() {
            self.clouds.push(&device.cloud);
        }
        let grade = (cloud as u64) << 32 | u64::from(self.grade.map_or(0, |grade| grade(device)));
        let group = |attribute| self.limits.group(device, attribute);
        let class = class(group(Attribute::Vendor), group(Attribute::PowerRegion), group(Attribute::Country), grade);
        // Most devices are dropped by their price here, so their remaining facts are read only after this check.
        if self.cuts.get(&class).is_some_and(|cut| *cut < (price, &device.id))
            || (self.grade.is_none() && !self.limits.admits(device))
        {
            return;
        }
        self.kept.push(Candidate { device, groups: self.limits.groups(device), price, cloud, grade });
        if self.kept.len() >= self.room {
            self.thin(Stage::Passing);
            // If pruning removed few candidates, raise the count that triggers it, so that it does not run again at
            // once.
            self.room = self.room.max(self.kept.len() * 2);
        }
    }

    /// Returns the devices that the best placement may need, even if it also uses devices that were not added here.
    pub fn gathered(mut self) -> Vec<&'a Device> {
        self.thin(Stage::Gathered);
        self.kept.into_iter().map(|candidate| candidate.device).collect()
    }

    /// Prunes the candidate devices a last time, and returns the remaining ones, cheapest first.
    pub fn finish(mut self) -> Vec<Candidate<'a>> {
        self.thin(Stage::Last);
        self.kept
    }

    /// Drops every candidate device that, in any placement, could be replaced by a better one.
    fn thin(&mut self, stage: Stage) {
        self.kept.sort_unstable_by(|a, b| a.rank().cmp(&b.rank()));
        let is_shared = if stage == Stage::Last { shared_machines(&self.kept) } else { BTreeSet::new() };
        let ways = self.ways(stage);
        let mut stand_ins: BTreeMap<(u8, Groups, u64), Vec<Candidate<'a>>> = BTreeMap::new();
        for candidate in std::mem::take(&mut self.kept) {
            let key = |way: &Way| (way.same, way.same_groups(&candidate.groups), candidate.grade);
            let enough = |way: &&Way| stand_ins.get(&key(way)).is_some_and(|found| found.len() >= way.enough);
            if let Some(way) = ways.iter().find(enough) {
                if !way.keeps(Attribute::Network) {
                    self.cuts.lower(candidate.class(), candidate.rank());
                }
                continue;
            }
            if !candidate.device.hardware.is_some_and(|machine| is_shared.contains(&machine)) {
                for way in &ways {
                    let found = stand_ins.entry(key(way)).or_default();
                    if found.len() < way.enough && way.is_new(&candidate, found) {
                        found.push(candidate);
                    }
                }
            }
            self.kept.push(candidate);
        }
    }

    /// Lists the rules by which one device can replace another in a placement, starting with those that prune the most.
    fn ways(&self, stage: Stage) -> Vec<Way> {
        let others = self.limits.replicas.saturating_sub(1);
        let way = |same: u8| {
            let mut way = Way { same, enough: 0 };
            // Count how many of a device's possible substitutes one other device of the placement can rule out, by
            // sharing a failure domain or a machine with them.
            let spoilt = Attribute::JUDGED.into_iter().filter(|attribute| !way.keeps(*attribute));
            let spoilt = spoilt.map(|attribute| if attribute == Attribute::PowerRegion { 2 } else { 1 }).sum::<usize>();
            way.enough = match spoilt + usize::from(stage != Stage::Last) {
                // The substitutes have the same failure domains as the device that they replace, so the limits per
                // domain bound how many of them a placement already uses.
                0 => others.min(self.limits.together.into_iter().min().unwrap_or(1).saturating_sub(1)) + 1,
                spoilt => others * spoilt + 1,
            };
            way
        };
        let mut ways: Vec<Way> = (0..16).map(way).collect();
        // Skip a pruning rule that needs substitute devices from more distinct hardware vendors than exist.
        ways.retain(|way| way.keeps(Attribute::Vendor) || way.enough <= Vendor::ALL.len());
        if stage == Stage::Passing {
            ways.retain(|way| way.same | 1 << Attribute::Network as u8 == 0b1111);
        }
        ways.sort_by_key(|way| way.same.count_ones());
        ways
    }
}

/// Returns the key under which devices share a price cutoff for pruning: their vendor, power region, country and
/// `grade`. It omits the network, because there are too many networks.
fn class(vendor: Group, power: Group, country: Group, grade: u64) -> Class {
    (country[0] << 8 | vendor[0], power, grade)
}

/// A hash table of the price above which each class of similar devices is pruned. With a million devices, a B-tree
/// takes twice as long.
struct Cuts<'a>(Vec<Vec<(Class, Rank<'a>)>>);

impl<'a> Cuts<'a> {
    const BITS: u32 = 10;

    fn new() -> Self {
        Self(vec![Vec::new(); 1 << Self::BITS])
    }

    fn place(class: &Class) -> usize {
        // Fibonacci hashing spreads similar keys over the buckets.
        let mixed = (class.0 ^ class.1[0].rotate_left(8) ^ class.2).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed >> (u64::BITS - Self::BITS)) as usize
    }

    fn get(&self, class: &Class) -> Option<&Rank<'a>> {
        self.0[Self::place(class)].iter().find(|(of, _)| of == class).map(|(_, cut)| cut)
    }

    fn lower(&mut self, class: Class, rank: Rank<'a>) {
        let cuts = &mut self.0[Self::place(&class)];
        match cuts.iter_mut().find(|(of, _)| *of == class) {
            Some((_, cut)) => *cut = rank.min(*cut),
            None => cuts.push((class, rank)),
        }
    }
}

/// A rule for pruning candidate devices: the attributes, such as the country, in which a substitute must equal the
/// device that it replaces in a placement.
struct Way {
    /// A bit for each of [`Attribute::JUDGED`], set if a substitute must equal the replaced device in that attribute.
    same: u8,
    /// The best placement never needs a device that has this many better substitutes.
    enough: usize,
}

impl Way {
    fn keeps(&self, attribute: Attribute) -> bool {
        self.same >> attribute as u8 & 1 == 1
    }

    fn same_groups(&self, groups: &Groups) -> Groups {
        let mut same = [UNKNOWN; 5];
        for attribute in Attribute::JUDGED.into_iter().filter(|attribute| self.keeps(*attribute)) {
            same[attribute as usize] = groups[attribute as usize];
        }
        same
    }

    /// Whether a device is independent of the substitute devices found so far: it shares no machine with them, and no
    /// value of an attribute (such as the network) in which this pruning rule lets substitutes differ.
    fn is_new(&self, candidate: &Candidate<'_>, found: &[Candidate<'_>]) -> bool {
        let machine = candidate.device.hardware;
        let mut free = Attribute::JUDGED.into_iter().filter(|attribute| !self.keeps(*attribute));
        let has_own_group = |attribute: Attribute| {
            let group = candidate.groups[attribute as usize];
            group != UNKNOWN && !found.iter().any(|other| meet(group, other.groups[attribute as usize]))
        };
        !found.iter().any(|other| machine.is_some() && other.device.hardware == machine) && free.all(has_own_group)
    }
}

fn shared_machines(candidates: &[Candidate<'_>]) -> BTreeSet<Hash> {
    let mut seen = BTreeSet::new();
    candidates
        .iter()
        .filter_map(|candidate| candidate.device.hardware)
        .filter(|machine| !seen.insert(*machine))
        .collect()
}
