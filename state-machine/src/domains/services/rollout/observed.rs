//! What one cloud observes of a service's replicas, and for how long it has observed it. Timers are local to a leader. A new leader
//! starts them again, which can only make a wait longer.

use super::{ReleaseState, Replica, RevisionRef, RolloutSpec, Stage};
use crate::domains::services::{DeviceId, Phase, ReplicaStatus, Revision, RevisionId};
use std::collections::{BTreeMap, BTreeSet};

/// A replica counts as recovered once it has been healthy for this long.
pub(super) const RECOVERED_MS: u64 = 30_000;
/// The maximum length of a device's error text in the reason that is recorded for a failed rollout.
const MAX_ERROR_CHARS: usize = 600;

/// The inputs of a rollout decision, other than the rollout object itself.
#[derive(Debug)]
#[non_exhaustive]
pub struct Inputs<'a> {
    /// The service and its secrets as they are declared now.
    pub wanted: &'a Revision,
    /// The current time on the caller's monotonic clock.
    pub now_ms: u64,
    /// The devices of the service's placement and of its move.
    pub placed: BTreeSet<DeviceId>,
    /// The longest DNS TTL of the service's hosts; `None` if it has no route.
    pub ttl_ms: Option<u64>,
    /// Whether the service has a single replica, which may move to another device.
    pub is_movable_single: bool,
    /// Whether another device can take the service's single replica.
    pub has_spare: bool,
    /// The observation of each device that is in the placement or in the rollout.
    pub devices: BTreeMap<DeviceId, Observation<'a>>,
    /// The status of the service's release command, as reported by the device that runs it.
    pub release: Option<&'a ReplicaStatus>,
    /// The service's last working version, with the current values of its secrets. Present only while another version
    /// has failed.
    pub rotated: Option<RevisionRef>,
    /// The device whose replica holds the service's role.
    pub primary: Option<DeviceId>,
    /// The size of the placement, if the service is replicated (`Fleet::is_replicated`).
    pub replicated: Option<usize>,
    /// Whether the declared version returns to a container whose release command has succeeded before.
    pub is_released: bool,
    /// A service in `after` whose release command has not succeeded, with that command's state.
    pub prerequisite: Option<(String, ReleaseState)>,
}

#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Observation<'a> {
    pub agent: Agent<'a>,
    /// The time since the agent's latest heartbeat.
    pub silence_ms: u64,
    pub dns: Dns,
    pub is_drained: bool,
}

#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Agent<'a> {
    /// The device has no agent, so there are no reports to wait for.
    Absent,
    /// The agent is silent, or cannot reach its container engine.
    Dead,
    /// The agent is an older version, which reports neither revisions nor pulls.
    Older { is_ready: bool },
    /// The agent reports this status, or `None` if it has no container for the service.
    Reports(Option<&'a ReplicaStatus>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dns {
    /// The replica needs no DNS entry: its service has no route, or its device has no address.
    Unrouted,
    /// No reachable name server answers with the replica's address.
    Absent,
    /// The replica's address is in the DNS answers of only some name servers, or for only some of the service's host
    /// names.
    Changing,
    Listed,
    /// The replica has its DNS endpoints, but two clouds see one of them as down.
    Down,
}

/// The timers that a cloud's Raft leader keeps for the rollout of one service.
#[derive(Debug, Clone, Default)]
pub struct Timers {
    replicas: BTreeMap<DeviceId, ReplicaTimers>,
    /// The rollout as it was last seen, and the time at which it last changed.
    unchanged: Option<(RolloutSpec, u64)>,
}

/// The times at which one replica entered its rollout stage, changed health, left DNS and began to fail.
#[derive(Debug, Clone)]
struct ReplicaTimers {
    revision: RevisionId,
    stage: (Stage, u64),
    is_healthy: (bool, u64),
    withdrawn: Option<u64>,
    failing: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Unwatched,
    Dead,
    Starting,
    Failing,
    Healthy,
}

/// One replica, judged against the revision that it should run.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub condition: Condition,
    pub dns: Dns,
    pub has_pulled: bool,
    /// The reason why the target revision fails on this device: it could not be pulled or started, or it has crashed.
    pub fault: Option<String>,
    pub stage_ms: u64,
    /// The time since the replica last became healthy or unhealthy.
    pub health_ms: u64,
    pub withdrawn_ms: Option<u64>,
    /// The time since the replica began to fail, if it has not recovered since.
    pub failing_ms: Option<u64>,
    /// Whether the device's agent sent a heartbeat during the replica's current rollout stage. Otherwise its status may
    /// be about an earlier container.
    pub is_fresh: bool,
}

impl<'a> Inputs<'a> {
    pub fn new(wanted: &'a Revision, now_ms: u64, placed: BTreeSet<DeviceId>) -> Self {
        Self {
            wanted,
            now_ms,
            placed,
            ttl_ms: None,
            is_movable_single: false,
            has_spare: false,
            devices: BTreeMap::new(),
            release: None,
            rotated: None,
            primary: None,
            replicated: None,
            is_released: false,
            prerequisite: None,
        }
    }

    pub(super) fn observation(&self, device: &DeviceId) -> Observation<'a> {
        self.devices.get(device).copied().unwrap_or(Observation::new(Agent::Dead, u64::MAX, Dns::Changing))
    }
}

impl<'a> Observation<'a> {
    pub fn new(agent: Agent<'a>, silence_ms: u64, dns: Dns) -> Self {
        Self { agent, silence_ms, dns, is_drained: false }
    }

