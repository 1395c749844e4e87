//! The state of each cloud, and the verdict on the whole cluster, derived from the nodes' answers.

use super::{CloudStatus, ClusterStatus};
use crate::connection::client::{Client, Patience};
use crate::connection::http::Call;
use futures::future::join_all;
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
            () if cloud.convicted => Self::Convicted,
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

#[doc(hidden)]
impl Client {
    /// The verdict, with as many failing services and devices as two working clouds report. `None` while several clouds refuse to report
    /// their status, because they may be up or down.
    pub async fn verdict(&self, status: &ClusterStatus, alerts: &[Alert]) -> Option<SystemHealth> {
        if status.clouds.iter().filter(|cloud| cloud.is_untold()).count() > 1 {
            return None;
        }
        let (client, call) = (self.with_patience(Patience::once(super::NODE_TIMEOUT)), Call::get(&["v1", "dashboard"]));
        let working = status.clouds.iter().filter(|cloud| cloud.ready && !cloud.is_cut_off(&status.clouds));
        let working = Vec::from_iter(working.map(|cloud| client.only(&cloud.cloud)));
        let answers = join_all(Vec::from_iter(working.iter().map(|cloud| cloud.json::<Dashboard>(&call)))).await;
        let reached = |count: fn(&Dashboard) -> u64| {
            self.reached_among(answers.iter().flatten().map(|it| it.as_ref().map(count))).map_or(0, |it| *it)
        };
        let mut summary = Dashboard::default();
        summary.services.down = reached(|it| it.services.down);
        summary.services.unplaced = reached(|it| it.services.unplaced);
        summary.services.degraded = reached(|it| it.services.degraded);
        summary.devices.dead = reached(|it| it.devices.dead);
        summary.devices.failing = reached(|it| it.devices.failing);
        Some(status.verdict(alerts, Some(&summary)))
    }
}

#[cfg(test)]
#[tokio::test]
async fn one_cloud_neither_invents_nor_hides_a_service_that_is_down() {
    use crate::connection::client::tests::{client_of_played, node};
    let play = async |down: u64| {
        let mut summary = Dashboard::default();
        summary.services.down = down;
        let mut answer = serde_json::json!(summary);
        let clouds = ["aws", "azure", "gcp"].map(|cloud| serde_json::json!({ "cloud": cloud, "connected": true }));
        (answer["fedId"], answer["role"], answer["clouds"]) = ("ab".into(), "leader".into(), clouds.to_vec().into());
        [node(std::time::Duration::ZERO, Some((200, &answer.to_string()))).await]
    };
    for (lie, truth, expected) in [(5, 0, "healthy"), (0, 1, "critical: 1 service is down")] {
        let (liar, honest) = (play(lie).await, play(truth).await);
        let client = client_of_played([&liar, &honest, &honest]);
        assert_eq!(client.verdict(&client.cluster_status().await, &[]).await.unwrap().to_string(), expected);
    }
}
