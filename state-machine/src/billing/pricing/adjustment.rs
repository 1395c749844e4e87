//! The kind `adjustment`: one customer's price factor, with its recent changes.
//!
//! Each version appends exactly one step, which starts on a future day, and the object is never deleted. So the factor of a past day
//! never changes, and steps that have left the object are found in its earlier versions.

use crate::base::declared::ObjectId;
use crate::base::records::{Broken, Records};
use crate::billing::Day;
use crate::register;
use serde::{Deserialize, Serialize};

pub const ADJUSTMENT: &str = "adjustment";
/// The factor that leaves prices as they are. Factors are in parts per million.
pub const ONE: u32 = 1_000_000;
pub const MIN_FACTOR: u32 = ONE / 100;
pub const MAX_FACTOR: u32 = ONE * 100;
/// An adjustment keeps the steps of this many days before its latest one.
pub const WINDOW_DAYS: i64 = 30;

/// The price factor of the customer of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct AdjustmentSpec {
    /// The factor before the first of `steps`.
    pub base_ppm: u32,
    /// Oldest first. Of two steps on one day, the later one counts.
    pub steps: Vec<Step>,
}

/// One change of a price factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Step {
    pub from: Day,
    pub factor_ppm: u32,
    /// The clouds made it, not an administrator.
    #[serde(default)]
    pub automatic: bool,
}

impl Step {
    pub fn new(from: Day, factor_ppm: u32, automatic: bool) -> Self {
        Self { from, factor_ppm, automatic }
    }
}

impl Default for AdjustmentSpec {
    fn default() -> Self {
        Self { base_ppm: ONE, steps: Vec::new() }
    }
}

impl AdjustmentSpec {
    /// The factor once all steps have started.
    pub fn factor_ppm(&self) -> u32 {
        self.steps.last().map_or(self.base_ppm, |step| step.factor_ppm)
    }

    /// The only valid successor that takes this step.
    #[must_use]
    pub fn with(&self, step: Step) -> Self {
        let (base_ppm, recent) = self.window(step.from);
        Self { base_ppm, steps: [recent, &[step]].concat() }
    }

    /// The factors of the 30 days before this one.
    pub(super) fn factors_before(&self, day: Day) -> impl Iterator<Item = u32> {
        let (base_ppm, recent) = self.window(day);
        recent.iter().map(|step| step.factor_ppm).chain([base_ppm])
    }

    /// The factor 30 days before this day, and the steps since.
    fn window(&self, day: Day) -> (u32, &[Step]) {
        let (old, recent) = self.steps.split_at(self.steps.partition_point(|it| days(it.from, day) >= WINDOW_DAYS));
        (old.last().map_or(self.base_ppm, |step| step.factor_ppm), recent)
    }
}

/// Every step that one customer's factor has taken, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Factors(Vec<Step>);

impl Factors {
    /// The steps that were in the register at this height; `u64::MAX` for all.
    pub fn read(records: &dyn Records, customer: &str, height: u64) -> Result<Self, Broken> {
        let id = ObjectId::new(ADJUSTMENT, customer);
        let (mut next, mut steps) = (register::object(records, &id)?, Vec::new());
        while let Some(object) = next {
            let mut taken = 1;
            if object.height <= height {
                let spec: AdjustmentSpec = serde_json::from_slice(object.spec.as_deref().unwrap_or_default())
                    .map_err(|error| Broken(format!("{id} was checked and cannot be read: {error}")))?;
                taken = spec.steps.len().max(1) as u64;
                steps.extend(spec.steps.into_iter().rev());
            }
            next = match object.version.saturating_sub(taken) {
                0 => None,
                version => register::version(records, &id, version)?,
            };
        }
        steps.reverse();
        Ok(Self(steps))
    }

    /// The same factor on every day.
    pub fn flat(factor_ppm: u32) -> Self {
        Self(vec![Step::new(Day::of(crate::base::time::WallMillis(0)), factor_ppm, false)])
    }

    /// The factor of a day, however old.
    pub fn on(&self, day: Day) -> u32 {
        self.0[..self.0.partition_point(|step| step.from <= day)].last().map_or(ONE, |step| step.factor_ppm)
    }

    pub fn steps(&self) -> &[Step] {
        &self.0
    }

    /// The object that these steps have led to.
    pub fn adjustment(&self) -> AdjustmentSpec {
        self.0.iter().fold(AdjustmentSpec::default(), |spec, step| spec.with(*step))
    }
}

impl FromIterator<Step> for Factors {
    fn from_iter<I: IntoIterator<Item = Step>>(steps: I) -> Self {
        Self(steps.into_iter().collect())
    }
}

/// How many days `to` is after `from`.
pub(super) fn days(from: Day, to: Day) -> i64 {
    i64::from(to.0) - i64::from(from.0)
}
