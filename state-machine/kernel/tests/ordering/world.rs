//! The clouds, and all that can happen to them besides a lie. Nothing happens by itself: not even time passes.

use super::chain::{Blocks, MemoryChain, Stored, item, item_name};
use super::keys::{self, NAMES, Signer};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tercet_kernel::base::genesis::{CLOUDS, CloudSet};
use tercet_kernel::base::roots::Roots;
use tercet_kernel::base::time::{Millis, WallMillis};
use tercet_kernel::base::wire::sha256;
use tercet_kernel::ordering::{BlockId, Chain, Context, Era, Header, Input, Orderer, Rank, Report, Statement};

/// The wall clock at the start.
const START_MS: u64 = 1_800_000_000_000;

/// A violated invariant.
pub type Fault = String;

#[derive(Debug, Clone, Copy, Default)]
pub struct Setup {
    pub liar: Option<usize>,
    pub is_weighted: bool,
    /// The cluster has legacy blocks, and this cloud has not voted for the last one in force.
    pub handover: Option<usize>,
}

#[derive(Clone)]
pub struct Cloud {
    pub orderer: Orderer,
    pub chain: MemoryChain,
    pub signer: Signer,
    /// The root updates that it knows.
    pub roots: Rc<Roots>,
    pub suspects: CloudSet,
    pub next_tick: Option<Millis>,
    /// Whether its nodes sign at once, or only in [`World::sign`].
    pub signs_at_once: bool,
}

#[derive(Clone)]
pub struct World {
    pub setup: Setup,
    /// The correct clouds. The liar's place is empty until it is replaced.
    pub clouds: [Option<Cloud>; CLOUDS],
    pub now: Millis,
    /// The latest era, and its root keys.
    pub era: Era,
    pub roots: Rc<Roots>,
    /// All that correct clouds have signed. The liar has seen it.
    pub signed: BTreeMap<(Statement, usize), Signer>,
    /// All blocks that a correct cloud has stored.
    pub blocks: Blocks,
    /// The liar's blocks that no correct cloud may store.
    pub invalid: BTreeSet<BlockId>,
    /// The voters of each legacy block.
    pub legacy_votes: BTreeMap<BlockId, CloudSet>,
    /// What has happened, in words. A search leaves it out, and replays a violation with it.
    pub story: Option<Story>,
}

#[derive(Clone, Default)]
pub struct Story {
    pub lines: Vec<String>,
    /// The blocks `b1`, `b2` and so on.
    pub blocks: Vec<BlockId>,
}

/// What a step can change at a cloud, besides its statements.
#[derive(PartialEq)]
struct Milestones {
    executed: BlockId,
    sealed: BlockId,
    blocks: usize,
    is_recovering: bool,
}

impl Milestones {
    fn of(orderer: &Orderer, chain: &MemoryChain) -> Self {
        Self {
            executed: chain.executed,
            sealed: chain.sealed,
            blocks: chain.blocks.0.len(),
            is_recovering: orderer.is_recovering(),
        }
    }
}

pub fn legacy_block(number: u64) -> BlockId {
    BlockId { rank: Rank::Legacy { number }, hash: sha256(&number.to_be_bytes()) }
}

impl World {
    pub fn new(setup: Setup, story: Option<Story>) -> Result<Self, Fault> {
        let mut world = Self {
            setup,
            clouds: Default::default(),
            now: Millis(0),
            era: Era::default(),
            roots: Rc::new(Roots::new(&keys::genesis(setup.is_weighted))),
            signed: BTreeMap::new(),
            blocks: Blocks::default(),
            invalid: BTreeSet::new(),
            legacy_votes: BTreeMap::new(),
            story,
        };
        if let Some(absent) = setup.handover {
            world.add_legacy_block(1, world.roots.genesis().everybody());
            world.add_legacy_block(2, (0..CLOUDS).filter(|cloud| *cloud != absent).collect());
        }

        for at in (0..CLOUDS).filter(|at| Some(*at) != setup.liar) {
            let (chain, lock) = world.legacy_chain(at);
            let signer = Signer { cloud: at, epoch: 0, is_successor: false };
            world.start(Orderer::start(at, world.era, lock, world.now), chain, signer)?;
        }
        Ok(world)
    }

    fn add_legacy_block(&mut self, number: u64, voters: CloudSet) {
        let parent = if number == 1 { BlockId::default() } else { legacy_block(number - 1) };
        let header = Header { height: number, time: self.wall(), ..Header::default() };
        self.blocks.0.insert(legacy_block(number), Rc::new(Stored { parent, header, items: Vec::new() }));
        self.legacy_votes.insert(legacy_block(number), voters);
    }

