//! One step of the ordering protocol, inside one Raft command.

use super::chain::Host;
use super::fetch::Fetch;
use super::{DRIVER, Input, blocks, era, me};
use crate::base::genesis::CLOUDS;
use crate::base::records::Fatal;
use crate::base::time::{Millis, WallMillis};
use crate::domains::view::Facts;
use crate::finality::events;
use crate::finality::ledger::{self, Ledger, Tx};
use crate::ordering::{self, BlockId, Chain, Context, Orderer};
use crate::register::link::Place;
use crate::register::{Changed, Fact, Kinds, Register};
use serde::{Deserialize, Serialize};

/// What the protocol depends on outside the register. Each change of it causes a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Circumstances {
    may_vote: bool,
    convicted_clouds: usize,
    convicted_epochs: usize,
    epochs: usize,
    signer_sets: usize,
    root_updates: usize,
}

impl Circumstances {
    fn of(ledger: &Ledger) -> Self {
        Self {
            may_vote: ledger.may_vote(),
            convicted_clouds: ledger.memory.flagged.len(),
            convicted_epochs: ledger.memory.frozen.len(),
            epochs: ledger.memory.openings.len(),
            signer_sets: ledger.signer_sets.len(),
            root_updates: ledger.roots.updates().len(),
        }
    }
}

impl Register {
    /// Rule 11: starts the protocol in a cloud that has used an older one, with its first lock.
    pub(in crate::register) fn take_over(&mut self, tx: &mut Tx<'_>, lock: Place, must_recover: bool) {
        self.start(tx, blocks::legacy_id(lock), must_recover);
        DRIVER.put(tx.records, &[], &self.driver);
    }

    fn start(&mut self, tx: &Tx<'_>, lock: BlockId, must_recover: bool) {
        let era = era(tx.ledger);
        let mut orderer = Orderer::start(me(tx.ledger), era, lock, tx.ledger.now());
        if must_recover {
            orderer.begin_recovery(era, tx.ledger.now());
            self.driver.recovered_in = Some(era);
        }

        self.driver.orderer = Some(orderer);
        self.moved = self.moved.max(Millis(1));
    }

    /// Keeps a command's input for the step that follows it. Bodies are stored first, like all others.
    pub(in crate::register) fn take_input(&mut self, tx: &mut Tx<'_>, input: &Input) -> Result<(), Fatal> {
        match input {
            Input::Listed(bodies) => bodies.iter().try_for_each(|body| events::receive_listed(tx, body))?,
            _ => self.work.input = Some(input.clone()),
        }

        self.moved = self.moved.max(Millis(1));
        self.work.is_due = true;
        Ok(())
    }

    /// Whether this command may let the protocol go on.
    pub(in crate::register) fn has_work(&mut self, tx: &Tx<'_>) -> bool {
        let is_due = std::mem::take(&mut self.work.is_due);
        if self.is_unused() {
            return false;
        }

        // A legacy block is certified by votes in the mirrors. That matters until the first term has a block.
        let awaits_votes = self.driver.orderer.as_ref().is_some_and(|orderer| orderer.certified().term().is_none())
            && tx.facts.iter().any(|fact| matches!(fact, ledger::Fact::MirrorAdvanced { .. }));
        is_due || awaits_votes || self.driver.circumstances != Circumstances::of(tx.ledger)
    }

    /// Makes the node propose a tick at once. A due time that moved with every command would restart its timer.
    pub(in crate::register) fn ask_for_step(&mut self, tx: &Tx<'_>) {
        let now = tx.ledger.now();
        self.due = Some(self.due.map_or(now, |due| due.min(now)));
    }

