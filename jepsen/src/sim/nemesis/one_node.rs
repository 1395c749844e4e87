//! Faults of single nodes that their cloud must get over by itself: another configuration, a disk from a copy, and a leader that
//! cannot do its job.

use super::{Fault, Harm, Nemesis, PATIENCE};
use crate::lock;
use crate::random::Random;
use crate::sim::disk::Trouble;
use crate::sim::lane::Seat;
use crate::sim::network::Way;
use std::time::Duration;
use tokio::time::sleep;

/// By this time after its fault, a leader has handed over, unless other faults interfere.
const HANDOVER_LIMIT: Duration = Duration::from_secs(20);
/// A shorter fault would never meet the leader's patience of 10 s.
const LEAST_TIME: Duration = Duration::from_secs(15);
/// How long only two nodes store entries, before one of them gets its copy back.
const BEHIND_FOR: Duration = Duration::from_secs(5);
/// How long the intact node answers without being able to campaign. Any election of the other two takes less.
const MUTE_FOR: Duration = Duration::from_secs(8);

impl Nemesis {
    /// Applies one of [`Fault::OF_ONE_NODE`] to a cloud, and returns whether it took effect.
    pub(super) async fn strike_node(&self, fault: Fault, cloud: &str, time: Duration, random: &mut Random) -> bool {
        let seats = self.cluster.seats_of(cloud);
        let Some(leader) = self.cluster.leader(&seats) else { return false };
        let mut followers = Vec::from_iter(seats.into_iter().filter(|seat| *seat != leader));
        if followers.len() < 2 {
            return false;
        }
        followers.rotate_left(random.below(2));

        match fault {
            Fault::OtherRegion => self.edit_region(random.choose(&[leader, followers.remove(0)]), time).await,
            Fault::RestoredNode => self.put_back(cloud, [&leader, &followers[0], &followers[1]], time).await,
            _ => self.hinder_leader(fault, cloud, [&leader, &followers[0]], time.max(LEAST_TIME)).await,
        }
    }

    /// Restarts a node with another region in its configuration, which it keeps.
    async fn edit_region(&self, seat: &Seat, time: Duration) -> bool {
        let mut harm = self.begin(Fault::OtherRegion, std::slice::from_ref(seat), String::new());
        let region = format!("region-{}", harm.number);
        self.cluster.with(seat, |place| place.region = Some(region.clone()));
        self.cluster.kill(seat);
        self.restart(seat).await;

        let runs = self.cluster.running(seat).is_some_and(|it| it.core.replica.configured_region() == region);
        if runs {
            self.prove(&mut harm, format!("{seat} runs with {region}"));
        }
        sleep(time).await;
        self.end(harm);
        runs
    }

    /// One follower is down while the other two commit. Then all start: the second follower from a copy that lacks those entries,
    /// and the only node that has them unable to dial. Another fault could keep that node from answering, and lose them.
    async fn put_back(&self, cloud: &str, [intact, restored, behind]: [&Seat; 3], time: Duration) -> bool {
        if !self.take(cloud) {
            return false;
        }
        let seats = [intact, restored, behind].map(Seat::clone);
        let mut harm = self.begin(Fault::RestoredNode, &seats, format!("{restored} starts from a copy"));
        let disk = self.cluster.with(restored, |place| place.disk.clone());
        let copy = disk.backup();
        self.cluster.kill(behind);
        sleep(BEHIND_FOR).await;
        self.until(PATIENCE, || copy.is_behind(&disk) > 0).await;

        self.cluster.kill(intact);
        self.cluster.kill(restored);
        let lost = copy.is_behind(&disk);
        disk.restore(&copy);
        if lost > 0 {
            self.prove(&mut harm, format!("the copy lacks {lost} entries"));
        }

        let dials = [restored, behind].map(|to| (intact.clone(), to.clone()));
        dials.iter().for_each(|way| self.cluster.network.close(way));
        for seat in &seats {
            self.restart(seat).await;
        }
        sleep(MUTE_FOR).await;
        dials.iter().for_each(|way| self.cluster.network.reopen(way));

        sleep(time.saturating_sub(BEHIND_FOR + MUTE_FOR)).await;
        self.end(harm);
        lock(&self.damaged).remove(cloud);
        lost > 0
    }

