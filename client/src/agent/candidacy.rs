//! Makes a replica a candidate for its service's role while the replica is healthy. As with a warm standby, the
//! container sees the grant in its folder while the replica leads.

use super::config::{Config, RoleConfig};
use super::host::Host;
use super::last_sync::LastSync;
use super::{Shared, grant, role};
use futures::future::{FutureExt, join};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::{LeaseId, TenantId};
use tercet_core::services::replica_holder;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How often a replica with a `sync_probe` reads the role's latest renewal.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct Candidacy {
    health: watch::Sender<Health>,
    task: JoinHandle<()>,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Health {
    is_healthy: bool,
    is_in_sync: bool,
}

impl Candidacy {
    /// Starts a task that campaigns for the role while the replica is marked healthy. The role's folder is inside
    /// `folder`. With a `sync_probe`, the replica must also have the last primary's data.
    pub fn start(host: Arc<Host>, tenant: TenantId, role: LeaseId, folder: PathBuf, has_sync_probe: bool) -> Self {
        // A power cut leaves the files of a tenure that has ended.
        grant::forget(&folder.join(role.as_str()), &host.shared.id);

        let sync = has_sync_probe.then(|| LastSync::open(host.clone(), tenant.clone(), role.clone(), &folder));
        let ((health, changes), (fails, failing)) = (watch::channel(Health::default()), watch::channel(true));
        let both = join(judge(changes, sync, fails), stand(host, tenant, role, folder, failing));
        Self { health, task: tokio::spawn(both.map(drop)) }
    }

    pub fn set_health(&self, is_healthy: bool, is_in_sync: bool) {
        let new = Health { is_healthy, is_in_sync };
        self.health.send_if_modified(|health| std::mem::replace(health, new) != new);
    }

    /// Stops campaigning for the role, and returns once the role has been released.
    pub async fn resign(self) {
        drop(self.health);
        let _ = self.task.await;
    }
}

/// Keeps `fails` true while the replica may not lead, until the candidacy is dropped.
async fn judge(mut health: watch::Receiver<Health>, mut sync: Option<LastSync>, fails: watch::Sender<bool>) {
    let mut has_data = sync.is_none();
    loop {
        let Health { is_healthy, is_in_sync } = *health.borrow_and_update();
        let may_lead = is_healthy && has_data;
        fails.send_if_modified(|fails| std::mem::replace(fails, !may_lead) == may_lead);

        // A slow cloud must not delay the release of the role after a failure.
        let check = async {
            let Some(sync) = &mut sync else { return std::future::pending().await };
            sleep(CHECK_EVERY).await;
            sync.has_data(is_in_sync).await
        };
        tokio::select! {
            changed = health.changed() => if changed.is_err() { return },
            verdict = check => has_data = verdict.unwrap_or(has_data),
        }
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
