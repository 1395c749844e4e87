//! The range of the total margin when costs, volumes and latencies vary around the scenario. Each draw multiplies them by independent
//! log-normal factors with a median of 1. Draws go into a histogram of fixed size, so memory does not depend on their number.

use crate::model::{Factors, Model, Sum};
use fastrand::Rng;
use hdrhistogram::Histogram;
use serde::Serialize;
use tercet_core::billing::economics::MARGIN_FLOOR_PPM;

pub const MAX_DRAWS: u64 = 100_000_000;

/// Volume factors are picked from this many, because computing one for each customer and draw would take most of the time.
const VOLUME_FACTORS: usize = 1 << 14;
/// The histogram holds expense ÷ revenue in millionths, up to this.
const MAX_RATIO_PPM: u64 = 1_000_000_000_000;
/// Draws around a lower margin could exceed the histogram.
const MIN_MARGIN: f64 = -1_000.0;
const BINS: u64 = 48;
const DRAWS_PER_REPORT: u64 = 256;

/// Each spread is the standard deviation of a factor's logarithm, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Sampling {
    pub draws: u64,
    pub seed: u64,
    pub cost_spread_ppm: u32,
    pub volume_spread_ppm: u32,
    pub latency_spread_ppm: u32,
}

impl Default for Sampling {
    fn default() -> Self {
        Self {
            draws: 10_000,
            seed: 1,
            cost_spread_ppm: 100_000,
            volume_spread_ppm: 200_000,
            latency_spread_ppm: 100_000,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Range {
    #[serde(flatten)]
    pub sampling: Sampling,
    pub p5_ppm: i64,
    pub p50_ppm: i64,
    pub p95_ppm: i64,
    /// The share of draws with a margin below 0.35.
    pub below_floor_ppm: i64,
    /// Equal steps from the lowest margin to the highest. The outer 0.1 % of the draws on each side are left out.
    pub histogram: Vec<Bin>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Bin {
    pub from_ppm: i64,
    pub to_ppm: i64,
    pub draws: u64,
}

/// Also returns each customer's share of draws below the floor. `None` without draws, or with hardly any revenue.
pub(crate) fn simulate(
    model: &Model,
    scenario: &Factors,
    sampling: Sampling,
    progress: &mut dyn FnMut(u64),
) -> Option<(Range, Vec<i64>)> {
    if sampling.draws == 0 {
        return None;
    }
    model.total(scenario).margin().filter(|margin| *margin >= MIN_MARGIN)?;
    let floor = MARGIN_FLOOR_PPM as f64 / 1e6;
    let mut rng = Rng::with_seed(sampling.seed);
    let pairs = (0..VOLUME_FACTORS / 2).map(|_| log_normal(&mut rng, sampling.volume_spread_ppm));
    let volumes: Vec<f64> = pairs.flat_map(|factor| [factor, 1.0 / factor]).collect();
    let mut ratios = Histogram::<u64>::new_with_bounds(1, MAX_RATIO_PPM, 4).ok()?;
    let (mut factors, mut below, mut customers_below) = (scenario.clone(), 0, vec![0; model.customers.len()]);
    for draw in 1..=sampling.draws {
        factors.providers.fill_with(|| log_normal(&mut rng, sampling.cost_spread_ppm));
        factors.regions.fill_with(|| log_normal(&mut rng, sampling.latency_spread_ppm));
        let mut total = Sum::default();
        for (customer, below) in model.customers.iter().zip(&mut customers_below) {
            let sum = customer.sum(&factors);
            *below += u64::from(sum.is_below(floor));
            total = total.plus(sum, volumes[usize::from(rng.u16(..)) % VOLUME_FACTORS]);
        }
        below += u64::from(total.is_below(floor));
        ratios.saturating_record(total.margin().map_or(MAX_RATIO_PPM, |margin| ((1.0 - margin) * 1e6).round() as u64));
        if draw % DRAWS_PER_REPORT == 0 || draw == sampling.draws {
            progress(draw);
        }
    }
    let share = |count: u64| (count as f64 * 1e6 / sampling.draws as f64).round() as i64;
    let range = Range {
        sampling,
        p5_ppm: percentile(&ratios, 0.05),
        p50_ppm: percentile(&ratios, 0.5),
        p95_ppm: percentile(&ratios, 0.95),
        below_floor_ppm: share(below),
        histogram: bins(&ratios),
    };
    Some((range, customers_below.into_iter().map(share).collect()))
}

fn percentile(ratios: &Histogram<u64>, quantile: f64) -> i64 {
    margin_ppm(ratios, ratios.value_at_quantile(1.0 - quantile))
}

fn margin_ppm(ratios: &Histogram<u64>, ratio: u64) -> i64 {
    1_000_000 - ratios.median_equivalent(ratio) as i64
}

fn bins(ratios: &Histogram<u64>) -> Vec<Bin> {
    let (low, high) = (percentile(ratios, 0.001), percentile(ratios, 0.999));
    let width = (high - low) / BINS as i64 + 1;
    // One bin begins at the floor, so that none lies on both sides of it.
    let first = low - (low - MARGIN_FLOOR_PPM).rem_euclid(width);
    let bin = |at: i64| Bin { from_ppm: first + at * width, to_ppm: first + (at + 1) * width, draws: 0 };
    let mut bins: Vec<Bin> = (0..=(high - first) / width).map(bin).collect();
    for value in ratios.iter_recorded() {
        let at = (margin_ppm(ratios, value.value_iterated_to()) - first).div_euclid(width);
        if let Some(bin) = usize::try_from(at).ok().and_then(|at| bins.get_mut(at)) {
            bin.draws += value.count_at_value();
        }
    }
    bins
}

/// By the Box-Muller transform.
fn log_normal(rng: &mut Rng, spread_ppm: u32) -> f64 {
    let normal = (-2.0 * (1.0 - rng.f64()).ln()).sqrt() * (std::f64::consts::TAU * rng.f64()).cos();
    (normal * f64::from(spread_ppm) / 1e6).exp()
}
