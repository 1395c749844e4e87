//! Request and response types for agents, and the keys under which devices report services. The report itself is
//! `tercet_core::agents::Report`.

#[cfg(feature = "schemas")]
use crate::schemas::{AgentStatus, HolderName, Name, ScopeName, SecretHex, StandingFor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::agents::{
    Agent as Registered, AgentSecret, Candidate, DEFAULT_STALE_MS, MAX_STANDING, Standing, Status,
};
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::Scope;
use tercet_core::services::standing_name;
use tercet_core::wire::sha256;

/// The settings of an agent on one cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentRequest {
    /// The 32 random bytes that authenticate its reports. They are never returned.
    #[cfg_attr(feature = "schemas", schema(value_type = SecretHex))]
    pub secret: AgentSecret,
    /// Among candidates with the same epoch, the highest weight leads. The default is 1.
    #[serde(default = "default_weight")]
    pub weight: u32,
    /// A witness sends reports but never leads.
    #[serde(default)]
    pub witness: bool,
    /// Milliseconds without a report after which the agent is stale. The default is 300,000.
    #[serde(default = "default_stale_ms")]
    pub stale_ms: u64,
}

fn default_weight() -> u32 {
    1
}

fn default_stale_ms() -> u64 {
    DEFAULT_STALE_MS
}

/// An agent as one cloud knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Agent {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub agent: HolderId,
    pub weight: u32,
    pub witness: bool,
    pub stale_ms: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = AgentStatus))]
    pub status: Status,
    /// Milliseconds since this cloud accepted the latest report.
    pub heard_ms_ago: Option<u64>,
    /// When the latest report was sent, by the agent's clock.
    pub sent_at: Option<String>,
    pub boot: Option<u64>,
    pub sequence: Option<u64>,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<StandingFor>))]
    pub standing: Vec<Standing>,
    /// The reported reason why the agent is not ready, for each role.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(required, value_type = BTreeMap<String, String>))]
    pub unready: BTreeMap<LeaseId, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct AgentAnswer {
    pub agent: Agent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Agents {
    pub agents: Vec<Agent>,
}

/// The holder and the candidates of a role, as one cloud knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Leader {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub lease: LeaseId,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    /// The candidate that has this cloud's unexpired vote.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HolderName>))]
    pub leader: Option<HolderId>,
    pub fencing_token: Option<u64>,
    pub lease_duration_ms: u32,
    pub frozen: bool,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HolderName>))]
    pub preferred_holder: Option<HolderId>,
    /// The candidate that would be elected if the role were free now.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub elected: Option<HolderId>,
    /// In election order.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<crate::schemas::Candidate>))]
    pub candidates: Vec<Candidate>,
}

/// The answer of `GET /federation/leader`: one role if `lease` is given, otherwise a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(untagged)]
#[non_exhaustive]
pub enum LeaderAnswer {
    One(Leader),
    List(Leaders),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Leaders {
    /// By tenant and role.
    pub leaders: Vec<ListedLeader>,
    /// There may be more: ask again with `after` set to this.
    pub next: Option<String>,
}

/// A role in a list of leaders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ListedLeader {
    #[serde(flatten)]
    pub summary: Leader,
    /// The clouds whose votes a holder needs.
    #[cfg_attr(feature = "schemas", schema(value_type = ScopeName))]
    pub scope: Scope,
}

impl ListedLeader {
    pub fn new(summary: Leader, scope: Scope) -> Self {
        Self { summary, scope }
    }
}

impl From<&Registered> for AgentRequest {
    fn from(agent: &Registered) -> Self {
        let Registered { secret, weight, witness, stale_ms, .. } = agent.clone();
        Self { secret, weight, witness, stale_ms }
    }
}

impl AgentRequest {
    pub fn agent(self, tenant: TenantId, agent: HolderId) -> Registered {
        let Self { secret, weight, witness, stale_ms } = self;
        Registered { tenant, agent, secret, weight, witness, stale_ms }
    }
}

/// The keys under which a device reports its services, each given as `TENANT/NAME`.
#[doc(hidden)]
pub fn report_keys<'a>(services: &[&'a str]) -> BTreeMap<LeaseId, &'a str> {
    // A longer report would be refused, and the whole device would count as dead.
    services.iter().filter_map(|service| Some((report_key(service)?, *service))).take(MAX_STANDING).collect()
}

/// The entry of a device's report that describes `service`.
#[doc(hidden)]
pub fn reported<'a>(standing: &'a [Standing], service: &str) -> Option<&'a Standing> {
    let key = report_key(service)?;
    standing.iter().find(|entry| entry.lease == key)
}

/// Joins tenant and name with a hyphen. If either has a hyphen itself, `shop/eu-web` and `shop-eu/web` would share that key, so
/// the key is then the SHA-256 of the full name.
fn report_key(service: &str) -> Option<LeaseId> {
    match service.contains('-') {
        true => LeaseId::new(sha256(service.as_bytes()).to_string()).ok(),
        false => standing_name(service),
    }
}
