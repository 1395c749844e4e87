//! Tiers: the SLA of a service, and the requirements that follow for its placement. Three tiers are built in; a custom
//! tier extends one of them and overrides some values.

use super::device::{Evidence, Label, Vendor};
use super::kind;
use super::level::{Level, Rule};
use super::requirements::{Constraints, Spread};
use super::service::ServiceDefinition;
use crate::base::declared::{ObjectId, Objects, other_spec};
use crate::base::genesis::CLOUDS;
use crate::base::rejection::{Answer, Code, refuse};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most replicas of a service.
pub const MAX_REPLICAS: u8 = 9;

const MILLION: u32 = 1_000_000;

/// A built-in tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Standard {
    /// One replica, 97 % uptime and a p95 latency of 2,500 ms, at the base price.
    Bronze,
    /// Two replicas, 99 % uptime and a p95 latency of 1,200 ms, at 2.5 times the base price.
    Silver,
    /// Three replicas, 99.9 % uptime and a p95 latency of 400 ms, at 5 times the base price.
    Gold,
}

impl Standard {
    /// The built-in tier called `bronze`, `silver` or `gold`, or `None` for any other name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "bronze" => Some(Self::Bronze),
            "silver" => Some(Self::Silver),
            "gold" => Some(Self::Gold),
            _ => None,
        }
    }

    /// The tier's targets, replicas and price multiplier.
    pub fn tier(self) -> Tier {
        let tier = |p95_ms, uptime_ppm, errors_ppm, replicas, level: Level, price_milli| {
            let evidence = level.evidence();
            Tier { p95_ms, uptime_ppm, errors_ppm, replicas, level, evidence, price_milli }
        };
        match self {
            Self::Bronze => tier(2_500, 970_000, 30_000, 1, Level::None, 1_000),
            Self::Silver => tier(1_200, 990_000, 10_000, 2, Level::Enhanced, 2_500),
            Self::Gold => tier(400, 999_000, 1_000, 3, Level::Gold, 5_000),
        }
    }
}

/// The SLA of a service, and the placement that it requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tier {
    /// The target for the 95th percentile of latency.
    pub p95_ms: u32,
    /// The uptime target in parts per million, which can express 99.99 % and more.
    pub uptime_ppm: u32,
    /// The allowed share of failed requests, in parts per million.
    pub errors_ppm: u32,
    /// The number of devices on which the service runs.
    pub replicas: u8,
    /// The diversity that the service's devices must reach.
    pub level: Level,
    /// The weakest evidence, declared or verified, that the tier accepts for the facts about a service's devices.
    pub evidence: Evidence,
    /// The price of a service in this tier, in thousandths of the base price.
    pub price_milli: u32,
}

impl Tier {
    /// Returns the placement requirements of a service that has this tier and requires these compliance labels.
    pub fn rule(&self, compliance: BTreeSet<Label>) -> Rule {
        Rule { level: self.level, replicas: self.replicas, evidence: self.evidence, compliance }
    }

    /// Returns the tier with its number of replicas raised to the service's own, if the service asks for more.
    pub fn of_service(self, service: &ServiceDefinition) -> Self {
        Self { replicas: self.replicas.max(service.replicas.unwrap_or(0)), ..self }
    }

    /// How many replicas may be lost while more than half remain.
    pub fn survives(&self) -> u8 {
        self.replicas.saturating_sub(1) / 2
    }

    /// Whether a witness (a voter without data) would let a service survive one more loss. That holds for an even
    /// number of replicas.
    pub fn wants_witness(&self) -> bool {
        self.replicas.is_multiple_of(2)
    }
}

/// The spec of a custom tier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct TierDefinition {
    /// The built-in tier that provides this custom tier's defaults.
    pub like: Standard,
    /// Overrides the target for the 95th percentile of latency, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p95_ms: Option<u32>,
    /// Overrides the uptime target, in parts per million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime_ppm: Option<u32>,
    /// Overrides the allowed share of failed requests, in parts per million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errors_ppm: Option<u32>,
    /// Overrides the number of replicas, up to `MAX_REPLICAS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// Overrides the required diversity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The weakest accepted evidence, declared or verified, for facts about devices. The default follows from the
    /// tier's diversity level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Evidence>,
    /// Overrides the price multiplier, in thousandths of the base price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_milli: Option<u32>,
    /// The minimum number of distinct networks among a service's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_networks: Option<u8>,
    /// The minimum number of distinct hardware vendors among a service's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_vendors: Option<u8>,
    /// The minimum number of distinct power regions among a service's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_power_regions: Option<u8>,
    /// The minimum number of distinct countries among a service's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_countries: Option<u8>,
    /// The minimum number of distinct clouds among a service's devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_clouds: Option<u8>,
    /// The maximum number of a service's devices in one network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_network: Option<u8>,
    /// The maximum number of a service's devices from one hardware vendor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_vendor: Option<u8>,
    /// The maximum number of a service's devices in one power region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_power_region: Option<u8>,
    /// The maximum number of a service's devices in one country.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_country: Option<u8>,
    /// The maximum number of a service's devices in one cloud.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_cloud: Option<u8>,
    /// The minimum confidence, in permille, of every fact about a device that the tier relies on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_confidence_permille: Option<u16>,
}

