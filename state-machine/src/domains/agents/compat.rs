//! The spec of an agent up to register rules 8. It decides how old blocks execute: a spec that does not parse as this
//! type needs later rules. So the accepted JSON must never change.

use super::declared::default_stale_ms;
use crate::base::ids::Hash;
use serde::{Deserialize, Serialize};

/// The spec of an agent without a signing key, as register rules before version 9 define it. `AgentDefinition` reads
/// the specs of all versions, and describes the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct AgentSpec {
    pub secret: Hash,
    #[serde(default = "default_stale_ms")]
    pub stale_ms: u64,
    #[serde(default)]
    pub weight: u32,
    #[serde(default)]
    pub witness: bool,
}
