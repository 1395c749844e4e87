//! The checks of another cloud's copies. The leader runs them before it proposes a parcel, so they change no replay.
//!
//! A correct cloud relays whatever a faulty one made it store. A bad copy is therefore removed from its parcel: refusing the parcel
//! would let the faulty cloud stop replication between the other two.

use super::copies::{Copied, Parcel};
use super::declared::{QUEUE, QueueSpec};
use super::line::Stage;
use super::message::{Key, QueueName, size};
use super::store::Queues;
use super::{MAX_BATCH, MAX_BATCH_BYTES, MAX_HELD, MAX_TIME_MS};
use crate::base::declared::{ObjectId, read_spec};
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::records::{Broken, Records};
use crate::register::history;
use std::collections::{BTreeMap, BTreeSet};

/// The most copies in one parcel. A correct cloud adds no journal page once it has packed `MAX_BATCH`.
const MAX_COPIES: usize = 2 * MAX_BATCH;
/// Copies may exceed a limit by this factor, because partitioned clouds may each have accepted the full limit plus one request.
pub(super) const COPIES_FACTOR: usize = CLOUDS + 1;
/// The messages and bytes up to which even a small queue takes copies. A cloud that catches up holds messages whose tombstones
/// are still on their way.
pub const MIN_COPIES_ROOM: (u64, u64) = (1_000_000, 1 << 30);

/// The reason why this cloud takes no new copies of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Excess {
    /// This cloud's register has never had the queue.
    Undeclared,
    /// The queue, or all queues together, hold more than correct clouds can have accepted.
    Full,
}

impl Parcel {
    /// Removes the copies that no correct cloud creates. Returns `false` if the parcel is larger than any that a correct cloud packs.
    pub fn admit(&mut self) -> bool {
        if mutant!(CopiesRecurse) {
            return true;
        }
        let all = || self.queues.iter().flat_map(|of| &of.copies);
        let bytes = all().map(|it| if let Copied::Held { message, .. } = it { size(message) } else { 0 });
        if all().count() > MAX_COPIES || bytes.sum::<usize>() > MAX_BATCH_BYTES {
            return false;
        }
        for of in &mut self.queues {
            of.copies.retain_mut(|copied| copied.admit(&of.queue));
        }
        true
    }
}

impl Copied {
    fn admit(&mut self, queue: &QueueName) -> bool {
        let clouds = CloudSet::from_iter(0..CLOUDS);
        match self {
            Self::Held { message, turns, targets, done, delay_ms, ttl_ms } => {
                (*delay_ms, *ttl_ms) = (MAX_TIME_MS.min(*delay_ms), ttl_ms.map(|ms| ms.min(MAX_TIME_MS)));
                (*turns == 0 || targets.is_empty())
                    && clouds.holds_all(targets.union(*done))
                    && queue.terms(message).is_ok()
            }
            Self::Ended(_, ended) => {
                ended.stage >= Stage::Acknowledged && clouds.holds_all(ended.reached.union(ended.missing))
            }
        }
    }
}

impl Queues {
    /// The queues of a parcel that take no new copies. `min_room` is [`MIN_COPIES_ROOM`], except in tests.
    #[doc(hidden)]
    pub fn excess(
        &self,
        records: &dyn Records,
        parcel: &Parcel,
        min_room: (u64, u64),
    ) -> Result<BTreeMap<QueueName, Excess>, Broken> {
        // `apply` refuses whole parcels at its own limit, even the tombstones that would make room. So stop short of it.
        let is_cluster_full = self.counted(records)?.1 + CLOUDS * MAX_COPIES >= COPIES_FACTOR * MAX_HELD as usize;
        let mut found = BTreeMap::new();
        for name in BTreeSet::from_iter(parcel.queues.iter().map(|of| &of.queue)) {
            if !self.was_declared(records, name)? && !mutant!(CopiesRecurse) {
                found.insert(name.clone(), Excess::Undeclared);
            } else if is_cluster_full || !self.has_room(records, name, min_room)? {
                found.insert(name.clone(), Excess::Full);
            }
        }
        Ok(found)
    }

    /// Removes the undeclared queues from a parcel, and the new messages of the full ones. That is safe only if this cloud's
    /// register is as far as the sender's, because a later block may declare or enlarge the queue.
    #[doc(hidden)]
    pub fn remove_excess(&self, parcel: &mut Parcel, excess: &BTreeMap<QueueName, Excess>) {
        parcel.queues.retain(|of| excess.get(&of.queue) != Some(&Excess::Undeclared));
        for of in parcel.queues.iter_mut().filter(|of| excess.contains_key(&of.queue)) {
            of.copies.retain(|copied| match copied {
                Copied::Held { message, .. } => self.stage(&of.queue, Key::of(message.key.id())).is_some(),
                Copied::Ended(..) => true,
            });
        }
    }

    fn has_room(&self, records: &dyn Records, name: &QueueName, min_room: (u64, u64)) -> Result<bool, Broken> {
        let Some(line) = self.lines.get(name) else { return Ok(true) };
        let is_below = |(messages, bytes): (u64, u64)| (line.held.len() as u64) < messages && line.bytes < bytes;
        let widened = |(messages, bytes): (u64, u64), spec: &QueueSpec| {
            (messages.max(COPIES_FACTOR as u64 * spec.max_messages), bytes.max(COPIES_FACTOR as u64 * spec.max_bytes))
        };
        let mut room = self.declared.get(name).map_or(min_room, |it| widened(min_room, &it.spec));
        if !is_below(room) {
            // Messages outlast a lowered limit, and the deletion of their queue.
            for version in history(records, &ObjectId::new(QUEUE, name.to_string()), usize::MAX)? {
                room = read_spec::<QueueSpec>(version.spec.as_deref()).map_err(Broken)?.iter().fold(room, widened);
            }
        }
        Ok(is_below(room))
    }
}
