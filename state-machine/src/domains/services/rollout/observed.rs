//! What one cloud observes of a service's replicas, and for how long it has observed it. Timers are local to a leader. A new leader
//! starts them again, which can only make a wait longer.

use super::sync::OUT_OF_SYNC_MS;
use super::{ReleaseState, Replica, RevisionRef, RolloutSpec, Stage};
use crate::domains::services::{DeviceId, Phase, ReplicaStatus, Revision, RevisionId};
use std::collections::{BTreeMap, BTreeSet};

/// A replica counts as recovered once it has been healthy for this long.
pub(super) const RECOVERED_MS: u64 = 30_000;
/// After both versions have failed together, no failure counts against the new one for this long. That exceeds a
/// device's longest backoff between restarts.
const SHARED_FAILURE_MS: u64 = 90_000;
/// A device reports within this time that it restarts a replica at a new address.
const RESTART_MS: u64 = 10_000;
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
    /// Whether that role is frozen, so that no other replica could take it.
    pub is_frozen: bool,
    /// The size of the placement, if the service is replicated (`Fleet::is_replicated`).
    pub replicated: Option<usize>,
    /// Whether the declared version returns to a container whose release command has succeeded before.
    pub is_released: bool,
    /// A service in `after` whose release command has not succeeded, with that command's state.
    pub prerequisite: Option<(String, ReleaseState)>,
    /// The replicas whose devices have another address than they, each with its own.
    pub former_addresses: BTreeMap<DeviceId, String>,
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
    /// Whether the service's role was frozen when it was last seen.
    was_frozen: bool,
    /// The working primary as it was last seen, and the time at which it last changed.
    primary: (Option<DeviceId>, u64),
    /// The revision being rolled out, and the latest time at which it failed together with the stable one.
    shared_failure: Option<(RevisionId, u64)>,
    /// The latest time at which an outdated replica was out of sync.
    outdated_lost_sync: Option<u64>,
}

/// What a cloud observes of one rollout.
pub(super) struct Observed {
    pub views: BTreeMap<DeviceId, View>,
    /// For how long the rollout has not changed.
    pub unchanged_ms: u64,
    /// Whether the new and the stable version fail together, which points to a cause outside both.
    pub both_fail: bool,
    /// Whether they do, or did so lately that the new one may still be recovering.
    pub both_failed: bool,
    /// Whether an outdated replica is out of sync, or was so lately that the others may still be catching up.
    pub outdated_lost_sync: bool,
}

