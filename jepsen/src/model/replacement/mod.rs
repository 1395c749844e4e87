//! Model of replacing a cloud. The peers aws and azure close the log of gcp, the predecessor. The first leaf of its
//! successor names the head that each peer audited, and after a fork these are two branches. The predecessor shows any
//! votes on one event to either peer, and its keys go on signing after it is replaced.
//!
//! The model checks these rules. A [`Flaw`] removes one of them:
//!
//! - The successor never votes on a tag that has a vote under either named head.
//! - Only votes under those heads count against the successor. Evidence from the old keys alone does not accuse it.
//! - Every cloud stores both branches, but audits nothing of the old log after it has closed that log.
//!
//! The model runs none of the product's code. It abstracts as follows:
//!
//! - A log is a set of votes, so a fork shows only as a double vote. Signatures and Merkle proofs are perfect. Root
//!   updates, the register, roles, cuts, rejections, weights, bodies, timers and liveness are left out.
//! - A conviction is the existence of evidence. Its effect, that peers stop auditing, is one of the explored schedules.
//! - A cloud recovers in one step, from the honest clouds alone. Before the successor's first leaf, at most one cloud
//!   loses its state: the product promises nothing for a loss beside a Byzantine cloud.
//! - There is one replacement, and neither a peer nor the successor ever lies.

mod config;
mod properties;
mod world;

pub use config::{CONFIGS, Config, Flaw};

use super::clouds::Clouds;
use super::run::{Bounds, Explored, Found, INVARIANTS, Limits, Outcome, Progress, explore};
use properties::{EXAMPLES, VIOLATIONS};
use stateright::{Model, Property};
use std::fmt::Write as _;
use std::sync::Arc;
use world::{Action, BOTH, HONEST, PEERS, PREDECESSOR, World, members};

/// No run is this long, so the search is exhaustive.
const DEPTH: usize = 100;
const NAMES: [&str; 4] = ["aws", "azure", "the successor", "the predecessor"];
const CONTENTS: [&str; 2] = ["A", "B"];

struct ReplacementModel {
    config: Config,
    found: Found,
}

pub fn run(config: Config, limits: Limits, progress: impl FnMut(Progress) + Send) -> Outcome {
    let mut outcome = explore(ReplacementModel { config, found: Found::default() }, limits, progress);
    // A run that finds its expected violation ends there.
    outcome.complete &= outcome.expected.is_empty();
    outcome
}

impl Model for ReplacementModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for content in members(BOTH) {
            for at in HONEST {
                actions.push(Action::Vote { at, content });
                actions.extend((0..=PREDECESSOR).filter(|of| *of != at).map(|of| Action::Audit { at, of, content }));
            }
            actions.extend(self.config.forges.then_some(Action::Forge { content }));
        }
        actions.extend(PEERS.into_iter().flat_map(|at| [Action::Close { at }, Action::Admit { at }]));
        actions.push(Action::Open);
        if world.losses < self.config.losses && (world.named.is_some() || world.losses == 0) {
            actions.extend(HONEST.map(|at| Action::Lose { at }));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.step(action, self.config.flaw)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if !self.expected().is_empty() {
            // The checker stops early only when an `always` property fails.
            return vec![Property::always(self.expected(), |model, world| !reaches::<0>(model, world))];
        }
        // A property is a plain function, so each position in `reaches` needs its own.
        let nth = [reaches::<0>, reaches::<1>, reaches::<2>, reaches::<3>, reaches::<4>];
        let reached = self.config.reaches.iter().zip(nth).map(|(name, check)| Property::sometimes(name, check));
        let invariants = Property::always(INVARIANTS, |model: &Self, world: &World| model.broken(world).is_none());
        reached.chain([invariants]).collect()
    }
}

impl Explored for ReplacementModel {
    fn bounds(&self) -> Bounds {
        let Config { name, about, floor, reaches, .. } = self.config;
        Bounds { name, about, depth: DEPTH, floor, reaches: reaches.to_vec() }
    }

    fn expected(&self) -> &'static str {
        self.config.flaw.and(self.config.reaches.first().copied()).unwrap_or_default()
    }

    fn clouds(&self) -> Option<&Arc<Clouds>> {
        None
    }

    fn broken(&self, world: &World) -> Option<String> {
        VIOLATIONS.iter().find(|(_, check)| check(world, self.config.flaw)).map(|(name, _)| (*name).into())
    }

    fn render(&self, steps: &[(World, Option<Action>)]) -> String {
        let mut out = String::new();
        let Some((last, _)) = steps.last() else { return out };
        for (number, action) in steps.iter().filter_map(|(_, action)| *action).enumerate() {
            let _ = writeln!(out, "{:>3}. {}", number + 1, describe(action));
        }
        for (name, _) in VIOLATIONS.iter().filter(|(_, check)| check(last, self.config.flaw)) {
            let _ = writeln!(out, "     violation: {name}");
        }
        out
    }
}

fn reaches<const NTH: usize>(model: &ReplacementModel, world: &World) -> bool {
    let Config { reaches, flaw, .. } = model.config;
    let mut checks = VIOLATIONS.iter().chain(&EXAMPLES);
    model.found.first(NTH as u32, || checks.any(|(name, check)| *name == reaches[NTH] && check(world, flaw)))
}

fn describe(action: Action) -> String {
    match action {
        Action::Vote { at, content } => format!("{} votes for {}", NAMES[at], CONTENTS[content]),
        Action::Audit { at, of, content } => {
            format!("{} audits a vote of {} for {}", NAMES[at], NAMES[of], CONTENTS[content])
        }
        Action::Close { at } => format!("{} closes the predecessor's log at the head that it audited", NAMES[at]),
        Action::Open => "the successor fetches both branches, and names their heads in its first leaf".into(),
        Action::Admit { at } => format!("{} checks and accepts the successor's first leaf", NAMES[at]),
        Action::Forge { content } => format!("the old keys sign a vote for {}, as evidence", CONTENTS[content]),
        Action::Lose { at } => format!("{} loses its state, and recovers from the other clouds", NAMES[at]),
    }
}
