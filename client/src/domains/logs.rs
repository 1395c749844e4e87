//! Reads the logs of a service's containers. Each call fetches one page from one device.

use crate::connection::client::{Patience, Route};
use crate::connection::error::Error;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::domains::services::of_service;
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use std::time::Duration;
use tercet_api::logs::{LogDevices, LogPage, LogQuery, LogTime};
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;

/// The timeout of a log request. It exceeds the 8 s that a node waits for the device.
const ANSWER: Duration = Duration::from_secs(10);
/// How long one cloud has before the next one is asked as well. A device answers within about a second.
const HEAD_START: Duration = Duration::from_secs(2);
/// How far the time of a line may be ahead of this machine's clock before a second cloud is asked.
const MAX_AHEAD: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl OneCloud {
    /// The devices that may have logs of a service, which is named `TENANT/NAME`.
    pub async fn log_devices(&self, service: &str) -> Reply<LogDevices> {
        self.json(&of_service(Method::GET, service, &["logs", "devices"])?).await
    }

    /// Returns a page, which a cloud relays from the device. The device may not reach every cloud that this client does, so unless the
    /// route names only one, the others are asked too when the first one is slow or fails. They are also asked if a page ends in the
    /// future, because a follower asks only for later lines: the page that ends first is returned.
    pub async fn logs(&self, service: &str, query: &LogQuery) -> Reply<LogPage> {
        let call = &of_service(Method::POST, service, &["logs"])?.json(query).attempt_timeout(ANSWER);
        let through = |cloud: &CloudId| {
            let cloud = self.only(cloud).with_patience(Patience::once(ANSWER));
            async move { cloud.json::<LogPage>(call).await }
        };
        let others = self.client().clouds().iter().map(|cloud| &cloud.name).filter(|cloud| *cloud != self.first());
        let mut waiting: Vec<&CloudId> = others.filter(|_| !matches!(self.route(), Route::Only(_))).collect();
        let (mut asked, mut errors) = (FuturesUnordered::new(), Vec::<ReplyError>::new());
        let mut ahead = None::<(LogTime, Unverified<LogPage>)>;
        asked.push(through(self.first()));
        while !asked.is_empty() {
            match tokio::time::timeout(HEAD_START, asked.next()).await {
                Ok(Some(Ok(page))) => match (time_ahead(&page), ahead.take()) {
                    (Some(time), None) => ahead = Some((time, page)),
                    (Some(time), Some((earlier, first))) if earlier <= time => return Ok(first),
                    _ => return Ok(page),
                },
                Ok(Some(Err(error))) => errors.push(error),
                Err(_) if ahead.is_some() && waiting.is_empty() => break,
                Ok(None) | Err(_) => {}
            }
            asked.extend(waiting.pop().map(through));
        }
        ahead.map(|(_, page)| page).ok_or_else(|| self.most_telling(errors))
    }

    /// A refusal that a quorum gave. Otherwise a retryable error comes first, so that one cloud's refusal ends nothing, and a node's own
    /// comes before an unreachable cloud, because it explains more.
    fn most_telling(&self, mut errors: Vec<ReplyError>) -> ReplyError {
        let code = |error: &ReplyError| error.refusal().map(|it| it.code.clone());
        let has_quorum = |error: &ReplyError| {
            let alike = errors.iter().filter(|other| code(other) == code(error));
            code(error).is_some() && self.client().is_quorum(alike.filter_map(ReplyError::cloud))
        };
        if let Some(at) = errors.iter().position(has_quorum) {
            return errors.swap_remove(at).confirmed(&errors);
        }
        let rank = |error: &ReplyError| {
            let error = Error::from(error.clone());
            (error.is_retryable(), error.code().is_some(), !matches!(error, Error::NoQuorum(_)))
        };
        errors.into_iter().max_by_key(rank).expect("one cloud was asked")
    }
}

/// The latest time in a page, if that is in the future.
fn time_ahead(page: &Unverified<LogPage>) -> Option<LogTime> {
    let limit = Duration::from_millis(crate::clock::now().0) + MAX_AHEAD;
    let latest = page.as_ref().map(|page: &LogPage| page.lines.iter().map(|line| line.time).max());
    latest.believe("it only chooses whose unverified page is returned").filter(|it| Duration::from_nanos(it.0) > limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};

    #[tokio::test]
    async fn a_page_that_ends_in_the_future_yields_to_another_clouds() {
        let mut ports = Vec::new();
        for year in [2020, 2020, 2200] {
            let line = serde_json::json!({ "time": format!("{year}-01-01T00:00:00Z"), "version": 1, "stream": "stdout", "text": "" });
            ports.push([node(Duration::ZERO, Some((200, &format!(r#"{{"lines":[{line}]}}"#)))).await]);
        }
        let (client, gcp) = (client_of_played([&ports[0], &ports[1], &ports[2]]), CloudId::new("gcp").unwrap());
        let query = LogQuery::new("nyc-1".parse().unwrap(), 10, None);
        let page = client.one_cloud(&Route::Prefer(gcp.clone())).logs("shop/web", &query).await.unwrap();
        assert_ne!(*page.cloud(), gcp);
        assert!(client.only(&gcp).logs("shop/web", &query).await.is_ok());
    }

    #[tokio::test]
    async fn a_device_that_does_not_reach_one_cloud_is_read_through_another() {
        let unreached = node(Duration::ZERO, Some((504, r#"{"code": "outcome_unknown", "retryable": true}"#))).await;
        let relays = node(Duration::ZERO, Some((200, r#"{"lines": [], "truncated": true}"#))).await;
        let client = client_of_played([&[unreached], &[relays], &[1]]);
        let [first, second] = [0, 1].map(|at| client.clouds()[at].name.clone());
        let query = LogQuery::new("rack".parse().unwrap(), 10, None);
        let page = client.one_cloud(&Route::Prefer(first)).logs("shop/web", &query).await.unwrap();
        assert_eq!(page.map(|page| page.truncated).to_string(), format!("true (answered by {second})"));
    }

    #[tokio::test]
    async fn one_clouds_refusal_does_not_end_the_wait_for_a_device() {
        let unreached = node(Duration::ZERO, Some((504, r#"{"code": "outcome_unknown", "retryable": true}"#))).await;
        let refuses = node(Duration::ZERO, Some((403, r#"{"code": "forbidden"}"#))).await;
        let query = LogQuery::new("rack".parse().unwrap(), 10, None);
        for (second, is_retryable) in [(unreached, true), (refuses, false)] {
            let cloud = client_of_played([&[refuses], &[second], &[unreached]]).one_cloud(&Route::Any);
            assert_eq!(Error::from(cloud.logs("shop/web", &query).await.unwrap_err()).is_retryable(), is_retryable);
        }
    }
}