/// The times at which one replica entered its rollout stage, changed health, left DNS and began to fail.
#[derive(Debug, Clone)]
struct ReplicaTimers {
    revision: RevisionId,
    stage: (Stage, u64),
    is_healthy: (bool, u64),
    withdrawn: Option<u64>,
    failing: Option<u64>,
    faulty: Option<u64>,
    out_of_sync: Option<u64>,
    /// The restarts that do not count, because the stable version failed at the same time.
    excused_restarts: u32,
    is_moving: bool,
    /// When it was told to restart at a new address, until its device reports that.
    restarting: Option<u64>,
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
    /// For how long the started container has had that fault. `None` if it could not be pulled or started.
    pub fault_ms: Option<u64>,
    /// Whether the replica is healthy, and passes its `sync_probe` if it has one.
    pub is_in_sync: bool,
    /// For how long the replica has been healthy but out of sync, since the latest change of the primary.
    pub out_of_sync_ms: Option<u64>,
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

impl View {
    pub fn is_healthy(&self) -> bool {
        self.condition == Condition::Healthy
    }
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
            is_frozen: false,
            replicated: None,
            is_released: false,
            prerequisite: None,
            former_addresses: BTreeMap::new(),
        }
    }

    /// The primary, unless its device reports a problem with it, or is dead.
    pub(super) fn working_primary(&self) -> Option<&DeviceId> {
        self.primary.as_ref().filter(|device| self.observation(device).status().is_some_and(ReplicaStatus::is_in_sync))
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
            (_, Some(Phase::Healthy)) => Condition::Healthy,
            (_, Some(Phase::Unhealthy | Phase::Failed)) => Condition::Failing,
            _ if matches!(self.pull(revision), Some(Err(_))) => Condition::Failing,
            _ => Condition::Starting,
        }
    }

    /// Describes why a revision fails on this device. Two clouds must agree on the text, so it is built from the
    /// device's report alone, without counters.
    fn fault(&self, revision: &RevisionRef, excused_restarts: u32) -> Option<String> {
        if let Some(Err(error)) = self.pull(revision) {
            return Some(one_line(error));
        }
        let status = self.status().filter(|status| status.revision == Some(revision.id))?;
        if status.restarts <= excused_restarts && !matches!(status.phase, Phase::Unhealthy | Phase::Failed) {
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
    /// Updates the timers.
    pub(super) fn observe(&mut self, rollout: &RolloutSpec, inputs: &Inputs<'_>) -> Observed {
        let (now, target) = (inputs.now_ms, rollout.target.id);
        if self.primary.0.as_ref() != inputs.working_primary() {
            self.primary = (inputs.working_primary().cloned(), now);
        }
        self.shared_failure.take_if(|(id, at)| *id != target || now.saturating_sub(*at) >= SHARED_FAILURE_MS);
        self.replicas.retain(|device, _| rollout.replicas.contains_key(device));
        let view = |(device, replica): (&DeviceId, _)| (device.clone(), self.view(device, replica, rollout, inputs));
        let views = rollout.replicas.iter().map(view).collect();
        let both_fail = both_fail(rollout, &views);
        if both_fail {
            self.shared_failure = Some((target, now));
        }
        self.outdated_lost_sync.take_if(|at| now.saturating_sub(*at) >= OUT_OF_SYNC_MS);
        if views.iter().any(|(device, view)| view.out_of_sync_ms.is_some() && rollout.is_outdated(device)) {
            self.outdated_lost_sync = Some(now);
        }
        // The wait for a thaw must not count towards the deadline.
        let is_thawed = std::mem::replace(&mut self.was_frozen, inputs.is_frozen) && !inputs.is_frozen;
        self.unchanged.take_if(|(seen, _)| seen != rollout || is_thawed);
        let (_, since) = self.unchanged.get_or_insert_with(|| (rollout.clone(), inputs.now_ms));
        let unchanged_ms = now.saturating_sub(*since);
        let (both_failed, outdated_lost_sync) = (self.shared_failure.is_some(), self.outdated_lost_sync.is_some());
        Observed { views, unchanged_ms, both_fail, both_failed, outdated_lost_sync }
    }

    fn view(&mut self, device: &DeviceId, replica: &Replica, rollout: &RolloutSpec, inputs: &Inputs<'_>) -> View {
        let (seen, now) = (inputs.observation(device), inputs.now_ms);
        let has_pulled = seen.pull(&rollout.target) == Some(Ok(()));
        let mut condition = match seen.condition(&replica.revision) {
            // A crashed device's last report says healthy until its agent counts as silent, so believe the clouds'
            // failed probes of its endpoint instead.
            Condition::Healthy if seen.dns == Dns::Down && rollout.is_outdated(device) && !has_pulled => {
                Condition::Dead
            }
            condition => condition,
        };
        let is_moving = rollout.former_addresses.contains_key(device);
        let new = ReplicaTimers {
            revision: replica.revision.id,
            stage: (replica.stage, now),
            is_healthy: (condition == Condition::Healthy, now),
            withdrawn: None,
            failing: None,
            faulty: None,
            out_of_sync: None,
            excused_restarts: 0,
            is_moving,
            restarting: None,
        };
        let timers = self.replicas.entry(device.clone()).or_insert_with(|| new.clone());
        if timers.revision != new.revision {
            *timers = new;
        }
        let elapsed = |since: u64| now.saturating_sub(since);
        // The container at the former address has the same revision, so its report must not count for its successor.
        if std::mem::replace(&mut timers.is_moving, is_moving) && !is_moving && replica.stage == Stage::Updating {
            timers.restarting = Some(now);
        }
        timers.restarting.take_if(|since| condition != Condition::Healthy || elapsed(*since) >= RESTART_MS);
        if timers.restarting.is_some() {
            condition = Condition::Starting;
        }
        let is_healthy = condition == Condition::Healthy;
        if timers.stage.0 != replica.stage {
            (timers.stage, timers.withdrawn) = ((replica.stage, now), None);
        }
        if timers.is_healthy.0 != is_healthy {
            timers.is_healthy = (is_healthy, now);
        }
        timers.withdrawn = matches!(seen.dns, Dns::Unrouted | Dns::Absent).then(|| timers.withdrawn.unwrap_or(now));
        if condition == Condition::Failing {
            timers.failing.get_or_insert(now);
        } else if is_healthy && elapsed(timers.is_healthy.1) >= RECOVERED_MS {
            timers.failing = None;
        }
        let status = seen.status().filter(|status| status.revision == Some(replica.revision.id));
        if let Some(status) = status.filter(|_| self.shared_failure.is_some()) {
            timers.excused_restarts = status.restarts;
        }
        let fault = seen.fault(&rollout.target, timers.excused_restarts);
        let has_started = replica.revision.id == rollout.target.id
            && status.is_some_and(|status| status.phase != Phase::Failed)
            && !matches!(seen.pull(&rollout.target), Some(Err(_)));
        timers.faulty = (fault.is_some() && has_started).then(|| timers.faulty.unwrap_or(now));
        let is_out_of_sync = is_healthy && status.is_some_and(ReplicaStatus::is_out_of_sync);
        timers.out_of_sync = is_out_of_sync.then(|| timers.out_of_sync.unwrap_or(now).max(self.primary.1));
        View {
            condition,
            dns: seen.dns,
            has_pulled,
            fault,
            fault_ms: timers.faulty.map(elapsed),
            is_in_sync: is_healthy && !is_out_of_sync,
            out_of_sync_ms: timers.out_of_sync.map(elapsed),
            stage_ms: elapsed(timers.stage.1),
            health_ms: elapsed(timers.is_healthy.1),
            withdrawn_ms: timers.withdrawn.map(elapsed),
            failing_ms: timers.failing.map(elapsed),
            is_fresh: seen.silence_ms <= elapsed(timers.stage.1),
        }
    }
}

/// Whether a replica of the new version fails, and so do all that still run the stable one. If none does, a revert is
/// still ruled out if it would restore old secrets, after a replica has proven the new ones and now fails with the rest.
fn both_fail(rollout: &RolloutSpec, views: &BTreeMap<DeviceId, View>) -> bool {
    let Some(stable) = rollout.stable.as_ref().filter(|_| rollout.is_trial()) else { return false };
    let running = |id: RevisionId| {
        let all = rollout.replicas.values().zip(views.values());
        all.filter(move |(replica, view)| {
            replica.revision.id == id && !matches!(view.condition, Condition::Dead | Condition::Unwatched)
        })
    };
    let all_fail = |id| running(id).all(|(_, view)| view.condition == Condition::Failing);
    if !running(rollout.target.id).any(|(_, view)| view.fault_ms.is_some()) {
        return false;
    }
    if running(stable.id).next().is_some() {
        return all_fail(stable.id);
    }
    let has_new_secret = stable.secrets.iter().any(|(name, old)| rollout.target.secrets.get(name) > Some(old));
    let is_proven = running(rollout.target.id).any(|(replica, _)| replica.stage == Stage::Serving);
    has_new_secret && is_proven && all_fail(rollout.target.id)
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
