//! The state of each cloud, and the verdict on the whole cluster, derived from the nodes' answers.

use super::{CloudStatus, ClusterStatus};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::http::Call;
use tercet_api::alerts::Alert;
use tercet_api::dashboard::{CloudHealth, Dashboard, SystemHealth, SystemStatus};

/// The health of one cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloudState {
    /// The cloud is ready, and so are all of its nodes.
    Healthy,
    /// The cloud works, but some of its nodes do not.
    Degraded,
    /// The cloud is ready, but exchanges logs with none of the other ready clouds.
    CutOff,
    /// Some node answers, but the cloud lacks a ready leader or enough nodes that can sign.
    NotReady,
    /// The cloud's nodes accept connections, but do not answer.
    Silent,
    /// No node accepts connections.
    Down,
    /// Evidence proves that the cloud signed contradictory statements. This outranks every other state.
    Convicted,
    /// The cloud's nodes refuse the status request.
    Unknown,
}

impl CloudState {
    /// Judges a cloud. `clouds` are all clouds of the cluster.
    pub fn of(cloud: &CloudStatus, clouds: &[CloudStatus]) -> Self {
        let nodes = || cloud.nodes.iter();
        match () {
            () if cloud.flagged => Self::Convicted,
            () if cloud.is_cut_off(clouds) => Self::CutOff,
            () if cloud.ready && nodes().all(|node| node.reachable && node.ready) => Self::Healthy,
            () if cloud.ready => Self::Degraded,
            () if cloud.is_untold() => Self::Unknown,
            () if nodes().any(|node| node.reachable) => Self::NotReady,
            () if nodes().any(|node| node.listens) => Self::Silent,
            () => Self::Down,
        }
    }
}

impl ClusterStatus {
    /// Applies the rule of [`tercet_api::verdict`]. `summary` adds the health of services and devices.
    pub fn verdict<'a>(
        &self,
        alerts: impl IntoIterator<Item = &'a Alert>,
        summary: Option<&Dashboard>,
    ) -> SystemHealth {
        let health = |cloud| match CloudState::of(cloud, &self.clouds) {
            CloudState::Healthy | CloudState::Degraded => CloudHealth::Up,
            CloudState::Convicted => CloudHealth::Convicted,
            CloudState::Down | CloudState::NotReady => CloudHealth::Down,
            CloudState::CutOff | CloudState::Silent | CloudState::Unknown => CloudHealth::Unreachable,
        };
        let clouds = self.clouds.iter().map(|cloud| (cloud.cloud.to_string(), health(cloud))).collect();
        let mut verdict = tercet_api::verdict::assess(
            clouds,
            None,
            summary.unwrap_or(&Dashboard::default()),
            &Vec::from_iter(alerts),
        );
        // A client sees a missing node some seconds before the alert about it is raised.
        let degraded = self.clouds.iter().find(|cloud| CloudState::of(cloud, &self.clouds) == CloudState::Degraded);
        if let Some(cloud) = degraded.filter(|_| verdict.status == SystemStatus::Healthy) {
            verdict.status = SystemStatus::Degraded;
            verdict.reasons.push(format!("a node of cloud {} is not ready", cloud.cloud));
        }
        verdict
    }
}

impl Client {
    /// The verdict, with the health of services and devices as the first working cloud reports it. `None` while a cloud refuses to
    /// report its status, because it may be up or down.
    pub async fn verdict(&self, status: &ClusterStatus, alerts: &[Alert]) -> Option<SystemHealth> {
        if status.clouds.iter().any(CloudStatus::is_untold) {
            return None;
        }
        let mut summary = None;
        if let Some(cloud) = status.clouds.iter().find(|cloud| cloud.ready && !cloud.is_cut_off(&status.clouds)) {
            let (route, call) = (Route::Only(cloud.cloud.clone()), Call::get(&["v1", "dashboard"]));
            let answer = self.send_for(&route, &call, Patience::once(super::NODE_TIMEOUT)).await;
            summary = answer.and_then(|answer| answer.json::<Dashboard>()).ok();
        }
        Some(status.verdict(alerts, summary.as_ref()))
    }
}
