//! Reports a service's real traffic, and compares figures with its tier. A service is named `TENANT/NAME`.

use crate::connection::one_cloud::{OneCloud, Reply};
use crate::domains::services::of_service;
use reqwest::Method;
use tercet_api::compliance::{ReportedRequests, RequestReport};

#[doc(hidden)]
impl OneCloud {
    /// Reports a service's real requests to one cloud. Call it for every cloud: clouds do not forward reports, and an
    /// alert needs two clouds. Repeating it is safe.
    pub async fn report_requests(&self, service: &str, report: &RequestReport) -> Reply<()> {
        let call = of_service(Method::POST, service, &["requests"])?.json(report);
        Ok(self.send(&call).await?.map(drop))
    }

    /// Reads the requests that were reported for a service, which is named `TENANT/NAME`.
    pub async fn reported_requests(&self, service: &str) -> Reply<ReportedRequests> {
        self.json(&of_service(Method::GET, service, &["requests"])?).await
    }
}
