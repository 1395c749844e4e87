//! Reports a service's real traffic, and compares figures with its tier. A service is named `TENANT/NAME`.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::domains::services::of_service;
use reqwest::Method;
use tercet_api::compliance::{ReportedRequests, RequestReport, SlaFigures, SlaVerdict};
use tercet_core::ids::CloudId;

impl Client {
    /// Reports a service's real requests to one cloud. Call it for every cloud: clouds do not forward reports, and an
    /// alert needs two clouds. Repeating it is safe.
    pub async fn report_requests(&self, cloud: &CloudId, service: &str, report: &RequestReport) -> Result<(), Error> {
        let call = of_service(Method::POST, service, &["requests"])?.json(report);
        self.send(&Route::Only(cloud.clone()), &call).await.map(drop)
    }

    /// Reads the requests that were reported for a service, which is named `TENANT/NAME`.
    pub async fn reported_requests(&self, route: &Route, service: &str) -> Result<ReportedRequests, Error> {
        self.send(route, &of_service(Method::GET, service, &["requests"])?).await?.json()
    }

    /// Compares the figures with the service's tier, without storing them.
    pub async fn validate_sla(&self, route: &Route, service: &str, figures: &SlaFigures) -> Result<SlaVerdict, Error> {
        self.send(route, &of_service(Method::POST, service, &["validate_sla_compliance"])?.json(figures)).await?.json()
    }
}
