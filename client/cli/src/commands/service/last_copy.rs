//! Guards the data of a replicated service when a person gives up one replica's volumes.

use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use tercet::OneCloud;
use tercet::leases::Views;
use tercet_api::services::ServiceDetails;
use tercet_core::services::{DeviceId, Phase, ServiceDefinition};

/// Refuses to empty the replica on `device` while no other is healthy. It would win the role, and the others would then
/// copy from it.
pub async fn expect_another(cluster: &Cluster<'_>, service: &str, device: &DeviceId) -> Result<(), Failure> {
    let read = |cloud: OneCloud| async move { cloud.service_details(service).await };
    let what = format!("whether another replica of {service} is healthy");
    let judge = |ServiceDetails { summary, definition, replicas, .. }: &ServiceDetails| {
        let is_replicated = definition.as_ref().is_some_and(|it| it.may_replicate() && it.image.is_some());
        let others = summary.devices.iter().map(|replica| &replica.device).filter(|it| *it != device);
        let phase = |other| replicas.get(other).filter(|it| !it.is_out_of_sync()).map(|it| it.phase);
        Some(!is_replicated || is_safe(&Vec::from_iter(others.map(phase))))
    };
    if *cluster.client.quorum_by(&what, read, judge).await?.0 {
        return Ok(());
    }
    let why = format!(
        "no other replica of {service} is healthy and in sync, so the empty one on {device} would become the primary; nothing was changed\n\
         start a replica that has the data first, or pass --force if none has it"
    );
    Err(Failure::new(REFUSED, why))
}

/// Whether the replica on `device` holds its service's role, as far as the caller can tell.
pub async fn is_primary(cluster: &Cluster<'_>, service: &str, declared: &ServiceDefinition, device: &DeviceId) -> bool {
    let tenant = service.split('/').next().unwrap_or_default();
    let (Ok(tenant), Ok(Some(role))) = (tenant.parse(), declared.lease(tenant)) else { return false };
    let Ok(views) = Views::ask(&cluster.client, &tenant, &role).await else { return false };
    views.holder(cluster.client.clouds().len()).is_some_and(|(holder, _)| declared.is_holder(holder, device))
}

/// `others` has the phase of each other replica, if it reports one and is not out of sync.
fn is_safe(others: &[Option<Phase>]) -> bool {
    others.is_empty() || others.contains(&Some(Phase::Healthy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_emptied_only_if_it_is_the_only_one_or_another_is_healthy() {
        assert!(is_safe(&[]) && is_safe(&[None, Some(Phase::Healthy)]));
        assert!(!is_safe(&[None]) && !is_safe(&[Some(Phase::Starting), Some(Phase::Failed)]));
    }
}
