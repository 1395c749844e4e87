//! A compact representation for the search: candidates as small integers, with a count for each group.

use super::choose::Price;
use super::groups::Attribute;
use super::level::Limits;
use super::sieve::Candidate;
use std::collections::BTreeMap;

/// A candidate device in the placement search. Its machine and its groups (network, vendor, power region and country)
/// are numbered from 1; 0 means unknown or absent.
pub(super) struct Item {
    pub groups: [[u32; 2]; 4],
    pub price: Price,
    /// The number of the device's cloud, from 0.
    pub cloud: usize,
    machine: usize,
}

pub(super) fn numbered(candidates: &[Candidate<'_>]) -> Vec<Item> {
    let mut numbers: [BTreeMap<u64, u32>; 4] = Default::default();
    let mut machines = BTreeMap::new();
    let number = |candidate: &Candidate<'_>| {
        let groups = Attribute::JUDGED.map(|attribute| {
            candidate.groups[attribute as usize].map(|group| {
                let known = &mut numbers[attribute as usize];
                let next = known.len() as u32 + 1;
                if group == 0 { 0 } else { *known.entry(group).or_insert(next) }
            })
        });
        let next = machines.len() + 1;
        let machine = candidate.device.hardware.map_or(0, |machine| *machines.entry(machine).or_insert(next));
        Item { groups, price: candidate.price, cloud: candidate.cloud, machine }
    };
    candidates.iter().map(number).collect()
}

/// Counts candidate devices by failure domain, such as a network. A device that may be in two counts in both.
pub(super) struct Tally {
    /// The number of devices in each group (such as one network) of each attribute. Index 0 counts the devices whose
    /// group is unknown.
    sizes: [Vec<usize>; 4],
    machines: Vec<usize>,
    clouds: Vec<usize>,
    /// A buffer for [`Tally::cloud_outlook`]: for each cloud, its numbers of picked devices and of remaining
    /// candidates.
    offers: Vec<(usize, usize)>,
    /// For each attribute, whether any device may be in either of two groups, as on the border of two power regions.
    has_choices: [bool; 4],
    /// Scratch counts of the candidate devices in each failure domain, for [`Tally::outlook`]. Each is tagged with the
    /// number of the call that wrote it, so that nothing has to be cleared between calls.
    seen: [Vec<(u64, usize)>; 4],
    looks: u64,
}

impl Tally {
    /// Creates an empty tally with a counter for every failure domain, machine and cloud of these candidate devices.
    pub fn empty(items: &[Item]) -> Self {
        let most =
            |attribute: usize| items.iter().flat_map(|item| item.groups[attribute]).max().unwrap_or(0) as usize + 1;
        let machines = items.iter().map(|item| item.machine).max().unwrap_or(0) + 1;
        Self {
            sizes: [0, 1, 2, 3].map(|attribute| vec![0; most(attribute)]),
            machines: vec![0; machines],
            clouds: vec![0; items.iter().map(|item| item.cloud + 1).max().unwrap_or(0)],
            offers: Vec::new(),
            has_choices: [0, 1, 2, 3].map(|attribute| items.iter().any(|item| item.groups[attribute][1] != 0)),
            seen: [0, 1, 2, 3].map(|attribute| vec![(0, 0); most(attribute)]),
            looks: 0,
        }
    }

    pub fn of(items: &[Item]) -> Self {
        let mut tally = Self::empty(items);
        items.iter().for_each(|item| tally.add(item));
        tally
    }

    pub fn add(&mut self, item: &Item) {
        self.change(item, |size| *size += 1);
    }

    pub fn remove(&mut self, item: &Item) {
        self.change(item, |size| *size -= 1);
    }

    fn change(&mut self, item: &Item, change: impl Fn(&mut usize)) {
        for (sizes, [one, other]) in self.sizes.iter_mut().zip(item.groups) {
            change(&mut sizes[one as usize]);
            if other != 0 {
                change(&mut sizes[other as usize]);
            }
        }
        change(&mut self.machines[item.machine]);
        change(&mut self.clouds[item.cloud]);
    }

