//! The one rule for the cluster's verdict: healthy, degraded or critical. Nodes apply it for `/v1/dashboard` and `/health`, and clients
//! for `tercet status`, `tercet doctor` and the dashboard, each to what it has observed.

use crate::alerts::Alert;
use crate::dashboard::{CloudHealth, Dashboard, SystemHealth, SystemStatus};
use crate::health::Stale;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::alerts::Severity;

/// The suffix of the local alert about another cloud that answers, but makes no progress.
pub const STALLED: &str = "stalled";
const HUNG_DISK: &str = "node.disk.stalled";
const SLOW_DISK: &str = "node.disk.slow";

/// The number of other clouds that see no progress at this cloud.
fn witnesses(cloud: &str, active: &[&Alert]) -> usize {
    let alerts = active.iter().filter(|alert| alert.name.split_once('.') == Some((cloud, STALLED)));
    BTreeSet::from_iter(alerts.filter_map(|alert| alert.cloud.as_ref()).filter(|by| by.as_str() != cloud)).len()
}

/// Whether both other clouds see no progress at this cloud.
pub fn is_stalled(cloud: &str, active: &[&Alert]) -> bool {
    witnesses(cloud, active) > 1
}

/// `Dashboard` supplies the counts of services and devices. An acknowledgement or a silence does not change the status, because it repairs nothing.
pub fn assess(
    mut clouds: BTreeMap<String, CloudHealth>,
    stale: Option<Stale>,
    Dashboard { services, devices, .. }: &Dashboard,
    active: &[&Alert],
) -> SystemHealth {
    use SystemStatus::{Critical, Degraded};
    for (cloud, health) in &mut clouds {
        if *health == CloudHealth::Up && is_stalled(cloud, active) {
            *health = CloudHealth::Down;
        }
    }
    let has_alert = |cloud: &str, name: &str| {
        active.iter().any(|alert| alert.name == name && alert.cloud.as_ref().is_some_and(|it| it.as_str() == cloud))
    };
    let mut reasons = Vec::from_iter(stale.map(|why| (Critical, format!("this node may be behind: {}", why.reason()))));
    reasons.extend(clouds.iter().filter_map(|(cloud, health)| match health {
        CloudHealth::Up => None,
        CloudHealth::Convicted => Some((Critical, format!("cloud {cloud} is convicted"))),
        CloudHealth::Down if has_alert(cloud, HUNG_DISK) => {
            Some((Degraded, format!("cloud {cloud} is down: a disk hangs")))
        }
        CloudHealth::Down if has_alert(cloud, SLOW_DISK) => {
            Some((Degraded, format!("cloud {cloud} is down: a disk is too slow")))
        }
        CloudHealth::Down if witnesses(cloud, active) > 0 => {
            Some((Degraded, format!("cloud {cloud} is down: it answers, but makes no progress")))
        }
        CloudHealth::Down => Some((Degraded, format!("cloud {cloud} is down"))),
        _ => Some((Degraded, format!("cloud {cloud} is unreachable"))),
    }));
    if clouds.values().filter(|health| **health != CloudHealth::Up).count() > 1 {
        reasons.push((Critical, "too many clouds are down, cut off or convicted for an event to become FINAL".into()));
    }
    // The cluster is built to work without one cloud, and that loss is already among the reasons.
    let is_lost_cloud = |alert: &Alert| match alert.name.split_once('.') {
        Some((cloud, "down" | "unreachable" | STALLED)) => {
            clouds.get(cloud).is_some_and(|health| *health != CloudHealth::Up)
        }
        _ => false,
    };
    let alerts = |severity| active.iter().filter(|it| it.severity == severity && !is_lost_cloud(it)).count() as u64;
    let counted = [
        (Critical, services.down, "service", "down"),
        (Critical, alerts(Severity::Critical), "critical alert", "active"),
        (Degraded, devices.dead, "device", "dead"),
        (Degraded, devices.failing, "device", "unable to run containers"),
        (Degraded, services.unplaced, "service", "without devices"),
        (Degraded, services.degraded, "service", "degraded"),
        (Degraded, alerts(Severity::High), "high-severity alert", "active"),
        (Degraded, alerts(Severity::Medium), "medium-severity alert", "active"),
    ];
    reasons.extend(counted.into_iter().filter(|(_, count, ..)| *count > 0).map(|(status, count, noun, state)| {
        (status, format!("{count} {noun}{} {state}", if count == 1 { " is" } else { "s are" }))
    }));
    reasons.sort_by_key(|(status, _)| Reverse(*status));
    SystemHealth {
        status: reasons.first().map_or(SystemStatus::Healthy, |(status, _)| *status),
        reasons: reasons.into_iter().map(|(_, reason)| reason).collect(),
        clouds,
    }
}

/// The status with its reasons, as in `degraded: cloud gcp is down`.
impl std::fmt::Display for SystemHealth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let colon = if self.reasons.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.status.as_str(), self.reasons.join("; "))
    }
}

#[cfg(test)]
#[test]
fn a_cloud_is_stalled_only_if_both_others_say_so() {
    let verdict = |alerts: &[(&str, &str)]| {
        let alert = |(cloud, name): &(&str, &str)| -> Alert {
            let json = serde_json::json!({ "name": name, "severity": "high", "says": "", "version": 1, "since": 1, "cloud": cloud });
            serde_json::from_value(json).unwrap()
        };
        let alerts = Vec::from_iter(alerts.iter().map(alert));
        let clouds = ["aws", "azure", "gcp"].map(|cloud| (cloud.to_owned(), CloudHealth::Up));
        assess(clouds.into(), None, &Dashboard::default(), &Vec::from_iter(&alerts)).to_string()
    };
    let [aws, azure] = [("aws", "gcp.stalled"), ("azure", "gcp.stalled")];
    assert_eq!(verdict(&[aws, aws]), "degraded: 2 high-severity alerts are active");
    assert_eq!(verdict(&[aws, azure]), "degraded: cloud gcp is down: it answers, but makes no progress");
    assert!(verdict(&[aws, azure, ("gcp", HUNG_DISK)]).starts_with("degraded: cloud gcp is down: a disk hangs"));
    assert!(verdict(&[aws, azure, ("gcp", SLOW_DISK)]).starts_with("degraded: cloud gcp is down: a disk is too slow"));
}
