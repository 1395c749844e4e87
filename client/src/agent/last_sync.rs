//! Decides whether a replica with a `sync_probe` has the last primary's data. Every standby fails that probe once the primary is gone,
//! so each one records the primary's latest renewal while it passes, and later compares that with the last renewal of all.

use super::host::Host;
use crate::base::files::{self, Readers};
use crate::connection::client::Patience;
use crate::domains::leases::Views;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::Campaign;
use tercet_core::services::replica_holder;

/// A primary that hangs goes on renewing until three probes have timed out, while its standbys have already lost their sync.
const HANGS_FOR: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub struct LastSync {
    host: Arc<Host>,
    tenant: TenantId,
    role: LeaseId,
    /// Keeps `last` through a restart of the machine.
    file: PathBuf,
    last: Option<Seen>,
}

/// A role's state, as two clouds give it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Seen {
    /// The fencing token of the latest renewal, and its number. Both are 0 if the role was never held.
    renewal: (u64, u64),
    holder: Option<HolderId>,
    preferred: Option<HolderId>,
}

impl LastSync {
    pub fn open(host: Arc<Host>, tenant: TenantId, role: LeaseId, folder: &Path) -> Self {
        let file = folder.join(format!("{role}.in-sync"));
        let last = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { host, tenant, role, file, last }
    }

    /// Returns `None` while too few clouds answer.
    pub async fn has_data(&mut self, is_in_sync: bool) -> Option<bool> {
        let client = self.host.shared.client.with_patience(Patience::once(READ_TIMEOUT));
        let views = Views::ask(&client, &self.tenant, &self.role).await.ok()?;
        let now = Seen::of(&views)?;

        if is_in_sync && self.last.as_ref() != Some(&now) {
            if let Err(error) =
                files::replace(&self.file, serde_json::json!(now).to_string().as_bytes(), Readers::Owner)
            {
                tracing::warn!("cannot write {}: {error}", self.file.display());
            }
            self.last = Some(now.clone());
        }

        let lease = Duration::from_millis(views.prevailing().lease_duration_ms.into());
        let own = replica_holder(&self.host.device)?;
        Some(now.admits(&own, self.last.as_ref(), lease / Campaign::RENEWALS))
    }
}

impl Seen {
    fn of(views: &Views) -> Option<Self> {
        let votes = || views.views.iter().map(|view| view.vote.as_ref());
        let mut renewals = Vec::from_iter(votes().map(|vote| vote.map_or((0, 0), |it| (it.token, it.renewal))));
        renewals.sort_unstable();

        Some(Self {
            // One cloud cannot raise the second highest.
            renewal: *renewals.iter().nth_back(1)?,
            holder: named_twice(votes().map(|vote| vote.map(|it| &it.holder))),
            preferred: named_twice(views.views.iter().map(|view| view.preferred_holder.as_ref())),
        })
    }

    /// Whether the replica `own`, which was `last` in sync then, may campaign now.
    fn admits(&self, own: &HolderId, last: Option<&Self>, renews_every: Duration) -> bool {
        let (token, renewal) = self.renewal;
        let was_in_sync = last.is_some_and(|last| {
            let missed = u32::try_from(renewal.saturating_sub(last.renewal.1)).unwrap_or(u32::MAX);
            last.renewal.0 == token && renews_every.saturating_mul(missed) <= HANGS_FOR
        });

        // A replica that is out of sync becomes the preferred holder only with --force.
        let is_preferred = |seen: &Self| seen.preferred.as_ref() == Some(own);
        let is_forced = is_preferred(self) && !last.is_some_and(is_preferred);

        token == 0 || self.holder.as_ref() == Some(own) || was_in_sync || is_forced
    }
}

fn named_twice<'a>(names: impl Iterator<Item = Option<&'a HolderId>>) -> Option<HolderId> {
    let names = Vec::from_iter(names.flatten());
    names.iter().copied().find(|name| names.iter().filter(|other| *other == name).count() > 1).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_primary_a_standby_that_was_in_sync_and_a_forced_one_campaign() {
        let [primary, standby] = ["on-a", "on-b"].map(|name| HolderId::new(name).unwrap());
        let seen = |token, renewal| Seen { renewal: (token, renewal), holder: Some(primary.clone()), preferred: None };
        let preferring = |seen: Seen| Seen { preferred: Some(standby.clone()), ..seen };
        let admits = |now: Seen, own, last: Option<Seen>| now.admits(own, last.as_ref(), Duration::from_secs(2));

        assert!(admits(seen(0, 0), &standby, None), "nobody has led yet");
        assert!(admits(seen(3, 50), &primary, None));
        assert!(admits(seen(3, 50), &standby, Some(seen(3, 43))), "the primary hung");
        for last in [None, Some(seen(3, 42)), Some(seen(2, 50))] {
            assert!(!admits(seen(3, 50), &standby, last.clone()), "{last:?}");
            assert!(admits(preferring(seen(3, 50)), &standby, last));
        }
        assert!(
            !admits(preferring(seen(3, 50)), &standby, Some(preferring(seen(3, 1)))),
            "it was preferred while in sync"
        );
    }
}
