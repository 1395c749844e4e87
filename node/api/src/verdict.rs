//! The one rule for the cluster's verdict: healthy, degraded or critical. Nodes apply it for `/v1/dashboard` and `/health`, and clients
//! for `tercet status`, `tercet doctor` and the dashboard, each to what it has observed.

use crate::alerts::Alert;
use crate::dashboard::{CloudHealth, Dashboard, SystemHealth, SystemStatus};
use crate::health::Stale;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tercet_core::alerts::Severity;

/// `Dashboard` supplies the counts of services and devices. An acknowledgement or a silence does not change the status, because it repairs nothing.
pub fn assess(
    clouds: BTreeMap<String, CloudHealth>,
    stale: Option<Stale>,
    Dashboard { services, devices, .. }: &Dashboard,
    active: &[&Alert],
) -> SystemHealth {
    use SystemStatus::{Critical, Degraded};
    let mut reasons = Vec::from_iter(stale.map(|why| (Critical, format!("this node may be behind: {}", why.reason()))));
    reasons.extend(clouds.iter().filter_map(|(cloud, health)| match health {
        CloudHealth::Up => None,
        CloudHealth::Convicted => Some((Critical, format!("cloud {cloud} is convicted"))),
        CloudHealth::Down => Some((Degraded, format!("cloud {cloud} is down"))),
        _ => Some((Degraded, format!("cloud {cloud} is unreachable"))),
    }));
    if clouds.values().filter(|health| **health != CloudHealth::Up).count() > 1 {
        reasons.push((Critical, "too many clouds are down, cut off or convicted for an event to become FINAL".into()));
    }
    // The cluster is built to work without one cloud, and that loss is already among the reasons.
    let is_lost_cloud = |alert: &Alert| match alert.name.split_once('.') {
        Some((cloud, "down" | "unreachable")) => clouds.get(cloud).is_some_and(|health| *health != CloudHealth::Up),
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
