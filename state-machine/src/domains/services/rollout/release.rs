//! The release command of a service, such as a database migration. It runs once for each version, on one device, before any replica
//! gets that version. The rollout names the device before the command starts and never names another, so a command whose outcome is
//! unknown fails the version and is not repeated. A later version's command waits until that one has ended. A service with `after` first
//! waits for the commands of those services, even if it has none of its own.
//!
//! The device gets the command as an assignment of its own, under [`release_key`], and reports it like a replica: `healthy` with exit
//! code 0 if it has succeeded, and `failed` otherwise.

use super::observed::{Agent, Inputs, one_line};
use super::{DEFAULT_DEADLINE_MS, RevisionRef, RolloutSpec};
use crate::domains::services::{DeviceId, Phase, Revision};
use serde::{Deserialize, Serialize};

/// Appended to a service's name to form the name under which a device gets and reports its release command. No service
/// name can contain this suffix.
const KEY_SUFFIX: &str = ":release";
/// A release command's outcome counts as unknown once its device has been silent for this long. That is longer than an
/// agent's restart, which therefore does not fail the command.
const SILENCE_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Release {
    pub revision: RevisionRef,
    pub state: ReleaseState,
    /// The device that runs the release command. Before one is chosen, the device on which an earlier command may still
    /// run, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<DeviceId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ReleaseState {
    /// The release command waits for another service's, for the end of an earlier one, or for a device that reports.
    Waiting,
    Running,
    Succeeded,
    Failed,
}

/// Whether the state of the release command lets the service's declared version be rolled out.
pub(super) enum Gate {
    Open,
    Closed,
    Failed(String),
}

/// The name under which a device gets and reports a service's release command.
pub fn release_key(service: &str) -> String {
    format!("{service}{KEY_SUFFIX}")
}

/// The service whose release command has this name.
pub fn released_service(key: &str) -> Option<&str> {
    key.strip_suffix(KEY_SUFFIX)
}

fn is_same_release(one: &RevisionRef, other: &RevisionRef) -> bool {
    one.id == other.id || one.version == other.version
}

impl Release {
    pub(super) fn waiting(revision: RevisionRef) -> Self {
        Self { revision, state: ReleaseState::Waiting, device: None }
    }

    /// Whether the release command has succeeded for this version, or for one with the same container.
    pub(super) fn covers(&self, revision: &RevisionRef) -> bool {
        self.state == ReleaseState::Succeeded && is_same_release(&self.revision, revision)
    }

    /// The device on which a command that did not succeed may still run. Draining a silent device says that it is off.
    pub(super) fn may_still_run(&self, inputs: &Inputs<'_>) -> Option<DeviceId> {
        let device = self.device.as_ref().filter(|_| self.state != ReleaseState::Succeeded)?;
        let (seen, has_ended) = (inputs.observation(device), inputs.release.map(|it| it.phase != Phase::Starting));
        let may_run = match seen.agent {
            Agent::Dead => !seen.is_drained && has_ended != Some(true),
            _ => has_ended == Some(false),
        };
        may_run.then(|| device.clone())
    }

    /// The reason to stop waiting for the command's start, in the form of [`Self::outcome`]'s error.
    fn obstacle(&self, inputs: &Inputs<'_>, unchanged_ms: u64, overdue: Option<&str>) -> Option<String> {
        let is_silent = |device: &DeviceId| matches!(inputs.observation(device).agent, Agent::Dead);
        match (&inputs.prerequisite, self.may_still_run(inputs)) {
            (Some((service, ReleaseState::Failed)), _) => Some(format!("of {service} has failed, and must come first")),
            (Some((service, _)), _) => overdue.map(|deadline| format!("of {service} did not succeed {deadline}")),
            (None, Some(device)) if is_silent(&device) && (unchanged_ms >= SILENCE_MS || overdue.is_some()) => {
                Some(format!(
                    "did not run, because an earlier one may still run on {device}, which is silent; bring that device back, or \
                     switch it off and drain it"
                ))
            }
            (None, Some(device)) => {
                overdue.map(|it| format!("did not run, because {device} did not stop an earlier one {it}"))
            }
            (None, None) => overdue.map(|deadline| format!("did not run, because no device reported {deadline}")),
        }
    }

    /// The outcome of the release command; `None` while it may still succeed. The error completes the sentence "the
    /// release command ...", and is the same in every cloud.
    fn outcome(&self, inputs: &Inputs<'_>, unchanged_ms: u64) -> Option<Result<(), String>> {
        let deadline_ms = inputs.wanted.definition.deadline_ms.unwrap_or(DEFAULT_DEADLINE_MS);
        let deadline = format!("within the deadline of {} s", deadline_ms.div_ceil(1_000));
        let Some(device) = self.device.as_ref().filter(|_| self.state != ReleaseState::Waiting) else {
            return self.obstacle(inputs, unchanged_ms, (unchanged_ms >= deadline_ms).then_some(&deadline)).map(Err);
        };
        let seen = inputs.observation(device);
        match inputs
            .release
            .filter(|status| status.revision == Some(self.revision.id) && status.version == self.revision.version)
        {
            Some(status) if status.phase == Phase::Healthy && status.exit_code == Some(0) => Some(Ok(())),
            Some(status) if status.phase == Phase::Failed => Some(Err(format!(
                "failed on {device}: {}",
                one_line(status.error.as_deref().unwrap_or("no reason given"))
            ))),
            _ if matches!(seen.agent, Agent::Dead) && seen.silence_ms >= SILENCE_MS => {
                Some(Err(format!("has an unknown outcome, because {device} is silent")))
            }
            None if unchanged_ms >= deadline_ms => Some(Err(format!(
                "has an unknown outcome, because {device} did not report it {deadline}; upgrade tercet there"
            ))),
            _ if unchanged_ms >= deadline_ms => {
                Some(Err(format!("did not end on {device} {deadline}, and is stopped")))
            }
            _ => None,
        }
    }
}

