//! The steps of a search, and the replay of those that lead to a violation.

use super::keys::Signer;
use super::liar::Lie;
use super::progress;
use super::world::{Fault, Setup, Story, World};
use tercet_kernel::base::genesis::{CLOUDS, CloudSet};
use tercet_kernel::ordering::{BlockId, Chain, Report, Statement};

#[derive(Debug, Clone)]
pub enum Step {
    Lie {
        to: usize,
        lies: Vec<Lie>,
        supplies: bool,
    },
    Send {
        from: usize,
        to: usize,
    },
    /// A report without its bodies.
    SendBare {
        from: usize,
        to: usize,
    },
    /// Every correct cloud but one sends to every other, twice.
    Exchange {
        without: Option<usize>,
    },
    /// The cloud suspects these clouds for a moment.
    Suspect(usize, CloudSet),
    Submit(usize, String),
    Wait(u64),
    SignsAtOnce(usize, bool),
    Convict(usize),
    Renew(usize),
    LearnEra(usize),
    /// Both peers complain about the cloud's term, whether or not they have a reason.
    EndTerm(usize),
    /// The cloud hears both peers at once, as a recovery needs. The liar says that it has entered with this block.
    HearBoth(usize, BlockId),
    /// The cloud forgets its peers' reports, and has one waiting item.
    Normalise(usize),
}

/// Takes a step, and checks safety.
pub fn take(world: &mut World, step: &Step) -> Result<(), Fault> {
    match step.clone() {
        Step::Lie { to, lies, supplies } => world.lie(to, &lies, supplies)?,
        Step::Send { from, to } => world.send(from, to)?,
        Step::SendBare { from, to } => world.send_bare(from, to)?,
        Step::Exchange { without } => {
            let members = Vec::from_iter(world.correct().into_iter().filter(|at| Some(*at) != without));
            for from in members.iter().chain(&members) {
                members.iter().filter(|to| *to != from).try_for_each(|to| world.send(*from, *to))?;
            }
        }
        Step::Suspect(at, suspects) => {
            world.suspect(at, suspects)?;
            world.suspect(at, CloudSet::default())?;
        }
        Step::Submit(at, name) => world.submit(at, &name)?,
        Step::Wait(span_ms) => world.wait(span_ms)?,
        Step::SignsAtOnce(at, at_once) => world.set_signs_at_once(at, at_once)?,
        Step::Convict(at) => world.convict_liar(at)?,
        Step::Renew(at) => world.renew(at)?,
        Step::LearnEra(at) => world.learn_era(at)?,
        Step::EndTerm(at) => {
            let complaint = Statement::Complain(world.cloud(at).orderer.term());
            for peer in world.correct().into_iter().filter(|peer| *peer != at) {
                let epoch = complaint.term().unwrap().era.epochs[peer];
                let is_successor = Some(peer) == world.setup.liar && epoch > 0;
                world.signed.insert((complaint, peer), Signer { cloud: peer, epoch, is_successor });
            }
            world.lie(at, &[Lie::Complain], false)?;
        }
        Step::HearBoth(at, block) => {
            for peer in (0..CLOUDS).filter(|peer| *peer != at) {
                match world.clouds[peer] {
                    Some(_) => world.send(peer, at)?,
                    None => world.lie(at, &[Lie::Enter(block)], true)?,
                }
            }
        }
        Step::Normalise(at) => {
            // A cloud keeps two reports of each peer.
            for peer in (0..CLOUDS).filter(|peer| *peer != at) {
                (0..2).try_for_each(|_| world.deliver(peer, at, Report::default()))?;
            }

            let chain = &world.cloud(at).chain;
            if chain.waiting_since().unwrap().is_none() {
                world.submit(at, &format!("i{}", chain.executed().results.height))?;
            }
        }
    }
    world.check()
}

/// Replays a violation, and panics with its story.
pub fn fail(setup: Setup, steps: &[Step], progress_seed: u64) -> ! {
    let mut world = World::new(setup, Some(Story::default())).unwrap();
    let mut outcome = Ok(());
    for step in steps {
        world.tell(|story| format!("-- {}", describe(step, story)));
        outcome = outcome.and_then(|()| take(&mut world, step));
    }

    let (fault, world) = match outcome {
        Err(fault) => (fault, Box::new(world)),
        Ok(()) => progress::check(&world, progress_seed).expect_err("a replay gives the same result"),
    };
    panic!("{}\nVIOLATION with {setup:?}: {fault}", world.story.unwrap().lines.join("\n"));
}

fn describe(step: &Step, story: &mut Story) -> String {
    let Step::Lie { to, lies, supplies } = step else { return format!("{step:?}") };
    let describe = |lie: &Lie| match *lie {
        Lie::Complain => "complain".into(),
        Lie::Enter(block) => format!("enter {}", story.name(block)),
        Lie::Show { block, accepts } => format!("{} {}", if accepts { "accept" } else { "show" }, story.name(block)),
        Lie::Repeat(block) => format!("repeat {}", story.name(block)),
        Lie::Offer { parent, kind, accepts } => format!("offer {} {kind:?}, accepts: {accepts}", story.name(parent)),
    };
    format!("Lie {{ to: {to}, lies: {:?}, supplies: {supplies} }}", Vec::from_iter(lies.iter().map(describe)))
}