    pub(in crate::register) fn step(
        &mut self,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        wall: WallMillis,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<(), Fatal> {
        // The files beside this one also serve the node, so they read the stored events.
        tx.write_changed();

        // Until a cloud has begun its epoch, it cannot tell whether it was renewed.
        let input = self.work.input.take();
        self.driver.circumstances = Circumstances::of(tx.ledger);
        self.due = None;
        if tx.ledger.opening(&tx.ledger.me).is_some() {
            let mut orderer = self.take_orderer(tx)?;
            let inputs = self.apply_input(&orderer, tx, kinds, input)?;
            let next_tick = Host::new(self, tx, kinds, facts, changed)?.run(&mut orderer, inputs, wall)?;
            self.driver.orderer = Some(orderer);

            let expiry = self.expire_items(tx, kinds)?;
            self.due = next_tick.into_iter().chain(expiry).min();
        }

        self.work.is_due = false;
        self.driver.steps += 1;
        DRIVER.put(tx.records, &[], &self.driver);
        Ok(())
    }

    /// Takes the protocol's state out for a step. It is started if necessary, and prepared for a new era.
    fn take_orderer(&mut self, tx: &mut Tx<'_>) -> Result<Orderer, Fatal> {
        let era = era(tx.ledger);
        let me = me(tx.ledger);
        if self.driver.orderer.is_none() {
            self.start(tx, BlockId::default(), era.epochs[me] > 0);
        }
        let mut orderer = self.driver.orderer.take().expect("it was started");

        // Rule 10: state that outlasts a change of this cloud's own epoch comes from a backup.
        let known = orderer.term().era;
        if era.epochs[me] != known.epochs[me] {
            orderer.begin_recovery(era, tx.ledger.now());
            self.driver.signed = Default::default();
        }

        // Proposals of the old protocol were admitted by another rule, and those of an earlier era under other keys.
        if era != known || self.driver.steps == 0 {
            self.drop_unagreed_proposals(tx)?;
        }
        Ok(orderer)
    }

    /// Applies what the protocol need not see of an input, and returns the rest.
    fn apply_input(
        &mut self,
        orderer: &Orderer,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        input: Option<Input>,
    ) -> Result<Vec<ordering::Input>, Fatal> {
        // Statements of a later era than the protocol knows would be dropped.
        let era = era(tx.ledger);
        let mut inputs = Vec::from_iter((era != orderer.term().era).then_some(ordering::Input::Era(era)));

        match input {
            Some(Input::Links(links)) => self.driver.links = links,
            Some(Input::Signed(statements)) => {
                statements.iter().for_each(|signed| self.driver.signed.note(&signed.statement));
                inputs.extend(statements.into_iter().map(ordering::Input::Signed));
            }
            Some(Input::Report { peer, report }) if peer < CLOUDS => {
                super::reports::convict_contradictions(tx, orderer, &report)?;
                inputs.push(ordering::Input::Report { peer, report });
            }
            Some(Input::Blocks { peer, blocks }) if peer < CLOUDS => self.store_fetched(tx, peer, &blocks)?,
            Some(Input::Items { ids, votes }) => self.take_items(tx, kinds, &ids, &votes)?,
            Some(Input::Report { .. } | Input::Blocks { .. } | Input::Listed(_)) | None => {}
        }

        if inputs.is_empty() {
            inputs.push(ordering::Input::Tick);
        }
        Ok(inputs)
    }
}

impl Host<'_, '_> {
    /// Applies the protocol's rules after each input. Returns the time at which the next tick is due, if any.
    fn run(
        &mut self,
        orderer: &mut Orderer,
        inputs: Vec<ordering::Input>,
        wall: WallMillis,
    ) -> Result<Option<Millis>, Fatal> {
        let ledger = &*self.tx.ledger;
        let genesis = ledger.genesis.clone();
        let links = self.register.driver.links;

        // A convicted leader would never be heard.
        let convicted = genesis.set(ledger.memory.flagged.iter().filter(|cloud| **cloud != ledger.me));
        let context = Context {
            genesis: &genesis,
            now: ledger.now(),
            wall,
            round_trip_ms: links.round_trip_ms,
            suspects: links.suspects.union(convicted),
            may_vote: ledger.may_vote(),
        };

        self.register.work.is_behind = false;
        let mut next_tick = None;
        for input in inputs {
            next_tick = orderer.step(input, &context, self)?;
        }

        // The reports say which blocks to fetch, and those may be complete already.
        if self.fetch(orderer)? {
            next_tick = orderer.step(ordering::Input::Tick, &context, self)?;
        }
        self.note_progress(orderer);

        // Changes that had no room in memory get it now. The leader learns of them in the next step.
        let waiting = self.register.waiting.len();
        if !self.register.is_far_behind() {
            self.register.take_deferred(self.tx, self.kinds)?;
        }
        let goes_on = self.register.work.is_behind || self.register.waiting.len() > waiting;
        Ok(if goes_on { Some(context.now) } else { next_tick })
    }

    fn note_progress(&mut self, orderer: &Orderer) {
        let executed_in = self.executed().block.term().map(|term| term.era);
        let driver = &mut self.register.driver;

        let fetched = driver.fetches.iter().filter_map(Fetch::target);
        let heights = fetched.chain([orderer.certified()]).map(|block| block.rank.stated_height());
        driver.certified_height = heights.max().unwrap_or(0);

        // A block of the era in which the cloud has recovered is higher than any that it may have executed before.
        driver.recovered_in = match orderer.is_recovering() {
            true => Some(orderer.term().era),
            false => driver.recovered_in.filter(|era| executed_in < Some(*era)),
        };
    }
}
