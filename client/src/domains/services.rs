//! Reads the status of services, devices and alerts. To change them, use the objects API.

use crate::connection::client::Patience;
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use reqwest::Method;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::alerts::{Alert, Alerts};
use tercet_api::devices::{DeviceDetails, DeviceView};
use tercet_api::rollouts::Rollout;
use tercet_api::services::{
    Compliance, ProvisionDetails, ProvisionRequest, Service, ServiceDetails, ServiceList, TierList, Tiers,
};
use tercet_core::services::{Constraints, DeviceId, Tier};
use tokio::time::Instant;

/// One request waits at most this long for a placement.
const PROVISION_TURN: Duration = Duration::from_secs(1);

#[doc(hidden)]
impl OneCloud {
    /// Lists the services with their status.
    pub async fn services(&self) -> Reply<Vec<Service>> {
        Ok(self.all_service_details().await?.map(|all| all.into_iter().map(|details| details.summary).collect()))
    }

    /// Reads the status of a service, which is named `TENANT/NAME`.
    pub async fn service(&self, service: &str) -> Reply<Service> {
        self.json(&of_service(Method::GET, service, &[])?).await
    }

    /// Like [`OneCloud::services`], with each service's whole definition and the status of its replicas.
    pub async fn all_service_details(&self) -> Reply<Vec<ServiceDetails>> {
        self.list_all(&Call::get(&["v1", "services"]), |page: ServiceList| (page.services, page.next)).await
    }

    /// Like [`OneCloud::service`], with the whole definition and the status of each replica.
    pub async fn service_details(&self, service: &str) -> Reply<ServiceDetails> {
        self.json(&of_service(Method::GET, service, &[])?).await
    }

    /// Reads the progress of a service's rollout to its declared version.
    pub async fn rollout(&self, service: &str) -> Reply<Rollout> {
        self.json(&of_service(Method::GET, service, &["rollout"])?).await
    }

    /// Reads how well a service, which is named `TENANT/NAME`, meets its SLA.
    pub async fn compliance(&self, service: &str) -> Reply<Compliance> {
        self.json(&of_service(Method::GET, service, &["compliance"])?).await
    }

    /// Waits up to `wait` until a declared service is placed on devices. The answer has the effect of losing each cloud.
    pub async fn provision_details(&self, service: &str, wait: Duration) -> Reply<ProvisionDetails> {
        let (call, begun) =
            (of_service(Method::POST, service, &["provision"])?.json(&ProvisionRequest::default()), Instant::now());
        loop {
            let turn = wait.saturating_sub(begun.elapsed()).min(PROVISION_TURN);
            // Add twice the long poll to the timeout, because one attempt gets only half of the remaining time.
            let usual = self.client().patience();
            let cloud = self.with_patience(Patience { total: usual.total.map(|total| total + 2 * turn), ..usual });
            let answer = cloud.json(&crate::register::objects::waiting(call.clone(), turn)).await?;
            let is_late = begun.elapsed() >= wait;
            if let Ok(last) =
                answer.try_map(|it: ProvisionDetails| (it.summary.success || is_late).then_some(it).ok_or(()))
            {
                return Ok(last);
            }
        }
    }

    /// The constraints of the custom tiers that have any.
    pub async fn tier_constraints(&self) -> Reply<BTreeMap<String, Constraints>> {
        self.list_all(&Call::get(&["v1", "tiers"]), |list: TierList| (list.constraints, list.page.next)).await
    }

    /// Lists the SLA tiers by name.
    pub async fn tiers(&self) -> Reply<BTreeMap<String, Tier>> {
        self.list_all(&Call::get(&["v1", "tiers"]), |page: Tiers| (page.tiers, page.next)).await
    }

    /// Reads a device's facts and status.
    pub async fn device(&self, device: &DeviceId) -> Reply<DeviceView> {
        self.json(&Call::get(&["v1", "devices", device.as_str()])).await
    }

    /// Like [`OneCloud::device`], with the revisions that the device should run.
    pub async fn device_details(&self, device: &DeviceId) -> Reply<DeviceDetails> {
        self.json(&Call::get(&["v1", "devices", device.as_str()])).await
    }

    /// Lists the active alerts that one node knows.
    pub async fn alerts(&self) -> Reply<Vec<Alert>> {
        self.list_all(&Call::get(&["v1", "alerts"]), |page: Alerts| (page.alerts, page.next)).await
    }
}

pub(crate) fn of_service(method: Method, service: &str, end: &[&str]) -> Result<Call, Error> {
    let (tenant, name) = service.split_once('/').ok_or_else(|| Error::Invalid(format!("write TENANT/{service}")))?;
    Ok(Call::new(method, &[&["v1", "tenants", tenant, "services", name], end].concat()))
}
