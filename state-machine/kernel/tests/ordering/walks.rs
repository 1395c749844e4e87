//! Random walks beyond the bounds of `exhaustive.rs`: with time, slow signing, invalid blocks, withheld bodies,
//! weights, convictions, renewals, a replacement and legacy blocks. Each checks safety after every step, and progress
//! at its end.

use super::keys::cloud_id;
use super::progress;
use super::steps::{Step, fail, take};
use super::world::{Setup, World};
use fastrand::Rng;
use tercet_kernel::base::genesis::CLOUDS;

const STEP_KINDS: u8 = 18;

#[test]
fn a_thousand_walks_are_safe_and_can_go_on() {
    walks(0..1_000);
}

#[test]
#[ignore = "takes minutes"]
fn further_walks_are_safe_and_can_go_on() {
    walks(1_000..20_000);
}

fn walks(seeds: std::ops::Range<u64>) {
    let (mut checked, mut slowest_ms) = (0, 0);
    for seed in seeds.clone() {
        let mut rng = Rng::with_seed(seed);
        let liar = Some(rng.usize(..=CLOUDS)).filter(|liar| *liar < CLOUDS);
        let is_weighted = rng.u8(..5) == 0;

        // With weights, a legacy block cannot be in force without aws.
        let handover = (rng.u8(..4) == 0).then(|| rng.usize(usize::from(is_weighted)..CLOUDS));
        let setup = Setup { liar, is_weighted, handover };
        let mut world = World::new(setup, None).unwrap();

        // Each walk leaves out some kinds of step, because one kind can undo what another has prepared.
        let kinds = Vec::from_iter((0..STEP_KINDS).filter(|kind| *kind == 0 || rng.u8(..3) > 0));
        let mut steps = Vec::new();
        for _ in 0..rng.usize(..100) {
            steps.push(random_step(&world, *rng.choice(&kinds).unwrap(), &mut rng));
            take(&mut world, steps.last().unwrap()).unwrap_or_else(|_| fail(setup, &steps, seed));
        }

        let took_ms = progress::check(&world, seed).unwrap_or_else(|_| fail(setup, &steps, seed));
        checked += usize::from(took_ms.is_some());
        slowest_ms = slowest_ms.max(took_ms.unwrap_or(0));
    }

    println!("seeds {seeds:?}: progress was checked after {checked} walks; an item took up to {slowest_ms} ms");
    assert!(2 * checked > seeds.count(), "too few walks end where progress is promised");
}

fn random_step(world: &World, kind: u8, rng: &mut Rng) -> Step {
    let mut correct = world.correct();
    rng.shuffle(&mut correct);
    let (at, from) = (correct[0], correct[1]);

    match kind {
        0..5 => {
            let lies = (0..rng.usize(1..=2)).map(|_| world.random_lie(at, rng)).collect();
            Step::Lie { to: at, lies, supplies: rng.u8(..6) > 0 }
        }
        5 | 6 => Step::Send { from, to: at },
        7 => Step::SendBare { from, to: at },
        8 => Step::Exchange { without: correct.get(2).copied() },
        9 if rng.u8(..4) == 0 => Step::Exchange { without: None },
        9 | 10 => Step::Suspect(at, (0..CLOUDS).filter(|peer| *peer != at && rng.u8(..4) > 0).collect()),
        11 => Step::EndTerm(at),
        12 => Step::Submit(at, format!("i{}", rng.u8(..12))),
        13 => Step::Wait([100, 400, 1_500, 13_000, 13_000, 600_000][rng.usize(..6)]),
        14 => Step::SignsAtOnce(at, !world.cloud(at).signs_at_once),
        15 if world.setup.liar.is_some() && rng.u8(..4) == 0 => Step::Convict(at),
        16 if rng.bool() => renewal(world, rng).map_or(Step::LearnEra(at), Step::Renew),
        _ => Step::LearnEra(at),
    }
}

/// One renewal follows another only once that has recovered, and is known to all. A liar sees only one.
fn renewal(world: &World, rng: &mut Rng) -> Option<usize> {
    let mut clouds = world.clouds.iter().flatten();
    let is_settled = clouds.all(|cloud| !cloud.orderer.is_recovering() && cloud.orderer.term().era == world.era);
    let is_first = world.era.epochs == [0; CLOUDS];

    // Only a quorum of the other clouds can replace the liar.
    let at = rng.usize(..CLOUDS);
    let is_approved = world.clouds[at].is_some() || world.roots.genesis().lives_without(&cloud_id(at));
    (is_settled && is_approved && (is_first || world.correct().len() == CLOUDS)).then_some(at)
}
