//! Makes a replica a candidate for its service's role while the replica is healthy. As with a warm standby, the
//! container sees the grant in its folder while the replica leads.

use super::config::{Config, RoleConfig};
use super::host::Host;
use super::{Shared, grant, role};
use std::path::PathBuf;
use std::sync::Arc;
use tercet_core::ids::{LeaseId, TenantId};
use tercet_core::services::replica_holder;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

pub struct Candidacy {
    fails: watch::Sender<bool>,
    task: JoinHandle<Option<()>>,
}

impl Candidacy {
    /// Starts a task that campaigns for the role while the replica is marked healthy. The role's folder is inside
    /// `folder`.
    pub fn start(host: Arc<Host>, tenant: TenantId, role: LeaseId, folder: PathBuf) -> Self {
        // A power cut leaves the files of a tenure that has ended.
        grant::forget(&folder.join(role.as_str()), &host.shared.id);
        let (fails, failing) = watch::channel(true);
        Self { fails, task: tokio::spawn(stand(host, tenant, role, folder, failing)) }
    }

    pub fn set_healthy(&self, is_healthy: bool) {
        self.fails.send_if_modified(|fails| std::mem::replace(fails, !is_healthy) == is_healthy);
    }

    /// Stops campaigning for the role, and returns once the role has been released.
    pub async fn resign(self) {
        drop(self.fails);
        let _ = self.task.await;
    }
}

async fn stand(
    host: Arc<Host>,
    tenant: TenantId,
    name: LeaseId,
    state_dir: PathBuf,
    mut failing: watch::Receiver<bool>,
) -> Option<()> {
    let shared = &host.shared;
    // The replica campaigns for its role under a holder name of its own, because the device's agent is a witness: an
    // agent that reports to the clouds, but may not hold a role.
    let id = replica_holder(&host.device)?;
    let config =
        Config { id, report_every: shared.report_every, state_dir, engine: None, listen: None, roles: Vec::new() };
    let (client, trust) = (shared.client.clone(), shared.trust.clone());
    let holder = Shared::new(client, trust, tenant, shared.secret.clone(), &config).await.ok()?;
    // The device's heartbeat speaks for the replica, and a handover waits for a fresh one.
    let holder = Arc::new(Shared { report_now: shared.report_now.clone(), ..holder });
    let (on_promote, on_demote, ready, epoch_file, drain, container) = Default::default();
    let role = RoleConfig { name, on_promote, on_demote, ready, epoch_file, drain, container };
    while failing.has_changed().is_ok() && failing.wait_for(|fails| !fails).await.is_ok() {
        let (_none, deployments) = mpsc::channel(1);
        role::run(holder.clone(), role.clone(), deployments, failing.clone()).await;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_with_long_names_hold_roles_under_different_names() {
        let of = |device: &str| replica_holder(&device.parse().unwrap()).unwrap();
        assert_eq!(of("nyc-1").as_str(), "on-nyc-1");
        assert_ne!(of(&format!("{}a", "d".repeat(63))), of(&format!("{}b", "d".repeat(63))));
    }
}
