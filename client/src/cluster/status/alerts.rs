//! The alerts of the whole cluster. Only the cloud that observed a local alert has it, so every cloud is asked.

use super::NODE_TIMEOUT;
use crate::connection::client::{Client, Patience};
use futures::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::alerts::Alert;
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;
use tokio::time::timeout;

/// How long all pages of one cloud's alerts may take, however large they are.
const LIST_TIMEOUT: Duration = Duration::from_secs(8);

/// The alerts that the clouds reported.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterAlerts {
    /// All alerts, the most severe first. An alert that clouds agree on is listed once. Any other has the `cloud` that
    /// listed it, and rests on that cloud's word.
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

#[doc(hidden)]
impl Client {
    /// Asks every cloud once, all at the same time.
    pub async fn cluster_alerts(&self) -> ClusterAlerts {
        let client = self.with_patience(Patience::once(NODE_TIMEOUT));
        let clouds = Vec::from_iter(self.clouds().iter().map(|cloud| client.only(&cloud.name)));
        let answers = join_all(Vec::from_iter(clouds.iter().map(|cloud| timeout(LIST_TIMEOUT, cloud.alerts())))).await;
        let (mut lists, mut unanswered) = (Vec::new(), Vec::new());
        for (cloud, answer) in clouds.iter().zip(answers) {
            match answer {
                Ok(Ok(list)) => lists.push(list),
                _ => unanswered.push(cloud.first().clone()),
            }
        }
        ClusterAlerts::new(self.attribute(lists), unanswered)
    }

    /// Returns the alerts that a quorum lists alike, and the others under the name of the cloud that listed them. An alert that is not
    /// local is left out if a quorum lacks it, or has another version of it.
    fn attribute(&self, lists: Vec<Unverified<Vec<Alert>>>) -> Vec<Alert> {
        let answering = Vec::from_iter(lists.iter().map(|list| list.cloud().clone()));
        let (mut alerts, mut shared) = (Vec::new(), BTreeMap::<String, BTreeMap<&CloudId, Alert>>::new());
        for (cloud, list) in answering.iter().zip(lists) {
            for alert in list.believe("each alert is confirmed by a quorum, or gets the name of this cloud") {
                if alert.cloud.is_some() || alert.node.is_some() {
                    alerts.push(self.alert_of(cloud, alert));
                } else {
                    shared.entry(alert.name.clone()).or_default().insert(cloud, alert);
                }
            }
        }
        for listed in shared.into_values() {
            let said = answering.iter().map(|cloud| Unverified::new(cloud, listed.get(cloud)));
            match self.agreed_among(said) {
                Some(agreed) => alerts.extend(agreed.into_inner().cloned()),
                None => alerts.extend(listed.iter().map(|(cloud, alert)| self.alert_of(cloud, alert.clone()))),
            }
        }
        alerts
    }

    fn alert_of(&self, cloud: &CloudId, alert: Alert) -> Alert {
        Alert {
            name: self.text_of(cloud, &alert.name),
            says: self.text_of(cloud, &alert.says),
            acknowledged_by: alert.acknowledged_by.map(|by| self.text_of(cloud, &by)),
            cloud: Some(cloud.clone()),
            node: alert.node.filter(|node| !self.is_foreign(cloud, node.as_str())),
            ..alert
        }
    }
}

/// Removes duplicate alerts and sorts them by severity. If a lagging cloud has an older version of an alert, the latest
/// wins.
fn merge(mut alerts: Vec<Alert>) -> Vec<Alert> {
    alerts.sort_by_cached_key(|alert| {
        (alert.name.clone(), alert.cloud.clone(), alert.node.clone(), Reverse(alert.version))
    });
    alerts
        .dedup_by(|later, first| (&later.name, &later.cloud, &later.node) == (&first.name, &first.cloud, &first.node));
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

#[cfg(test)]
#[tokio::test]
async fn one_cloud_cannot_forge_an_agreed_alert_or_one_of_another_cloud() {
    let client = crate::connection::client::tests::client();
    let [aws, azure, gcp] = [0, 1, 2].map(|at| &client.clouds()[at]);
    let json = serde_json::json!({ "name": "web.silent", "severity": "high", "says": "", "version": 1, "since": 1 });
    let real: Alert = serde_json::from_value(json).unwrap();
    let muted = Alert { version: 9, acknowledged_by: Some("ann".into()), ..real.clone() };
    let invented = Alert { name: "gcp.convicted".into(), ..real.clone() };
    let framing = Alert { cloud: Some(gcp.name.clone()), node: Some(gcp.nodes[0].id.clone()), ..real.clone() };
    let lists = [(aws, vec![muted, invented, framing]), (azure, vec![real.clone()]), (gcp, vec![real.clone()])];
    let lists = lists.map(|(cloud, list)| Unverified::new(&cloud.name, list));
    let named = Alert { cloud: Some(aws.name.clone()), ..real.clone() };
    assert_eq!(merge(client.attribute(lists.to_vec())), [real, named]);
    assert!(client.attribute(lists[..2].to_vec()).iter().all(|alert| alert.cloud.is_some()));
}
