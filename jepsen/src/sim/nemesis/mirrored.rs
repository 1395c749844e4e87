//! Whether the other clouds hold all that a cloud does.

use super::{CLOUDS, Nemesis};
use crate::sim::cluster::Running;
use crate::sim::lane::Seat;
use std::sync::Arc;

impl Nemesis {
    /// Both other clouds hold this cloud's whole log, of all its epochs, and no cloud lacks a body. Only then may the cloud lose its state.
    pub(super) fn is_mirrored(&self, cloud: &str) -> bool {
        self.has_current_leader(cloud) && self.has_recovered(cloud)
    }

    /// Whether the leader has applied all that any node of its cloud ever has. One that was just restarted has not.
    fn has_current_leader(&self, cloud: &str) -> bool {
        let applied = |seat: &Seat| self.cluster.running(seat).map_or(0, |it| *it.core.replica.applied().borrow());
        let ever = |seat: &Seat| applied(seat).max(self.cluster.with(seat, |place| place.disk.once_applied()));
        let seats = self.cluster.seats_of(cloud);
        self.cluster.leader(&seats).is_some_and(|leader| seats.iter().all(|seat| ever(seat) <= applied(&leader)))
    }

    /// As [`Self::is_mirrored`], whatever its leader has applied.
    pub fn has_recovered(&self, cloud: &str) -> bool {
        let id = self.cluster.with(&format!("{cloud}-1"), |place| place.cloud.clone());
        let size = |at: &str| {
            let (_, leader) = self.leader_of(at)?;
            let read = leader.core.replica.read(|view| {
                let past = view.state.unfinished_past(view.records, &id)?.is_some();
                let head = view.state.head(&id).filter(|_| !past);
                Ok(head.filter(|_| view.state.missing_body_count() == 0).map(|head| (head.epoch, head.size)))
            });
            read.ok()?
        };
        let sizes = CLOUDS.map(size);
        sizes[0].is_some_and(|(_, size)| size > 0) && sizes.iter().all(|size| *size == sizes[0])
    }

    pub(super) fn leader_of(&self, cloud: &str) -> Option<(Seat, Arc<Running>)> {
        let seat = self.cluster.leader(&self.cluster.seats_of(cloud))?;
        self.cluster.running(&seat).map(|running| (seat, running))
    }
}
