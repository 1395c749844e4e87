//! A floating-point copy of the totals under a scenario, which can be evaluated again quickly with other costs and latencies. It serves
//! the sensitivity analysis and the Monte Carlo simulation. The exact figures come from `tercet_core::billing::economics`.

use crate::figures::units;
use std::collections::BTreeMap;
use tercet_core::billing::economics::{Latency, ScenarioSpec, Totals};

/// Stands for a provider or region that is not named.
pub(crate) const UNNAMED: &str = "";

pub(crate) struct Model {
    pub providers: Vec<String>,
    /// The regions whose latency the scenario changes.
    pub regions: Vec<String>,
    pub customers: Vec<Customer>,
}

pub(crate) struct Customer {
    credit: f64,
    parts: Vec<Part>,
}

/// The invoice lines of one customer that have the same provider and latency.
struct Part {
    provider: usize,
    cost: f64,
    revenue: f64,
    /// With the index of its region.
    latency: Option<(usize, Latency)>,
}

/// Factors on top of the scenario.
#[derive(Clone)]
pub(crate) struct Factors {
    pub providers: Vec<f64>,
    pub regions: Vec<f64>,
    pub price: f64,
    /// Not a factor: the share of revenue that is paid back at least.
    pub penalty: f64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sum {
    pub revenue: f64,
    /// Cost and penalty.
    pub expense: f64,
}

impl Model {
    /// Also returns the factors that leave the scenario as it is.
    pub fn new(customers: &[Totals], scenario: &ScenarioSpec) -> (Self, Factors) {
        let mut model = Self { providers: Vec::new(), regions: Vec::new(), customers: Vec::new() };
        for totals in customers {
            let mut merged = BTreeMap::<_, (f64, f64)>::new();
            for item in &totals.items {
                let provider = index(&mut model.providers, item.provider.as_deref());
                let latency = totals.latency(item, scenario).map(|latency| {
                    let mut regions = [totals.region.as_deref(), item.region.as_deref()].into_iter().flatten();
                    let region = regions.find(|region| scenario.latency_change(Some(region)) == Some(latency.change));
                    (index(&mut model.regions, region), latency)
                });
                let factor = scenario.cost_change(item.provider.as_deref()).unwrap_or_default().factor_ppm();
                let (cost, revenue) = merged.entry((provider, latency)).or_default();
                *cost += units(item.cost) * factor as f64 / 1e6;
                *revenue += units(item.revenue);
            }
            let part = |((provider, latency), (cost, revenue))| Part { provider, cost, revenue, latency };
            let parts = merged.into_iter().map(part).collect();
            model.customers.push(Customer { credit: units(totals.credit), parts });
        }
        let factors = Factors {
            providers: vec![1.0; model.providers.len()],
            regions: vec![1.0; model.regions.len()],
            price: 1.0,
            penalty: f64::from(scenario.penalty_ppm.unwrap_or(0)) / 1e6,
        };
        (model, factors)
    }

    pub fn total(&self, factors: &Factors) -> Sum {
        self.customers.iter().fold(Sum::default(), |total, customer| total.plus(customer.sum(factors), 1.0))
    }
}

impl Customer {
    pub fn sum(&self, factors: &Factors) -> Sum {
        let (mut cost, mut revenue, mut penalty) = (0.0, 0.0, 0.0);
        for part in &self.parts {
            let for_latency = part.latency.map_or(0, |(region, latency)| {
                latency.credit_ppm_at((latency.after_ms() as f64 * factors.regions[region] + 0.5) as u64)
            });
            cost += part.cost * factors.providers[part.provider];
            revenue += part.revenue;
            penalty += part.revenue * factors.penalty.max(f64::from(for_latency) * 1e-6);
        }
        Sum { revenue: revenue * factors.price, expense: cost + penalty.max(self.credit) * factors.price }
    }
}

impl Sum {
    pub fn plus(self, other: Self, volume: f64) -> Self {
        Self { revenue: self.revenue + other.revenue * volume, expense: self.expense + other.expense * volume }
    }

    pub fn margin(self) -> Option<f64> {
        (self.revenue > 0.0).then(|| 1.0 - self.expense / self.revenue)
    }

    /// Without revenue, any expense is below the floor.
    pub fn is_below(self, floor: f64) -> bool {
        // The tolerance keeps a margin of exactly the floor above it.
        self.expense > self.revenue * (1.0 - floor + 1e-9)
    }
}

fn index(names: &mut Vec<String>, name: Option<&str>) -> usize {
    let name = name.unwrap_or(UNNAMED);
    names.iter().position(|known| known.eq_ignore_ascii_case(name)).unwrap_or_else(|| {
        names.push(name.to_owned());
        names.len() - 1
    })
}
