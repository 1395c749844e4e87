//! Agents: processes outside the clouds that are candidates for leases. Each authenticates its heartbeats with its own key, so the
//! clouds know which agents are alive and ready, and can offer a free lease to the best one. A heartbeat never decides a vote: the elected
//! agent must still acquire the lease.

mod apply;
mod compat;
mod declared;
mod deployment;
mod report;
mod signed;

#[doc(hidden)]
pub use crate::base::limits::MAX_AGENTS;
#[doc(hidden)]
pub use apply::SignedMark;
pub(crate) use apply::{all, apply, find};
#[doc(hidden)]
pub use declared::{AGENT, AgentDefinition, SIGNING, SigningSpec};
pub use deployment::{Deployment, DeploymentSignature};
#[doc(hidden)]
pub use report::Report;
pub use report::{Owned, Standing};
#[doc(hidden)]
pub use signed::{Request, RequestSignature};

use crate::base::ids::{HolderId, LeaseId, TenantId};
use crate::base::signature::PublicKey;
use crate::base::time::{Millis, WallMillis};
use serde::{Deserialize, Serialize};

/// The maximum number of roles for which one agent can be a candidate.
#[doc(hidden)]
pub const MAX_STANDING: usize = 64;
/// The longest name of a container, in bytes.
#[doc(hidden)]
pub const MAX_CONTAINER_BYTES: usize = 128;
/// The default time without a report after which an agent is stale.
#[doc(hidden)]
pub const DEFAULT_STALE_MS: u64 = 300_000;
/// The maximum difference, in either direction, between a report's timestamp and the receiving node's clock.
#[doc(hidden)]
pub const REPORT_WINDOW_MS: u64 = 300_000;

/// The 32 random bytes that key an agent's HMAC. Every cloud knows them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentSecret(#[serde(with = "hex::serde")] pub [u8; 32]);

debug_redacted!(AgentSecret);

/// An agent's settings on one cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    /// The tenant that owns the agent.
    pub tenant: TenantId,
    /// The agent's name within its tenant, under which it also holds roles.
    pub agent: HolderId,
    /// The key of the agent's HMACs. The agent and all clouds know it.
    pub secret: AgentSecret,
    /// Breaks ties in an election: of two agents that report the same replication position (`epoch`), the one with the
    /// higher weight ranks first.
    pub weight: u32,
    /// Whether the agent is a witness, which sends reports but never holds a role.
    pub witness: bool,
    /// After this many milliseconds without a report, the agent is stale and no longer a candidate.
    pub stale_ms: u64,
}

/// An agent and its latest report.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    /// The agent's settings.
    pub agent: Agent,
    /// The latest accepted report, or `None` if there has been none under the current secret.
    pub heard: Option<Heard>,
}

/// An agent's latest accepted report. Its (boot, sequence) is a high-water mark: a report at or below it is rejected as
/// a replay.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    /// How many times the agent had started when it sent the report.
    pub boot: u64,
    /// The report's sequence number since the agent last started.
    pub sequence: u64,
    /// The time at which the agent sent the report, by its own wall clock.
    pub sent_at: WallMillis,
    /// The timestamp of the Raft log entry in which this cloud applied the agent's report.
    pub at: Millis,
    /// The agent's reported state for each role for which it is a candidate, sorted by role.
    pub standing: Vec<Standing>,
}

/// An agent's liveness, judged by the age of its latest report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// The agent reported within its `stale_ms`.
    Alive,
    /// The agent's latest report is older than its `stale_ms`.
    Stale,
    /// The agent has never reported.
    Silent,
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an agent, or changes its secret, weight, witness flag and stale time.
    Put(Agent),
    /// An agent's report whose timestamp the Raft leader has checked. The state machine verifies its MAC.
    Report(Report),
    Remove {
        tenant: TenantId,
        agent: HolderId,
    },
    /// Records the image that a role's holder has deployed. The node has already verified the agent's MAC.
    Deploy {
        tenant: TenantId,
        lease: LeaseId,
        deployment: Deployment,
    },
    /// An agent's signed report. The node has already checked its timestamp, and verified its signature with `key`.
    SignedReport {
        report: Report,
        key: PublicKey,
    },
    /// Records the image that a role's holder has deployed. The node has already verified the agent's signature.
    SignedDeploy {
        tenant: TenantId,
        lease: LeaseId,
        deployment: Deployment,
        signed: DeploymentSignature,
    },
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    AgentPut {
        tenant: TenantId,
        agent: HolderId,
    },
    /// An agent became alive, or its reported state for some role changed. A report that changes neither emits no fact.
    AgentHeard {
        tenant: TenantId,
        agent: HolderId,
    },
}

impl Fact {
    /// The tenant that owns the agent.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::AgentPut { tenant, .. } | Self::AgentHeard { tenant, .. } => Some(tenant),
        }
    }
}

impl AgentRecord {
    /// The agent's liveness at `now`, a time on the clock of the Raft log's timestamps.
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
