//! Decides whether the data of a replicated service survives the loss of one replica's volumes.

use crate::{Client, Error, OneCloud};
use tercet_api::services::ServiceDetails;
use tercet_core::services::{DeviceId, Phase};

/// The state of a service's other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherCopies {
    /// The service does not replicate its data, or has no other replica.
    None,
    /// Another replica is healthy and in sync.
    Healthy,
    /// No other replica is healthy and in sync, so an empty one would win the role, and the others would copy from it.
    Unhealthy,
}

/// What a quorum says about the replicas that are not on `device`.
pub async fn other_copies(client: &Client, service: &str, device: &DeviceId) -> Result<OtherCopies, Error> {
    let read = |cloud: OneCloud| async move { cloud.service_details(service).await };
    let what = format!("whether another replica of {service} is healthy");
    let judge = |ServiceDetails { summary, definition, replicas, .. }: &ServiceDetails| {
        let is_replicated = definition.may_replicate() && definition.image.is_some();
        let others = summary.devices.iter().map(|replica| &replica.device).filter(|it| *it != device);
        let phase = |other| replicas.get(other).filter(|it| !it.is_out_of_sync()).map(|it| it.phase);
        let others = Vec::from_iter(others.map(phase));
        let has_copies = is_replicated && !others.is_empty();
        Some((has_copies, !has_copies || is_safe(&others)))
    };
    Ok(match *client.quorum_by(&what, read, judge).await?.0 {
        (false, _) => OtherCopies::None,
        (true, true) => OtherCopies::Healthy,
        (true, false) => OtherCopies::Unhealthy,
    })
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
