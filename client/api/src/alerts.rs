//! Alerts that stand. Their history, and what people answer, are objects.

use serde::{Deserialize, Serialize};
use tercet_core::alerts::Severity;
use tercet_core::time::WallMillis;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Alert {
    /// `SUBJECT.WHAT`.
    pub name: String,
    /// `low`, `medium`, `high` or `critical`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub severity: Severity,
    pub says: String,
    /// Of its object.
    pub version: u64,
    /// Unix time in milliseconds.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub since: WallMillis,
    pub acknowledged_by: Option<String>,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<u64>))]
    pub silenced_until: Option<WallMillis>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Alerts {
    pub alerts: Vec<Alert>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}
