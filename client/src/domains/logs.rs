//! Reads the logs of a service's containers. Each call fetches one page from one device.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::domains::services::of_service;
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use std::time::Duration;
use tercet_api::logs::{LogDevices, LogPage, LogQuery};
use tercet_core::ids::CloudId;

/// The timeout of a log request. It exceeds the 8 s that a node waits for the device.
const ANSWER: Duration = Duration::from_secs(10);
/// How long one cloud has before the next one is asked as well. A device answers within about a second.
const HEAD_START: Duration = Duration::from_secs(2);

impl Client {
    /// The devices that may have logs of a service, which is named `TENANT/NAME`.
    pub async fn log_devices(&self, route: &Route, service: &str) -> Result<LogDevices, Error> {
        self.send(route, &of_service(Method::GET, service, &["logs", "devices"])?).await?.json()
    }

    /// Returns a page, and the cloud that relayed it. The device may not reach every cloud that this client does, so unless the route
    /// names only one, the others are asked too when the first one is slow or fails.
    pub async fn logs(&self, route: &Route, service: &str, query: &LogQuery) -> Result<(LogPage, CloudId), Error> {
        let call = of_service(Method::POST, service, &["logs"])?.json(query).attempt_timeout(ANSWER);
        let first = match route {
            Route::Any => self.preferred(),
            Route::Prefer(cloud) | Route::Only(cloud) => cloud,
        };
        let others = self.clouds().iter().map(|cloud| &cloud.name).filter(|cloud| *cloud != first);
        let mut waiting: Vec<&CloudId> = if matches!(route, Route::Only(_)) { Vec::new() } else { others.collect() };
        let (mut asked, mut errors) = (FuturesUnordered::new(), Vec::new());
        asked.push(self.logs_through(first, &call));
        while !asked.is_empty() {
            match tokio::time::timeout(HEAD_START, asked.next()).await {
                Ok(Some(Ok(page))) => return Ok(page),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) | Err(_) => {}
            }
            if let Some(cloud) = waiting.pop() {
                asked.push(self.logs_through(cloud, &call));
            }
        }
        // Prefer a node's refusal to an unreachable cloud, because it explains more.
        let telling =
            errors.into_iter().max_by_key(|error| (error.code().is_some(), !matches!(error, Error::NoQuorum(_))));
        Err(telling.expect("one cloud was asked"))
    }

    async fn logs_through(&self, cloud: &CloudId, call: &Call) -> Result<(LogPage, CloudId), Error> {
        let page = self.send_for(&Route::Only(cloud.clone()), call, Patience::once(ANSWER)).await?.json()?;
        Ok((page, cloud.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};

    #[tokio::test]
    async fn a_device_that_does_not_reach_one_cloud_is_read_through_another() {
        let unreached = node(Duration::ZERO, Some((504, r#"{"code": "outcome_unknown", "retryable": true}"#))).await;
        let relays = node(Duration::ZERO, Some((200, r#"{"lines": [], "truncated": true}"#))).await;
        let client = client_of_played([&[unreached], &[relays], &[1]]);
        let [first, second] = [0, 1].map(|at| client.clouds()[at].name.clone());
        let query = LogQuery::new("rack".parse().unwrap(), 10, None);
        let (page, cloud) = client.logs(&Route::Prefer(first), "shop/web", &query).await.unwrap();
        assert_eq!((page.truncated, cloud), (true, second));
    }
}
