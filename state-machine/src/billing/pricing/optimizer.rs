//! The optimizer, which computes pricing proposals from one customer's figures. It is a pure function in integer
//! arithmetic, so all clouds get the same bytes.

use super::adjustment::{MAX_FACTOR, MIN_FACTOR};
use super::bounds::around;
use super::decision::topic;
use super::figures::{Figures, MILLION, MeterSum, Repricing};
use super::policy::PolicySpec;
use super::proposal::{Action, Proposal, decimal, percent};
use crate::base::time::DAY_MS;
use crate::billing::economics::{ALL, Change, Outcome, ScenarioSpec};
use crate::billing::{Money, Quantity};

/// A proposed price aims at a profit margin this far inside the pricing policy's low or high threshold, in millionths,
/// so that noise does not push the margin across that threshold again.
const HEADROOM_PPM: i64 = 50_000;
/// The granularity of proposed price factors: each is a multiple of this value.
const GRAIN_PPM: u32 = 1_000;
/// The largest price cut in one proposal, 10 %. The response of demand to a larger cut is unpredictable.
const MAX_CUT_PPM: u32 = 100_000;
/// The assumed ratio of the peak request rate to the mean of the busiest day.
const PEAK_RATIO: u64 = 4;
const SAME_USAGE: &str = "usage stays the same";

/// Computes the pricing proposals for one customer, or `None` on overflow. They are alternatives: each one's effect is
/// simulated without the others.
pub fn propose(figures: &Figures, policy: &PolicySpec, scenarios: &[(String, ScenarioSpec)]) -> Option<Vec<Proposal>> {
    let provider_cost = [(ALL.into(), Change::from_ppm(figures.volatility_ppm.into())?)].into();
    let stress = ScenarioSpec { provider_cost, ..ScenarioSpec::default() };
    let rules = Rules { figures, policy, stress, now: figures.outcome()?, low: policy.low_margin_ppm.into() };
    let proposals = match rules.now.is_below(rules.low) {
        true => vec![rules.tier(), rules.raise(), rules.overage(), rules.cap(), rules.concurrency()],
        false => vec![rules.cut()],
    };
    Some(proposals.into_iter().chain([rules.scenario(scenarios)]).flatten().collect())
}

/// The optimizer's rules for one customer. Each rule is a method that returns a proposal, or `None` if it does not
/// apply.
struct Rules<'a> {
    figures: &'a Figures,
    policy: &'a PolicySpec,
    /// A stress scenario in which providers' prices rise by their measured volatility.
    stress: ScenarioSpec,
    now: Outcome,
    low: i64,
}

