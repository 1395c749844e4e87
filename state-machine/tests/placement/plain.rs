//! A naive reference implementation of levels and of the best placement.

use crate::placement::pools::{Toy, name};
use std::collections::BTreeSet;
use tercet_core::services::{DeviceId, Evidence, Level, Rule};

/// The definition of levels, counted in the plainest way: every choice of regions is tried, and the worst one counts.
pub struct Plain<'a> {
    rule: &'a Rule,
    /// By attribute: confidence and evidence that the rule needs, if it needs the attribute.
    needed: [bool; 4],
    confidence: u16,
}

impl<'a> Plain<'a> {
    pub fn new(rule: &'a Rule) -> Self {
        let (needed, confidence) = match rule.level {
            Level::None | Level::Basic => ([false; 4], 0),
            Level::Enhanced => ([true, false, false, false], 700),
            Level::Gold => ([true, true, true, false], 800),
            Level::GoldStrict => ([true; 4], 800),
        };
        Self { rule, needed, confidence }
    }

    /// With a custom tier's constraints on these attributes.
    pub fn constrained(self, bounded: [bool; 4], confidence: u16) -> Self {
        let needed = [0, 1, 2, 3].map(|at| self.needed[at] || bounded[at]);
        Self { needed, confidence: self.confidence.max(confidence), ..self }
    }

    pub fn is_sure(&self, toy: &Toy, at: usize) -> bool {
        let proven = toy.verified[at] || self.rule.evidence == Evidence::Declared || self.needed == [false; 4];
        !toy.groups[at].is_empty() && toy.confidence[at] >= self.confidence && proven
    }

    pub fn admits(&self, toy: &Toy) -> bool {
        let may_be_unknown = |at: usize| self.confidence == 0 && toy.groups[at].is_empty();
        (0..4).all(|at| !self.needed[at] || self.is_sure(toy, at) || may_be_unknown(at))
            && (self.rule.compliance.is_empty() || toy.complies)
    }

    /// Who shares nothing that is sure is in no group.
    pub fn groups<'t>(&self, set: &[&'t Toy], at: usize) -> Vec<&'t [u8]> {
        set.iter().map(|toy| if self.is_sure(toy, at) { &toy.groups[at][..] } else { &[] }).collect()
    }

    pub fn different(groups: &[&[u8]], taken: u32) -> u32 {
        match groups {
            [] => taken.count_ones().max(1),
            [[], rest @ ..] => Self::different(rest, taken),
            [some, rest @ ..] => {
                some.iter().map(|group| Self::different(rest, taken | 1 << group)).min().expect("it has some")
            }
        }
    }

    pub fn largest(groups: &[&[u8]]) -> usize {
        (0..8).map(|group| groups.iter().filter(|of| of.contains(&group)).count()).max().unwrap_or(0)
    }

    pub fn keeps(&self, set: &[&Toy]) -> bool {
        let different = |at| Self::different(&self.groups(set, at), 0);
        let largest = |at| Self::largest(&self.groups(set, at));
        let [network, vendor, power, country] = [0, 1, 2, 3];
        let machines: BTreeSet<u8> = set.iter().filter_map(|toy| toy.machine).collect();
        let quorum = set.len() / 2 + 1;
        let gold = || {
            different(network) >= 3
                && different(vendor) >= 2
                && different(power) >= 2
                && largest(network) <= 1
                && largest(power) <= 1
        };
        set.iter().all(|toy| self.admits(toy))
            && machines.len() == set.iter().filter(|toy| toy.machine.is_some()).count()
            && match self.rule.level {
                Level::None => true,
                Level::Basic => different(power) >= 2 || different(country) >= 2,
                Level::Enhanced => {
                    different(network) >= 2
                        && largest(network) <= 2
                        && (different(power) >= 2 || different(country) >= 2)
                }
                Level::Gold => gold(),
                Level::GoldStrict => gold() && (0..4).all(|at| set.len() - largest(at) >= quorum),
            }
    }

    /// More is better: diversity, then less cost, then fewer moves.
    pub fn worth(&self, set: &[&Toy]) -> (u32, i64, usize) {
        let weights = [6, 6, 5, 3];
        let points = (0..4).map(|at| weights[at] * Self::different(&self.groups(set, at), 0)).sum();
        (points, -set.iter().map(|toy| toy.cost as i64).sum::<i64>(), set.iter().filter(|toy| toy.runs).count())
    }

    /// The best of all sets: of equals the first by cost, moves and name.
    pub fn best(&self, pool: &[Toy]) -> Option<Vec<DeviceId>> {
        let mut sorted: Vec<&Toy> = pool.iter().filter(|toy| self.admits(toy)).collect();
        sorted.sort_by_key(|toy| (toy.cost, !toy.runs, toy.id));
        let mut best: Option<((u32, i64, usize), Vec<DeviceId>)> = None;
        for_each_set(&sorted, usize::from(self.rule.replicas), &mut Vec::new(), &mut |set| {
            let worth = self.worth(set);
            if best.as_ref().is_none_or(|(known, _)| worth > *known) && self.keeps(set) {
                let mut names: Vec<DeviceId> = set.iter().map(|toy| name(toy.id)).collect();
                names.sort();
                best = Some((worth, names));
            }
        });
        best.map(|(_, names)| names)
    }
}

pub fn for_each_set<'a>(from: &[&'a Toy], size: usize, set: &mut Vec<&'a Toy>, visit: &mut dyn FnMut(&[&'a Toy])) {
    if size == 0 {
        return visit(set);
    }
    for (index, toy) in from.iter().enumerate() {
        set.push(toy);
        for_each_set(&from[index + 1..], size - 1, set, visit);
        set.pop();
    }
}
