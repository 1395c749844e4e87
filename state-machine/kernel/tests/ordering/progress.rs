//! Checks progress from a state: the link between the correct clouds becomes timely, while the liar goes on.

use super::chain::item;
use super::liar::Lie;
use super::world::{Cloud, Fault, World};
use fastrand::Rng;
use tercet_kernel::base::genesis::CloudSet;
use tercet_kernel::base::time::Millis;
use tercet_kernel::ordering::{BlockId, Chain, Report};

/// The promised time for an item, and the slowest link for which it holds.
const BOUND_MS: u64 = 75_000;
const MAX_DELAY_MS: u64 = 1_250;
/// The time for a recovery, and for an idle cluster to fall silent.
const SETTLE_MS: u64 = 120_000;
const GOAL: &str = "goal";

/// A run in rounds. In each, the clouds sign what they have decided, and their reports arrive.
struct Timely {
    world: World,
    rng: Rng,
    /// The clouds that take part. The others are cut off.
    members: Vec<usize>,
    delay_ms: u64,
    /// Each member's last report and waiting items. Only a change of them is sent.
    sent: [Option<(Report, usize)>; 3],
    /// The clouds to which the liar talks, and how many reports a round it sends to each.
    victims: Vec<usize>,
    reports: usize,
    /// A liar that complains helps to end failed terms.
    complains: bool,
    /// It stops once one cloud has executed the item, and leaves the other to get there alone.
    gives_up: bool,
}

/// Checks one way to go on, which the seed chooses. Returns the story so far with a violation, and otherwise the time
/// that the item took, or `None` if the members are no quorum or one of them cannot recover.
pub fn check(world: &World, seed: u64) -> Result<Option<u64>, (Fault, Box<World>)> {
    let mut rng = Rng::with_seed(seed);
    let mut members = world.correct();
    if members.len() == 3 && rng.bool() {
        members.remove(rng.usize(..3));
    }

    let is_quorum = world.roots.genesis().is_quorum(members.iter().copied().collect());
    let is_stuck = members.len() < 3 && members.iter().any(|at| world.cloud(*at).orderer.is_recovering());
    if !is_quorum || is_stuck {
        return Ok(None);
    }

    let has_liar = world.correct().len() < 3;
    let mut timely = Timely {
        world: world.clone(),
        delay_ms: [MAX_DELAY_MS, MAX_DELAY_MS, 400, 30][rng.usize(..4)],
        sent: Default::default(),
        victims: members.iter().copied().filter(|_| has_liar && rng.u8(..4) > 0).collect(),
        reports: rng.usize(1..=4),
        complains: rng.bool(),
        gives_up: rng.bool(),
        members,
        rng,
    };
    timely.run().map(Some).map_err(|fault| (fault, Box::new(timely.world)))
}

impl Timely {
    fn run(&mut self) -> Result<u64, Fault> {
        let (members, delay_ms) = (self.members.clone(), self.delay_ms);
        self.world.tell(|_| format!("-- the clouds {members:?} are {delay_ms} ms apart from now on"));

        // On a link that takes over a second, a cloud suspects even its correct peer.
        for at in members.iter().copied() {
            let is_suspect = |peer: &usize| match members.contains(peer) {
                true => *peer != at && delay_ms > 1_000,
                false => self.victims.is_empty(),
            };
            let suspects: CloudSet = (0..3).filter(is_suspect).collect();
            self.world.cloud_mut(at).signs_at_once = false;
            self.world.learn_era(at)?;
            self.world.suspect(at, suspects)?;
        }
        self.until(SETTLE_MS, "recover", |cloud| !cloud.orderer.is_recovering())?;

        let begun = self.world.now;
        self.world.submit(members[self.rng.usize(..members.len())], GOAL)?;
        self.until(BOUND_MS, "execute an item", |cloud| cloud.chain.has_executed(&item(GOAL)))?;
        let took_ms = self.world.now.0 - begun.0;

        // Three correct clouds also seal their last block, and then neither send nor wake up.
        if members.len() == 3 {
            members.iter().try_for_each(|at| self.world.suspect(*at, CloudSet::default()))?;
            let is_idle = |cloud: &Cloud| cloud.next_tick.is_none() && cloud.orderer.unsigned().is_empty();
            let is_sealed =
                |cloud: &Cloud| cloud.chain.sealed == cloud.chain.executed && cloud.chain.sealed != BlockId::default();
            self.until(SETTLE_MS, "seal their last block and rest", |cloud| is_idle(cloud) && is_sealed(cloud))?;
        }
        Ok(took_ms)
    }

    fn until(&mut self, bound_ms: u64, goal: &str, is_reached: impl Fn(&Cloud) -> bool) -> Result<(), Fault> {
        let end = Millis(self.world.now.0 + bound_ms);
        while !self.members.iter().all(|at| is_reached(self.world.cloud(*at))) {
            if self.world.now > end {
                return Err(format!("the correct clouds do not {goal} within {} s", bound_ms / 1_000));
            }
            self.round(end)?;
        }
        self.world.check()
    }

    fn round(&mut self, end: Millis) -> Result<(), Fault> {
        self.lie()?;

        let mut senders = Vec::new();
        for at in self.members.clone() {
            self.world.sign(at)?;
            let cloud = self.world.cloud(at);
            let news =
                Some((cloud.orderer.report(), cloud.chain.items.len() + cloud.chain.waiting_items().unwrap().len()));
            if self.sent[at] != news {
                self.sent[at] = news;
                senders.push(cloud.clone());
            }
        }

        // While nothing is on its way, only a timer can change something.
        let has_unsigned = self.members.iter().any(|at| !self.world.cloud(*at).orderer.unsigned().is_empty());
        let quiet_until = self.world.next_tick().map_or(end, |(time, _)| time.min(end));
        let quiet_ms =
            if senders.is_empty() && !has_unsigned { quiet_until.0.saturating_sub(self.world.now.0) } else { 0 };
        self.world.wait(quiet_ms.max(self.delay_ms))?;

        for sender in &senders {
            for to in self.members.clone().into_iter().filter(|to| *to != sender.signer.cloud) {
                self.world.send_as_of(sender, to)?;
            }
        }
        Ok(())
    }

    /// The liar chooses each lie by what the clouds hold at that moment.
    fn lie(&mut self) -> Result<(), Fault> {
        for to in self.victims.repeat(self.reports) {
            if self.gives_up && self.members.iter().any(|at| self.world.cloud(*at).chain.has_executed(&item(GOAL))) {
                return Ok(());
            }

            // It has no connection on which it could speak for a correct leader.
            let mut lies = Vec::from_iter((0..2).map(|_| self.world.random_lie(to, &mut self.rng)));
            lies.retain(|lie| !matches!(lie, Lie::Repeat(_)) && (self.complains || *lie != Lie::Complain));
            self.world.lie(to, &lies, self.rng.u8(..4) > 0)?;
        }
        Ok(())
    }
}
