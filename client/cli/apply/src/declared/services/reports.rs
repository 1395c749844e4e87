//! Collects the latest reports of device agents from the clouds. Only what a quorum of them says counts.

use crate::declared::Cluster;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Patience;
use tercet::{Agreed, Client, Unverified};
use tercet_api::agents::{Agent, reported};
use tercet_core::agents::{Standing, Status};
use tercet_core::ids::TenantId;
use tercet_core::services::{DeviceId, Fleet};

/// How long the third cloud is waited for, if the first two differ.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq)]
struct Report {
    is_alive: bool,
    standing: Vec<Standing>,
}

/// One cloud's reports of one tenant's agents, by name.
type Listed = Unverified<BTreeMap<String, Report>>;

/// The agents' reports from each cloud that answered, by tenant.
pub struct Reports {
    said: BTreeMap<String, Vec<Listed>>,
    client: Arc<Client>,
}

impl Reports {
    pub async fn of(cluster: &Cluster<'_>, fleet: &Fleet) -> Self {
        let tenants: BTreeSet<&str> =
            fleet.agents.values().filter_map(|agent| agent.split_once('/')).map(|(of, _)| of).collect();
        let client = cluster.client.with_patience(Patience::once(TIMEOUT));
        let tenants = tenants.into_iter().filter_map(|tenant| TenantId::new(tenant).ok());
        let said = join_all(tenants.map(async |tenant| (tenant.to_string(), list(&client, &tenant).await))).await;
        Self { said: said.into_iter().collect(), client: cluster.client.clone() }
    }

    /// What a quorum of clouds conclude from their reports of a device's agent.
    fn agreed<T: PartialEq>(&self, fleet: &Fleet, device: &DeviceId, of: impl Fn(Option<&Report>) -> T) -> Option<T> {
        let agent = fleet.agents.get(device).and_then(|agent| agent.split_once('/'));
        let Some((tenant, agent)) = agent else { return Some(of(None)) };
        let each = self.said.get(tenant)?.iter().map(|listed| listed.as_ref().map(|listed| of(listed.get(agent))));
        self.client.agreed_among(each).map(Agreed::into_inner)
    }

    /// Returns the devices whose agent is not alive.
    pub fn dead(&self, fleet: &Fleet) -> BTreeSet<DeviceId> {
        let is_dead =
            |device: &&DeviceId| self.agreed(fleet, device, |it| it.is_some_and(|it| !it.is_alive)) == Some(true);
        fleet.agents.keys().filter(is_dead).cloned().collect()
    }

    pub fn status(&self, fleet: &Fleet, device: &DeviceId) -> &'static str {
        match self.agreed(fleet, device, |report| report.map(|it| it.is_alive)) {
            Some(Some(true)) => "alive",
            Some(Some(false)) => "dead",
            Some(None) => "nobody reports",
            None => "unconfirmed",
        }
    }

    /// Whether a service runs on a device, or the clouds do not know the device's agent.
    pub fn runs(&self, fleet: &Fleet, device: &DeviceId, service: &str) -> bool {
        let is_ready = |report: &Report| reported(&report.standing, service).is_some_and(|it| it.ready);
        matches!(self.agreed(fleet, device, |report| report.map(is_ready)), Some(None | Some(true)))
    }
}

/// Each cloud's reports, until a quorum has the same.
async fn list(client: &Client, tenant: &TenantId) -> Vec<Listed> {
    let asked = client.clouds().iter().map(async |cloud| client.only(&cloud.name).agents(tenant).await);
    let (mut asked, mut said) = (FuturesUnordered::from_iter(asked), Vec::<Listed>::new());
    let report =
        |it: Agent| (it.agent.to_string(), Report { is_alive: it.status == Status::Alive, standing: it.standing });
    while client.agreed_among(said.iter().map(Unverified::as_ref)).is_none()
        && let Some(reply) = asked.next().await
    {
        // A cloud that lacks the tenant, or hides it from this account, lists no agents.
        let agents = reply.or_else(|error| error.recover(|problem| (!problem.retryable).then(Vec::new)));
        said.extend(agents.ok().map(|agents| agents.map(|agents| agents.into_iter().map(report).collect())));
    }
    said
}
