//! Active alerts. Their history, acknowledgements and silences are objects in the register.

#[doc(hidden)]
pub mod guide;

use serde::{Deserialize, Serialize};
use tercet_core::alerts::Severity;
use tercet_core::ids::{CloudId, NodeId};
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
    /// What is wrong, for people.
    pub says: String,
    /// What an acknowledgement names: the version of its object, or `since` for a local alert.
    pub version: u64,
    /// Unix time in milliseconds.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub since: WallMillis,
    pub acknowledged_by: Option<String>,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<u64>))]
    pub silenced_until: Option<WallMillis>,
    /// For a local alert, the cloud that observed it. Absent from alerts that two clouds agree on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub cloud: Option<CloudId>,
    /// For a local alert, the node that observed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub node: Option<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Alerts {
    pub alerts: Vec<Alert>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}
