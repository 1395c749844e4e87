//! An agent's report (heartbeat), and its MAC (HMAC-SHA256, RFC 2104).

use super::{AgentSecret, MAX_CONTAINER_BYTES};
use crate::base::ids::{FedId, Hash, HolderId, LeaseId, TenantId};
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain, hmac_sha256, hmac_sha256_verifies};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An agent's reported state as a candidate for one role: its service's progress, its readiness, and the tenure that it
/// holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Standing {
    /// The role's name within the agent's tenant.
    pub lease: LeaseId,
    /// The progress of the agent's service, in the service's own unit (such as a replication term). A candidate with a
    /// higher epoch ranks first.
    pub epoch: u64,
    /// Whether the agent could take over the role now.
    pub ready: bool,
    /// The fencing token that the agent holds, and the container that it runs under that token. Ownership is recorded
    /// here because a container's labels cannot be changed.
    #[serde(default)]
    pub owns: Option<Owned>,
}

/// The tenure that an agent holds, and the container that it runs for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Owned {
    /// The tenure's fencing token.
    pub token: u64,
    /// The container engine's id of the container that the agent runs for the role, or `None` if it runs only hook
    /// commands.
    pub container: Option<String>,
}

/// A fencing token that no tenure has, since tokens start at 1. An agent that reports it does not hold the role, and
/// the `container` field then holds the reason why the agent is not ready. Stored and signed reports have no
/// other field for it.
const NO_TENURE: u64 = 0;

/// An agent's heartbeat, authenticated by its MAC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Report {
    /// The tenant that owns the agent.
    pub tenant: TenantId,
    /// The agent's name within its tenant, under which it also holds roles.
    #[serde(deserialize_with = "HolderId::deserialize_plain")]
    pub agent: HolderId,
    /// A counter that increases with each start of the agent.
    pub boot: u64,
    /// A counter that increases with each report since the agent started.
    pub sequence: u64,
    /// The time at which the agent sent the report, by its own wall clock.
    pub sent_at: WallMillis,
    /// The agent's state for each role for which it is a candidate, sorted by role, with each role at most once.
    pub standing: Vec<Standing>,
    /// The HMAC of the other fields under the agent's secret. `Report::sign` sets it.
    pub mac: Hash,
}

impl Standing {
    /// Marks the agent as not ready, with a reason that is truncated to `MAX_CONTAINER_BYTES`.
    #[must_use]
    pub fn because(mut self, why: &str) -> Self {
        let mut why: String = why.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        why.truncate(why.floor_char_boundary(MAX_CONTAINER_BYTES));
        (self.ready, self.owns) = (false, Some(Owned { token: NO_TENURE, container: Some(why) }));
        self
    }

    /// Removes the reasons why an agent is not ready, which a report carries in `owns`, and returns them by role.
    /// Afterwards `owns` holds only real tenures.
    pub fn take_reasons(standing: &mut [Self]) -> BTreeMap<LeaseId, String> {
        let reason = |standing: &mut Self| standing.owns.take_if(|owned| owned.token == NO_TENURE)?.container;
        standing.iter_mut().filter_map(|standing| Some((standing.lease.clone(), reason(standing)?))).collect()
    }

    fn write(&self, out: Writer) -> Writer {
        let out = out.lp(self.lease.as_str().as_bytes()).u64(self.epoch).u8(u8::from(self.ready));
        match &self.owns {
            None => out.u8(0),
            Some(Owned { token, container: None }) => out.u8(1).u64(*token),
            Some(Owned { token, container: Some(container) }) => out.u8(2).u64(*token).lp(container.as_bytes()),
        }
    }
}

impl Report {
    /// The bytes that the MAC covers (PROTOCOL.md section 15).
    pub fn message(&self, fed: &FedId) -> Vec<u8> {
        let out = Writer::new(domain::AGENT_REPORT)
            .raw(&fed.0)
            .lp(self.tenant.as_str().as_bytes())
            .lp(self.agent.as_str().as_bytes())
            .u64(self.boot)
            .u64(self.sequence)
            .u64(self.sent_at.0);
        out.list(&self.standing, |out, standing| standing.write(out)).finish()
    }

    /// Sets `mac` to the MAC over all other fields.
    #[must_use]
    pub fn sign(mut self, fed: &FedId, secret: &AgentSecret) -> Self {
        self.mac = hmac_sha256(&secret.0, &self.message(fed));
        self
    }

    /// Whether `mac` is the report's HMAC under this secret.
    pub fn verifies(&self, fed: &FedId, secret: &AgentSecret) -> bool {
        hmac_sha256_verifies(&secret.0, &self.message(fed), &self.mac)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_has_room_where_a_container_would_stand() {
        let standing = Standing { lease: LeaseId::new("primary").unwrap(), epoch: 4, ready: true, owns: None };
        let mut told = [standing.clone().because(&format!("two\nlines {}", "ä".repeat(MAX_CONTAINER_BYTES))), standing];
        let container = told[0].owns.as_ref().and_then(|owned| owned.container.as_ref()).unwrap();
        assert!(container.len() <= MAX_CONTAINER_BYTES && !told[0].ready, "{container}");
        let reasons = Standing::take_reasons(&mut told);
        assert_eq!(reasons.len(), 1);
        assert!(reasons.values().all(|why| why.starts_with("two lines ää")), "{reasons:?}");
        assert!(told.iter().all(|standing| standing.owns.is_none()));
    }
}
