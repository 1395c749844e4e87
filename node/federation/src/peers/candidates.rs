//! The election of a role's holder: among the tenant's agents, and the replicas of the services that name the role.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use tercet_api::agents::reported;
use tercet_core::agents::{AGENT, AgentRecord, Candidate, Election, Standing, elect};
use tercet_core::declared::ObjectId;
use tercet_core::ids::HolderId;
use tercet_core::leases::Lease;
use tercet_core::records::Fatal;
use tercet_core::register::{self, spec};
use tercet_core::services::kind::{DEVICE, ROLLOUT, SERVICE};
use tercet_core::services::rollout::RolloutSpec;
use tercet_core::services::status::StatusReport;
use tercet_core::services::{DeviceDefinition, DeviceId, ReplicaStatus, ServiceDefinition, replica_holder};
use tercetd_raft::View;

/// The most objects that are searched for the services that name a role.
const MAX_REFERENCES: usize = 256;
/// How many versions of a rollout are searched for the order in which its replicas lost sync.
const RECENT_VERSIONS: usize = 16;

/// The candidates for a role in the order of their election.
pub(crate) struct Ranking {
    pub election: Election,
    lags: BTreeMap<HolderId, Lag>,
}

/// How long a replica has been out of sync; less is better. Every standby fails its `sync_probe` once the primary is
/// gone, so the record from before that comes first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Lag {
    /// How many of the rollout's latest versions record it as out of sync.
    recorded: usize,
    is_out_of_sync: bool,
}

impl Ranking {
    pub fn of(view: &View<'_>, lease: &Lease) -> Result<Self, Fatal> {
        let mut agents = view.state.agents(view.records, &lease.spec.tenant)?;
        let mut lags = BTreeMap::new();
        for (name, service) in services(view, lease)?.iter().filter(|(_, service)| service.agents_campaign()) {
            let Some(rollout) = spec::<RolloutSpec>(view.records, &ObjectId::new(ROLLOUT, name))? else { continue };
            for device in rollout.replicas.keys() {
                let Some(record) = replica(view, lease, name, device)? else { continue };
                if service.sync_probe.is_some() {
                    lags.insert(record.agent.agent.clone(), lag(view, name, &rollout, device)?);
                }
                agents.push(record);
            }
        }

        // The sort is stable, so weights and names still decide between equals.
        let mut election = elect(&agents, lease, view.now);
        election.candidates.sort_by_key(|it| (lease.spec.preferred.as_ref() != Some(&it.agent), distance(&lags, it)));
        Ok(Self { election, lags })
    }

    /// Whether a ready candidate with newer data ranks before this one. The last holder does not count, because it has
    /// released the role or lost it.
    pub fn is_behind(&self, lease: &Lease, candidate: &HolderId) -> bool {
        let candidates = &self.election.candidates;
        let Some(place) = candidates.iter().position(|it| it.agent == *candidate) else { return false };
        let own = distance(&self.lags, &candidates[place]);
        let last = lease.vote.as_ref().map(|vote| &vote.claim.holder);
        candidates[..place].iter().any(|it| it.ready && distance(&self.lags, it) < own && Some(&it.agent) != last)
    }
}

/// The services that name a role.
pub(crate) fn services(view: &View<'_>, lease: &Lease) -> Result<Vec<(String, ServiceDefinition)>, Fatal> {
    let role = ObjectId::new("role", format!("{}/{}", lease.spec.tenant, lease.spec.lease));
    let mut services = Vec::new();
    for id in register::needing(view.records, &role, MAX_REFERENCES)?.into_iter().filter(|id| id.kind == SERVICE) {
        services.extend(spec(view.records, &id)?.map(|service| (id.name, service)));
    }
    Ok(services)
}

/// Orders candidates by the age of their data: the highest position first, and among equals the last that was in sync.
fn distance(lags: &BTreeMap<HolderId, Lag>, candidate: &Candidate) -> (Reverse<u64>, Lag) {
    (Reverse(candidate.epoch), lags.get(&candidate.agent).copied().unwrap_or_default())
}

fn lag(view: &View<'_>, service: &str, rollout: &RolloutSpec, device: &DeviceId) -> Result<Lag, Fatal> {
    let report = StatusReport::of(view.records, device)?;
    let is_out_of_sync =
        report.is_some_and(|it| it.status.replicas.get(service).is_some_and(ReplicaStatus::is_out_of_sync));
    if !rollout.out_of_sync.contains(device) {
        return Ok(Lag { recorded: 0, is_out_of_sync });
    }

    let versions = register::history(view.records, &ObjectId::new(ROLLOUT, service), RECENT_VERSIONS)?;
    let specs = versions.iter().map_while(|it| serde_json::from_slice::<RolloutSpec>(it.spec.as_ref()?).ok());
    Ok(Lag { recorded: specs.take_while(|it| it.out_of_sync.contains(device)).count(), is_out_of_sync })
}

/// Presents a replica as an agent that stands for the role. Its device's heartbeat has its readiness and position.
fn replica(view: &View<'_>, lease: &Lease, service: &str, device: &DeviceId) -> Result<Option<AgentRecord>, Fatal> {
    let agent = spec::<DeviceDefinition>(view.records, &ObjectId::new(DEVICE, device.as_str()))?
        .and_then(|device| device.agent);
    let agent = ObjectId::new(AGENT, agent.unwrap_or_default());
    let Some((tenant, Ok(name))) = agent.in_tenant().ok().map(|(tenant, name)| (tenant, HolderId::new(name))) else {
        return Ok(None);
    };
    Ok(view.state.agent(view.records, &tenant, &name)?.and_then(|mut record| {
        let heard = record.heard.as_mut()?;
        let standing = reported(&heard.standing, service)?.clone();
        heard.standing = vec![Standing { lease: lease.spec.lease.clone(), ..standing }];
        (record.agent.agent, record.agent.witness) = (replica_holder(device)?, false);
        Some(record)
    }))
}
