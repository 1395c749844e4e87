//! The optimizer's input for one customer, and the simulation of that customer's outcome under other prices.

use super::adjustment::{Factors, ONE};
use crate::billing::economics::{Item, Outcome, ScenarioSpec, Totals};
use crate::billing::rating::{Line, LineKind, PriceBook, Unpriced, Used, fixed_lines, rate_on};
use crate::billing::{CustomerSpec, Day, Money, Quantity, mul_div};
use std::collections::BTreeMap;

pub(super) const MILLION: i128 = ONE as i128;
/// The value of a customer's `market` field that marks its prices as negotiated.
const ENTERPRISE: &str = "enterprise";
/// The days on which provider costs are sampled to measure their volatility, as offsets from the assessed day: about
/// every tenth day, from 90 days back to 30 days ahead.
const VOLATILITY_DAYS: [i32; 13] = [-90, -80, -70, -60, -50, -40, -30, -20, -10, -1, 10, 20, 30];
/// The cap on cost volatility, 50 %, so that one outlier cannot double a proposed price.
const MAX_VOLATILITY_PPM: i128 = 500_000;

/// One customer's recent usage, priced as one month under the upcoming terms. Past prices play no part, so the price
/// optimizer never reacts to a margin that an earlier price change has already corrected.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Figures {
    /// The customer, with the terms of the assessed day.
    pub customer: CustomerSpec,
    /// The customer's price factor, in millionths.
    pub factor_ppm: u32,
    /// The smallest price factor at which every price covers its unit cost.
    pub floor_ppm: u32,
    /// The rated lines for the customer's usage, fee, service hours and SLA credits.
    pub lines: Vec<Line>,
    /// Whether some usage could not be priced, so that `lines` is incomplete.
    pub has_unpriced_usage: bool,
    /// The p95 latency that the customer's tier promises.
    pub target_ms: Option<u32>,
    /// The number of jobs in the customer's assessed usage, taken to be the event count of the meter with the most
    /// events.
    pub jobs: u64,
    /// The highest number of jobs that the customer ran on one day of the assessed usage.
    pub jobs_of_busiest_day: u64,
    /// The volatility of providers' prices for this usage: the range of its cost over time, in millionths of the
    /// current cost.
    pub volatility_ppm: u32,
    /// The price multiplier of the customer's tier, in thousandths.
    pub multiplier_milli: u32,
    /// The built-in tiers whose price multiplier exceeds that of the customer's tier, with their multipliers in
    /// thousandths, cheapest first.
    pub higher_tiers: Vec<(String, u32)>,
    pub(super) name: String,
    pub(super) decimals: u32,
}

/// The total quantity, cost and revenue of one meter's lines.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MeterSum {
    pub quantity: Quantity,
    pub cost: Money,
    pub revenue: Money,
}

/// A simulated price change, which multiplies prices by `to` ÷ `from`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repricing {
    pub from: u32,
    pub to: u32,
    /// Whether the simulated price change is a move to another tier, which does not affect overage prices. Otherwise it
    /// is a change of the customer's price factor, which does.
    pub is_tier: bool,
    pub elasticity_milli: u32,
}

impl Figures {
    /// Rates a customer's usage as if all of it had happened on `day`, and derives the figures that the optimizer
    /// needs.
    pub fn new(
        book: &PriceBook,
        name: &str,
        customer: CustomerSpec,
        factor_ppm: u32,
        usage: &[Used],
        day: Day,
    ) -> Self {
        let rated = rate_on(Some(day), book, &customer, &Factors::flat(factor_ppm), usage);
        // Manual charges and discounts are left out, because they happen once, and a price lasts.
        let rated = rated.with_fixed(fixed_lines(book, day.month(), customer.monthly_fee, &[]));
        let mut jobs = BTreeMap::<&str, BTreeMap<Day, u64>>::new();
        for used in usage {
            *jobs.entry(&used.meter).or_default().entry(used.day).or_default() += used.events;
        }
        let multiplier_milli = book.multiplier(&customer.tier, day).unwrap_or_default();
        let tiers = ["bronze", "silver", "gold"].map(|tier| Some((tier.to_owned(), book.multiplier(tier, day)?)));
        let mut higher_tiers = Vec::from_iter(tiers.into_iter().flatten().filter(|(_, it)| *it > multiplier_milli));
        higher_tiers.sort_by_key(|(_, multiplier)| *multiplier);
        Self {
            name: name.into(),
            customer,
            factor_ppm,
            has_unpriced_usage: rated.unpriced.iter().any(Unpriced::is_outstanding),
            jobs: jobs.values().map(|days| days.values().sum()).max().unwrap_or(0),
            jobs_of_busiest_day: jobs.values().flat_map(BTreeMap::values).copied().max().unwrap_or(0),
            volatility_ppm: volatility_ppm(book, &rated.lines, day).unwrap_or(MAX_VOLATILITY_PPM as u32),
            lines: rated.lines,
            multiplier_milli,
            higher_tiers,
            decimals: book.settings().decimals(),
            ..Self::default()
        }
    }

