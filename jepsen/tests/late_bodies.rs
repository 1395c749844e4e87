//! A liar that gives a body to one cloud only, in the simulation.

use jepsen::sim::late_bodies::run;

const SEEDS: std::ops::Range<u64> = 0..4;

#[test]
fn a_liar_cannot_keep_a_body_from_one_cloud_once_the_other_has_voted() {
    for seed in SEEDS {
        run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }

    #[cfg(feature = "mutants")]
    if crate::is_in_own_process() {
        tercet_core::mutants::switch_on(tercet_core::mutants::Mutant::NewVoterNotAsked);
        assert!(SEEDS.map(run).any(|outcome| outcome.is_err()));
    }
}
