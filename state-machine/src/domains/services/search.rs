//! Exact branch-and-bound search for the best placement among a few candidates. It first looks for any valid placement,
//! trying scarce devices first, which quickly shows when none exists. It then enumerates placements in rank order and
//! prunes those that cannot beat the best so far. Ties go to the first one found, so the result is deterministic.

use super::choose::Price;
use super::groups::{Attribute, Group, different};
use super::level::{Limits, points};
use super::numbered::{Item, Tally, numbered};
use super::sieve::Candidate;
use std::cmp::Reverse;

/// The budget of the placement search, in steps. One step examines one device.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    /// The number of search steps allowed for finding any valid placement.
    pub to_find: u64,
    /// The number of search steps allowed for improving on the first valid placement.
    pub to_improve: u64,
}

pub(super) struct Found {
    /// The indexes of the chosen devices in the list of candidates, if a valid placement was found.
    pub picked: Option<Vec<usize>>,
    /// Whether the placement search was exhaustive. If false, it used up its budget.
    pub is_certain: bool,
}

/// The rank of a placement; greater is better. It prefers, in this order: a low penalty (as for moving replicas), few
/// pairs of devices in one cloud, high diversity, low load, low cost, and few new devices.
type Worth = (Reverse<u32>, Reverse<usize>, u32, Reverse<Price>);

/// The totals that rank a placement, over the devices that the search has picked so far.
#[derive(Debug, Clone, Copy, Default)]
struct Sum {
    /// The number of distinct known networks, vendors, power regions and countries among the picked devices.
    different: [usize; 4],
    clouds: usize,
    pairs_in_one_cloud: usize,
    price: Price,
}

impl Sum {
    fn worth(&self) -> Worth {
        // If an attribute, such as the network, is unknown for every device, the diversity score still counts one
        // value.
        let diversity = points(|attribute| self.different[attribute as usize].max(1));
        (Reverse(self.price.penalty), Reverse(self.pairs_in_one_cloud), diversity, Reverse(self.price))
    }
}

/// Finds the best placement among `candidates`, which must be sorted by price and then by device name.
pub(super) fn search(candidates: &[Candidate<'_>], limits: &Limits<'_>, effort: Effort) -> Found {
    let items = numbered(candidates);
    let mut order: Vec<usize> = (0..items.len()).collect();
    let tally = Tally::of(&items);
    order.sort_by_key(|index| (tally.room_for_each(&items[*index], limits), *index));
    let mut first = Search::new(&items, limits, effort.to_find);
    first.extend(&order, Sum::default());
    let Some(found) = first.best else { return Found { picked: None, is_certain: !first.is_over } };

    let mut second = Search::new(&items, limits, effort.to_improve);
    (second.best, second.is_first) = (Some(found), false);
    order.sort_unstable();
    second.extend(&order, Sum::default());
    Found { picked: second.best.map(|(_, picked)| picked), is_certain: !second.is_over }
}

struct Search<'a> {
    items: &'a [Item],
    limits: &'a Limits<'a>,
    /// Whether this is the first pass of the search, which stops at any valid placement.
    is_first: bool,
    /// The number of distinct networks, vendors, power regions and countries among all candidate devices.
    groups: [usize; 4],
    picked: Vec<usize>,
    /// The number of picked devices in each failure domain, machine and cloud.
    used: Tally,
    best: Option<(Worth, Vec<usize>)>,
    /// Whether the current search pass found `best`. If so, an equally good placement comes later in the order of
    /// candidates, and must not replace it.
    is_own: bool,
    effort: u64,
    is_over: bool,
    /// Buffers for each depth of the recursion, reused to avoid allocation.
    lists: Vec<Vec<usize>>,
}

impl<'a> Search<'a> {
    fn new(items: &'a [Item], limits: &'a Limits<'a>, effort: u64) -> Self {
        let used = Tally::empty(items);
        let groups = used.groups();
        let (picked, lists) = (Vec::new(), vec![Vec::new(); limits.replicas + 1]);
        let (is_first, is_own, is_over) = (true, false, false);
        Self { items, limits, is_first, groups, picked, used, best: None, is_own, effort, is_over, lists }
    }

    /// Tries every way to complete the partial placement from `fitting`, the candidate devices that still fit into it.
    fn extend(&mut self, fitting: &[usize], sum: Sum) {
        let left = self.limits.replicas - self.picked.len();
        if left == 0 {
            return self.complete(&sum, None);
        }
        self.spend(fitting.len());
        let Some(most) = self.outlook(fitting, left, &sum) else { return };
        for at in 0..(fitting.len() + 1).saturating_sub(left) {
            if self.is_over || (self.is_first && self.best.is_some()) {
                return;
            }
            let cheapest =
                fitting[at..at + left].iter().fold(sum.price, |price, index| price + self.items[*index].price);
            // The candidate devices are sorted by price, so no later one can beat the best placement either.
            if !self.is_better(Sum { price: cheapest, ..most }.worth()) {
                return;
            }
            let index = fitting[at];
            let sum = self.with(index, sum);
            if left == 1 {
                self.spend(1);
                self.complete(&sum, Some(index));
                continue;
            }
            self.picked.push(index);
            self.used.add(&self.items[index]);
            let mut rest = std::mem::take(&mut self.lists[left]);
            rest.clear();
            rest.extend(fitting[at + 1..].iter().filter(|index| self.used.admits(&self.items[**index], self.limits)));
            self.extend(&rest, sum);
            self.lists[left] = rest;
            self.used.remove(&self.items[index]);
            self.picked.pop();
        }
    }

