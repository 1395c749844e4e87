//! Applies a scenario to a month, and collects everything that the terminal, the JSON output and the report show.

use crate::changes::{self, Changes};
use crate::model::Model;
use crate::monte_carlo::{self, MAX_DRAWS, Range, Sampling};
use crate::routing::Host;
use crate::sensitivity::{self, Driver};
use crate::{figures, selectors, wording};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::billing::economics::{Outcome, ScenarioSpec, Source, Totals};
use tercet_core::billing::{CustomerSpec, Day, Month, PriceSpec};

/// A month of usage, and the objects that the suggested changes refer to.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Books {
    pub month: Option<Month>,
    pub currency: String,
    pub totals: Vec<Totals>,
    /// One sentence for each piece of usage or cost that the totals lack.
    pub gaps: Vec<String>,
    pub prices: BTreeMap<String, PriceSpec>,
    pub customers: BTreeMap<String, CustomerSpec>,
    pub hosts: BTreeMap<String, Host>,
}

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Assumptions {
    pub sampling: Sampling,
    /// The percentage of volume that is lost for each percent that a price rises.
    pub elasticity: f64,
    /// The day on which suggested prices start.
    pub from: Day,
}

impl Assumptions {
    pub fn new(from: Day) -> Self {
        Self { sampling: Sampling::default(), elasticity: 0.0, from }
    }
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Analysis {
    pub question: String,
    pub answer: String,
    pub month: Option<Month>,
    pub currency: String,
    pub scenario: ScenarioSpec,
    pub total: Comparison,
    /// The lowest margin first.
    pub customers: Vec<CustomerRow>,
    /// The baseline, then the total after each part of the scenario and those before it.
    pub steps: Vec<Step>,
    pub latency: Vec<LatencyRow>,
    pub drivers: Vec<Driver>,
    pub range: Option<Range>,
    pub changes: Changes,
    pub not_included: Vec<String>,
    pub assumptions: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
#[non_exhaustive]
pub struct Comparison {
    #[serde(serialize_with = "figures::outcome")]
    pub baseline: Outcome,
    #[serde(serialize_with = "figures::outcome")]
    pub scenario: Outcome,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CustomerRow {
    pub customer: String,
    #[serde(flatten)]
    pub figures: Comparison,
    /// The share of draws in which its margin is below 0.35.
    pub below_floor_ppm: Option<i64>,
}

#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Step {
    pub name: String,
    #[serde(flatten, serialize_with = "figures::outcome")]
    pub outcome: Outcome,
}

/// A customer whose latency the scenario changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LatencyRow {
    pub customer: String,
    pub source: Source,
    pub before_ms: u32,
    pub after_ms: u64,
    pub target_ms: u32,
    pub credit_ppm: u32,
}

/// `progress` is told how many draws are done. The error is a message for the user.
pub fn analyse(
    books: &Books,
    scenario: &ScenarioSpec,
    assumptions: &Assumptions,
    progress: &mut dyn FnMut(u64),
) -> Result<Analysis, String> {
    // Usage that is missing may be the reason why nothing matches.
    let first_gap = books.gaps.first().map(|gap| format!("\n{gap}")).unwrap_or_default();
    selectors::check(&books.totals, scenario).map_err(|why| why + &first_gap)?;
    if assumptions.sampling.draws > MAX_DRAWS {
        return Err(format!("at most {MAX_DRAWS} draws are possible"));
    }
    let (mut totals, mut customers, mut not_included) = (Vec::new(), Vec::new(), books.gaps.clone());
    // The draws go through the customers in order, and must not depend on the order of a file.
    let mut by_name: Vec<&Totals> = books.totals.iter().collect();
    by_name.sort_by(|a, b| a.name.cmp(&b.name));
    for customer in by_name {
        let Some((baseline, under)) = customer.baseline().zip(customer.under(scenario)) else {
            not_included.push(format!("{}: its amounts are too large to compute with", customer.name));
            continue;
        };
        let figures = Comparison { baseline, scenario: under };
        customers.push(CustomerRow { customer: customer.name.clone(), figures, below_floor_ppm: None });
        totals.push(customer.clone());
    }
    let steps = steps(&totals, scenario)?;
    let total = Comparison { baseline: steps[0].outcome, scenario: steps[steps.len() - 1].outcome };

    let (model, factors) = Model::new(&totals, scenario);
    let drivers = sensitivity::drivers(&model, &factors, &totals);
    let (range, chances) = monte_carlo::simulate(&model, &factors, assumptions.sampling, progress).unzip();
    for (row, chance) in customers.iter_mut().zip(chances.unwrap_or_default()) {
        row.below_floor_ppm = Some(chance);
    }
    customers.sort_by_key(|row| match row.figures.scenario.margin_ppm() {
        None if row.figures.scenario.is_below(0) => i64::MIN,
        margin => margin.unwrap_or(i64::MAX),
    });

    let latency = latency_rows(&totals, scenario);
    let changes = changes::suggest(books, &totals, scenario, assumptions, &latency);
    Ok(Analysis {
        question: wording::question(scenario),
        answer: wording::answer(&total, &customers, &books.currency),
        assumptions: wording::assumptions(scenario, assumptions, &latency, range.is_some(), &changes),
        month: books.month,
        currency: books.currency.clone(),
        scenario: scenario.clone(),
        total,
        customers,
        steps,
        latency,
        drivers,
        range,
        changes,
        not_included,
    })
}

pub(crate) fn total(totals: &[Totals], scenario: &ScenarioSpec) -> Option<Outcome> {
    totals.iter().try_fold(Outcome::default(), |sum, customer| sum.checked_add(customer.under(scenario)?))
}

fn steps(totals: &[Totals], scenario: &ScenarioSpec) -> Result<Vec<Step>, String> {
    let (mut so_far, mut steps) = (ScenarioSpec::default(), Vec::new());
    let mut add = |name: String, so_far: &ScenarioSpec| {
        let outcome = total(totals, so_far).ok_or("the total is too large to compute with")?;
        steps.push(Step { name, outcome });
        Ok::<(), String>(())
    };
    add("baseline".into(), &so_far)?;
    so_far.p95.clone_from(&scenario.p95);
    for (provider, change) in &scenario.provider_cost {
        so_far.provider_cost.insert(provider.clone(), *change);
        add(format!("{} {change}", wording::of(provider, "cost")), &so_far)?;
    }
    for (region, change) in &scenario.latency {
        so_far.latency.insert(region.clone(), *change);
        add(format!("{} {change}", wording::of(region, "latency")), &so_far)?;
    }
    if let Some(ppm) = scenario.penalty_ppm {
        add(format!("penalty {}%", f64::from(ppm) / 1e4), scenario)?;
    }
    Ok(steps)
}

/// The highest credit first.
fn latency_rows(totals: &[Totals], scenario: &ScenarioSpec) -> Vec<LatencyRow> {
    let mut rows = Vec::new();
    for customer in totals {
        let distinct: BTreeSet<_> = customer.items.iter().filter_map(|item| customer.latency(item, scenario)).collect();
        rows.extend(distinct.into_iter().map(|latency| LatencyRow {
            customer: customer.name.clone(),
            source: latency.source,
            before_ms: latency.p95_ms,
            after_ms: latency.after_ms(),
            target_ms: latency.target_ms,
            credit_ppm: latency.credit_ppm(),
        }));
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.credit_ppm));
    rows
}
