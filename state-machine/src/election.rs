//! Ranks the candidates for a lease, as a pure function of the agents' reports. The preferred holder comes first, then
//! the highest epoch, then the greatest weight, then the ID in alphabetical order.

use crate::base::time::Millis;
use crate::domains::agents::{AgentRecord, Status};
use crate::domains::leases::{Candidate, Election, Lease};
use std::cmp::Reverse;

/// Ranks the agents that are alive and are candidates for the role. Witnesses, which are agents that report but never
/// hold a role, are left out.
pub fn elect(agents: &[AgentRecord], lease: &Lease, now: Millis) -> Election {
    let candidate = |record: &AgentRecord| {
        let stands = record.heard.iter().flat_map(|heard| &heard.standing).find(|s| s.lease == lease.spec.lease)?;
        let eligible = record.status(now) == Status::Alive && !record.agent.witness;
        let (agent, weight) = (record.agent.agent.clone(), record.agent.weight);
        let heard_ms_ago = record.heard.as_ref().map_or(0, |heard| now.0.saturating_sub(heard.at.0));
        eligible.then_some(Candidate { agent, epoch: stands.epoch, weight, ready: stands.ready, heard_ms_ago })
    };
    let mut candidates: Vec<Candidate> = agents.iter().filter_map(candidate).collect();
    candidates.sort_by_key(|candidate| {
        let preferred = lease.spec.preferred.as_ref() == Some(&candidate.agent);
        (Reverse(preferred), Reverse(candidate.epoch), Reverse(candidate.weight), candidate.agent.clone())
    });
    Election { candidates }
}