    pub fn in_cloud_of(&self, item: &Item) -> usize {
        self.clouds[item.cloud]
    }

    /// Computes the best possible spread over clouds of `left` more devices, by taking each from the cloud with the
    /// fewest picks that still has a candidate. Returns the number of new pairs of devices that share a cloud and the
    /// number of newly used clouds, or `None` if the clouds lack room.
    pub fn cloud_outlook<'i>(
        &mut self,
        items: impl Iterator<Item = &'i Item>,
        left: usize,
        most: usize,
    ) -> Option<(usize, usize)> {
        self.offers.clear();
        self.offers.extend(self.clouds.iter().map(|size| (*size, 0)));
        items.for_each(|item| self.offers[item.cloud].1 += 1);
        let (mut pairs, mut new) = (0, 0);
        for _ in 0..left {
            let (size, offered) =
                self.offers.iter_mut().filter(|(size, offered)| *offered > 0 && *size < most).min()?;
            pairs += *size;
            new += usize::from(*size == 0);
            (*size, *offered) = (*size + 1, *offered - 1);
        }
        Some((pairs, new))
    }

    /// The number of distinct networks, vendors, power regions and countries among the candidate devices.
    pub fn groups(&self) -> [usize; 4] {
        [0, 1, 2, 3].map(|attribute| self.sizes[attribute].len() - 1)
    }

    /// Whether any counted device may share this device's known value of the attribute, such as its network.
    pub fn has_any(&self, item: &Item, attribute: usize) -> bool {
        item.groups[attribute].iter().any(|group| *group != 0 && self.sizes[attribute][*group as usize] > 0)
    }

    /// Whether the placement's limits per machine, cloud and failure domain allow this device beside the counted ones.
    pub fn admits(&self, item: &Item, limits: &Limits<'_>) -> bool {
        let has_room = |attribute: usize| {
            let (sizes, most) = (&self.sizes[attribute], limits.together[attribute]);
            // A device whose group (such as its network) is unknown may be in any group, so it counts towards each.
            let size = |group: u32| sizes[group as usize] + sizes[0];
            most >= limits.replicas
                || match item.groups[attribute] {
                    [0, _] => sizes[1..].iter().max().unwrap_or(&0) + sizes[0] < most,
                    [one, 0] => size(one) < most,
                    [one, other] => size(one) < most && size(other) < most,
                }
        };
        (item.machine == 0 || self.machines[item.machine] == 0)
            && self.in_cloud_of(item) < limits.per_cloud
            && (0..4).all(has_room)
    }

    /// Returns upper bounds on how many of these devices fit into the placement, with at most `most` in each group of
    /// the attribute (such as each network), and on how many new groups they bring.
    pub fn outlook<'i>(
        &mut self,
        items: impl Iterator<Item = &'i Item>,
        attribute: usize,
        most: usize,
    ) -> (usize, usize) {
        self.looks += 1;
        let (mut room, mut new) = (0, 0);
        for item in items {
            let group = item.groups[attribute][0] as usize;
            let seen = &mut self.seen[attribute][group];
            if seen.0 != self.looks {
                *seen = (self.looks, 0);
                // If devices may be in either of two power regions, even a device in an occupied region can raise the
                // number of distinct regions.
                new += usize::from(group != 0 && (self.has_choices[attribute] || self.sizes[attribute][group] == 0));
            }
            seen.1 += 1;
            room += usize::from(seen.1 + self.sizes[attribute][group] <= most);
        }
        (room, new)
    }

    /// Measures a device's scarcity, so that the search can try scarce devices first: the least number of candidates
    /// per allowed pick in any of its constrained failure domains.
    pub fn room_for_each(&self, item: &Item, limits: &Limits<'_>) -> usize {
        let matters = |attribute: &usize| {
            limits.together[*attribute] < limits.replicas || limits.different[*attribute] > 1 || limits.places > 1
        };
        let size = |attribute: usize| {
            self.sizes[attribute][item.groups[attribute][0] as usize] / limits.together[attribute].max(1)
        };
        (0..4).filter(matters).map(size).min().unwrap_or(0)
    }
}
