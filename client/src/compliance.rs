//! Reports a service's real traffic, and compares figures with its tier. A service is named `TENANT/NAME`.

use crate::client::{Client, Route};
use crate::error::Error;
use crate::services::of_service;
use reqwest::Method;
use tercet_api::compliance::{ReportedRequests, RequestReport, SlaFigures, SlaVerdict};
use tercet_core::ids::CloudId;

impl Client {
    /// Clouds do not pass reports on, and an alert needs two of them, so call this for every cloud. Repeating it is safe.
    pub async fn report_requests(&self, cloud: &CloudId, service: &str, report: &RequestReport) -> Result<(), Error> {
        let call = of_service(Method::POST, service, &["requests"])?.json(report);
        self.send(&Route::Only(cloud.clone()), &call).await.map(drop)
    }

    pub async fn reported_requests(&self, route: &Route, service: &str) -> Result<ReportedRequests, Error> {
        self.send(route, &of_service(Method::GET, service, &["requests"])?).await?.json()
    }

    /// Nothing is stored.
    pub async fn validate_sla(&self, route: &Route, service: &str, figures: &SlaFigures) -> Result<SlaVerdict, Error> {
        self.send(route, &of_service(Method::POST, service, &["validate_sla_compliance"])?.json(figures)).await?.json()
    }
}
