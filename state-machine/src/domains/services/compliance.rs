//! SLA compliance: compares measurements with a tier's objectives. Each objective has an error budget. A high burn rate
//! raises an alert, and exceeding the budget in a month earns a credit.

use super::kind;
use super::measured::reported::Requests;
use super::measured::{Course, Sum};
use super::survey::SINCE;
use super::tier::Tier;
use crate::base::declared::{Declared, Needs, ObjectId, Writers};
use crate::base::records::{Broken, Records};
use crate::base::severity::Severity;
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MILLION: u64 = 1_000_000;
/// Of the latest so many milliseconds reports are still on their way.
pub const LAG_MS: u64 = 15_000;
/// With fewer events, or fewer bad ones, chance would raise alerts.
const LEAST_EVENTS: u64 = 30;
const LEAST_BAD: u64 = 3;
/// The long window says that it matters, the short one that it still goes on. At these rates the long one takes 2 % and 5 % of a
/// month's budget.
const BURNS: [Burn; 2] = [
    Burn { long_minutes: 60, short_minutes: 5, rate_tenths: 144, severity: Severity::Critical },
    Burn { long_minutes: 360, short_minutes: 30, rate_tenths: 60, severity: Severity::High },
];
/// With more than so many tenths of a month's budget used, so many percent of that month's price are owed.
const CREDITS: [(u64, u8); 3] = [(500, 100), (100, 25), (10, 10)];

/// What a tier promises of a service that runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Promise {
    Latency,
    Uptime,
    Errors,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Burn {
    pub long_minutes: u64,
    pub short_minutes: u64,
    /// How many times as fast as the budget allows.
    pub rate_tenths: u64,
    pub severity: Severity,
}

/// What a tenant is owed for a month, named `shop/2026-11`: percent of the price, by service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreditSpec {
    pub percent: BTreeMap<String, u8>,
}

impl Promise {
    pub const ALL: [Self; 3] = [Self::Latency, Self::Uptime, Self::Errors];

    pub fn as_str(self) -> &'static str {
        ["latency", "uptime", "errors"][self as usize]
    }
}

/// Events, the bad ones among them, and how many in a million may be.
struct Budget {
    events: u64,
    bad: u64,
    allowed_ppm: u64,
}

impl Budget {
    fn is_beyond(&self, tenths: u64) -> bool {
        u128::from(self.bad) * u128::from(10 * MILLION)
            > u128::from(self.events) * u128::from(self.allowed_ppm * tenths)
    }

    fn is_telling(&self) -> bool {
        (self.events >= LEAST_EVENTS && self.bad >= LEAST_BAD) || mutant!(FewEventsAlarm)
    }
}

impl Sum {
    pub fn p95_ms(&self) -> Option<u16> {
        p95_ms(&self.counts.latency_ms, self.counts.good)
    }

    pub fn uptime_ppm(&self) -> Option<u64> {
        (self.up * MILLION).checked_div(self.slots)
    }

    pub fn errors_ppm(&self) -> Option<u64> {
        Some(MILLION - (self.counts.good * MILLION).checked_div(self.counts.total)?)
    }

    pub fn broken(&self, tier: &Tier) -> Vec<Promise> {
        Promise::ALL.into_iter().filter(|promise| self.budget(*promise, tier).is_beyond(10)).collect()
    }

    /// What is owed for a month like this. The worst promise counts, not all together.
    pub fn credit_percent(&self, tier: &Tier) -> Option<u8> {
        let budgets = Promise::ALL.map(|promise| self.budget(promise, tier));
        let is_owed = |tenths| budgets.iter().any(|budget| budget.is_telling() && budget.is_beyond(tenths));
        CREDITS.into_iter().find(|(tenths, _)| is_owed(*tenths)).map(|(_, percent)| percent)
    }

    fn budget(&self, promise: Promise, tier: &Tier) -> Budget {
        let counts = &self.counts;
        let (events, bad, allowed_ppm) = match promise {
            Promise::Latency => (counts.good, slower(&counts.latency_ms, tier), MILLION / 20),
            Promise::Uptime => (self.slots, self.slots - self.up, MILLION - u64::from(tier.uptime_ppm)),
            Promise::Errors => (counts.total, counts.total - counts.good, u64::from(tier.errors_ppm)),
        };
        Budget { events, bad, allowed_ppm }
    }
}

