//! When a cloud asks for a missing body, and whom: the schedule of `node/federation/src/peers/replication/missing.rs`,
//! without its limits on the size of a request.

use std::collections::{BTreeMap, BTreeSet};
use tercet_core::ids::{CloudId, Tag};

/// The pause after the first request. It then doubles, up to `MAX_PAUSE_MS`.
const FIRST_PAUSE_MS: u64 = 300;
const MAX_PAUSE_MS: u64 = 60_000;

#[derive(Clone, Default)]
pub struct Requests {
    missing: BTreeMap<Tag, Missing>,
    /// The register's height at the last update.
    height: u64,
}

#[derive(Clone, Default)]
struct Missing {
    /// The requests that go to the connected clouds in turn, and their number so far.
    in_turn: Schedule,
    asked: usize,
    /// The requests to each cloud whose log has named this body since the first request.
    holders: BTreeMap<CloudId, Schedule>,
}

/// The default is due at once.
#[derive(Clone, Default)]
struct Schedule {
    due: u64,
    pause: u64,
}

impl Requests {
    /// Sets the missing bodies. A new block may declare the account for which one was refused, so it makes all due.
    pub fn update(&mut self, tags: &BTreeSet<Tag>, height: u64) {
        let is_higher = std::mem::replace(&mut self.height, height) != height;
        self.missing.retain(|tag, _| tags.contains(tag));
        for tag in tags {
            let missing = self.missing.entry(*tag).or_default();
            if is_higher {
                missing.in_turn = Schedule::default();
            }
        }
    }

    /// Records that new leaves in the log of `cloud` name these tags.
    pub fn note_holder(&mut self, cloud: &CloudId, tags: impl Iterator<Item = Tag>) {
        for tag in tags {
            if let Some(missing) = self.missing.get_mut(&tag).filter(|it| it.asked > 0) {
                missing.holders.insert(cloud.clone(), Schedule::default());
            }
        }
    }

    /// The bodies to ask each of the `connected` clouds for now. The search asks once a second, so a schedule takes
    /// all the turns that have come since.
    pub fn take_due(&mut self, connected: &[CloudId], now: u64) -> Vec<BTreeSet<Tag>> {
        let mut due = vec![BTreeSet::new(); connected.len()];
        for (tag, missing) in self.missing.iter_mut().filter(|_| !connected.is_empty()) {
            while missing.in_turn.take_turn(now) {
                due[missing.asked % connected.len()].insert(*tag);
                missing.asked += 1;
            }
            for (at, cloud) in connected.iter().enumerate() {
                while missing.holders.get_mut(cloud).is_some_and(|holder| holder.take_turn(now)) {
                    due[at].insert(*tag);
                }
            }
        }
        due
    }
}

impl Schedule {
    /// Whether a request is due. If so, the next one is scheduled.
    fn take_turn(&mut self, now: u64) -> bool {
        if self.due > now {
            return false;
        }

        let asked_at = self.due.max(now.saturating_sub(crate::world::REPAIR_MS / 2));
        self.pause = (2 * self.pause).clamp(FIRST_PAUSE_MS, MAX_PAUSE_MS);
        self.due = asked_at + self.pause;
        true
    }
}
