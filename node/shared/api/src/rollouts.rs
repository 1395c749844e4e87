//! The progress of a service's rollout.

#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use tercet_core::services::DeviceId;
use tercet_core::services::rollout::Stage;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Rollout {
    /// The service, as `TENANT/NAME`.
    pub name: String,
    pub state: RolloutState,
    /// The declared version of the service.
    pub wanted_version: u64,
    /// The latest version that worked.
    pub stable_version: Option<u64>,
    /// Why the declared version failed.
    pub reason: Option<String>,
    pub replicas: Vec<RolloutReplica>,
    /// The height of the register that this response reflects.
    pub height: u64,
    /// How many replicas the service should have.
    #[serde(default)]
    pub wanted_replicas: u8,
    /// The device that runs a release command now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub releasing_on: Option<DeviceId>,
    /// The device on which the release command of the declared version has failed. Its output is in the service's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub release_failed_on: Option<DeviceId>,
    /// Whether the rollout waits for a fault that the declared version has not caused. The alert `SERVICE.paused` says which.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum RolloutState {
    /// The service has no devices yet, its release command runs, or two clouds have not acted on its latest change.
    #[default]
    Pending,
    /// Replicas are being started, replaced or moved.
    Rolling,
    /// Every replica on a live device runs the declared version and is healthy, and the clouds have no move left to make.
    Complete,
    Reverting,
    /// The declared version failed, and every replica on a live device has the stable one again.
    Reverted,
    /// The first version failed, so there is nothing to revert to.
    Failed,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RolloutReplica {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub device: DeviceId,
    /// The version that the device is told to run.
    pub version: u64,
    /// Whether it is still to be replaced. A changed secret makes it so without a new version.
    pub is_outdated: bool,
    /// `starting`, `serving`, `leaving` or `updating`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub stage: Stage,
    /// What the device reports about that version: `runs`, `starts`, `does not run: WHY`, `dead` or `nobody reports`.
    pub state: String,
    /// Whether it runs, but fails the service's `sync_probe`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_out_of_sync: bool,
}

impl Rollout {
    /// Which version is wanted, and how far the service is from it, for people.
    pub fn summary(&self) -> String {
        let Self { state, wanted_version: wanted, stable_version, reason, replicas, .. } = self;
        let (stable, reason) = (stable_version.unwrap_or_default(), reason.as_deref().unwrap_or_default());
        let all = replicas.len().max(self.wanted_replicas.into());
        let done = replicas.iter().filter(|it| !it.is_outdated && it.stage == Stage::Serving).count();
        if let Some(device) = &self.releasing_on {
            return format!("version {wanted} waits for the release command on {device}");
        }
        let (failed, earlier) = match *wanted == stable {
            true => ("failed with the changed secrets", "their earlier values".to_owned()),
            false => ("failed", format!("version {stable}")),
        };
        match state {
            RolloutState::Rolling if self.is_paused => {
                format!("the rollout of version {wanted} is paused, with {done} of {all} replicas done")
            }
            RolloutState::Pending if replicas.is_empty() => format!("version {wanted} waits for its devices"),
            RolloutState::Pending => format!("version {wanted} waits for two clouds to start its rollout"),
            RolloutState::Complete if replicas.is_empty() => {
                format!("version {wanted} has no image, so nothing is started")
            }
            RolloutState::Complete => {
                let behind = self.out_of_sync().map(|it| format!(", but {it}")).unwrap_or_default();
                format!("version {wanted} is rolled out to {} of {all} replicas{behind}", self.serving())
            }
            RolloutState::Reverting => format!("version {wanted} {failed} ({reason}); reverting to {earlier}"),
            RolloutState::Reverted => format!("version {wanted} {failed} ({reason}); reverted to {earlier}"),
            RolloutState::Failed => format!("version {wanted} failed ({reason}); there is no version to revert to"),
            _ => format!("rolling out version {wanted}, {done} of {all} replicas done"),
        }
    }

    /// Names the replicas that are not in sync, for people.
    pub fn out_of_sync(&self) -> Option<String> {
        let names = Vec::from_iter(self.replicas.iter().filter(|it| it.is_out_of_sync).map(|it| it.device.as_str()));
        let verb = if names.len() == 1 { "is" } else { "are" };
        (!names.is_empty()).then(|| format!("{} {verb} not in sync", names.join(", ")))
    }

    /// How many replicas serve the target version, as far as anybody reports.
    pub fn serving(&self) -> usize {
        self.replicas.iter().filter(|it| !it.is_outdated && it.stage == Stage::Serving && !it.is_down()).count()
    }
}

impl RolloutState {
    pub fn as_str(self) -> &'static str {
        ["pending", "rolling", "complete", "reverting", "reverted", "failed", "unknown"][self as usize]
    }
}

impl RolloutReplica {
    pub fn new(device: DeviceId, version: u64, is_outdated: bool, stage: Stage, state: String) -> Self {
        Self { device, version, is_outdated, stage, state, is_out_of_sync: false }
    }

    /// Whether its device is dead, or its container fails.
    pub fn is_down(&self) -> bool {
        is_down(&self.state)
    }

    /// What the replica is doing, for people.
    pub fn activity(&self) -> &str {
        let Self { is_outdated, stage, state, .. } = self;
        match (stage, state.as_str()) {
            (Stage::Leaving, _) => "out of DNS, waiting for the TTL",
            _ if self.is_out_of_sync => "healthy, but not in sync",
            (Stage::Serving, "runs") if *is_outdated => "serving, to be replaced",
            (Stage::Serving, "runs") => "serving",
            (_, "runs") => "healthy, not in service yet",
            (_, "starts") => "starting",
            (_, state) => state,
        }
    }
}

pub(crate) fn is_down(state: &str) -> bool {
    state == "dead" || state.starts_with("does not run")
}
