//! Agents: processes outside the clouds that are candidates for leases. Each authenticates its heartbeats with its own key, so the
//! clouds know which agents are alive and ready, and can offer a free lease to the best one. A heartbeat never decides a vote: the elected
//! agent must still acquire the lease.

mod apply;
mod declared;
mod deployment;
mod report;
mod signed;

pub use crate::base::limits::MAX_AGENTS;
pub use apply::SignedMark;
pub(crate) use apply::{all, apply, find};
pub use declared::{AGENT, AgentDefinition, AgentSpec, SIGNING, SigningSpec};
pub use deployment::{Deployment, DeploymentSignature};
pub use report::{Owned, Report, Standing};
pub use signed::{KEYS_SINCE, Request, RequestSignature};

use crate::base::ids::{HolderId, LeaseId, TenantId};
use crate::base::signature::PublicKey;
use crate::base::time::{Millis, WallMillis};
use serde::{Deserialize, Serialize};

/// The most leases that one agent stands for.
pub const MAX_STANDING: usize = 64;
/// The longest name of a container, in bytes.
pub const MAX_CONTAINER_BYTES: usize = 128;
/// How long an agent without a report still counts, unless it was created with another time.
pub const DEFAULT_STALE_MS: u64 = 300_000;
/// How far the time in a report may be off when it arrives, in either direction.
pub const REPORT_WINDOW_MS: u64 = 300_000;

/// The 32 random bytes of an agent's HMAC. Every cloud knows them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentSecret(#[serde(with = "hex::serde")] pub [u8; 32]);

impl std::fmt::Debug for AgentSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AgentSecret(..)")
    }
}

/// An agent as an operator puts it on a cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    pub tenant: TenantId,
    pub agent: HolderId,
    pub secret: AgentSecret,
    /// Of two candidates that are equally far, the heavier one leads.
    pub weight: u32,
    /// Reports, and never leads.
    pub witness: bool,
    /// Without a report for so long it is stale, and no candidate.
    pub stale_ms: u64,
}

/// An agent and its latest report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    pub agent: Agent,
    pub heard: Option<Heard>,
}

/// The latest report of an agent. (boot, sequence) is a high-water mark: nothing at or below it is taken again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    pub boot: u64,
    pub sequence: u64,
    /// By the agent's wall clock.
    pub sent_at: WallMillis,
    /// By this cloud's logged time.
    pub at: Millis,
    pub standing: Vec<Standing>,
}

/// Whether an agent counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// Its latest report is not old.
    Alive,
    Stale,
    /// It never reported.
    Silent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an agent, or changes its key, weight, role and patience.
    Put(Agent),
    /// A report whose time the leader has checked. Apply verifies its MAC.
    Report(Report),
    Remove {
        tenant: TenantId,
        agent: HolderId,
    },
    /// A deployment whose MAC the node has verified.
    Deploy {
        tenant: TenantId,
        lease: LeaseId,
        deployment: Deployment,
    },
    /// A report whose time, and whose signature by this key, the node has verified.
    SignedReport {
        report: Report,
        key: PublicKey,
    },
    /// A deployment whose signature the node has verified.
    SignedDeploy {
        tenant: TenantId,
        lease: LeaseId,
        deployment: Deployment,
        signed: DeploymentSignature,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    AgentPut {
        tenant: TenantId,
        agent: HolderId,
    },
    /// An agent is alive again, or stands for other leases. Reports without news are not told.
    AgentHeard {
        tenant: TenantId,
        agent: HolderId,
    },
}

impl Fact {
    /// Whose it is.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::AgentPut { tenant, .. } | Self::AgentHeard { tenant, .. } => Some(tenant),
        }
    }
}

impl AgentRecord {
    /// By logged time `now`.
    pub fn status(&self, now: Millis) -> Status {
        match &self.heard {
            None => Status::Silent,
            Some(heard) if now.0.saturating_sub(heard.at.0) > self.agent.stale_ms && !mutant!(StaleAgentsLead) => {
                Status::Stale
            }
            Some(_) => Status::Alive,
        }
    }
}
