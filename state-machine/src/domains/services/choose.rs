//! Chooses the devices for a service, exactly and deterministically. It runs outside `apply`, which only validates the
//! result.

use super::device::{Device, DeviceId};
use super::level::{Limits, Rule};
use super::obstacle::{Obstacle, explain};
use super::requirements::Constraints;
use super::search::{Effort, search};
use super::sieve::Sieve;
use std::collections::BTreeSet;
use std::ops::Add;

/// Enough steps for almost everything, and over within a blink. A step is a look at one device.
pub const STEPS: u64 = 1_000_000;

/// How many more are taken rather than to give up without anything.
const PATIENCE: u64 = 50;

/// What is to be placed.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub rule: &'a Rule,
    /// Where it runs now. It stays there if nothing is more diverse or cheaper.
    pub running: &'a BTreeSet<DeviceId>,
    /// Dead, drained, or excluded by somebody.
    pub unusable: &'a BTreeSet<DeviceId>,
    /// How many steps may be taken to improve on the first placement that fits.
    pub steps: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// In the order of their names.
    pub devices: Vec<DeviceId>,
    /// Nothing is better. Otherwise the steps ran out, and this was the best so far.
    pub optimal: bool,
}

/// The price of choosing a device. Prices add up, and the fields compare in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Price {
    /// Counts before clouds and diversity. The other fields count after them.
    pub penalty: u32,
    /// The number of other services on the device.
    pub load: u64,
    pub cost: u128,
    /// 1 if the service is not on the device yet.
    pub moves: u32,
}

impl Price {
    pub fn of(device: &Device, is_there: bool) -> Self {
        Self { cost: device.cost_milli.into(), moves: u32::from(!is_there), ..Self::default() }
    }
}

impl Add for Price {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self {
            penalty: self.penalty + other.penalty,
            load: self.load + other.load,
            cost: self.cost + other.cost,
            moves: self.moves + other.moves,
        }
    }
}

/// The input of a search.
#[derive(Clone, Copy)]
pub(super) struct Problem<'a> {
    pub rule: &'a Rule,
    pub constraints: Constraints,
    /// `None` for a device that must not be chosen.
    pub price: &'a dyn Fn(&Device) -> Option<Price>,
}

/// The placement that keeps the rule and is best spread over clouds; of several the most diverse, the cheapest, the one with least
/// moves, then the first by cost and name. Each device comes once. They are gone through again only if nothing fits.
/// [`Planner`](super::Planner) also considers a custom tier's constraints, and the other services on each device.
pub fn choose<'a, D>(devices: D, request: &Request<'_>) -> Result<Placement, Box<Obstacle>>
where
    D: IntoIterator<Item = &'a Device> + Clone,
{
    let price = |device: &Device| {
        (!request.unusable.contains(&device.id)).then(|| Price::of(device, request.running.contains(&device.id)))
    };
    let problem = Problem { rule: request.rule, constraints: Constraints::default(), price: &price };
    solve(devices.clone(), &problem, request.steps)
        .map_err(|is_certain| Box::new(explain(devices, &problem, is_certain).obstacle))
}

/// The error says whether it is certain that no placement exists.
pub(super) fn solve<'a>(
    devices: impl IntoIterator<Item = &'a Device> + Clone,
    problem: &Problem<'_>,
    steps: u64,
) -> Result<Placement, bool> {
    let limits = Limits::of(problem.rule, &problem.constraints);
    let effort = Effort { to_find: steps.max(STEPS).saturating_mul(PATIENCE), to_improve: steps };
    match select(devices, &limits, problem, effort) {
        (Some(devices), optimal) => Ok(Placement { devices: names(&devices), optimal }),
        (None, is_certain) => Err(is_certain),
    }
}

/// The best placement within these limits, and whether it is certain that there is no better one, or none at all.
pub(super) fn select<'a>(
    devices: impl IntoIterator<Item = &'a Device> + Clone,
    limits: &Limits<'_>,
    problem: &Problem<'_>,
    effort: Effort,
) -> (Option<Vec<&'a Device>>, bool) {
    let candidates = Sieve::new(limits, problem.price).sift(devices).finish();
    let found = search(&candidates, limits, effort);
    let device = |at: usize| candidates[at].device;
    (found.picked.map(|picked| picked.into_iter().map(device).collect()), found.is_certain)
}

pub(super) fn names(devices: &[&Device]) -> Vec<DeviceId> {
    let mut names: Vec<DeviceId> = devices.iter().map(|device| device.id.clone()).collect();
    names.sort_unstable();
    names
}