    fn spend(&mut self, looks: usize) {
        self.is_over |= self.effort < looks as u64;
        self.effort = self.effort.saturating_sub(looks as u64);
    }

    fn is_better(&self, worth: Worth) -> bool {
        match &self.best {
            _ if self.is_first => true,
            Some((best, _)) if self.is_own => worth > *best,
            Some((best, _)) => worth >= *best,
            None => true,
        }
    }

    fn complete(&mut self, sum: &Sum, last: Option<usize>) {
        let worth = sum.worth();
        if self.is_enough(sum) && self.is_better(worth) {
            let mut picked: Vec<usize> = self.picked.iter().copied().chain(last).collect();
            picked.sort_unstable();
            self.best = Some((worth, picked));
            self.is_own = true;
        }
    }

    fn is_enough(&self, Sum { different, clouds, .. }: &Sum) -> bool {
        let places = different[Attribute::Country as usize].max(different[Attribute::PowerRegion as usize]);
        different.iter().zip(self.limits.different).all(|(has, needs)| *has >= needs)
            && places >= self.limits.places
            && *clouds >= self.limits.clouds
    }

    fn with(&self, index: usize, mut sum: Sum) -> Sum {
        let item = &self.items[index];
        for (attribute, count) in sum.different.iter_mut().enumerate() {
            if item.groups[attribute][0] == 0 {
                continue;
            }
            let groups = || self.picked.iter().chain([&index]).map(|index| self.items[*index].groups[attribute]);
            if !self.used.has_any(item, attribute) {
                *count += 1;
            } else if groups().any(|[_, other]| other != 0) {
                *count = different(&groups().map(|group| group.map(u64::from)).collect::<Vec<Group>>());
            }
        }
        sum.clouds += usize::from(self.used.in_cloud_of(item) == 0);
        sum.pairs_in_one_cloud += self.used.in_cloud_of(item);
        sum.price = sum.price + item.price;
        sum
    }

    /// Returns an optimistic bound on a placement's diversity and spread over clouds, after adding `left` of the
    /// `fitting` devices. Returns `None` if no valid placement is possible.
    fn outlook(&mut self, fitting: &[usize], left: usize, sum: &Sum) -> Option<Sum> {
        let items = fitting.iter().map(|index| &self.items[*index]);
        let (pairs, clouds) = self.used.cloud_outlook(items, left, self.limits.per_cloud)?;
        let mut most = Sum { clouds: sum.clouds + clouds, pairs_in_one_cloud: sum.pairs_in_one_cloud + pairs, ..*sum };
        for (attribute, count) in most.different.iter_mut().enumerate() {
            let groups = fitting.iter().map(|index| &self.items[*index]);
            let (room, new) = self.used.outlook(groups, attribute, self.limits.together[attribute]);
            if room < left {
                return None;
            }
            *count = (*count + new.min(left)).min(self.groups[attribute]);
        }
        let is_single = |attribute: Attribute| self.limits.together[attribute as usize] == 1;
        let must_match = self.is_first && is_single(Attribute::Network) && is_single(Attribute::PowerRegion);
        let may_succeed = self.is_enough(&most) && (!must_match || self.can_match(fitting, left));
        may_succeed.then_some(most)
    }

    /// Whether `wanted` devices can be chosen so that no two share a network or a power region. This is a bipartite
    /// matching between networks and regions.
    fn can_match(&self, fitting: &[usize], wanted: usize) -> bool {
        let of = |index: &usize, attribute: Attribute| self.items[*index].groups[attribute as usize];
        let mut pairs: Vec<(u32, u32)> = Vec::with_capacity(fitting.len());
        for index in fitting {
            let ([network, _], [one, other]) = (of(index, Attribute::Network), of(index, Attribute::PowerRegion));
            // An unknown network or power region is treated as one more network or region, number 0.
            pairs.push((one, network));
            pairs.extend((other != 0).then_some((other, network)));
        }
        pairs.sort_unstable();
        pairs.dedup();
        let mut holders = vec![None; self.groups[Attribute::Network as usize] + 1];
        let mut regions = pairs.chunk_by(|a, b| a.0 == b.0).map(|pairs| pairs[0].0);
        let mut matched = 0;
        while matched < wanted {
            let Some(region) = regions.next() else { return false };
            matched += usize::from(find_network(&pairs, region, &mut vec![false; holders.len()], &mut holders));
        }
        true
    }
}

/// Searches for an augmenting path in the matching of power regions to networks: assigns a network to `region`, and
/// finds another for that network's current region if needed.
fn find_network(pairs: &[(u32, u32)], region: u32, tried: &mut [bool], holders: &mut [Option<u32>]) -> bool {
    let start = pairs.partition_point(|pair| pair.0 < region);
    for (_, network) in pairs[start..].iter().take_while(|pair| pair.0 == region) {
        let network = *network as usize;
        if std::mem::replace(&mut tried[network], true) {
            continue;
        }
        if holders[network].is_none_or(|holder| find_network(pairs, holder, tried, holders)) {
            holders[network] = Some(region);
            return true;
        }
    }
    false
}
