//! How far usage is counted, the events that could not be counted, and whether a customer is within its limits.

#[cfg(feature = "schemas")]
use crate::schemas::HashHex;
use serde::{Deserialize, Serialize};
use tercet_core::billing::hold::Hold;
use tercet_core::billing::{Day, Malformed, MeterSpec, Money, Month, Quantity, Usage};
use tercet_core::ids::Tag;
use tercet_core::time::WallMillis;

/// The longest page of malformed events.
pub const MAX_PAGE: usize = 1_000;

/// One cloud's progress in counting usage.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Metering {
    /// The last cut that is fully counted; 0 if there is none.
    pub cut: u64,
    /// The last cut of the audit log that this cloud holds.
    pub listed_cut: u64,
    /// The counted cut was full, so events from before it wait for the next one.
    pub is_backlogged: bool,
    /// The position in the audit log of an event that this cloud lacks. Counting waits for it.
    pub paused_at: Option<u64>,
    /// The earliest month that is not closed.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub open_month: Option<Month>,
    /// The month in which invoicing began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub first_month: Option<Month>,
    /// Present while months are held after a restore: the first `month`, the hold's `cut`, and the time `since` which
    /// usage may be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Object>))]
    pub hold: Option<Hold>,
    pub lag: UsageLag,
    pub meters: Vec<MeterStatus>,
}

/// How far counters can be behind the events.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UsageLag {
    /// Usage that was confirmed before this time is counted. Null until the first cut is counted.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<u64>))]
    pub counted_until: Option<WallMillis>,
    /// The time since then. It also grows while no events arrive.
    pub max_ms: Option<u64>,
    /// The length of the longest vote log beyond the counted cut. It includes other tenants' events and the cluster's own.
    pub events: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MeterStatus {
    pub name: String,
    pub tenant: String,
    #[serde(rename = "type")]
    pub event_type: String,
    /// The events that it has counted.
    pub events: u64,
    pub malformed: u64,
}

/// The part of the audit log that holds a customer's counted usage of some days. It is empty if there is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct UsagePositions {
    pub from: u64,
    /// The position after the last one.
    pub to: u64,
}

/// A page of a tenant's usage events, in the order of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UsageEvents {
    /// The tenant's meters. The page has only events of their types.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub meters: Vec<MeterSpec>,
    pub events: Vec<UsageEvent>,
    /// How many of the tenant's events are left out because they are erased.
    pub erased: u64,
    /// What is left of those erased events that a meter had read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased_usage: Vec<ErasedUsage>,
    /// Every meter that the tenant ever had, oldest first. Absent if `erasedUsage` is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub all_meters: Vec<MeterSpec>,
    /// The `from` of the next page.
    pub next: u64,
}

/// What the meters read from an event that is now erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ErasedUsage {
    /// The event's tag.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: Tag,
    pub customer: String,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub day: Day,
    /// How many of `allMeters` were declared when the erasure was ordered. The others never read the event.
    pub meters: usize,
    pub readings: Vec<MeterReading>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MeterReading {
    /// The meter's index in `allMeters`.
    pub meter: usize,
    pub dimensions: std::collections::BTreeMap<String, String>,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub quantity: Quantity,
}

impl ErasedUsage {
    /// `read` has each usage with its meter's index. Returns `None` if it is empty.
    pub fn new(tag: Tag, meters: usize, read: Vec<(usize, Usage)>) -> Option<Self> {
        let (customer, day) = read.first().map(|(_, usage)| (usage.customer.clone(), usage.day))?;
        let reading = |(meter, Usage { dimensions, quantity, .. })| MeterReading { meter, dimensions, quantity };
        Some(Self { tag, customer, day, meters, readings: read.into_iter().map(reading).collect() })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct UsageEvent {
    pub source: String,
    pub id: String,
    /// The other CloudEvents attributes.
    pub attributes: std::collections::BTreeMap<String, String>,
    /// The payload as text.
    pub data: String,
}

/// An event that a meter could not count.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MalformedEvent {
    /// In the audit log.
    pub position: u64,
    pub meter: String,
    pub tenant: String,
    pub source: String,
    pub id: String,
    pub customer: Option<String>,
    pub why: String,
}

impl From<Malformed> for MalformedEvent {
    fn from(Malformed { position, meter, tenant, key, customer, why, .. }: Malformed) -> Self {
        let (source, id) = (key.source().into(), key.id().into());
        Self { position, meter, tenant: tenant.to_string(), source, id, customer, why }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MalformedEvents {
    pub events: Vec<MalformedEvent>,
    /// The `after` of the next page; null on the last one.
    pub next: Option<String>,
}

/// Whether a customer may go on. It holds no cost.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Allowance {
    pub customer: String,
    /// The current month in UTC.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub month: Month,
    pub allowed: bool,
    /// Why it may not go on.
    pub reasons: Vec<String>,
    pub budget: Option<BudgetUse>,
    pub caps: Vec<CapUse>,
    /// The most jobs that it may run at once. It is checked only if the request says how many are running.
    pub concurrency: Option<u32>,
    pub lag: UsageLag,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BudgetUse {
    pub currency: String,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub limit: Money,
    /// The charge for the month's usage so far.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub used: Money,
    /// Some usage has no price, so `used` is too low.
    pub has_unpriced: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CapUse {
    pub meter: String,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub limit: Quantity,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub used: Quantity,
}
