//! The election of a role's holder: among the tenant's agents, and the replicas of the services that name the role.

use tercet_api::agents::reported;
use tercet_core::agents::{AGENT, AgentRecord, Election, Standing, elect};
use tercet_core::declared::ObjectId;
use tercet_core::ids::HolderId;
use tercet_core::leases::Lease;
use tercet_core::records::Broken;
use tercet_core::register::{self, spec};
use tercet_core::services::kind::{DEVICE, ROLLOUT, SERVICE};
use tercet_core::services::rollout::RolloutSpec;
use tercet_core::services::{DeviceDefinition, DeviceId, ServiceDefinition, replica_holder};
use tercetd_raft::View;

/// The most objects that are searched for the services that name a role.
const MAX_REFERENCES: usize = 256;

pub(crate) fn election(view: &View<'_>, lease: &Lease) -> Result<Election, Broken> {
    let mut agents = view.state.agents(view.records, &lease.spec.tenant)?;
    let role = ObjectId::new("role", format!("{}/{}", lease.spec.tenant, lease.spec.lease));
    for id in register::needing(view.records, &role, MAX_REFERENCES)?.into_iter().filter(|id| id.kind == SERVICE) {
        if spec::<ServiceDefinition>(view.records, &id)?.is_some_and(|service| service.agents_campaign()) {
            for device in spec::<RolloutSpec>(view.records, &ObjectId::new(ROLLOUT, &id.name))?
                .iter()
                .flat_map(|it| it.replicas.keys())
            {
                agents.extend(replica(view, lease, &id.name, device)?);
            }
        }
    }
    Ok(elect(&agents, lease, view.now))
}

/// Whether a ready candidate with a higher position ranks before this one. The last holder does not count, because it has
/// released the role or lost it.
pub(super) fn is_behind(election: &Election, lease: &Lease, candidate: &HolderId) -> bool {
    let Some(place) = election.candidates.iter().position(|it| it.agent == *candidate) else { return false };
    let (epoch, last) = (election.candidates[place].epoch, lease.vote.as_ref().map(|vote| &vote.claim.holder));
    election.candidates[..place].iter().any(|it| it.ready && it.epoch > epoch && Some(&it.agent) != last)
}

/// Presents a replica as an agent that stands for the role. Its device's heartbeat has its readiness and position.
fn replica(view: &View<'_>, lease: &Lease, service: &str, device: &DeviceId) -> Result<Option<AgentRecord>, Broken> {
    let agent = spec::<DeviceDefinition>(view.records, &ObjectId::new(DEVICE, device.as_str()))?
        .and_then(|device| device.agent);
    let agent = ObjectId::new(AGENT, agent.unwrap_or_default());
    let Some((tenant, Ok(name))) = agent.in_tenant().ok().map(|(tenant, name)| (tenant, HolderId::new(name))) else {
        return Ok(None);
    };
    Ok(view.state.agent(view.records, &tenant, &name)?.and_then(|mut record| {
        let heard = record.heard.as_mut()?;
        let standing = reported(&heard.standing, service, &[service]).ok()??.clone();
        heard.standing = vec![Standing { lease: lease.spec.lease.clone(), ..standing }];
        (record.agent.agent, record.agent.witness) = (replica_holder(device)?, false);
        Some(record)
    }))
}
