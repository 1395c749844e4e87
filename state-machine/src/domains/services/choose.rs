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

/// The default number of steps for a placement search, which is enough for almost every set of devices. One step
/// examines one device.
pub const STEPS: u64 = 1_000_000;

/// While a placement search has found no valid placement, it may take this many times its normal number of steps.
const FIND_BUDGET_FACTOR: u64 = 50;

/// The input of a placement search for one service.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The requirements that the placement must meet.
    pub rule: &'a Rule,
    /// The devices on which the service runs now. It stays there unless another placement is more diverse or cheaper.
    pub running: &'a BTreeSet<DeviceId>,
    /// The devices that must not be chosen: dead, drained, or excluded by the caller.
    pub unusable: &'a BTreeSet<DeviceId>,
    /// The number of search steps that may be spent on improving the first valid placement.
    pub steps: u64,
}

/// The result of a placement search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The chosen devices, sorted by name.
    pub devices: Vec<DeviceId>,
    /// Whether no better placement exists. If false, the search used up its budget and returned its best result.
    pub optimal: bool,
}

/// The price of choosing a device for a placement; lower is better. A placement's price is the sum over its devices,
/// and prices are compared field by field, in the order of declaration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Price {
    /// A penalty for an undesirable device, such as one without an agent. Placements are ranked first by penalty, then
    /// by their spread over clouds and their diversity score, and only then by this struct's other fields.
    pub penalty: u32,
    /// The number of services on the device, not counting the one being placed.
    pub load: u64,
    pub cost: u128,
    /// 1 if choosing the device moves a replica, because the service is not on it yet; otherwise 0.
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

/// The input of a placement search: the requirements to meet, and the price of choosing each device.
#[derive(Clone, Copy)]
pub(super) struct Problem<'a> {
    pub rule: &'a Rule,
    pub constraints: Constraints,
    /// Gives the price of a device, or `None` if the device must not be chosen.
    pub price: &'a dyn Fn(&Device) -> Option<Price>,
}

/// Returns the placement that meets the rule and is best spread over clouds. Ties go to the most diverse, the cheapest,
/// the one with the fewest moves, and then the first by cost and name. `devices` must not contain duplicates.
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

/// Searches for the best placement. On failure, the error is true if it is certain that no placement exists.
pub(super) fn solve<'a>(
    devices: impl IntoIterator<Item = &'a Device> + Clone,
    problem: &Problem<'_>,
    steps: u64,
) -> Result<Placement, bool> {
    let limits = Limits::of(problem.rule, &problem.constraints);
    let effort = Effort { to_find: steps.max(STEPS).saturating_mul(FIND_BUDGET_FACTOR), to_improve: steps };
    match select(devices, &limits, problem, effort) {
        (Some(devices), optimal) => Ok(Placement { devices: names(&devices), optimal }),
        (None, is_certain) => Err(is_certain),
    }
}

/// Searches for the best placement that satisfies `limits`. Returns it if one was found, and whether the search was
/// exhaustive.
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
