//! How long a cloud waits for a leader. No safety property depends on this file.

use super::host::Context;
use crate::base::genesis::CloudSet;
use crate::base::time::Millis;
use serde::{Deserialize, Serialize};

/// The first timeout, in round trips and at least.
const ROUND_TRIPS: u64 = 5;
const MIN_TIMEOUT_MS: u64 = 300;
/// The factor by which each term that ends during a wait lengthens the timeout.
const GROWTH: u64 = 4;
/// The number of terms after which even the shortest timeout has grown to the longest.
const GROWING_TERMS: usize = 3;
const MAX_TIMEOUT_MS: u64 = 12_000;
/// Each term stores a block. While no item waits, this pause between complaints keeps a cut link from filling disks.
const IDLE_PAUSE_MS: u64 = 12_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timer {
    /// The times at which the cloud entered its latest terms, the current one first.
    entered: [Millis; GROWING_TERMS],
    /// Since when the cloud has been in terms of which it has executed no block.
    without_block_since: Option<Millis>,
    complained: Option<Millis>,
}

/// The times at which a cloud stops waiting in its current term, unless something arrives first.
pub(super) struct Deadlines {
    /// The leader offers its first block without having heard both peers.
    pub(super) offer: Millis,
    pub(super) complaint: Option<Millis>,
    /// The peers that are not worth waiting for.
    pub(super) suspects: CloudSet,
}

impl Timer {
    pub(super) fn enter_term(&mut self, now: Millis) {
        self.entered.rotate_right(1);
        self.entered[0] = now;
        self.without_block_since.get_or_insert(now);
    }

    pub(super) fn note_block_of_term(&mut self) {
        self.without_block_since = None;
    }

    pub(super) fn note_complaint(&mut self, now: Millis) {
        self.complained = Some(now);
    }

    /// `item_since` is the arrival of the oldest admissible item.
    pub(super) fn deadlines(&self, context: &Context<'_>, leader: usize, item_since: Option<Millis>) -> Deadlines {
        let entered = self.entered[0];
        let waiting_since = item_since.into_iter().chain(self.without_block_since).min();

        // The timeout grows until a correct leader can meet it, however slow the link is.
        let ended = self.entered.iter().filter(|at| waiting_since.is_some_and(|since| **at > since)).count();
        let growth = if mutant!(OrderingTimeoutFixed) { 1 } else { GROWTH.pow(ended as u32) };
        let first_ms = context.round_trip_ms.saturating_mul(ROUND_TRIPS).max(MIN_TIMEOUT_MS);
        let timeout_ms = first_ms.saturating_mul(growth).min(MAX_TIMEOUT_MS);

        // A suspicion only saves time. On a slow link it can be wrong for ever, and would then end every term.
        let ignores_suspicions = timeout_ms == MAX_TIMEOUT_MS && !mutant!(OrderingAlwaysSuspects);
        let suspects = if ignores_suspicions { CloudSet::default() } else { context.suspects };

        let mut complaint = match suspects.contains(leader) {
            true => Some(context.now),
            false => waiting_since.map(|since| Millis(since.max(entered).0 + timeout_ms)),
        };
        if let (None, Some(last)) = (item_since, self.complained) {
            complaint = complaint.map(|at| at.max(Millis(last.0 + IDLE_PAUSE_MS)));
        }

        Deadlines { offer: Millis(entered.0 + timeout_ms / 4), complaint, suspects }
    }
}
