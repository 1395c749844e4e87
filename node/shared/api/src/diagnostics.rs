//! What `tercet doctor` needs from a node beyond its status.

use serde::{Deserialize, Serialize};
use tercet_core::ids::NodeId;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Diagnostics {
    /// The time since the node began to serve.
    pub uptime_ms: u64,
    /// The highest register rules that its program knows.
    pub known_rules: u32,
    /// The rules of the latest block in force.
    pub rules_in_force: u32,
    /// The size of its applied state.
    pub state_bytes: u64,
    /// The change of its disk over about the last hour, and over about the last day. Neither reaches back beyond the node's start.
    pub growth: Vec<Growth>,
    /// The nodes of the cluster whose peer address it has just tried in vain.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Vec<String>>))]
    pub unreached_peers: Option<Vec<NodeId>>,
}

/// The change of a node's disk up to now. Negative numbers mean that space was freed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Growth {
    pub over_ms: u64,
    /// The used space of the whole file system, including the files of other programs.
    pub used_bytes: i64,
    pub state_bytes: i64,
}

impl Growth {
    pub fn new(over_ms: u64, used_bytes: i64, state_bytes: i64) -> Self {
        Self { over_ms, used_bytes, state_bytes }
    }
}