    /// A cloud's chain and lock at the start. It has executed no legacy block, which is the worst case.
    fn legacy_chain(&self, at: usize) -> (MemoryChain, BlockId) {
        let agreed = BTreeSet::from_iter(self.legacy_votes.iter().filter(|(_, by)| by.contains(at)).map(|(id, _)| *id));
        let lock = agreed.last().copied().unwrap_or_default();
        let mut chain = MemoryChain { agreed, ..MemoryChain::default() };
        chain.fetch(&self.blocks, lock, self.now);
        (chain, lock)
    }

    fn start(&mut self, orderer: Orderer, chain: MemoryChain, signer: Signer) -> Result<(), Fault> {
        let (roots, suspects) = (self.roots.clone(), CloudSet::default());
        let cloud = Cloud { orderer, chain, signer, roots, suspects, next_tick: None, signs_at_once: true };
        self.clouds[signer.cloud] = Some(cloud);
        self.step(signer.cloud, Input::Tick)
    }

    pub fn correct(&self) -> Vec<usize> {
        (0..CLOUDS).filter(|at| self.clouds[*at].is_some()).collect()
    }

    pub fn cloud(&self, at: usize) -> &Cloud {
        self.clouds[at].as_ref().expect("a correct cloud")
    }

    pub fn cloud_mut(&mut self, at: usize) -> &mut Cloud {
        self.clouds[at].as_mut().expect("a correct cloud")
    }

    pub fn wall(&self) -> WallMillis {
        WallMillis(START_MS + self.now.0)
    }

    // ---- one cloud ----

    pub fn step(&mut self, at: usize, input: Input) -> Result<(), Fault> {
        self.apply(at, input)?;
        while self.cloud(at).signs_at_once && self.sign(at)? {}
        Ok(())
    }

    /// Lets a cloud's nodes sign its statements. Returns whether there were any.
    pub fn sign(&mut self, at: usize) -> Result<bool, Fault> {
        let (statements, signer) = (self.cloud(at).orderer.unsigned(), self.cloud(at).signer);
        for statement in &statements {
            self.tell_statement(at, statement);
            self.check_statement(signer, statement)?;
            self.signed.insert((*statement, at), signer);
            self.apply(at, Input::Signed(keys::sign(&self.roots, signer, *statement)))?;
        }
        Ok(!statements.is_empty())
    }

    fn apply(&mut self, at: usize, input: Input) -> Result<(), Fault> {
        let (now, wall) = (self.now, self.wall());
        let Cloud { orderer, chain, roots, suspects, next_tick, .. } =
            self.clouds[at].as_mut().expect("a correct cloud");
        let before = Milestones::of(orderer, chain);

        // A round trip of 0 gives the shortest timeouts.
        let context =
            Context { genesis: roots.genesis(), now, wall, round_trip_ms: 0, suspects: *suspects, may_vote: true };
        *next_tick = orderer.step(input, &context, chain).map_err(|error| format!("{}: {error}", NAMES[at]))?;

        let after = Milestones::of(orderer, chain);
        if after.blocks != before.blocks {
            self.blocks.0.extend(chain.blocks.0.clone());
        }
        if after.is_recovering != before.is_recovering {
            self.tell(|_| format!("{} has recovered", NAMES[at]));
        }
        if after.executed != before.executed {
            let is_forward = self.blocks.descends(after.executed, before.executed);
            let how = if is_forward { "executes" } else { "rolls back, and executes" };
            self.tell(|story| format!("{} {how} {}", NAMES[at], story.name(after.executed)));
        }
        if after.sealed != before.sealed {
            self.tell(|story| format!("{} seals {}", NAMES[at], story.name(after.sealed)));
        }
        if after != before { self.check_cloud(at) } else { Ok(()) }
    }

    pub fn submit(&mut self, at: usize, name: &str) -> Result<(), Fault> {
        let now = self.now;
        self.cloud_mut(at).chain.add_item(item(name), now);
        self.step(at, Input::Tick)
    }

    pub fn suspect(&mut self, at: usize, suspects: CloudSet) -> Result<(), Fault> {
        self.cloud_mut(at).suspects = suspects;
        self.step(at, Input::Tick)
    }

    pub fn set_signs_at_once(&mut self, at: usize, at_once: bool) -> Result<(), Fault> {
        self.cloud_mut(at).signs_at_once = at_once;
        self.step(at, Input::Tick)
    }

    pub fn convict_liar(&mut self, at: usize) -> Result<(), Fault> {
        self.cloud_mut(at).chain.convicted = self.setup.liar;
        self.step(at, Input::Tick)
    }

    /// Lets time pass, and wakes each cloud only at the times that it has asked for.
    pub fn wait(&mut self, span_ms: u64) -> Result<(), Fault> {
        let end = Millis(self.now.0 + span_ms);
        while let Some((time, at)) = self.next_tick().filter(|(time, _)| *time <= end) {
            self.now = time;
            self.step(at, Input::Tick)?;
        }
        self.now = end;
        Ok(())
    }

    pub fn next_tick(&self) -> Option<(Millis, usize)> {
        (0..CLOUDS).filter_map(|at| Some((self.clouds[at].as_ref()?.next_tick?, at))).min()
    }

