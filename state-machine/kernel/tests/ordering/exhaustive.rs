//! Visits every state within small bounds. It checks safety after each step, and progress from each state.

use super::liar::{Kind, Lie};
use super::progress;
use super::steps::{Step, fail, take};
use super::world::{Setup, World};
use std::collections::BTreeSet;
use tercet_kernel::base::codec;
use tercet_kernel::base::genesis::CLOUDS;
use tercet_kernel::base::ids::Hash;
use tercet_kernel::base::wire::sha256;
use tercet_kernel::ordering::{BlockId, Statement};

const SMALL: Bounds = Bounds { blocks: 2, terms: 2, renewed: None };

#[test]
fn a_lying_leader_rolls_back_blocks_but_no_seal_and_stops_nothing() {
    assert!(explore(lying(1), SMALL).rollbacks > 0);
}

#[test]
#[ignore = "takes minutes"]
fn seals_and_progress_hold_with_the_other_liars_and_with_more_blocks_or_terms() {
    assert!(explore(lying(0), SMALL).rollbacks > 0);
    assert!(explore(lying(0), Bounds { blocks: 3, terms: 1, ..SMALL }).rollbacks > 0);
    assert!(explore(lying(2), Bounds { terms: 3, ..SMALL }).rollbacks > 0);
    assert_eq!(explore(Setup::default(), SMALL).rollbacks, 0);
}

#[test]
#[ignore = "takes minutes"]
fn seals_and_progress_hold_across_a_renewal_a_replacement_and_the_handover() {
    explore(lying(0), Bounds { terms: 1, renewed: Some(1), ..SMALL });
    explore(lying(0), Bounds { blocks: 1, terms: 1, renewed: Some(0) });
    explore(Setup { handover: Some(0), ..lying(0) }, SMALL);
}

fn lying(liar: usize) -> Setup {
    Setup { liar: Some(liar), ..Setup::default() }
}

/// The limits of an exhaustive search.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    blocks: usize,
    terms: u64,
    /// The cloud that may lose its state or, if it is the liar, be replaced.
    renewed: Option<usize>,
}

struct Exploration {
    setup: Setup,
    bounds: Bounds,
    seen: BTreeSet<Hash>,
    /// The steps to the current state.
    steps: Vec<Step>,
    rollbacks: usize,
    seals: usize,
    slowest_ms: u64,
}

/// Time stands still here. Terms end at any moment, and a leader stops waiting for its followers at any moment.
fn explore(setup: Setup, bounds: Bounds) -> Exploration {
    let mut world = World::new(setup, None).unwrap();
    let steps = Vec::from_iter(world.correct().into_iter().map(Step::Normalise));
    steps.iter().try_for_each(|step| take(&mut world, step)).unwrap();

    let mut all = Exploration { setup, bounds, seen: BTreeSet::new(), steps, rollbacks: 0, seals: 0, slowest_ms: 0 };
    all.visit(&world);

    let Exploration { seen, rollbacks, seals, slowest_ms, .. } = &all;
    println!("{setup:?}, {bounds:?}: {} states, {rollbacks} rollbacks, {seals} seals, {slowest_ms} ms", seen.len());
    assert!(*seals > 0, "the bounds are too small to show anything");
    all
}

impl Exploration {
    fn visit(&mut self, world: &World) {
        let seed = self.seen.len() as u64;
        let took_ms = progress::check(world, seed).unwrap_or_else(|_| fail(self.setup, &self.steps, seed));
        self.slowest_ms = self.slowest_ms.max(took_ms.unwrap_or(0));

        let depth = self.steps.len();
        for (at, step) in choices(world, self.bounds) {
            let mut next = world.clone();
            self.steps.truncate(depth);
            self.take(&mut next, step);
            if next.blocks.0.len() - next.legacy_votes.len() > self.bounds.blocks {
                continue;
            }

            self.take(&mut next, Step::Normalise(at));
            if self.seen.insert(fingerprint(&next)) {
                let before = world.clouds[at].as_ref().map(|cloud| cloud.chain.clone()).unwrap_or_default();
                let after = &next.cloud(at).chain;
                self.rollbacks += usize::from(!next.blocks.descends(after.executed, before.executed));
                self.seals += usize::from(after.sealed.rank > before.sealed.rank);
                self.visit(&next);
            }
        }
    }

    fn take(&mut self, world: &mut World, step: Step) {
        let outcome = take(world, &step);
        self.steps.push(step);
        outcome.unwrap_or_else(|_| fail(self.setup, &self.steps, 0));
    }
}

/// Every step that can change a cloud, with that cloud. The network can deliver any statement at any time.
fn choices(world: &World, bounds: Bounds) -> Vec<(usize, Step)> {
    let mut choices = Vec::new();
    if let Some(at) = bounds.renewed.filter(|at| world.era.epochs[*at] == 0) {
        choices.push((at, Step::Renew(at)));
    }

    for to in world.correct() {
        let orderer = &world.cloud(to).orderer;
        let term = orderer.term();
        let lies = lies_to(world, to).into_iter().map(|lie| Step::Lie { to, lies: vec![lie], supplies: true });

        let mut steps = Vec::from_iter(lies);
        steps.extend((term.number + 1 < bounds.terms).then_some(Step::EndTerm(to)));
        steps.extend((term.leader() == to).then(|| Step::Suspect(to, (0..CLOUDS).filter(|it| *it != to).collect())));
        steps.extend((term.era != world.era).then_some(Step::LearnEra(to)));
        let named = world.blocks.0.keys().copied().chain([BlockId::default()]);
        steps.extend(named.filter(|_| orderer.is_recovering()).map(|block| Step::HearBoth(to, block)));
        choices.extend(steps.into_iter().map(|step| (to, step)));
    }
    choices
}

/// The walks also try invalid blocks, and several lies in one report.
fn lies_to(world: &World, to: usize) -> Vec<Lie> {
    let orderer = &world.cloud(to).orderer;
    let mut lies = Vec::new();
    for block in world.blocks.0.keys().copied() {
        lies.push(Lie::Show { block, accepts: false });
        lies.extend(world.setup.liar.map(|_| Lie::Show { block, accepts: true }));
        lies.extend((block.term() == Some(orderer.term())).then_some(Lie::Repeat(block)));
    }

    for parent in world.blocks.0.keys().copied().chain([BlockId::default()]) {
        let kinds = if world.liar_leads(to) { &[Kind::Plain, Kind::Rival][..] } else { &[] };
        lies.extend(kinds.iter().map(|kind| Lie::Offer { parent, kind: *kind, accepts: false }));
    }
    lies
}

/// Earlier complaints and entries into terms have no effect here beyond the states of the clouds that hold them.
fn fingerprint(world: &World) -> Hash {
    let clouds = world.clouds.iter().flatten().map(|it| {
        (&it.orderer, Vec::from_iter(it.chain.blocks.0.keys()), it.chain.executed, it.chain.sealed, &it.chain.items)
    });
    let about_blocks = world.signed.keys().filter(|(it, _)| matches!(it, Statement::Offer(_) | Statement::Accept(_)));
    sha256(&codec::encode(&(Vec::from_iter(clouds), Vec::from_iter(about_blocks))))
}
