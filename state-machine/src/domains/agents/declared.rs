//! The `agent` kind, an agent declared once for all clouds, and the `signing` kind, by which the clouds record that an agent signs.

use super::compat::AgentSpec;
use super::{Agent, AgentSecret, Command, DEFAULT_STALE_MS};
use crate::base::declared::{Declared, Materialized, Needs, ObjectId, Writers, since_unless};
use crate::base::ids::{Hash, HolderId};
use crate::base::rules::KEYS_SINCE;
use crate::base::signature::PublicKey;
use serde::{Deserialize, Serialize};

/// The kind of the objects whose spec is an `AgentDefinition`.
pub const AGENT: &str = "agent";
/// The kind of the objects whose spec is a `SigningSpec`.
pub const SIGNING: &str = "signing";

/// An agent in the register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct AgentDefinition {
    /// The id of the event that holds the agent's HMAC secret.
    pub secret: Hash,
    /// After this many milliseconds without a report, the agent is no longer a candidate. It cannot be 0.
    #[serde(default = "default_stale_ms")]
    pub stale_ms: u64,
    /// Breaks ties in an election: of two agents that report the same replication position (`epoch`), the one with the
    /// higher weight ranks first.
    #[serde(default)]
    pub weight: u32,
    /// Whether the agent is a witness, which sends reports but never holds a role.
    #[serde(default)]
    pub witness: bool,
    /// The public key that verifies the agent's signatures. Without one, any cloud can impersonate the agent, because
    /// all clouds know its HMAC secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PublicKey>,
}

/// Records that two clouds have received a signed report from the agent that has this object's name. While the agent
/// has this signing key, its HMAC is refused (PROTOCOL.md section 15), so a cloud cannot impersonate it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SigningSpec {
    /// The public key with which the agent signs its reports.
    pub key: PublicKey,
}

impl SigningSpec {
    /// Creates the spec that records that an agent signs its reports with `key`.
    pub fn new(key: PublicKey) -> Self {
        Self { key }
    }
}

impl Declared for SigningSpec {
    const KIND: &'static str = SIGNING;
    const SINCE: u32 = KEYS_SINCE;

    /// A `signing` object does not depend on its agent, so that the agent can be deleted first.
    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { tenant: Some(id.in_tenant()?.0), writers: Writers::Clouds, ..Needs::default() })
    }
}

pub(super) fn default_stale_ms() -> u64 {
    DEFAULT_STALE_MS
}

impl Declared for AgentDefinition {
    const KIND: &'static str = AGENT;

    fn since(spec: &[u8]) -> u32 {
        since_unless::<AgentSpec>(spec, KEYS_SINCE)
    }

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

impl Materialized for AgentDefinition {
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
