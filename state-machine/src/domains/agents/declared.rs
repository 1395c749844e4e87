//! The `agent` kind: an agent declared once for all clouds.

use super::{Agent, AgentSecret, Command, DEFAULT_STALE_MS};
use crate::base::declared::{Declared, Materialized, Needs, ObjectId};
use crate::base::ids::{Hash, HolderId};
use serde::{Deserialize, Serialize};

/// An agent in the register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentSpec {
    /// The id of the event that tells what it signs its reports with.
    pub secret: Hash,
    /// Without a report for so long it is stale, and no candidate.
    #[serde(default = "default_stale_ms")]
    pub stale_ms: u64,
    /// Of two candidates that are equally far, the heavier one leads.
    #[serde(default)]
    pub weight: u32,
    /// Reports, and never leads.
    #[serde(default)]
    pub witness: bool,
}

fn default_stale_ms() -> u64 {
    DEFAULT_STALE_MS
}

impl Declared for AgentSpec {
    const KIND: &'static str = "agent";

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        HolderId::new(name).map_err(|error| error.to_string())?;
        if self.stale_ms == 0 {
            return Err("an agent with a stale time of 0 could never lead; set a positive time in ms".into());
        }
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, secrets: vec![self.secret], ..Needs::default() })
    }
}

impl Materialized for AgentSpec {
    type Command = Box<Command>;

    fn put(self, id: &ObjectId, secrets: &[[u8; 32]]) -> Self::Command {
        let (tenant, name) = id.in_tenant().expect("it was checked");
        let (agent, secret) = (HolderId::new(name).expect("it was checked"), AgentSecret(secrets[0]));
        let Self { weight, witness, stale_ms, .. } = self;
        Box::new(Command::Put(Agent { tenant, agent, secret, weight, witness, stale_ms }))
    }

    fn remove(id: &ObjectId) -> Option<Self::Command> {
        let (tenant, name) = id.in_tenant().ok()?;
        Some(Box::new(Command::Remove { tenant, agent: HolderId::new(name).ok()? }))
    }
}
