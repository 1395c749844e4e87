//! The overall status in the summary, and the reasons for it.

use crate::federation::UNREACHABLE;
use crate::http::Context;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tercet_api::alerts::Alert;
use tercet_api::dashboard::{CloudHealth, Dashboard, SystemHealth, SystemStatus};
use tercet_api::health::Stale;
use tercet_core::alerts::{self, Severity};
use tercet_core::ids::CloudId;
use tercet_core::records::Broken;

/// Only a leader has connections to the other clouds, so a follower goes by its leader's `local` alerts.
pub fn clouds(context: &Context, local: &[Alert]) -> Result<BTreeMap<String, CloudHealth>, Broken> {
    let (api, down) = (&context.api, context.down());
    let (is_leader, peers) = (api.replica.leadership().borrow().is_leader, api.federation.peers());
    let is_unreachable = |cloud: &CloudId| match is_leader {
        true => *cloud != context.cloud && !peers.iter().any(|peer| peer.cloud == *cloud && peer.connected),
        false => local.iter().any(|alert| alert.name == alerts::name(cloud.as_str(), UNREACHABLE)),
    };
    api.replica.read(|view| {
        let health = |cloud: &CloudId| match cloud {
            _ if view.state.is_flagged(cloud) => CloudHealth::Convicted,
            _ if down.contains(cloud) => CloudHealth::Down,
            _ if is_unreachable(cloud) => CloudHealth::Unreachable,
            _ => CloudHealth::Up,
        };
        Ok(view.state.genesis().clouds().map(|cloud| (cloud.to_string(), health(cloud))).collect())
    })
}

/// An acknowledgement or a silence does not change the status, because it repairs nothing.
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
        CloudHealth::Convicted => Some((Critical, format!("cloud {cloud} is proven to have lied"))),
        CloudHealth::Down => Some((Degraded, format!("cloud {cloud} is down"))),
        _ => Some((Degraded, format!("cloud {cloud} is unreachable"))),
    }));
    // The cluster is built to work without one cloud, and that loss is already among the reasons.
    let is_lost_cloud = |alert: &Alert| match alert.name.split_once('.') {
        Some((cloud, "down" | UNREACHABLE)) => clouds.get(cloud).is_some_and(|health| *health != CloudHealth::Up),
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
    let mut health = SystemHealth::default();
    health.status = reasons.first().map_or(SystemStatus::Healthy, |(status, _)| *status);
    (health.reasons, health.clouds) = (reasons.into_iter().map(|(_, reason)| reason).collect(), clouds);
    health
}
