//! Transitions of the lease model, computed by the product's code.

use super::super::clouds::Clouds;
use super::super::federation::{NAMES, id, tenant_id};
use super::world::{
    ASKS, Asked, Candidate, Entry, LASTS, LEADERS_STEP, LIAR, LOST, OLD, RELEASES, SHOWS, World, at, holder, lease_id,
    spec,
};
use super::{Config, Reach};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tercet_core::agents::Election;
use tercet_core::command::Command;
use tercet_core::genesis::CLOUDS;
use tercet_core::leases::{self, Ballot, Campaign, Lease, Plan, Release, SignedClaim, Vote};
use tercet_core::time::WallMillis;

pub struct LeaseModel {
    pub(super) config: Config,
    pub(super) clouds: Arc<Clouds>,
    pub(super) init: World,
    /// Whether one holder at a time is promised: not under `global` with a liar.
    pub promised: bool,
    /// Properties whose first example was found: later, longer ones are not asked for.
    pub(super) found: AtomicU32,
}

impl LeaseModel {
    pub(super) fn lies(&self, cloud: u8) -> bool {
        self.config.liar && cloud == LIAR
    }

    pub(super) fn lease(&self, world: &World, cloud: u8) -> Lease {
        let cloud = self.clouds.get(world.clouds[usize::from(cloud)]);
        let lease = cloud.state.lease(&cloud.rows, &tenant_id(), &lease_id()).expect("it is in memory");
        lease.expect("it was put")
    }

    fn known_for(world: &World, cloud: u8) -> Duration {
        LEADERS_STEP * u32::from(world.known[usize::from(cloud)])
    }

    /// Each leader looks at its clock, and at its cloud's latest vote.
    pub(super) fn measure(&self, world: &mut World) {
        for cloud in 0..CLOUDS as u8 {
            let (lease, at) = (self.lease(world, cloud), usize::from(cloud));
            let known_for = world.waits[at].known_for(&lease, LEADERS_STEP * world.now);
            world.known[at] = (known_for.as_millis() / LEADERS_STEP.as_millis()).min(u128::from(OLD)) as u8;
        }
    }

    /// Applies a command at a cloud. The keys of its votes have to grow.
    fn apply(&self, world: &mut World, cloud: u8, command: leases::Command) {
        let before = self.lease(world, cloud);
        let at = &mut world.clouds[usize::from(cloud)];
        match self.clouds.apply(*at, &[Command::Leases(Box::new(command))]) {
            Ok(after) => *at = after,
            Err(broken) => world.broken = Some(broken),
        }
        let after = self.lease(world, cloud);
        if after.vote != before.vote {
            self.measure(world);
            if after.ballot() <= before.ballot() {
                let (was, is) = (before.ballot(), after.ballot());
                world.broken = Some(format!("{} voted for {is:?} after {was:?}", NAMES[usize::from(cloud)]).into());
            }
            let joins = before.vote.is_some_and(|vote| {
                let claim = &after.vote.as_ref().expect("it changed").claim;
                vote.claim.token == claim.token && vote.claim.holder != claim.holder
            });
            if joins {
                world.reach(Reach::Joined);
            }
        }
    }

    fn decide(&self, world: &World, cloud: u8, signed: &SignedClaim) -> Option<Option<Ballot>> {
        let held = self.clouds.get(world.clouds[usize::from(cloud)]);
        let (lease, known_for) = (self.lease(world, cloud), Self::known_for(world, cloud));
        held.state.judge_claim(&lease, &signed.claim, known_for).ok()
    }

    /// A decided claim is applied, and the vote reaches whoever asked if that one still waits for it.
    pub(super) fn vote(&self, world: &mut World, entry: &Entry, heard: bool) {
        let (claim, waited_out) = (entry.claim.claim.clone(), entry.waited_out);
        let command = leases::Command::Claim { claim, waited_out, voted_at: WallMillis(0) };
        self.apply(world, entry.cloud, command);
        let vote = self.lease(world, entry.cloud).vote.filter(|vote| vote.claim == entry.claim.claim);
        if let Some(vote) = vote.filter(|_| heard) {
            self.hear(world, entry.who, entry.cloud, vote);
        }
    }

    fn hear(&self, world: &mut World, who: u8, cloud: u8, vote: Vote) {
        let now = world.now;
        let candidate = &mut world.candidates[usize::from(who)];
        let mut campaign = Campaign::clone(&candidate.campaign);
        let heard = campaign.hear(self.clouds.federation.sign_lease_vote(vote)).is_ok();
        candidate.campaign = Arc::new(campaign);
        let Some(asked) = candidate.asked.as_mut().filter(|_| heard) else { return };
        asked.votes |= 1 << cloud;
        if !candidate.campaign.is_granted() {
            return;
        }
        let token = asked.claim.claim.token;
        candidate.held = Some((token, asked.at + LASTS));
        if candidate.campaign.holds(at(now)).is_none() {
            return;
        }
        let ((highest, of), me) = (world.highest, (who, candidate.session));
        if self.promised && (token < highest || (token == highest && of != me)) {
            world.broken = Some(format!("token {token} was granted after {highest}").into());
        }
        if token > highest {
            let gave_back =
                |who: &Candidate| who.released.as_ref().is_some_and(|(release, _)| release.token == highest);
            let released = world.candidates.iter().any(gave_back);
            world.highest = (token, me);
            world.reach(Reach::Granted);
            if highest > 0 {
                world.reach(if released { Reach::Released } else { Reach::Expired });
            }
        }
    }

