//! Clock steps add up and outlast the other faults. They are healed only where the guarantees need it.

use super::{CLOUDS, Nemesis};
use crate::port::Port as _;
use tercet_core::ordering::MAX_SKEW_MS;
use tercet_core::time::WallMillis;
use tercetd::env::WallClock as _;

impl Nemesis {
    /// Sets late clocks forward, unless two clouds other than the liar agree on the time. guarantees.md excludes that
    /// state: "Changes stop, with an alert, while no two correct clouds' clocks agree within five minutes."
    pub fn synchronise_if_needed(&self, liar: Option<&str>) {
        let is_honest = |cloud: &&str| liar != Some(cloud);
        let clocks_of = |cloud| {
            let seats = self.cluster.seats_of(cloud);
            Vec::from_iter(seats.iter().map(|seat| self.cluster.with(seat, |place| place.wall.now().0)))
        };
        let clocks = Vec::from_iter(CLOUDS.into_iter().filter(is_honest).map(clocks_of));

        // Any node may come to lead its cloud.
        let agree =
            |one: &[u64], other: &[u64]| one.iter().all(|a| other.iter().all(|b| a.abs_diff(*b) <= MAX_SKEW_MS));
        if (0..clocks.len()).any(|at| clocks[..at].iter().any(|other| agree(&clocks[at], other))) {
            return;
        }

        // Blocks may already carry the latest time.
        let latest = clocks.into_iter().flatten().max().unwrap_or_default();
        self.port.correct_clocks(WallMillis(latest), MAX_SKEW_MS);
    }
}
