//! The alerts of the whole cluster. Only the cloud that observed a local alert has it, so every cloud is asked.

use super::NODE_TIMEOUT;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use futures::future::join_all;
use std::cmp::Reverse;
use tercet_api::alerts::{Alert, Alerts};
use tercet_core::ids::CloudId;

/// The alerts that the clouds reported.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterAlerts {
    /// All alerts, the most severe first. An alert that clouds agree on is listed once.
    pub alerts: Vec<Alert>,
    /// Clouds that gave no answer: their local alerts are missing.
    pub unanswered: Vec<CloudId>,
}

impl ClusterAlerts {
    /// Merges the alerts that the clouds listed.
    pub fn new(listed: Vec<Alert>, unanswered: Vec<CloudId>) -> Self {
        Self { alerts: merge(listed), unanswered }
    }
}

impl Client {
    /// Asks every cloud once, all at the same time.
    pub async fn cluster_alerts(&self) -> ClusterAlerts {
        let answers = join_all(self.clouds().iter().map(|cloud| self.alerts_of(&cloud.name))).await;
        let (mut alerts, mut unanswered) = (Vec::new(), Vec::new());
        for (cloud, answer) in self.clouds().iter().zip(answers) {
            match answer {
                Ok(answer) => alerts.extend(answer),
                Err(_) => unanswered.push(cloud.name.clone()),
            }
        }
        ClusterAlerts::new(alerts, unanswered)
    }

    async fn alerts_of(&self, cloud: &CloudId) -> Result<Vec<Alert>, Error> {
        let (route, mut alerts, mut after) = (Route::Only(cloud.clone()), Vec::new(), String::new());
        loop {
            let call = Call::get(&["v1", "alerts"]).query_unless_empty("after", &after);
            let page: Alerts = self.send_for(&route, &call, Patience::once(NODE_TIMEOUT)).await?.json()?;
            alerts.extend(page.alerts);
            match page.next.filter(|next| *next > after) {
                Some(next) => after = next,
                None => return Ok(alerts),
            }
        }
    }
}

/// Removes duplicate alerts and sorts them by severity. If a lagging cloud has an older version of an alert, the latest
/// wins.
fn merge(mut alerts: Vec<Alert>) -> Vec<Alert> {
    alerts.sort_by_cached_key(|alert| (alert.name.clone(), alert.node.clone(), Reverse(alert.version)));
    alerts.dedup_by(|later, first| later.name == first.name && later.node == first.node);
    alerts.sort_by_key(|alert| Reverse(alert.severity));
    alerts
}

#[cfg(test)]
#[test]
fn an_agreed_alert_is_listed_once_and_a_local_one_for_each_node() {
    let alert = |name: &str, version: u64, node: Option<&str>| -> Alert {
        let json = serde_json::json!({ "name": name, "severity": "high", "says": "", "version": version, "since": 1, "node": node });
        serde_json::from_value(json).unwrap()
    };
    let local = [alert("dns.toml.invalid", 1, Some("aws-1")), alert("dns.toml.invalid", 1, Some("gcp-1"))];
    let agreed = [alert("web.silent", 1, None), alert("web.silent", 3, None)];
    assert_eq!(merge([agreed.clone(), local.clone()].concat()), [&local[..], &agreed[1..]].concat());
}