impl Rules<'_> {
    /// Proposes the cheapest tier above the customer's own that lifts the margin to the policy's low threshold, or the
    /// most expensive tier if none does.
    fn tier(&self) -> Option<Proposal> {
        let Figures { customer, higher_tiers, multiplier_milli: from, .. } = self.figures;
        let under = |to: u32, elasticity_milli| {
            let repricing = Repricing { from: *from, to, is_tier: true, elasticity_milli };
            self.figures.simulate(&ScenarioSpec::default(), Some(repricing))
        };
        let restores = |(_, to): &&(String, u32)| under(*to, 0).is_some_and(|it| !it.is_below(self.low));
        let (tier, to) = higher_tiers.iter().find(restores).or(higher_tiers.last())?;
        if customer.contract || under(*to, 0)?.revenue <= self.now.revenue {
            return None;
        }
        let action = Action::Tier { previous: customer.tier.clone(), tier: tier.clone() };
        Some(self.proposal(topic::TIER, action, self.too_low()?, under(*to, self.policy.elasticity_milli)?))
    }

    fn raise(&self) -> Option<Proposal> {
        let factor_ppm = self.factor_for(&self.stress, self.low + HEADROOM_PPM)?;
        let mut reason = self.too_low()?;
        if self.figures.volatility_ppm > 0 {
            let moved = percent(self.figures.volatility_ppm.into());
            reason += &format!("; the price allows for provider prices that move by {moved}");
        }
        self.price(factor_ppm, reason).filter(|_| factor_ppm > self.figures.factor_ppm)
    }

    /// Proposes a price cut if the margin would stay above the policy's high threshold even if provider costs rose by
    /// their measured volatility. The cut never takes a price below its unit cost.
    fn cut(&self) -> Option<Proposal> {
        let (figures, high) = (self.figures, i64::from(self.policy.high_margin_ppm));
        let stressed = figures.simulate(&self.stress, None)?.margin_ppm()?;
        if stressed <= high || figures.is_negotiated() || !figures.is_complete() {
            return None;
        }
        let least = figures.floor_ppm.max(*around(figures.factor_ppm, MAX_CUT_PPM).start());
        let factor_ppm = self.factor_for(&self.stress, high - HEADROOM_PPM)?.max(least);
        let reason = format!("margin {} is above {}; a lower price may win volume", margin(self.now), decimal(high, 6));
        self.price(factor_ppm, reason)
            .filter(|it| it.after.revenue != self.now.revenue && factor_ppm < figures.factor_ppm)
    }

    fn price(&self, factor_ppm: u32, reason: String) -> Option<Proposal> {
        let (topic, reason) = match self.figures.is_negotiated() {
            true => (topic::CONTRACT, format!("{reason}; renegotiate, and approve once the customer has agreed")),
            false => (topic::PRICE, reason),
        };
        let after = self.repriced(&ScenarioSpec::default(), factor_ppm, self.policy.elasticity_milli)?;
        Some(self.proposal(topic, Action::Factor { previous_ppm: self.figures.factor_ppm, factor_ppm }, reason, after))
    }

    /// Proposes an overage price for usage beyond an included quantity. It aims at a margin midway between the policy's
    /// thresholds.
    fn overage(&self) -> Option<Proposal> {
        let (customer, factor) = (&self.figures.customer, i128::from(self.figures.factor_ppm));
        let cost_share = MILLION - i128::from(self.policy.low_margin_ppm + self.policy.high_margin_ppm) / 2;
        let propose = |(meter, sum): (&str, MeterSum)| {
            let beyond = sum.quantity.checked_sub(*customer.included.get(meter)?).filter(|it| it.0 > 0)?;
            let pers = [1_000_000, 1_000].map(Quantity::whole);
            let per = pers.into_iter().find(|per| *per <= sum.quantity).unwrap_or(Quantity::ONE);
            let price =
                sum.cost.scale(per.0, sum.quantity.0)?.scale(MILLION * MILLION, cost_share * factor)?.round(6)?;
            let gain = price.scale(beyond.0, per.0)?.scale(factor, MILLION)?.checked_sub(sum.revenue)?;
            let after = Outcome::new(self.now.cost, self.now.revenue.checked_add(gain)?, self.now.penalty);
            let reason = format!("{}; it uses {beyond} {meter} more than are included", self.too_low()?);
            let proposal =
                self.proposal(topic::OVERAGE, Action::Overage { meter: meter.into(), price, per }, reason, after);
            (gain.0 > sum.revenue.0.abs() / 100).then_some(Proposal { assuming: SAME_USAGE.into(), ..proposal })
        };
        let meters = self.figures.meters().into_iter().filter(|_| !customer.contract);
        meters.filter_map(propose).max_by_key(|proposal| proposal.after.revenue)
    }

    /// Proposes a monthly cap, at the current quantity, on the meter with the largest loss.
    fn cap(&self) -> Option<Proposal> {
        let customer = &self.figures.customer;
        // Skip meters that already have a monthly cap, or that have a free quantity. With a free quantity, revenue per
        // unit rises as usage grows, so a cap would not help.
        let is_open = |meter: &str| !customer.caps.contains_key(meter) && !customer.included.contains_key(meter);
        let meters = self.figures.meters().into_iter().filter(|(meter, _)| is_open(meter));
        let (meter, MeterSum { quantity, cost, revenue }) = meters.max_by_key(|(_, it)| it.cost.0 - it.revenue.0)?;
        let reason = format!("{meter} costs {} and earns {}", self.amount(cost), self.amount(revenue));
        let proposal = Proposal {
            assuming: format!("the demand for {meter} doubles"),
            before: self.now.checked_add(Outcome::new(cost, revenue, Money::ZERO))?,
            ..self.proposal(topic::CAP, Action::Cap { meter: meter.into(), quantity }, reason, self.now)
        };
        (cost > revenue && quantity.0 > 0 && !customer.contract).then_some(proposal)
    }

    /// Proposes a concurrency limit for a customer that is owed SLA credits. By Little's law, the limit is the peak
    /// request rate times the tier's latency target.
    fn concurrency(&self) -> Option<Proposal> {
        let Figures { customer, target_ms, jobs_of_busiest_day, .. } = self.figures;
        let busy_ms = jobs_of_busiest_day.checked_mul(u64::from((*target_ms)?) * PEAK_RATIO)?;
        let limit = u32::try_from(busy_ms.div_ceil(DAY_MS).max(PEAK_RATIO)).ok()?;
        let reason = format!("{}; limiting bursts keeps latency within the tier", self.too_low()?);
        let after = Outcome::new(self.now.cost, self.now.revenue, Money::ZERO);
        let proposal = Proposal {
            assuming: "bursts caused the SLA credits, and the same usage is spread out".into(),
            ..self.proposal(topic::CONCURRENCY, Action::Concurrency { limit }, reason, after)
        };
        let is_new = customer.concurrency.is_none_or(|set| set > limit);
        (self.now.penalty > Money::ZERO && is_new && !customer.contract).then_some(proposal)
    }

    /// Proposes the price factor that keeps the margin above the policy's low threshold under the worst declared
    /// what-if scenario.
    fn scenario(&self, scenarios: &[(String, ScenarioSpec)]) -> Option<Proposal> {
        let harmful = scenarios.iter().filter_map(|(name, spec)| {
            let outcome = self.figures.simulate(spec, None)?;
            let is_harmful = outcome.is_below(self.low) && outcome.profit() < self.now.profit();
            Some((is_harmful.then(|| self.factor_for(spec, self.low + HEADROOM_PPM))??, name, spec, outcome))
        });
        let mut harmful = Vec::from_iter(harmful);
        harmful.sort_by_key(|(factor_ppm, ..)| *factor_ppm);
        let (factor_ppm, name, spec, before) = harmful.pop()?;
        let mut reason = format!("scenario {name} takes the margin from {} to {}", margin(self.now), margin(before));
        if let Some((_, next, ..)) = harmful.pop() {
            let more = if harmful.is_empty() { String::new() } else { format!(" and {} more", harmful.len()) };
            reason += &format!("; this price also covers {next}{more}");
        }
        if self.figures.is_negotiated() {
            reason += "; renegotiate, and approve once the customer has agreed";
        }
        let (previous_ppm, after) =
            (self.figures.factor_ppm, self.repriced(spec, factor_ppm, self.policy.elasticity_milli)?);
        let proposal = self.proposal(topic::SCENARIO, Action::Factor { previous_ppm, factor_ppm }, reason, after);
        let assuming = format!("scenario {name} happens and {}", proposal.assuming);
        (factor_ppm > previous_ppm).then_some(Proposal { before, assuming, ..proposal })
    }

    fn proposal(&self, topic: &'static str, action: Action, reason: String, after: Outcome) -> Proposal {
        let assuming = match i64::from(self.policy.elasticity_milli) {
            0 => SAME_USAGE.into(),
            elasticity => format!("usage falls by {}% for each 1% of price", decimal(elasticity * 1_000, 3)),
        };
        Proposal { topic, action, reason, assuming, before: self.now, after }
    }

    fn too_low(&self) -> Option<String> {
        let per_job = |amount: Money| amount.scale(1, self.figures.jobs.max(1).into())?.round(6);
        let (cost, revenue) = (per_job(self.now.cost)?, per_job(self.now.revenue)?);
        let mut reason = match self.now.margin_ppm() {
            Some(_) => format!("margin {} is below {}", margin(self.now), decimal(self.low, 6)),
            None => "there is no revenue".into(),
        };
        reason += &format!(": a job costs {cost} and earns {revenue}");
        if self.now.penalty > Money::ZERO {
            reason += &format!(", and SLA credits take {}", self.amount(self.now.penalty));
        }
        Some(reason)
    }

    fn amount(&self, money: Money) -> String {
        money.round(self.figures.decimals).unwrap_or(money).fixed(self.figures.decimals)
    }

    /// Binary search for the smallest price factor that reaches this margin under a scenario, at unchanged usage.
    /// Returns `None` if no factor does.
    fn factor_for(&self, scenario: &ScenarioSpec, margin_ppm: i64) -> Option<u32> {
        let reaches = |grains: u32| {
            self.repriced(scenario, grains * GRAIN_PPM, 0).and_then(|it| it.margin_ppm()) >= Some(margin_ppm)
        };
        let (mut low, mut high) = (MIN_FACTOR / GRAIN_PPM, MAX_FACTOR / GRAIN_PPM);
        while low < high {
            let middle = low.midpoint(high);
            if reaches(middle) { high = middle } else { low = middle + 1 }
        }
        reaches(low).then_some(low * GRAIN_PPM)
    }

    fn repriced(&self, scenario: &ScenarioSpec, to: u32, elasticity_milli: u32) -> Option<Outcome> {
        let repricing = Repricing { from: self.figures.factor_ppm, to, is_tier: false, elasticity_milli };
        self.figures.simulate(scenario, Some(repricing))
    }
}

fn margin(outcome: Outcome) -> String {
    outcome.margin_ppm().map_or_else(|| "none".into(), |ppm| decimal(ppm, 4))
}
