//! Estimates the SLA credit that a change in latency causes. A tier allows 5 % of requests to miss its target.
//! Exceeding that budget earns a credit of 10 %, and ten times the budget, which is half of all requests, earns 25 %
//! (`domains/services/compliance.rs`).

use super::{Change, Item, ScenarioSpec, Totals};

/// The assumed ratio of the p95 latency to the median.
pub const TAIL_RATIO: u32 = 2;

/// The latency of the usage on one invoice line, with a what-if scenario's change to it and the target of the
/// customer's tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Latency {
    /// The p95 latency in milliseconds, before the what-if scenario is applied.
    pub p95_ms: u32,
    /// Whether the latency in `p95_ms` was measured, stated by the what-if scenario, or assumed.
    pub source: Source,
    /// The relative change that the what-if scenario applies to the latency.
    pub change: Change,
    /// The p95 latency that the customer's tier promises, in milliseconds.
    pub target_ms: u32,
}

/// The origin of a latency figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Source {
    /// The latency was measured.
    Measured,
    /// The latency comes from the what-if scenario's `p95` field.
    Stated,
    /// The latency is unknown, so it is assumed to equal the tier's target: the worst case that still meets the SLA.
    Assumed,
}

impl Source {
    /// The latency's origin as text: `measured`, `stated` or `assumed`.
    pub fn as_str(self) -> &'static str {
        ["measured", "stated", "assumed"][self as usize]
    }
}

impl Totals {
    /// The latency of an invoice line's usage under a what-if scenario. Returns `None` unless the customer has a
    /// latency target, and the scenario changes the latency in the customer's or the line's region. If it changes both,
    /// the larger change counts.
    pub fn latency(&self, item: &Item, scenario: &ScenarioSpec) -> Option<Latency> {
        let regions = [self.region.as_deref(), item.region.as_deref()];
        let known = regions.into_iter().flatten().filter_map(|region| scenario.latency_change(Some(region)));
        let change = known.max().or_else(|| scenario.latency_change(None))?;
        Some(Latency { change, ..self.latency_before(item, scenario)? })
    }

    /// The latency of an invoice line's usage before a what-if scenario changes it, or `None` if the customer has no
    /// latency target.
    pub fn latency_before(&self, item: &Item, scenario: &ScenarioSpec) -> Option<Latency> {
        let target_ms = self.target_ms?;
        let stated = |region: Option<&str>| scenario.stated_p95_ms(&self.name, region);
        let regions = [self.region.as_deref(), item.region.as_deref()];
        let stated = regions.into_iter().flatten().find_map(|region| stated(Some(region))).or_else(|| stated(None));
        let (p95_ms, source) = match (stated, self.p95_ms) {
            (Some(ms), _) => (ms, Source::Stated),
            (None, Some(ms)) => (ms, Source::Measured),
            (None, None) => (target_ms, Source::Assumed),
        };
        Some(Latency { p95_ms, source, change: Change::default(), target_ms })
    }
}

impl Latency {
    /// The p95 latency after the what-if scenario's change, rounded up so that rounding cannot hide a missed SLA
    /// target.
    pub fn after_ms(&self) -> u64 {
        (u64::from(self.p95_ms) * self.change.factor_ppm().unsigned_abs()).div_ceil(1_000_000)
    }

    /// The SLA credit owed after the what-if scenario's latency change, in millionths of the revenue.
    pub fn credit_ppm(&self) -> u32 {
        self.credit_ppm_at(self.after_ms())
    }

    /// The SLA credit owed at this p95 latency, in millionths of the revenue.
    pub fn credit_ppm_at(&self, p95_ms: u64) -> u32 {
        let target_ms = u64::from(self.target_ms);
        if p95_ms > target_ms * u64::from(TAIL_RATIO) {
            250_000
        } else if p95_ms > target_ms {
            100_000
        } else {
            0
        }
    }
}