    fn status(&self) -> Option<&'a ReplicaStatus> {
        if let Agent::Reports(status) = self.agent { status } else { None }
    }

    /// The result of fetching this revision's image and secrets; `None` while the device is still fetching them.
    fn pull(&self, revision: &RevisionRef) -> Option<Result<(), &'a str>> {
        let prepared = self.status()?.prepared.as_ref().filter(|prepared| prepared.revision == revision.id)?;
        Some(prepared.error.as_deref().map_or(Ok(()), Err))
    }

    fn condition(&self, revision: &RevisionRef) -> Condition {
        let status = self.status().filter(|status| status.revision == Some(revision.id));
        match (self.agent, status.map(|status| status.phase)) {
            (Agent::Absent, _) => Condition::Unwatched,
            (Agent::Dead, _) => Condition::Dead,
            (Agent::Older { is_ready: true }, _) | (_, Some(Phase::Healthy)) => Condition::Healthy,
            (_, Some(Phase::Unhealthy | Phase::Failed)) => Condition::Failing,
            _ if matches!(self.pull(revision), Some(Err(_))) => Condition::Failing,
            _ => Condition::Starting,
        }
    }

    /// Describes why a revision fails on this device. Two clouds must agree on the text, so it is built from the
    /// device's report alone, without counters.
    fn fault(&self, revision: &RevisionRef) -> Option<String> {
        if let Some(Err(error)) = self.pull(revision) {
            return Some(one_line(error));
        }
        let status = self.status().filter(|status| status.revision == Some(revision.id))?;
        if status.restarts == 0 && !matches!(status.phase, Phase::Unhealthy | Phase::Failed) {
            return None;
        }
        let error = status.error.as_deref().map_or_else(|| "the container is not healthy".into(), one_line);
        Some(match status.exit_code {
            _ if status.oom_killed && !error.contains("memory") => format!("{error} (out of memory)"),
            Some(code) if !error.contains(&format!("code {code}")) => format!("{error} (exit code {code})"),
            _ => error,
        })
    }
}

impl Timers {
    /// Updates the timers. Returns the observed state of each replica, and for how long the rollout has not changed.
    pub(super) fn observe(&mut self, rollout: &RolloutSpec, inputs: &Inputs<'_>) -> (BTreeMap<DeviceId, View>, u64) {
        self.replicas.retain(|device, _| rollout.replicas.contains_key(device));
        let view = |(device, replica): (&DeviceId, _)| (device.clone(), self.view(device, replica, rollout, inputs));
        let views = rollout.replicas.iter().map(view).collect();
        self.unchanged.take_if(|(seen, _)| seen != rollout);
        let (_, since) = self.unchanged.get_or_insert_with(|| (rollout.clone(), inputs.now_ms));
        (views, inputs.now_ms.saturating_sub(*since))
    }

    fn view(&mut self, device: &DeviceId, replica: &Replica, rollout: &RolloutSpec, inputs: &Inputs<'_>) -> View {
        let (seen, now) = (inputs.observation(device), inputs.now_ms);
        let has_pulled = matches!(seen.agent, Agent::Older { .. }) || seen.pull(&rollout.target) == Some(Ok(()));
        let condition = match seen.condition(&replica.revision) {
            // A crashed device's last report says healthy until its agent counts as silent, so believe the clouds'
            // failed probes of its endpoint instead.
            Condition::Healthy if seen.dns == Dns::Down && rollout.is_outdated(device) && !has_pulled => {
                Condition::Dead
            }
            condition => condition,
        };
        let is_healthy = condition == Condition::Healthy;
        let new = ReplicaTimers {
            revision: replica.revision.id,
            stage: (replica.stage, now),
            is_healthy: (is_healthy, now),
            withdrawn: None,
            failing: None,
        };
        let timers = self.replicas.entry(device.clone()).or_insert_with(|| new.clone());
        if timers.revision != new.revision {
            *timers = new;
        }
        if timers.stage.0 != replica.stage {
            (timers.stage, timers.withdrawn) = ((replica.stage, now), None);
        }
        if timers.is_healthy.0 != is_healthy {
            timers.is_healthy = (is_healthy, now);
        }
        let elapsed = |since: u64| now.saturating_sub(since);
        timers.withdrawn = matches!(seen.dns, Dns::Unrouted | Dns::Absent).then(|| timers.withdrawn.unwrap_or(now));
        if condition == Condition::Failing {
            timers.failing.get_or_insert(now);
        } else if is_healthy && elapsed(timers.is_healthy.1) >= RECOVERED_MS {
            timers.failing = None;
        }
        View {
            condition,
            dns: seen.dns,
            has_pulled,
            fault: seen.fault(&rollout.target),
            stage_ms: elapsed(timers.stage.1),
            health_ms: elapsed(timers.is_healthy.1),
            withdrawn_ms: timers.withdrawn.map(elapsed),
            failing_ms: timers.failing.map(elapsed),
            is_fresh: seen.silence_ms <= elapsed(timers.stage.1),
        }
    }
}

/// Turns an error into one bounded line. A container engine's message starts with the operation and ends with the
/// cause, so a long one is cut in the middle.
pub(super) fn one_line(error: &str) -> String {
    let mut chars: Vec<char> = error.trim().chars().map(|it| if it.is_control() { ' ' } else { it }).collect();
    if chars.len() > MAX_ERROR_CHARS {
        chars.splice(MAX_ERROR_CHARS / 2..chars.len() - MAX_ERROR_CHARS / 2, "...".chars());
    }
    chars.into_iter().collect()
}
