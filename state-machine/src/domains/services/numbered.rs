//! A compact representation for the search: candidates as small integers, with a count for each group.

use super::choose::Price;
use super::groups::Attribute;
use super::level::Limits;
use super::sieve::Candidate;
use std::collections::BTreeMap;

/// A candidate whose groups and machine are numbered from 1. 0 stands for none.
pub(super) struct Item {
    pub groups: [[u32; 2]; 4],
    pub price: Price,
    /// Numbered from 0.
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

/// Counts, for each group, the items that may be in it.
pub(super) struct Tally {
    /// The count for each attribute and group number. Index 0 counts the items whose group is unknown.
    sizes: [Vec<usize>; 4],
    machines: Vec<usize>,
    clouds: Vec<usize>,
    /// Reused by [`Tally::cloud_outlook`]: each cloud's size, and how many more items it offers.
    offers: Vec<(usize, usize)>,
    /// For each attribute, whether any item may be in either of two groups.
    has_choices: [bool; 4],
    /// Scratch counts of [`Tally::outlook`] for each group. Each is tagged with the number of the call that wrote it,
    /// so that nothing has to be cleared between calls.
    seen: [Vec<(u64, usize)>; 4],
    looks: u64,
}

impl Tally {
    /// Creates an empty tally that is large enough for the groups of these items.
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

    /// Computes the best possible spread over clouds, by assigning `left` of these items each to the smallest cloud
    /// that offers one. Returns the number of new pairs that share a cloud and the number of new clouds, or `None` if
    /// the clouds lack room.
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

    /// The number of groups of each attribute.
    pub fn groups(&self) -> [usize; 4] {
        [0, 1, 2, 3].map(|attribute| self.sizes[attribute].len() - 1)
    }

    /// Whether any counted item may share one of this item's known groups.
    pub fn has_any(&self, item: &Item, attribute: usize) -> bool {
        item.groups[attribute].iter().any(|group| *group != 0 && self.sizes[attribute][*group as usize] > 0)
    }

    /// Whether the limits allow this item in addition to the counted ones.
    pub fn admits(&self, item: &Item, limits: &Limits<'_>) -> bool {
        let has_room = |attribute: usize| {
            let (sizes, most) = (&self.sizes[attribute], limits.together[attribute]);
            // An item whose group is unknown may be in any group, so it counts towards each.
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

    /// Returns upper bounds on how many of these items can be added, and on how many new groups they bring.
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
                // If items may be in either of two groups, even an item in an occupied group can raise the count.
                new += usize::from(group != 0 && (self.has_choices[attribute] || self.sizes[attribute][group] == 0));
            }
            seen.1 += 1;
            room += usize::from(seen.1 + self.sizes[attribute][group] <= most);
        }
        (room, new)
    }

    /// Measures an item's scarcity: the size of its smallest group, divided by the number that may be picked from that
    /// group.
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
