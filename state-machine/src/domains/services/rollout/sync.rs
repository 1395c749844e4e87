//! How a rollout uses the `sync_probe` of a replicated service. A replica stops only while a majority stays in sync, and a version that
//! breaks replication fails.
//!
//! A repair has to restart replicas while none is in sync, and often takes effect only with the primary, which goes last. So the rollout
//! records the replicas that were out of sync before it began. They may stop, and are not held against the new version.

use super::observed::View;
use super::rule::Step;
use crate::domains::services::DeviceId;
use std::collections::BTreeSet;

/// A replica that is out of sync for this long under one primary has a fault. The standbys of a new primary need less.
pub(super) const OUT_OF_SYNC_MS: u64 = 30_000;
/// The primary counts as working only this long after its latest heartbeat, because a crashed machine keeps its role
/// and its last report for a while.
const HEARD_MS: u64 = OUT_OF_SYNC_MS / 2;
/// The default of a service's `start_grace`.
const DEFAULT_START_GRACE_MS: u64 = 60_000;

impl View {
    fn stays_out_of_sync(&self) -> bool {
        self.out_of_sync_ms >= Some(OUT_OF_SYNC_MS)
    }
}

impl Step<'_> {
    /// The declared version decides, so an operator can override every wait by applying one without the probe.
    fn uses_sync(&self) -> bool {
        self.inputs.replicated.is_some() && self.inputs.wanted.definition.sync_probe.is_some()
    }

    /// Updates the record of the replicas that were out of sync before the rollout began.
    pub(super) fn note_out_of_sync(&mut self) {
        let (now, views, uses_sync) = (self.now, self.views, self.uses_sync());
        // If all standbys lose their primary in the middle of a rollout, that rollout is not the repair, and waits.
        let is_recording =
            !now.out_of_sync.is_empty() || self.has_standby() || self.live().all(|(device, _)| now.is_outdated(device));
        for (device, view) in views.iter().filter(|(_, view)| uses_sync && view.stays_out_of_sync()) {
            let is_earlier = !now.is_trial() || is_recording && now.is_outdated(device);
            if is_earlier && view.is_healthy() && self.next.out_of_sync.insert(device.clone()) {
                self.why.push(format!("{device} is out of sync"));
            }
        }
        for device in &now.out_of_sync {
            if !uses_sync || views.get(device).is_none_or(|view| view.is_in_sync) {
                self.next.out_of_sync.remove(device);
                self.why.push(format!("{device} no longer counts as out of sync"));
            }
        }
    }

    /// The replicas that need a repair.
    pub(super) fn out_of_sync(&self) -> BTreeSet<DeviceId> {
        let lasts = |(device, view): &(&DeviceId, &View)| {
            let is_known = view.stays_out_of_sync() || self.now.out_of_sync.contains(*device);
            is_known && !view.is_in_sync && self.inputs.replicated.is_some()
        };
        self.live().filter(lasts).map(|(device, _)| device.clone()).collect()
    }

    /// Whether enough replicas stay in sync if this one stops. With none in sync, an update may restart the primary,
    /// but a drain may not stop it. Nor may an update if agents campaign, because they would promote a stale standby.
    pub(super) fn keeps_sync(&self, device: &DeviceId) -> bool {
        if !self.uses_sync() {
            return true;
        }
        let is_recorded = self.now.out_of_sync.contains(device);
        if !self.is_primary(device) && (is_recorded || self.views[device].out_of_sync_ms.is_some()) {
            return is_recorded;
        }
        let is_repair = self.is_primary(device) && self.inputs.placed.contains(device) && self.had_no_standby();
        let in_sync = self.others(device).filter(|other| self.is_in_service(other) && self.views[*other].is_in_sync);
        (is_repair && !self.inputs.wanted.definition.agents_campaign()) || in_sync.count() >= self.needed()
    }

    /// Whether replication works as well as before the rollout.
    pub(super) fn is_sync_restored(&self) -> bool {
        !self.uses_sync()
            || self.had_no_standby()
            || self.live().all(|(device, view)| view.is_in_sync || self.now.out_of_sync.contains(device))
    }

    /// Whether the rollout waits for a replica whose lack of sync the new version cannot have caused.
    pub(super) fn awaits_repair(&self) -> bool {
        let is_earlier = |device: &DeviceId| self.now.is_outdated(device) || self.now.out_of_sync.contains(device);
        let is_blocked = |(device, _): (&DeviceId, _)| !self.now.is_outdated(device) || !self.keeps_sync(device);
        self.uses_sync()
            && self.out_of_sync().iter().any(is_earlier)
            && self.live().all(is_blocked)
            && !self.live().any(|(device, _)| self.is_changing(device))
    }

    /// The reason why the new version has broken replication, if it has. A replica gets `start_grace` to catch up,
    /// unless no standby is in sync.
    pub(super) fn sync_fault(&self) -> Option<String> {
        self.inputs.working_primary().filter(|it| self.inputs.observation(it).silence_ms < HEARD_MS)?;
        let unexplained = || {
            self.live().filter(|(device, view)| {
                view.is_healthy() && !view.is_in_sync && !self.now.out_of_sync.contains(*device)
            })
        };
        if !self.uses_sync() || self.had_no_standby() || self.outdated_lost_sync {
            return None;
        }
        let grace_ms = self.inputs.wanted.definition.start_grace_ms.unwrap_or(DEFAULT_START_GRACE_MS);
        let limit_ms = OUT_OF_SYNC_MS.max(if self.has_standby() { grace_ms } else { self.min_healthy_ms() });
        // The first by name, whichever timer ran out, so that two clouds give the same reason.
        let (device, _) = unexplained().next()?;
        let is_over = unexplained().any(|(_, view)| view.out_of_sync_ms >= Some(limit_ms));
        is_over.then(|| format!("{device} is not in sync"))
    }

    fn has_standby(&self) -> bool {
        self.live().any(|(device, view)| view.is_in_sync && !self.is_primary(device))
    }

    fn had_no_standby(&self) -> bool {
        self.inputs.replicated.is_some_and(|size| self.now.out_of_sync.len() + 1 >= size)
    }
}
