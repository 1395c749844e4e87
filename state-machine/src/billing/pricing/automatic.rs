//! Computes the automatic step of a customer's price factor towards a proposed value.
//!
//! Demand responds to prices, so a price that follows its margin can oscillate forever. Each reversal therefore halves
//! the step, and after two reversals only an administrator can change the direction again. An administrator's change
//! resets the count.

use super::adjustment::{Factors, ONE, Step};
use super::bounds::{Bounds, around};
use crate::billing::Day;

const MAX_REVERSALS: usize = 2;
/// An automatic change of a price factor must exceed this share of the factor, in millionths. A smaller change is not
/// worth a new line on the invoice.
const MIN_STEP_PPM: u32 = 1_000;

/// The next automatic step of the price factor towards `target_ppm`, starting on day `from`, or the reason why there is
/// none.
pub fn step(bounds: &Bounds, factors: &Factors, target_ppm: u32, from: Day) -> Result<Step, String> {
    let adjustment = factors.adjustment();
    let (now, allowed) = (adjustment.factor_ppm(), bounds.allowed(&adjustment, from)?);
    let reversals = if mutant!(PriceLoopUndamped) { 0 } else { reversals(factors.steps(), target_ppm) };
    if reversals > MAX_REVERSALS {
        return Err(format!("the price has already changed direction {MAX_REVERSALS} times"));
    }
    let damped = around(now, bounds.policy.max_step_ppm >> reversals);
    let factor_ppm = target_ppm.clamp(*damped.start(), *damped.end()).max(*allowed.start()).min(*allowed.end());
    let is_progress = factor_ppm.cmp(&now) == target_ppm.cmp(&now) && !around(now, MIN_STEP_PPM).contains(&factor_ppm);
    match is_progress && allowed.contains(&factor_ppm) {
        true => Ok(Step::new(from, factor_ppm, true)),
        false => Err("the price has moved as far as the policy allows for now".into()),
    }
}

/// Counts how often the price factor reversed direction in the automatic changes since the last manual one, including a
/// further change to `next_ppm`.
fn reversals(steps: &[Step], next_ppm: u32) -> usize {
    let (earlier, run) = steps.split_at(steps.iter().rposition(|step| !step.automatic).map_or(0, |at| at + 1));
    let start = earlier.last().map_or(ONE, |step| step.factor_ppm);
    let path: Vec<u32> = [start].into_iter().chain(run.iter().map(|step| step.factor_ppm)).chain([next_ppm]).collect();
    path.windows(3).filter(|it| (it[0] < it[1]) != (it[1] < it[2])).count()
}
