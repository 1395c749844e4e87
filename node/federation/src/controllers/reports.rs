//! This node's view of services and devices: the declared objects combined with the agents' reports. The controllers and the API share
//! it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tercet_api::agents::reported;
use tercet_core::agents::{Standing, Status};
use tercet_core::declared::ObjectId;
use tercet_core::ids::TenantId;
use tercet_core::records::{Fatal, Records};
use tercet_core::register;
use tercet_core::services::kind::{DEVICE, MOVE, PLACEMENT};
use tercet_core::services::status::{DeviceStatus, StatusReport};
use tercet_core::services::{DeviceId, Fleet, Phase, ReplicaStatus, ServiceSpec, standing_name};
use tercetd_raft::{Replica, View};

const RUNS_ROLES: &str = "its agent runs `tercet agent run`, which starts no services; run `tercet device run` instead";

/// The latest report of each device's agent.
pub struct Reports(BTreeMap<DeviceId, Heard>);

struct Heard {
    status: Status,
    /// The time since the agent's latest heartbeat.
    silence: Option<Duration>,
    /// The device's detailed status. `None` until its agent's current run has sent one.
    details: Option<DeviceStatus>,
    /// Whether the agent is a candidate for roles, which means that it runs `tercet agent run`.
    runs_roles: bool,
    standing: Vec<Standing>,
}

/// The state of a service's replica on one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaState {
    /// The device has no agent, or the service no image.
    Unwatched,
    Dead,
    Starts,
    Fails(String),
    Runs,
}

impl Reports {
    pub fn of(replica: &Replica, fleet: &Fleet) -> Result<Self, Fatal> {
        let mut all = BTreeMap::new();
        for (device, agent) in &fleet.agents {
            let named = agent.split_once('/').and_then(|(tenant, name)| tenant.parse().ok().zip(name.parse().ok()));
            let Some((tenant, agent)) = named else { continue };
            let (record, report, now) = replica.read(|view| {
                Ok((
                    view.state.agent(view.records, &tenant, &agent)?,
                    StatusReport::of(view.records, device)?,
                    view.now,
                ))
            })?;
            let status = record.as_ref().map_or(Status::Silent, |record| record.status(now));
            let heard = record.and_then(|record| record.heard);
            let silence = heard.as_ref().map(|heard| Duration::from_millis(now.0.saturating_sub(heard.at.0)));
            // An agent sends its status before its first heartbeat, so a status from an earlier run is outdated.
            let is_current = |report: &StatusReport| heard.as_ref().is_none_or(|heard| heard.boot <= report.boot);
            let details = report.filter(is_current).map(|report| report.status);
            let mut standing = heard.map(|heard| heard.standing).unwrap_or_default();
            // A replica's position changes all the time, and only elections read it.
            standing.iter_mut().for_each(|entry| entry.epoch = 0);
            let runs_roles =
                details.is_none() && replica.read(|view| stands_for_role(&view, &tenant, device, &standing))?;
            all.insert(device.clone(), Heard { status, silence, details, runs_roles, standing });
        }
        Ok(Self(all))
    }

    /// Whether both sets of reports are equal, apart from the time since each device's latest heartbeat.
    pub fn say_the_same(&self, other: &Self) -> bool {
        let same = |(one, other): (&Heard, &Heard)| {
            let Heard { status, silence: _, details, runs_roles, standing } = one;
            (status, details, runs_roles, standing)
                == (&other.status, &other.details, &other.runs_roles, &other.standing)
        };
        self.0.keys().eq(other.0.keys()) && self.0.values().zip(other.0.values()).all(same)
    }

    /// The liveness of a device's agent; `None` for a device without an agent.
    pub fn status(&self, device: &DeviceId) -> Option<Status> {
        self.0.get(device).map(|heard| heard.status)
    }

    /// The time since this cloud last heard the device's agent; `None` if it never did.
    pub fn silence(&self, device: &DeviceId) -> Option<Duration> {
        self.0.get(device)?.silence
    }

    /// The latest status of a device, even if it has fallen silent since.
    pub fn device(&self, device: &DeviceId) -> Option<&DeviceStatus> {
        self.0.get(device)?.details.as_ref()
    }

    /// The latest status of a replica. `None` if the device has not reported it.
    pub fn replica(&self, device: &DeviceId, service: &str) -> Option<&ReplicaStatus> {
        self.device(device)?.replicas.get(service)
    }

    /// Why a device cannot run containers, if that is known.
    pub fn cannot_run_containers(&self, device: &DeviceId) -> Option<&str> {
        if self.0.get(device)?.runs_roles { Some(RUNS_ROLES) } else { self.device(device)?.engine_error.as_deref() }
    }

    pub fn state(&self, device: &DeviceId, name: &str, service: &ServiceSpec) -> ReplicaState {
        let heard = match self.0.get(device) {
            Some(heard) if heard.status != Status::Alive => return ReplicaState::Dead,
            Some(heard) if service.image.is_some() => heard,
            _ => return ReplicaState::Unwatched,
        };
        if heard.runs_roles {
            return ReplicaState::Fails(RUNS_ROLES.into());
        }
        if let Some(details) = &heard.details {
            return details.replicas.get(name).map_or(ReplicaState::Starts, ReplicaState::of);
        }
        match reported(&heard.standing, name) {
            Some(standing) if standing.ready => ReplicaState::Runs,
            standing => {
                let why = Standing::take_reasons(standing.cloned().as_mut_slice()).pop_first();
                why.map_or(ReplicaState::Starts, |(_, why)| ReplicaState::Fails(why.replace(char::is_control, " ")))
            }
        }
    }
}

/// The services that are placed on a device or are moving there.
pub fn placed_on(records: &dyn Records, device: &DeviceId) -> Result<Vec<String>, Fatal> {
    let needing = register::needing(records, &ObjectId::new(DEVICE, device.as_str()), usize::MAX)?;
    Ok(needing.into_iter().filter(|id| id.kind == PLACEMENT || id.kind == MOVE).map(|id| id.name).collect())
}

/// Whether a heartbeat names a role of the agent's tenant that is not also the key of a service on the device.
fn stands_for_role(
    view: &View<'_>,
    tenant: &TenantId,
    device: &DeviceId,
    standing: &[Standing],
) -> Result<bool, Fatal> {
    for Standing { lease, .. } in standing {
        if view.state.lease(view.records, tenant, lease)?.is_some()
            && placed_on(view.records, device)?.iter().all(|service| standing_name(service).as_ref() != Some(lease))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl ReplicaState {
    fn of(status: &ReplicaStatus) -> Self {
        match status.phase {
            Phase::Healthy => Self::Runs,
            Phase::Pulling | Phase::Starting => Self::Starts,
            _ => Self::Fails(status.error.as_deref().unwrap_or("no reason given").replace(char::is_control, " ")),
        }
    }

    /// Whether the replica counts as running: it is reported healthy, or no agent watches it.
    pub fn counts(&self) -> bool {
        matches!(self, Self::Runs | Self::Unwatched)
    }
}

impl fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unwatched => f.write_str("nobody reports"),
            Self::Dead => f.write_str("dead"),
            Self::Starts => f.write_str("starts"),
            Self::Fails(why) => write!(f, "does not run: {why}"),
            Self::Runs => f.write_str("runs"),
        }
    }
}
