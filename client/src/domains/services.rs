//! Reads the status of services, devices and alerts. To change them, use the objects API.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use reqwest::Method;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::alerts::{Alert, Alerts};
use tercet_api::devices::{DeviceDetails, DeviceView};
use tercet_api::rollouts::Rollout;
use tercet_api::services::{
    Compliance, ProvisionDetails, ProvisionRequest, Provisioned, Service, ServiceDetails, ServiceList, Services,
    TierList, Tiers,
};
use tercet_core::services::{Constraints, DeviceId, Tier};
use tokio::time::Instant;

/// One request waits at most this long for a placement.
const PROVISION_TURN: Duration = Duration::from_secs(1);

impl Client {
    /// Lists the services with their status.
    pub async fn services(&self, route: &Route) -> Result<Vec<Service>, Error> {
        self.pages(route, &["v1", "services"], |page: Services| (page.services, page.next)).await
    }

    /// Reads the status of a service, which is named `TENANT/NAME`.
    pub async fn service(&self, route: &Route, service: &str) -> Result<Service, Error> {
        self.send(route, &of_service(Method::GET, service, &[])?).await?.json()
    }

    /// Like [`Client::services`], with each service's whole definition and the status of its replicas.
    pub async fn all_service_details(&self, route: &Route) -> Result<Vec<ServiceDetails>, Error> {
        self.pages(route, &["v1", "services"], |page: ServiceList| (page.services, page.next)).await
    }

    /// Like [`Client::service`], with the whole definition and the status of each replica.
    pub async fn service_details(&self, route: &Route, service: &str) -> Result<ServiceDetails, Error> {
        self.send(route, &of_service(Method::GET, service, &[])?).await?.json()
    }

    /// Reads the progress of a service's rollout to its declared version.
    pub async fn rollout(&self, route: &Route, service: &str) -> Result<Rollout, Error> {
        self.send(route, &of_service(Method::GET, service, &["rollout"])?).await?.json()
    }

    /// Reads how well a service, which is named `TENANT/NAME`, meets its SLA.
    pub async fn compliance(&self, route: &Route, service: &str) -> Result<Compliance, Error> {
        self.send(route, &of_service(Method::GET, service, &["compliance"])?).await?.json()
    }

    /// Waits up to `wait` until a declared service is placed on devices.
    pub async fn provisioned(&self, route: &Route, service: &str, wait: Duration) -> Result<Provisioned, Error> {
        Ok(self.provision_details(route, service, wait).await?.summary)
    }

    /// Like [`Client::provisioned`], with the effect of losing each cloud.
    pub async fn provision_details(
        &self,
        route: &Route,
        service: &str,
        wait: Duration,
    ) -> Result<ProvisionDetails, Error> {
        let (call, begun) =
            (of_service(Method::POST, service, &["provision"])?.json(&ProvisionRequest::default()), Instant::now());
        loop {
            let turn = wait.saturating_sub(begun.elapsed()).min(PROVISION_TURN);
            // Add twice the long poll to the timeout, because one attempt gets only half of the remaining time.
            let patience = Patience { total: self.patience().total.map(|total| total + 2 * turn), ..self.patience() };
            let answer: ProvisionDetails =
                self.send_for(route, &crate::register::objects::waiting(call.clone(), turn), patience).await?.json()?;
            if answer.summary.success || begun.elapsed() >= wait {
                return Ok(answer);
            }
        }
    }

    /// The constraints of the custom tiers that have any.
    pub async fn tier_constraints(&self, route: &Route) -> Result<BTreeMap<String, Constraints>, Error> {
        self.pages(route, &["v1", "tiers"], |list: TierList| (list.constraints, list.page.next)).await
    }

    /// Lists the SLA tiers by name.
    pub async fn tiers(&self, route: &Route) -> Result<BTreeMap<String, Tier>, Error> {
        self.pages(route, &["v1", "tiers"], |page: Tiers| (page.tiers, page.next)).await
    }

    /// Reads a device's facts and status.
    pub async fn device(&self, route: &Route, device: &DeviceId) -> Result<DeviceView, Error> {
        self.send(route, &Call::get(&["v1", "devices", device.as_str()])).await?.json()
    }

    /// Like [`Client::device`], with the revisions that the device should run.
    pub async fn device_details(&self, route: &Route, device: &DeviceId) -> Result<DeviceDetails, Error> {
        self.send(route, &Call::get(&["v1", "devices", device.as_str()])).await?.json()
    }

    /// Lists the active alerts that one node knows.
    pub async fn alerts(&self, route: &Route) -> Result<Vec<Alert>, Error> {
        self.pages(route, &["v1", "alerts"], |page: Alerts| (page.alerts, page.next)).await
    }

    pub(crate) async fn pages<Page, All>(
        &self,
        route: &Route,
        path: &[&str],
        parts: fn(Page) -> (All, Option<String>),
    ) -> Result<All, Error>
    where
        Page: DeserializeOwned,
        All: IntoIterator + Extend<All::Item>,
    {
        let (mut all, mut next) = parts(self.send(route, &Call::get(path)).await?.json()?);
        while let Some(after) = next {
            let page = parts(self.send(route, &Call::get(path).query("after", after)).await?.json()?);
            all.extend(page.0);
            next = page.1;
        }
        Ok(all)
    }
}

pub(crate) fn of_service(method: Method, service: &str, end: &[&str]) -> Result<Call, Error> {
    let (tenant, name) = service.split_once('/').ok_or_else(|| Error::Invalid(format!("write TENANT/{service}")))?;
    Ok(Call::new(method, &[&["v1", "tenants", tenant, "services", name], end].concat()))
}
