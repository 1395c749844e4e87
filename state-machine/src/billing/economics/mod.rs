//! Computes the cost, revenue, penalty and margin of a customer's month, both actual and under a what-if scenario. The
//! arithmetic is exact and uses no randomness, so the optimizer on every cloud and `tercet economics simulate` get the
//! same digits.

mod latency;
mod scenario;

pub use latency::{Latency, Source, TAIL_RATIO};
pub use scenario::{ALL, Change, MAX_SCENARIOS, MAX_SELECTORS, SCENARIO, ScenarioSpec, is_in_region};

use super::money::{Money, mul_div, mul_div_rem};
use super::rating::{Line, LineKind};

/// The lowest acceptable profit margin, 35 %, in parts per million.
pub const MARGIN_FLOOR_PPM: i64 = 350_000;

const MILLION: i128 = 1_000_000;

/// The figures of one customer's month, to which a scenario is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// The customer's name.
    pub name: String,
    /// The customer's region, by which a scenario selects a latency change.
    pub region: Option<String>,
    /// The lines of the customer's invoice, without SLA credits.
    pub items: Vec<Item>,
    /// The SLA credits that the customer is already owed, as a positive amount.
    pub credit: Money,
    /// The p95 latency that the customer's tier promises. Without a target, latency causes no penalty.
    pub target_ms: Option<u32>,
    /// The measured p95 latency.
    pub p95_ms: Option<u32>,
    /// The number of decimals of the currency's minor unit, to which a penalty is rounded.
    pub decimals: u32,
}

/// The cost and revenue of one invoice line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The name of the `price` object that rated this line.
    pub price: String,
    /// The provider named in the invoice line's price entry, by which a what-if scenario selects a cost change.
    pub provider: Option<String>,
    /// The region named in the invoice line's price entry, by which a what-if scenario selects a latency change.
    pub region: Option<String>,
    /// The provider cost of this line, not rounded.
    pub cost: Money,
    /// The amount billed for this line, rounded as on the invoice.
    pub revenue: Money,
}

/// The cost, revenue and penalty of one month, either actual or under a what-if scenario.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// The amount that is paid to providers.
    pub cost: Money,
    /// The amount that is billed to customers.
    pub revenue: Money,
    /// The amount that is paid back to customers.
    pub penalty: Money,
}

impl Totals {
    /// Creates the input of a what-if analysis for one customer, without any invoice lines yet.
    pub fn new(name: impl Into<String>) -> Self {
        let (name, items, credit) = (name.into(), Vec::new(), Money::ZERO);
        Self { name, region: None, items, credit, target_ms: None, p95_ms: None, decimals: 2 }
    }

    /// The month's outcome without any scenario, or `None` on overflow.
    pub fn baseline(&self) -> Option<Outcome> {
        self.under(&ScenarioSpec::default())
    }

    /// The month's outcome under a scenario, or `None` on overflow. Penalties do not add up: as with SLA credits, only
    /// the largest counts.
    pub fn under(&self, scenario: &ScenarioSpec) -> Option<Outcome> {
        // Cost and penalty are summed in millionths, so that each is rounded once.
        let (mut cost, mut revenue, mut penalty) = (0_i128, 0_i128, 0_i128);
        for item in &self.items {
            let factor = scenario.cost_change(item.provider.as_deref()).unwrap_or_default().factor_ppm();
            let for_latency = self.latency(item, scenario).map_or(0, |latency| latency.credit_ppm());
            let rate = for_latency.max(scenario.penalty_ppm.unwrap_or(0));
            cost = cost.checked_add(item.cost.0.checked_mul(factor.into())?)?;
            revenue = revenue.checked_add(item.revenue.0)?;
            penalty = penalty.checked_add(item.revenue.0.checked_mul(rate.into())?)?;
        }
        let cent = 10_i128.pow(Money::DECIMALS.saturating_sub(self.decimals));
        let penalty = (mul_div(penalty, 1, MILLION * cent)? * cent).max(self.credit.0).max(0);
        Some(Outcome::new(Money(mul_div(cost, 1, MILLION)?), Money(revenue), Money(penalty)))
    }
}

impl Item {
    /// Creates an invoice line's cost and revenue for a what-if analysis, without a provider or a region.
    pub fn new(cost: Money, revenue: Money) -> Self {
        Self { cost, revenue, ..Self::default() }
    }

    /// Converts invoice lines to the cost and revenue items of a what-if analysis. SLA credits are left out, because
    /// they count as a penalty.
    pub fn of(lines: &[Line]) -> Vec<Self> {
        let item = |line: &Line| Self {
            price: line.price_name.clone().unwrap_or_default(),
            provider: line.provider.clone(),
            region: line.region.clone(),
            cost: line.cost.unwrap_or_default(),
            revenue: line.amount,
        };
        lines.iter().filter(|line| line.kind != LineKind::Credit).map(item).collect()
    }
}

impl Outcome {
    /// Builds a month's financial outcome from its cost, revenue and penalty.
    pub fn new(cost: Money, revenue: Money, penalty: Money) -> Self {
        Self { cost, revenue, penalty }
    }

    /// Adds the costs, revenues and penalties of two outcomes. Returns `None` on overflow.
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let (cost, revenue) = (self.cost.checked_add(other.cost)?, self.revenue.checked_add(other.revenue)?);
        Some(Self::new(cost, revenue, self.penalty.checked_add(other.penalty)?))
    }

    /// The profit, revenue − cost − penalty, or `None` on overflow.
    pub fn profit(&self) -> Option<Money> {
        self.revenue.checked_sub(self.cost)?.checked_sub(self.penalty)
    }

    /// The margin, profit ÷ revenue, in parts per million and rounded half to even. Returns `None` without revenue.
    pub fn margin_ppm(&self) -> Option<i64> {
        if self.revenue.0 <= 0 {
            return None;
        }
        mul_div(self.profit()?.0, MILLION, self.revenue.0)?.try_into().ok()
    }

    /// Whether the margin is below `floor_ppm`. Without revenue there is no margin, and any loss counts as below it.
    pub fn is_below(&self, floor_ppm: i64) -> bool {
        self.margin_ppm().map_or_else(|| self.profit().is_none_or(|profit| profit.0 < 0), |margin| margin < floor_ppm)
    }

    /// The smallest factor on all prices, in millionths, that reaches the profit margin `margin_ppm` if the penalty
    /// stays the same share of revenue. Returns `None` if no factor does.
    pub fn factor_for(&self, margin_ppm: i64) -> Option<i64> {
        let kept = self.revenue.0.checked_mul(MILLION - i128::from(margin_ppm))?;
        let for_cost = kept.checked_sub(self.penalty.0.checked_mul(MILLION)?)?;
        if self.revenue.0 <= 0 || for_cost <= 0 {
            return None;
        }
        let (factor, rest) = mul_div_rem(self.cost.0.max(0), MILLION * MILLION, for_cost)?;
        i64::try_from(factor).ok()?.checked_add((rest > 0).into())
    }
}
