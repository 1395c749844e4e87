//! Collects the latest reports of device agents from all clouds.

use crate::declared::Cluster;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tercet::client::Route;
use tercet_api::agents::{Agent, reported};
use tercet_core::agents::Status;
use tercet_core::ids::TenantId;
use tercet_core::services::{DeviceId, Fleet};

/// The agents' reports from each cloud that answered, by `TENANT/NAME`.
pub struct Reports {
    said: BTreeMap<String, Vec<Agent>>,
    clouds: usize,
}

impl Reports {
    pub async fn of(cluster: &Cluster<'_>, fleet: &Fleet) -> Self {
        let tenants: BTreeSet<&str> =
            fleet.agents.values().filter_map(|agent| agent.split_once('/')).map(|(of, _)| of).collect();
        let tenants: Vec<TenantId> = tenants.into_iter().filter_map(|tenant| TenantId::new(tenant).ok()).collect();
        let clouds = cluster.client.clouds();
        let asked = clouds.iter().flat_map(|cloud| tenants.iter().map(move |tenant| (cloud, tenant)));
        let asked = asked.map(async |(cloud, tenant)| {
            (tenant, cluster.client.agents(&Route::Only(cloud.name.clone()), tenant).await.unwrap_or_default())
        });
        let mut said: BTreeMap<String, Vec<Agent>> = BTreeMap::new();
        for (tenant, agents) in join_all(asked).await {
            // A cloud counts once, however often it lists an agent.
            for (name, agent) in BTreeMap::from_iter(agents.into_iter().map(|it| (it.agent.clone(), it))) {
                said.entry(format!("{tenant}/{name}")).or_default().push(agent);
            }
        }
        Self { said, clouds: clouds.len() }
    }

    fn about(&self, fleet: &Fleet, device: &DeviceId) -> &[Agent] {
        fleet.agents.get(device).and_then(|agent| self.said.get(agent)).map_or(&[], Vec::as_slice)
    }

    /// Returns the devices whose agent is not alive according to a majority of clouds. One cloud's report is not
    /// enough.
    pub fn dead(&self, fleet: &Fleet) -> BTreeSet<DeviceId> {
        let is_dead = |device: &&DeviceId| {
            let silent = self.about(fleet, device).iter().filter(|agent| agent.status != Status::Alive).count();
            2 * silent > self.clouds
        };
        fleet.agents.keys().filter(is_dead).cloned().collect()
    }

    /// Returns the most recent report of the device's agent among all clouds.
    fn latest(&self, fleet: &Fleet, device: &DeviceId) -> Option<&Agent> {
        self.about(fleet, device).iter().min_by_key(|agent| agent.heard_ms_ago.unwrap_or(u64::MAX))
    }

    pub fn status(&self, fleet: &Fleet, device: &DeviceId) -> &'static str {
        match self.latest(fleet, device) {
            None => "nobody reports",
            Some(latest) if latest.status == Status::Alive => "alive",
            Some(_) => "dead",
        }
    }

    /// Whether a service runs on a device: most clouds say so, or none knows the device's agent.
    pub fn runs(&self, fleet: &Fleet, device: &DeviceId, service: &str) -> bool {
        let placed = fleet.placements.iter().chain(&fleet.moves).filter(|(_, devices)| devices.contains(device));
        let placed: Vec<&String> = placed.map(|(name, _)| name).collect();
        let is_ready = |agent: &&Agent| matches!(reported(&agent.standing, service, &placed), Ok(Some(it)) if it.ready);
        let said = self.about(fleet, device);
        said.is_empty() || 2 * said.iter().filter(is_ready).count() > self.clouds
    }
}