    /// The customer's cost, revenue and penalty under its current terms, or `None` on overflow. Lines are not rounded
    /// here, because rounding would dominate a small customer's margin.
    pub fn outcome(&self) -> Option<Outcome> {
        self.simulate(&ScenarioSpec::default(), None)
    }

    /// The provider cost divided by the number of jobs, or `None` if there are no jobs.
    pub fn cost_per_job(&self) -> Option<Money> {
        self.outcome()?.cost.scale(1, self.jobs.into())
    }

    pub(super) fn is_negotiated(&self) -> bool {
        self.customer.contract || self.customer.market.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(ENTERPRISE))
    }

    /// Whether all usage has both a price and a cost. Otherwise the margin is unreliable.
    pub(super) fn is_complete(&self) -> bool {
        !self.has_unpriced_usage && !self.usage().any(|line| line.is_cost_missing)
    }

    pub(super) fn meters(&self) -> BTreeMap<&str, MeterSum> {
        let mut meters = BTreeMap::<&str, MeterSum>::new();
        for line in self.usage() {
            let sum = meters.entry(&line.meter).or_default();
            sum.quantity.0 = sum.quantity.0.saturating_add(line.quantity.0);
            sum.cost.0 += line.cost.unwrap_or_default().0;
            sum.revenue.0 += line.exact.0;
        }
        meters
    }

    /// Simulates the customer's outcome under a scenario and an optional price change. The price change affects only
    /// usage, not the fee, service hours or their credits.
    pub(super) fn simulate(&self, scenario: &ScenarioSpec, repricing: Option<Repricing>) -> Option<Outcome> {
        let (region, target_ms, decimals) = (self.customer.region.clone(), self.target_ms, self.decimals);
        let mut totals = Totals { region, target_ms, decimals, ..Totals::new(&self.name) };
        for line in &self.lines {
            let (mut cost, mut revenue) = (line.cost.unwrap_or_default(), line.exact);
            if line.kind == LineKind::Credit {
                totals.credit = totals.credit.checked_sub(line.amount)?;
                continue;
            }
            let applies = |it: &Repricing| line.kind == LineKind::Usage && !(it.is_tier && line.price_name.is_none());
            if let Some(Repricing { from, to, elasticity_milli, .. }) = repricing.filter(applies) {
                let (from, to) = (i128::from(from), i128::from(to));
                let sold = (MILLION - mul_div(to - from, i128::from(elasticity_milli) * 1_000, from)?).max(0);
                (cost, revenue) = (cost.scale(sold, MILLION)?, revenue.scale(sold * to, MILLION * from)?);
            }
            let (provider, region) = (line.provider.clone(), line.region.clone());
            totals.items.push(Item { provider, region, ..Item::new(cost, revenue) });
        }
        totals.under(scenario)
    }

    fn usage(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(|line| line.kind == LineKind::Usage)
    }
}

/// The volatility of provider costs: each invoice line's highest minus lowest cost on the sampled days, summed, in
/// millionths of the total cost. Returns `None` on overflow.
fn volatility_ppm(book: &PriceBook, lines: &[Line], day: Day) -> Option<u32> {
    let (mut spread, mut total) = (Money::ZERO, Money::ZERO);
    for (line, now) in lines.iter().filter_map(|line| Some((line, line.cost.filter(|cost| cost.0 > 0)?))) {
        let (mut least, mut most) = (now, now);
        for day in VOLATILITY_DAYS.map(|days| Day(day.0.saturating_add_signed(days))) {
            let Some((_, entry)) = book.cost(&line.meter, &line.dimensions, day) else { continue };
            let cost = entry.cost?.scale(line.quantity.0, entry.per.0)?;
            (least, most) = (least.min(cost), most.max(cost));
        }
        (spread, total) = (spread.checked_add(most.checked_sub(least)?)?, total.checked_add(now)?);
    }
    Some(mul_div(spread.0, MILLION, total.0.max(1))?.min(MAX_VOLATILITY_PPM) as u32)
}
