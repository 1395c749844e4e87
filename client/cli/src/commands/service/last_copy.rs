//! Guards the data of a replicated service when a person gives up one replica's volumes.

use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use tercet::OneCloud;
use tercet_api::services::ServiceDetails;
use tercet_core::services::{DeviceId, Phase};

/// Refuses to empty the replica on `device` while no other is healthy. It would win the role, and the others would then
/// copy from it.
pub async fn expect_another(cluster: &Cluster<'_>, service: &str, device: &DeviceId) -> Result<(), Failure> {
    let read = |cloud: OneCloud| async move { cloud.service_details(service).await };
    let what = format!("whether another replica of {service} is healthy");
    if *cluster.client.quorum_by(&what, read, |details| Some(is_safe(details, device))).await?.0 {
        return Ok(());
    }
    let why = format!(
        "no other replica of {service} is healthy, so the empty one on {device} would become the primary; nothing was changed\n\
         start a replica that has the data first, or pass --force if none has it"
    );
    Err(Failure::new(REFUSED, why))
}

fn is_safe(ServiceDetails { summary, definition, replicas, .. }: &ServiceDetails, device: &DeviceId) -> bool {
    let is_replicated = definition.as_ref().is_some_and(|it| it.may_replicate() && it.image.is_some());
    let others = Vec::from_iter(summary.devices.iter().map(|replica| &replica.device).filter(|it| *it != device));
    let is_healthy = |other: &&DeviceId| replicas.get(*other).is_some_and(|it| it.phase == Phase::Healthy);
    !is_replicated || others.is_empty() || others.iter().any(is_healthy)
}