impl TierDefinition {
    /// Returns the tier with its defaults filled in, and its constraints. Refuses a constraint that no devices could
    /// meet.
    pub fn resolve(&self) -> Result<(Tier, Constraints), String> {
        let tier = self.tier()?;
        let spread = |min_distinct, max_devices| Spread { min_distinct, max_devices };
        let constraints = Constraints {
            network: spread(self.min_networks, self.max_per_network),
            vendor: spread(self.min_vendors, self.max_per_vendor),
            power_region: spread(self.min_power_regions, self.max_per_power_region),
            country: spread(self.min_countries, self.max_per_country),
            cloud: spread(self.min_clouds, self.max_per_cloud),
            min_confidence_permille: self.min_confidence_permille,
        };
        let replicas = usize::from(tier.replicas);
        let existing = [replicas, Vendor::ALL.len(), replicas, replicas, CLOUDS];
        for ((min_field, max_field, spread), existing) in constraints.by_field().into_iter().zip(existing) {
            let most = existing.min(replicas);
            if spread.min_distinct.is_some_and(|min| !(1..=most).contains(&usize::from(min))) {
                return Err(format!("with replicas = {replicas}, {min_field} must be between 1 and {most}"));
            }
            let least = replicas.div_ceil(most);
            if spread.max_devices.is_some_and(|max| usize::from(max) < least) {
                return Err(format!("with replicas = {replicas}, {max_field} must be at least {least}"));
            }
        }
        if self.min_confidence_permille.is_some_and(|permille| permille > 1000) {
            return Err("min_confidence must be between 0 and 1, such as 0.9".into());
        }
        Ok((tier, constraints))
    }

    /// Returns the tier with its defaults filled in. Refuses values that no service could meet.
    pub fn tier(&self) -> Result<Tier, String> {
        let base = self.like.tier();
        let level = self.level.unwrap_or(base.level);
        let tier = Tier {
            p95_ms: self.p95_ms.unwrap_or(base.p95_ms),
            uptime_ppm: self.uptime_ppm.unwrap_or(base.uptime_ppm),
            errors_ppm: self.errors_ppm.unwrap_or(base.errors_ppm),
            replicas: self.replicas.unwrap_or(base.replicas),
            level,
            evidence: self.evidence.unwrap_or(level.evidence()),
            price_milli: self.price_milli.unwrap_or(base.price_milli),
        };
        let least = level.least_replicas();
        if !(least..=MAX_REPLICAS).contains(&tier.replicas) {
            let level = serde_json::to_value(level).map_err(|error| error.to_string())?;
            return Err(format!(
                "a tier of level {level} must have {least} to {MAX_REPLICAS} replicas, not {}",
                tier.replicas
            ));
        }
        if tier.p95_ms == 0 {
            return Err("p95Ms is 0, which no service can meet; set an achievable latency".into());
        }
        if tier.uptime_ppm > MILLION || tier.errors_ppm > MILLION {
            return Err(format!("uptimePpm and errorsPpm are in parts per million, so they can be at most {MILLION}"));
        }
        Ok(tier)
    }
}

/// Refuses a service's own number of replicas if it is below its tier's, above the maximum, or incompatible with a
/// custom tier's constraints.
pub(super) fn check_replicas(id: &ObjectId, service: &ServiceDefinition, objects: &dyn Objects) -> Answer {
    let (Some(replicas), name) = (service.replicas, &service.tier) else { return Ok(()) };
    let custom = other_spec::<TierDefinition>(objects, &ObjectId::new(kind::TIER, name))?;
    let tier = Standard::named(name).map(Standard::tier).or_else(|| custom.as_ref()?.tier().ok());
    let least = tier.map_or(1, |tier| tier.replicas);
    if !(least..=MAX_REPLICAS).contains(&replicas) {
        let detail = format!("{id}: with tier {name}, replicas must be between {least} and {MAX_REPLICAS}");
        return refuse(Code::InvalidRequest, detail);
    }
    match custom.map(|custom| TierDefinition { replicas: Some(replicas), ..custom }.resolve()) {
        Some(Err(why)) => refuse(Code::InvalidRequest, format!("{id}: tier {name} does not allow that: {why}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(json: &str) -> Result<Tier, String> {
        serde_json::from_str::<TierDefinition>(json).map_err(|error| error.to_string())?.tier()
    }

    #[test]
    fn an_own_tier_is_like_another_with_what_differs() {
        assert_eq!(own(r#"{"like": "gold"}"#), Ok(Standard::Gold.tier()));
        let trusting = own(r#"{"like": "gold", "evidence": "declared", "p95Ms": 100}"#);
        assert_eq!(trusting, Ok(Tier { evidence: Evidence::Declared, p95_ms: 100, ..Standard::Gold.tier() }));
        let strict = own(r#"{"like": "silver", "replicas": 5, "level": "GOLD_STRICT"}"#).expect("a tier");
        assert_eq!((strict.evidence, strict.survives(), strict.wants_witness()), (Evidence::Verified, 2, false));
    }

    #[test]
    fn a_tier_that_can_never_be_is_refused() {
        for (json, reason) in [
            (r#"{"like": "gold", "replicas": 2}"#, "3 to 9 replicas, not 2"),
            (r#"{"like": "bronze", "replicas": 0}"#, "1 to 9"),
            (r#"{"like": "bronze", "replicas": 10}"#, "1 to 9"),
            (r#"{"like": "bronze", "p95Ms": 0}"#, "p95Ms is 0"),
            (r#"{"like": "bronze", "uptimePpm": 1000001}"#, "parts per million"),
            (r#"{"like": "platinum"}"#, "platinum"),
            (r#"{"like": "gold", "uptime": 1}"#, "unknown field"),
        ] {
            let refused = own(json).expect_err(json);
            assert!(refused.contains(reason), "{refused}");
        }
    }

    #[test]
    fn two_replicas_survive_nothing_alone() {
        let silver = Standard::Silver.tier();
        assert_eq!((silver.survives(), silver.wants_witness()), (0, true));
        assert_eq!((Standard::Gold.tier().survives(), Standard::Bronze.tier().wants_witness()), (1, false));
    }
}