impl Course {
    /// The promises whose budgets go too fast, each at its worst.
    pub fn burning(
        &self,
        records: &dyn Records,
        tier: &Tier,
        end: WallMillis,
    ) -> Result<BTreeMap<Promise, Burn>, Broken> {
        burning(|minutes| self.minutes(records, minutes, end), |sum: &Sum, promise| sum.budget(promise, tier))
    }
}

impl Requests {
    /// The upper bound of the bucket that holds the 95th percentile.
    pub fn p95_ms(&self) -> Option<u16> {
        p95_ms(&self.latency_ms, self.latency_ms.values().sum())
    }

    /// Rounded up, so that it exceeds a target exactly if the target is missed.
    pub fn errors_ppm(&self) -> Option<u64> {
        let scaled = u128::from(self.errors) * u128::from(MILLION);
        (self.total > 0).then(|| scaled.div_ceil(self.total.into()) as u64)
    }

    pub fn broken(&self, tier: &Tier) -> Vec<Promise> {
        Promise::ALL.into_iter().filter(|promise| self.budget(*promise, tier).is_beyond(10)).collect()
    }

    /// The promises whose budgets a service's reported requests use up too fast, each at its worst.
    pub fn burning(
        records: &dyn Records,
        service: &str,
        tier: &Tier,
        end: WallMillis,
    ) -> Result<BTreeMap<Promise, Burn>, Broken> {
        if !Self::exist(records, service)? {
            return Ok(BTreeMap::new());
        }
        burning(|minutes| Self::of_minutes(records, service, minutes, end), |sum: &Self, it| sum.budget(it, tier))
    }

    fn budget(&self, promise: Promise, tier: &Tier) -> Budget {
        let (events, bad, allowed_ppm) = match promise {
            Promise::Latency => (self.latency_ms.values().sum(), slower(&self.latency_ms, tier), MILLION / 20),
            // A service that is down reports nothing, so only probes measure uptime.
            Promise::Uptime => (0, 0, 0),
            Promise::Errors => (self.total, self.errors, u64::from(tier.errors_ppm)),
        };
        Budget { events, bad, allowed_ppm }
    }
}

/// `window` adds up the latest so many minutes.
fn burning<W>(
    window: impl Fn(u64) -> Result<W, Broken>,
    budget: impl Fn(&W, Promise) -> Budget,
) -> Result<BTreeMap<Promise, Burn>, Broken> {
    let mut burning = BTreeMap::new();
    for burn in BURNS {
        let short = window(burn.short_minutes)?;
        let goes_on = |it: &Promise| budget(&short, *it).is_beyond(burn.rate_tenths) || mutant!(OneWindowAlarms);
        for promise in Promise::ALL.into_iter().filter(goes_on) {
            let long = budget(&window(burn.long_minutes)?, promise);
            if long.is_telling() && long.is_beyond(burn.rate_tenths) {
                burning.entry(promise).or_insert(burn);
            }
        }
    }
    Ok(burning)
}

fn p95_ms(latency_ms: &BTreeMap<u16, u64>, total: u64) -> Option<u16> {
    let mut faster = 0;
    latency_ms.iter().find_map(|(took, count)| {
        faster += count;
        (faster * 100 >= total * 95).then_some(*took)
    })
}

/// How many of them missed the tier's latency target.
fn slower(latency_ms: &BTreeMap<u16, u64>, tier: &Tier) -> u64 {
    latency_ms.iter().filter(|(took, _)| u32::from(**took) > tier.p95_ms).map(|(_, count)| count).sum()
}

/// A month of UTC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Month {
    /// `2026-11`.
    pub name: String,
    pub begin: WallMillis,
    pub end: WallMillis,
}

impl Month {
    /// The latest one that is over.
    pub fn before(time: WallMillis) -> Option<Self> {
        let name_at = |time: WallMillis| time.to_rfc3339().get(..7).map(str::to_owned);
        let begin_of = |name: &str| WallMillis::from_rfc3339(&format!("{name}-01T00:00:00Z"));
        let end = begin_of(&name_at(time)?)?;
        let name = name_at(WallMillis(end.0.checked_sub(1)?))?;
        Some(Self { begin: begin_of(&name)?, end, name })
    }
}

impl Declared for CreditSpec {
    const KIND: &'static str = kind::CREDIT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { tenant: Some(id.in_tenant()?.0), writers: Writers::Clouds, ..Needs::default() })
    }

    fn may_become(&self, _: Option<&Self>) -> Result<(), String> {
        if mutant!(CreditedAgain) {
            Ok(())
        } else {
            Err("a month is credited only once, and a credit cannot be changed or deleted".into())
        }
    }
}
