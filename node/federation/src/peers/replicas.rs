//! Proposes the Raft entries that set this cloud's region and start the hash by which its replicas are compared.

use super::Shared;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::replicas;
use tokio::time::sleep;

/// The least time between two attempts to commit.
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two questions to the members, while most of them have another region than this leader.
const REGION_PAUSE: Duration = Duration::from_secs(5);

/// Ends once the hash runs and the region is the one in this leader's cluster.toml.
pub(super) async fn lead(shared: Arc<Shared>) {
    // A new leader may not have applied its predecessor's entries yet.
    while shared.replica.linearize().await.is_err() {
        sleep(PAUSE).await;
    }
    let configured = shared.replica.configured_region();
    let mut has_warned = false;
    loop {
        let command = match shared.replica.read(|view| Ok(view.state.replicas().clone())) {
            Ok(known) if known.hash().is_none() => replicas::Command::StartHash,
            Ok(known) if known.region() != Some(configured) => replicas::Command::SetRegion(configured.to_owned()),
            Ok(_) | Err(_) => return,
        };

        if matches!(command, replicas::Command::SetRegion(_)) && !shared.replica.majority_has_region().await {
            if !std::mem::replace(&mut has_warned, true) {
                tercetd_host::warn!(
                    "`region` in cluster.toml is {configured:?}; events get that once most nodes of this cloud run with it"
                );
            }
            sleep(REGION_PAUSE).await;
            continue;
        }

        if !shared.replica.propose(None, Command::Replicas(command)).await.is_ok_and(|done| done.reply.is_ok()) {
            sleep(PAUSE).await;
        }
    }
}
