//! The agent spec of earlier releases. Programs build it with struct literals, so it can never gain a field.
//! Parsing a spec as this type also decides which rules version it needs, so the accepted JSON must not change.

use super::declared::default_stale_ms;
use crate::base::ids::Hash;
use serde::{Deserialize, Serialize};

/// The spec of an agent without a signing key, as register rules before version 9 define it. `AgentDefinition` reads
/// the specs of all versions, and describes the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentSpec {
    pub secret: Hash,
    #[serde(default = "default_stale_ms")]
    pub stale_ms: u64,
    #[serde(default)]
    pub weight: u32,
    #[serde(default)]
    pub witness: bool,
}
