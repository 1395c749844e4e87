//! Tracks a role's preferred holder: when this agent learned of the preference, and whether a recent handover to that holder failed.

use crate::lock;
use std::sync::Mutex;
use std::time::Duration;
use tercet_core::ids::HolderId;
use tokio::time::Instant;

/// An agent that was handed the role and did not keep it is not handed the role again for this long.
pub const NOT_AGAIN: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub struct Wish {
    /// The role's preferred holder, and when this agent learned of the preference.
    known: Mutex<Option<(HolderId, Instant)>>,
    /// The role's latest handover: its recipient, its time, and whether its failure has been logged. The entry is
    /// cleared when the recipient is no longer preferred.
    handed: Mutex<Option<(HolderId, Instant, bool)>>,
}

impl Wish {
    /// Records the role's current preferred holder, and returns that holder with the time at which this agent learned
    /// of the preference.
    pub fn since(&self, preferred: Option<&HolderId>) -> Option<(HolderId, Instant)> {
        lock(&self.handed).take_if(|(to, ..)| preferred != Some(to));
        let mut known = lock(&self.known);
        if known.as_ref().map(|(known, _)| known) != preferred {
            *known = preferred.map(|preferred| (preferred.clone(), Instant::now()));
        }
        known.clone()
    }

    /// Forgets when this agent learned of the role's preferred holder, so that the next handover needs a new report
    /// from that holder.
    pub fn ask_again(&self) {
        lock(&self.known).take();
    }

    pub fn handed_to(&self, to: &HolderId) {
        *lock(&self.handed) = Some((to.clone(), Instant::now(), false));
    }

    /// Returns `Some` if the role has come back to this agent after a recent handover to the preferred agent. The value
    /// is true only on the first such call, so that the caller logs the failure once.
    pub fn was_in_vain(&self) -> Option<bool> {
        let mut handed = lock(&self.handed);
        let (_, _, is_logged) = handed.as_mut().filter(|(_, at, _)| at.elapsed() < NOT_AGAIN)?;
        Some(!std::mem::replace(is_logged, true))
    }
}