impl RolloutSpec {
    /// The device that runs the release command now, and the service's revision whose container the command uses.
    pub fn releasing(&self) -> Option<(&DeviceId, &RevisionRef)> {
        let release = self.release.as_ref().filter(|release| release.state == ReleaseState::Running)?;
        Some((release.device.as_ref()?, &release.revision))
    }

    /// How far the release step of the service's declared version is, for the services that wait for it.
    pub fn release_state(&self, wanted: &Revision) -> ReleaseState {
        let wanted = RevisionRef::of(wanted);
        if self.has_released(&wanted) {
            ReleaseState::Succeeded
        } else if self.failure.as_ref().is_some_and(|failure| failure.revision.version == wanted.version) {
            ReleaseState::Failed
        } else {
            ReleaseState::Waiting
        }
    }

    /// Whether the service has no replicas yet, because the release command of its first rollout has not succeeded.
    pub(super) fn awaits_release(&self) -> bool {
        self.stable.is_none()
            && self.replicas.is_empty()
            && self.release.as_ref().is_some_and(|it| !it.covers(&self.target))
    }

    /// Advances the release command by one step. It waits for a running command even if that command's version has been
    /// superseded, so two never run at once.
    pub(super) fn run_release(&mut self, inputs: &Inputs<'_>, unchanged_ms: u64, why: &mut Vec<String>) -> Gate {
        let wanted = RevisionRef::of(inputs.wanted);
        let is_needed = inputs.wanted.definition.has_release() && !inputs.is_released && !self.has_released(&wanted);
        // A new version with the same container, such as one that only adds replicas, must not repeat a release command
        // that has failed.
        let is_wanted = |release: &Release| is_same_release(&release.revision, &wanted);
        let Some(release) =
            self.release.as_mut().filter(|it| it.state == ReleaseState::Running || is_needed && is_wanted(it))
        else {
            if is_needed {
                why.push(format!("version {} waits for its release command", wanted.version));
                self.release = Some(self.start_release(inputs, wanted));
            }
            return if is_needed { Gate::Closed } else { Gate::Open };
        };
        if release.state == ReleaseState::Failed {
            return Gate::Failed("the release command has failed before, and runs once for each version".into());
        }
        let version = release.revision.version;
        match release.outcome(inputs, unchanged_ms) {
            Some(Ok(())) => {
                why.push(format!("the release command of version {version} has succeeded"));
                release.state = ReleaseState::Succeeded;
            }
            Some(Err(_)) if mutant!(ReleaseRunsAgain) => self.release = None,
            Some(Err(reason)) => {
                release.state = ReleaseState::Failed;
                if is_wanted(release) {
                    return Gate::Failed(format!("the release command {reason}"));
                }
                why.push(format!("the release command of version {version} {reason}"));
            }
            None if release.state == ReleaseState::Waiting => {
                let started = self.start_release(inputs, wanted);
                why.push(match (started.state, &started.device) {
                    (ReleaseState::Waiting, _) => return Gate::Closed,
                    (_, Some(device)) => format!("{device} runs the release command of version {version}"),
                    (_, None) => format!("version {version} waits for no other service any more"),
                });
                self.release = Some(started);
            }
            None => {}
        }
        Gate::Closed
    }

    /// Whether a version is past its release step. That includes one with the same container as such a version, or one
    /// that differs from it only in the values of its secrets.
    fn has_released(&self, wanted: &RevisionRef) -> bool {
        let mut running = self.stable.iter().chain((!self.awaits_release()).then_some(&self.target));
        self.release.as_ref().is_some_and(|it| it.covers(wanted)) || running.any(|it| is_same_release(it, wanted))
    }

    /// The record of a version's release command, which starts now unless it has to wait.
    fn start_release(&self, inputs: &Inputs<'_>, revision: RevisionRef) -> Release {
        let earlier = self.release.as_ref().and_then(|release| release.may_still_run(inputs));
        let (state, device) = if inputs.prerequisite.is_some() || earlier.is_some() {
            (ReleaseState::Waiting, earlier)
        } else if inputs.wanted.definition.release.is_empty() {
            (ReleaseState::Succeeded, None)
        } else {
            let device = self.release_device(inputs);
            (if device.is_some() { ReleaseState::Running } else { ReleaseState::Waiting }, device)
        };
        Release { revision, state, device }
    }

    fn release_device(&self, inputs: &Inputs<'_>) -> Option<DeviceId> {
        let reporting = inputs.placed.iter().filter(|it| matches!(inputs.observation(it).agent, Agent::Reports(_)));
        reporting.min_by_key(|device| self.failing.contains(*device)).cloned()
    }
}
