//! Finds the replica that holds a service's role, by this cloud's record of the role. Two clouds must find the same one
//! before a route or a rollout acts on it.

use crate::controllers::Round;
use tercet_core::ids::{HolderId, LeaseId};
use tercet_core::leases::Scope;
use tercet_core::records::Broken;
use tercet_core::services::DeviceId;
use tercet_core::services::rollout::RolloutSpec;

pub enum Primary {
    Replica(DeviceId),
    /// Nobody holds the role.
    Vacant,
    /// The holder is none of the service's replicas.
    Stranger(LeaseId, HolderId),
    /// The service has no role, or one whose renewals only one cloud sees.
    Unknowable,
}

impl Primary {
    pub fn of(round: &Round<'_>, service: &str, rollout: Option<&RolloutSpec>) -> Result<Self, Broken> {
        let fleet = &round.objects.fleet;
        let declared = || {
            let (tenant, definition) = (service.split_once('/')?.0, fleet.definitions.get(service)?);
            Some((tenant.parse().ok()?, definition.lease(tenant).ok()??, definition))
        };
        let Some((tenant, role, definition)) = declared() else { return Ok(Self::Unknowable) };
        let (lease, now) =
            round.replica.read(|view| Ok((view.state.lease(view.records, &tenant, &role)?, view.now)))?;
        let Some(lease) = lease.filter(|it| !matches!(it.spec.scope, Scope::Cloud(_))) else {
            return Ok(Self::Unknowable);
        };
        let Some(tenure) = lease.tenure.filter(|it| !it.released && now < it.ends) else { return Ok(Self::Vacant) };
        let placed = fleet.placements.get(service).into_iter().chain(fleet.moves.get(service)).flatten();
        let running = rollout.into_iter().flat_map(|rollout| rollout.replicas.keys());
        Ok(match placed.chain(running).find(|device| definition.is_holder(&tenure.holder, device)) {
            Some(device) => Self::Replica(device.clone()),
            None => Self::Stranger(role, tenure.holder),
        })
    }

    pub fn device(self) -> Option<DeviceId> {
        if let Self::Replica(device) = self { Some(device) } else { None }
    }
}