    // ---- the network ----

    /// Hands a report to a cloud, without the statements that fail its verification.
    pub fn deliver(&mut self, peer: usize, to: usize, mut report: Report) -> Result<(), Fault> {
        report.statements.retain(|signed| keys::is_valid(&self.cloud(to).roots, signed));
        self.step(to, Input::Report { peer, report })
    }

    /// Sends only a cloud's report: no items, and no bodies.
    pub fn send_bare(&mut self, from: usize, to: usize) -> Result<(), Fault> {
        self.deliver(from, to, self.cloud(from).orderer.report())
    }

    /// Sends a cloud's report and its waiting items, and lets the receiver fetch what it wants.
    pub fn send(&mut self, from: usize, to: usize) -> Result<(), Fault> {
        let sender = self.cloud(from).clone();
        self.send_as_of(&sender, to)
    }

    /// The same from an earlier state of the sender.
    pub fn send_as_of(&mut self, sender: &Cloud, to: usize) -> Result<(), Fault> {
        let now = self.now;
        let chain = &mut self.cloud_mut(to).chain;
        sender.chain.waiting_items().unwrap().into_iter().for_each(|item| chain.add_item(item, now));
        chain.agreed.extend(&sender.chain.agreed);
        chain.convicted = chain.convicted.or(sender.chain.convicted);

        self.deliver(sender.signer.cloud, to, sender.orderer.report())?;
        self.supply(sender.signer.cloud, to, &sender.chain.blocks)
    }

    /// Answers what a cloud wants from a peer with these blocks.
    pub fn supply(&mut self, peer: usize, to: usize, blocks: &Blocks) -> Result<(), Fault> {
        let now = self.now;
        let Cloud { orderer, chain, .. } = self.cloud_mut(to);
        let wanted = orderer.wanted(peer, chain).unwrap();
        let before = (chain.blocks.0.len(), chain.items.len());
        wanted.blocks.iter().for_each(|block| chain.fetch(blocks, *block, now));
        wanted.items.iter().for_each(|item| chain.add_item(*item, now));

        if before == (chain.blocks.0.len(), chain.items.len()) {
            return Ok(());
        }
        self.check_cloud(to)?;
        self.step(to, Input::Tick)
    }

    // ---- the operator ----

    /// Starts a cloud without state in its next epoch. For the liar, that is its correct successor.
    pub fn renew(&mut self, at: usize) -> Result<(), Fault> {
        if self.clouds[at].is_none() {
            self.roots = Rc::new(keys::replace(&self.roots, at));
            self.era.root_serial += 1;
        }
        self.era.epochs[at] += 1;

        let signer = Signer { cloud: at, epoch: self.era.epochs[at], is_successor: Some(at) == self.setup.liar };
        let mut orderer = Orderer::start(at, self.era, BlockId::default(), self.now);
        orderer.begin_recovery(self.era, self.now);
        self.start(orderer, MemoryChain::default(), signer)
    }

    /// Tells a cloud of all renewals so far.
    pub fn learn_era(&mut self, at: usize) -> Result<(), Fault> {
        self.cloud_mut(at).roots = self.roots.clone();
        self.step(at, Input::Era(self.era))
    }

    // ---- the story ----

    pub fn tell(&mut self, line: impl FnOnce(&mut Story) -> String) {
        if let Some(story) = &mut self.story {
            let line = line(story);
            story.lines.push(line);
        }
    }

    fn tell_statement(&mut self, at: usize, statement: &Statement) {
        let Some(story) = &mut self.story else { return };
        let what = match *statement {
            Statement::Enter { term, highest } => {
                let era =
                    if term.era == Era::default() { String::new() } else { format!(" of era {:?}", term.era.epochs) };
                format!("enters term {}{era} with {}", term.number, story.name(highest))
            }
            Statement::Complain(term) => format!("complains about term {} at {} ms", term.number, self.now.0),
            Statement::Offer(block) => format!("offers {}", story.describe(block, &self.blocks.0[&block])),
            Statement::Accept(block) => format!("accepts {}", story.name(block)),
        };
        story.lines.push(format!("{} {what}", NAMES[at]));
    }
}

impl Story {
    pub fn name(&mut self, block: BlockId) -> String {
        if let Rank::Legacy { number } = block.rank {
            return if number == 0 { "nothing".into() } else { format!("legacy{number}") };
        }
        if !self.blocks.contains(&block) {
            self.blocks.push(block);
        }
        format!("b{}", self.blocks.iter().position(|it| *it == block).unwrap() + 1)
    }

    pub fn describe(&mut self, block: BlockId, stored: &Stored) -> String {
        let items = Vec::from_iter(stored.items.iter().map(item_name));
        format!("{} on {} with [{}]", self.name(block), self.name(stored.parent), items.join(", "))
    }
}