    async fn hinder_leader(&self, fault: Fault, cloud: &str, [leader, follower]: [&Seat; 2], time: Duration) -> bool {
        let (cut, closed, filled) = match fault {
            Fault::LeaderCutFromClouds => (Some(leader), None, None),
            Fault::ClosedPort => (None, Some(leader), None),
            Fault::NearlyFullDisk => (None, None, Some(leader)),
            Fault::TwoFaultyNodes => (Some(leader), None, Some(follower)),
            other => unreachable!("{} hinders no leader", other.name()),
        };
        let faulty = Vec::from_iter([cut, closed, filled].into_iter().flatten().cloned());
        let mut harm = self.begin(fault, &faulty, String::new());

        // A liar is a second fault: it can answer this leader alone, and a leader gives up no connection that it has.
        let is_alone = harm.number == 0 && self.until <= tokio::time::Instant::now() && self.swarm.liar.is_none();

        let ways = Vec::from_iter(cut.into_iter().chain(closed).flat_map(|seat| self.ways_from_outside(cloud, seat)));
        let before = self.cluster.network.count(&ways);
        match cut {
            Some(_) => self.cut_both_ways(&mut harm, &ways),
            None => ways.iter().for_each(|way| self.cluster.network.close(way)),
        }
        let disk = filled.map(|seat| self.cluster.with(seat, |place| place.disk.clone()));
        disk.iter().for_each(|disk| disk.add_trouble(harm.number, Trouble { nearly_full: true, ..Trouble::default() }));

        // A leader hands over "to a follower that lacks the fault" (troubleshoot.md, "A leader cannot work"). That follower may
        // have another fault, and then hands over in turn.
        let (mut waited, mut next, mut has_sound_leader) = (Duration::ZERO, None, false);
        for handovers in 1..=faulty.len() {
            sleep(time.saturating_sub(waited).min(HANDOVER_LIMIT)).await;
            waited += HANDOVER_LIMIT;

            next = self.cluster.leader(&self.cluster.seats_of(cloud));
            has_sound_leader = next.as_ref().is_some_and(|next| !faulty[..handovers].contains(next));
            if is_alone && !has_sound_leader {
                let why = format!("under {}, the leader of {cloud} is {next:?} after {waited:?}", fault.name());
                self.monitor.violated("a leader that cannot work hands over", why);
            }
        }
        sleep(time.saturating_sub(waited)).await;

        let held = self.cluster.network.count(&ways).since(before).held;
        let took_effect = held > 0 || (ways.is_empty() && has_sound_leader);
        if took_effect {
            self.prove(&mut harm, format!("{held} frames and dials were held up, and {next:?} led"));
        }
        ways.iter().filter(|_| cut.is_none()).for_each(|way| self.cluster.network.reopen(way));
        disk.iter().for_each(|disk| disk.take_trouble(harm.number));
        self.end(harm);
        took_effect
    }

    /// The directions from every node of the other clouds to this one.
    fn ways_from_outside(&self, cloud: &str, to: &Seat) -> Vec<Way> {
        let inside = self.cluster.seats_of(cloud);
        self.plain_seats().into_iter().filter(|from| !inside.contains(from)).map(|from| (from, to.clone())).collect()
    }

    fn cut_both_ways(&self, harm: &mut Harm, ways: &[Way]) {
        for (from, to) in ways.iter().flat_map(|(from, to)| [(from, to), (to, from)]) {
            self.cluster.network.cut(from, to);
            harm.cuts.push((from.clone(), to.clone()));
        }
    }
}
