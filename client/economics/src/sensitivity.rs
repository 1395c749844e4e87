//! Which input moves the total margin most: each is changed by 10 % in both directions while the others stay as the scenario has them.

use crate::model::{Factors, Model, Sum, UNNAMED};
use serde::Serialize;
use tercet_core::billing::economics::Totals;

const STEP: f64 = 0.1;
const MAX_DRIVERS: usize = 8;
/// A smaller effect would be shown as 0.0 points.
const MIN_EFFECT_PPM: i64 = 500;

/// The change in the total margin if one input falls or rises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Driver {
    pub input: String,
    pub lower_ppm: i64,
    pub higher_ppm: i64,
}

impl Driver {
    pub fn largest_ppm(&self) -> i64 {
        self.lower_ppm.abs().max(self.higher_ppm.abs())
    }
}

/// The largest first. There are none without revenue.
pub(crate) fn drivers(model: &Model, factors: &Factors, customers: &[Totals]) -> Vec<Driver> {
    let total = model.total(factors);
    let Some(margin) = total.margin() else { return Vec::new() };
    let driver = |input: String, vary: &dyn Fn(f64) -> Sum| {
        let effect = |step| vary(step).margin().map_or(0, |varied| ((varied - margin) * 1e6).round() as i64);
        Driver { input, lower_ppm: effect(-STEP), higher_ppm: effect(STEP) }
    };
    let varied = |input: String, edit: &dyn Fn(&mut Factors, f64)| {
        driver(input, &|step| {
            let mut factors = factors.clone();
            edit(&mut factors, step);
            model.total(&factors)
        })
    };
    let mut drivers = vec![
        varied("selling prices".into(), &|it, step| it.price += step),
        varied("penalty rate".into(), &|it, step| it.penalty *= 1.0 + step),
    ];
    for (at, provider) in model.providers.iter().enumerate() {
        let name = if provider == UNNAMED { "provider" } else { provider };
        drivers.push(varied(format!("{name} cost"), &|it, step| it.providers[at] += step));
    }
    for (at, region) in model.regions.iter().enumerate() {
        drivers.push(varied(format!("{region} latency").trim().into(), &|it, step| it.regions[at] += step));
    }
    for (customer, totals) in model.customers.iter().zip(customers) {
        drivers.push(driver(format!("volume of {}", totals.name), &|step| total.plus(customer.sum(factors), step)));
    }
    drivers.retain(|driver| driver.largest_ppm() >= MIN_EFFECT_PPM);
    drivers.sort_by_key(|driver| -driver.largest_ppm());
    drivers.truncate(MAX_DRIVERS);
    drivers
}