    /// Notes that a claim is answered everywhere, and got some votes and too few.
    pub(super) fn note_split(world: &mut World, who: u8) {
        let candidate = &world.candidates[usize::from(who)];
        let split = |asked: &Asked| asked.pending == 0 && asked.votes != 0 && !candidate.campaign.is_granted();
        if candidate.asked.as_ref().is_some_and(split) {
            world.reach(Reach::Split);
        }
    }

    pub(super) fn ask(&self, world: &World, who: u8) -> Option<World> {
        let (mut next, candidate) = (world.clone(), &world.candidates[usize::from(who)]);
        let mut campaign = Campaign::clone(&candidate.campaign);
        let holds = campaign.holds(at(world.now)).is_some();
        if !holds {
            // Without the liar, whose look could be anything.
            let looks = (0..CLOUDS as u8).filter(|cloud| !self.lies(*cloud)).map(|cloud| {
                let held = self.clouds.get(world.clouds[usize::from(cloud)]);
                let (lease, known_for) = (self.lease(world, cloud), Self::known_for(world, cloud));
                held.state.look(&lease, Some(&holder(who)), &Election::default(), known_for)
            });
            let mut looks: Vec<_> = looks.collect();
            if self.config.liar {
                looks.push(leases::Look { cloud: id(usize::from(LIAR)), ..looks[0].clone() });
            }
            if campaign.plan(&looks) != Plan::Ask {
                return None;
            }
        }
        let claim = Arc::new(campaign.ask(at(world.now)));
        next.left[ASKS] -= 1;
        let me = &mut next.candidates[usize::from(who)];
        me.leave_claim();
        let asked = Asked { at: world.now, claim, pending: self.voters(), votes: 0 };
        (me.campaign, me.asked) = (Arc::new(campaign), Some(asked));
        Some(next)
    }

    /// The clouds that do not lie, as bits.
    fn voters(&self) -> u8 {
        (0..CLOUDS as u8).filter(|cloud| !self.lies(*cloud)).map(|cloud| 1 << cloud).sum()
    }

    /// A cloud's leader decides a claim that arrives, which is no news if it refuses.
    pub(super) fn arrive(&self, world: &World, who: u8, cloud: u8, heard: bool, later: bool) -> Option<World> {
        let mut next = world.clone();
        let asked = next.candidates[usize::from(who)].asked.as_mut()?;
        asked.pending &= !(1 << cloud);
        let claim = asked.claim.clone();
        next.left[LOST] -= u8::from(!heard);
        if let Some(waited_out) = self.decide(world, cloud, &claim) {
            let entry = Entry { cloud, who, claim, waited_out };
            if later {
                next.pending.push(entry);
            } else {
                self.vote(&mut next, &entry, heard);
            }
        } else if later || !heard {
            return None;
        }
        Self::note_split(&mut next, who);
        Some(next)
    }

    pub(super) fn late(&self, world: &World, who: u8, cloud: u8) -> Option<World> {
        let mut next = world.clone();
        let (claim, to) = next.candidates[usize::from(who)].late.take()?;
        let waited_out = self.decide(world, cloud, &claim)?;
        let left = to & !(1 << cloud);
        next.candidates[usize::from(who)].late = (left != 0).then(|| (claim.clone(), left));
        self.vote(&mut next, &Entry { cloud, who, claim, waited_out }, true);
        Some(next)
    }

    pub(super) fn release(&self, world: &World, who: u8) -> Option<World> {
        let mut next = world.clone();
        next.left[RELEASES] -= 1;
        let me = &mut next.candidates[usize::from(who)];
        let mut campaign = Campaign::clone(&me.campaign);
        let release = campaign.release(None)?;
        me.leave_claim();
        (me.campaign, me.held, me.released) = (Arc::new(campaign), None, Some((Arc::new(release), self.voters())));
        Some(next)
    }

    pub(super) fn released(&self, world: &World, who: u8, cloud: u8) -> Option<World> {
        let mut next = world.clone();
        let (release, to) = next.candidates[usize::from(who)].released.as_mut()?;
        *to &= !(1 << cloud);
        let command = leases::Command::Release(Release::clone(release), WallMillis(0));
        self.apply(&mut next, cloud, command);
        Some(next)
    }

    pub(super) fn show(&self, world: &World, who: u8, cloud: u8) -> Option<World> {
        let mut next = world.clone();
        next.left[SHOWS] -= 1;
        let grant = world.candidates[usize::from(who)].campaign.holds(at(world.now))?.clone();
        self.apply(&mut next, cloud, leases::Command::Show(grant, WallMillis(0)));
        (next.clouds != world.clouds).then_some(next)
    }

    pub(super) fn lie(&self, world: &World, who: u8) -> Option<World> {
        let mut next = world.clone();
        let claim = world.candidates[usize::from(who)].asked.as_ref()?.claim.claim.clone();
        let (cloud, epoch) = (id(usize::from(LIAR)), self.clouds.federation.epoch(usize::from(LIAR)));
        let scope = spec(&self.config).scope;
        self.hear(&mut next, who, LIAR, Vote { cloud, epoch, claim, scope, voted_at: WallMillis(0) });
        Self::note_split(&mut next, who);
        Some(next)
    }

    /// What is wrong with a state, if anything is.
    pub(super) fn judge(&self, world: &World) -> Option<String> {
        if let Some(broken) = &world.broken {
            return Some(broken.to_string());
        }
        (self.promised && world.holders().count() > 1).then(|| "two hold the lease at one moment".to_owned())
    }

    /// Whether this is the first state found that shows it.
    pub(super) fn reaches(&self, world: &World, reach: Reach) -> bool {
        let bit = 1 << reach as u32;
        let shows = match reach {
            Reach::TwoHolders => world.holders().count() > 1,
            _ => u32::from(world.reached) & bit != 0,
        };
        shows && self.found.fetch_or(bit, Ordering::Relaxed) & bit == 0
    }
}
