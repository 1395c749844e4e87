//! Computes the next step for a service. A service moves only when it must, so a manual placement is never overridden
//! needlessly. A move has four stages: new devices are **added** (their containers start, but do not count yet); they
//! **catch up**; the placement is **switched** in one change; and devices that are no longer placed **remove** their
//! containers. Every placement meets the rule, even if the old and new devices together would not.

use super::fleet::Fleet;
use super::level::Rule;
use super::obstacle::{NoPlace, Obstacle};
use super::planner::{Availability, Devices, Observed, Planner, Task};
use super::requirements::Requirements;

/// What a cloud sees of a service, beside the register.
#[derive(Debug, Clone, Copy)]
pub struct Sight<'a> {
    /// Dead or drained.
    pub unusable: &'a Devices,
    /// Those of its placement and its move on which it runs.
    pub running: &'a Devices,
    /// Its move has taken too long.
    pub is_overdue: bool,
    /// Somebody chose its placement, maybe with more devices than it needs.
    pub is_by_hand: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Stay,
    Place(Devices),
    Move(Devices),
    EndMove,
    /// It has to move, and cannot. What runs goes on.
    Stuck(Box<Obstacle>),
}

impl Planner<'_> {
    /// The next step for a service, or why it needs devices and gets none; never [`Step::Stuck`]. A move replaces as few replicas as
    /// possible, and keeps those that run. The step reserves nothing: pass its devices to [`Planner::reserve`].
    pub fn step(&mut self, name: &str, observed: &Observed) -> Result<Step, Box<NoPlace>> {
        let Some((service, requirements)) = self.declared(name) else { return Ok(Step::Stay) };
        let task = Task { name, service, requirements: &requirements, observed, needs_agent: false, is_minimal: true };
        // An image goes where agents are, if those devices can meet its tier.
        let prefers_agents = service.image.is_some()
            && !observed.is_by_hand
            && self.fleet.agents.len() < self.fleet.devices.len()
            && self.attended >= usize::from(requirements.rule.replicas);
        let attended = prefers_agents.then(|| self.advance(&Task { needs_agent: true, ..task })).flatten();
        let step = attended.filter(|step| *step != Step::EndMove).or_else(|| self.advance(&task));
        if matches!(&step, Some(Step::Move(target)) if self.loses_containers(&task, target)) {
            let task = Task { needs_agent: true, ..task };
            return self.advance(&task).ok_or_else(|| self.explain(&task));
        }
        step.ok_or_else(|| self.explain(&task))
    }

    /// Whether a move would stop a container in favour of a device without an agent, where none starts. A container on a drained
    /// device counts even while it restarts.
    fn loses_containers(&self, task: &Task<'_>, target: &Devices) -> bool {
        let (fleet, running) = (self.fleet, &task.observed.running);
        let Some(placed) = fleet.placements.get(task.name) else { return false };
        let attended = |devices: &Devices| -> Devices {
            devices.iter().filter(|device| fleet.agents.contains_key(*device)).cloned().collect()
        };
        let mut containers = attended(placed);
        containers.retain(|device| running.contains(device) || fleet.drained.contains(device));
        task.service.image.is_some()
            && target.difference(placed).any(|device| !fleet.agents.contains_key(device))
            && attended(target).len() < containers.len()
    }

    /// Whether the service has neither a placement that it can keep nor a move that will do. This takes no search.
    pub fn lacks_devices(&self, name: &str, observed: &Observed) -> bool {
        let Some((service, requirements)) = self.declared(name) else { return false };
        let task = Task { name, service, requirements: &requirements, observed, needs_agent: false, is_minimal: true };
        let may_stay =
            |placed: &Devices| placed.is_disjoint(&observed.avoid) && self.will_do(&task, placed, observed.is_by_hand);
        !self.fleet.placements.get(name).is_some_and(may_stay)
            && !self.fleet.moves.get(name).is_some_and(|target| self.will_do(&task, target, false))
    }

    /// `None` if the service needs devices and gets none.
    fn advance(&mut self, task: &Task<'_>) -> Option<Step> {
        let (fleet, observed) = (self.fleet, task.observed);
        let Some(placed) = fleet.placements.get(task.name) else { return self.devices(task).map(Step::Place) };
        let target = fleet.moves.get(task.name);
        let rest = target.map_or(Step::Stay, |_| Step::EndMove);
        let avoided = |devices: &Devices| devices.intersection(&observed.avoid).count();
        let may_stay = self.will_do(task, placed, observed.is_by_hand) || mutant!(DeadDevicesStay);
        if may_stay && avoided(placed) == 0 {
            return Some(rest);
        }
        let helps = |devices: &Devices| !may_stay || avoided(&(devices & placed)) < avoided(placed);
        let Some(target) = target.filter(|target| self.will_do(task, target, false) && helps(target)) else {
            return match self.devices(task).filter(helps) {
                Some(devices) => Some(Step::Move(devices)),
                None => (may_stay || target.is_some()).then_some(rest),
            };
        };
        let late: Devices = &(target - placed) - &observed.running;
        if late.is_empty() || mutant!(SwitchedBeforeCaughtUp) {
            return Some(Step::Place(target.clone()));
        }
        if !observed.is_overdue && late.iter().all(|device| self.exclusion(task, device).is_none()) {
            return Some(Step::Stay);
        }
        let mut retry = observed.clone();
        retry.avoid.extend(late.into_iter().filter(|_| observed.is_overdue));
        Some(self.devices(&Task { observed: &retry, ..*task }).filter(helps).map_or(Step::Stay, Step::Move))
    }

    fn will_do(&self, task: &Task<'_>, devices: &Devices, may_be_more: bool) -> bool {
        (may_be_more || devices.len() <= usize::from(task.requirements.rule.replicas))
            && devices.iter().all(|device| self.is_usable(task, device))
            && task.requirements.are_met_by(&self.fleet.named(devices))
    }

    fn devices(&mut self, task: &Task<'_>) -> Option<Devices> {
        Some(self.find(task)?.devices.into_iter().collect())
    }
}

impl Fleet {
    /// The next step for one service under a given rule. For many services, use one [`Planner`].
    pub fn next_step(&self, service: &str, rule: &Rule, sight: &Sight<'_>) -> Step {
        let Sight { unusable, running, is_overdue, is_by_hand } = *sight;
        let availability = Availability::new(unusable.clone(), Devices::new());
        let observed = Observed { running: running.clone(), is_overdue, is_by_hand, ..Observed::default() };
        let mut planner = Planner::new(self, &availability);
        let constraints = planner.declared(service).map(|(_, declared)| declared.constraints).unwrap_or_default();
        let (requirements, undeclared) = (Requirements::new(rule.clone(), constraints), Default::default());
        let task = Task {
            name: service,
            service: self.definitions.get(service).unwrap_or(&undeclared),
            requirements: &requirements,
            observed: &observed,
            needs_agent: false,
            is_minimal: true,
        };
        planner.advance(&task).unwrap_or_else(|| Step::Stuck(Box::new(planner.explain(&task).obstacle)))
    }
}
