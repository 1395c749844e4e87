//! Restarts from an old copy of a disk, in the simulation.

use jepsen::sim::restarts::run;

/// `RESTART_SEEDS=N` runs more seeds.
#[test]
fn a_cloud_that_starts_from_an_old_copy_contradicts_nothing_while_no_link_is_cut() {
    let seeds = 0..std::env::var("RESTART_SEEDS").map_or(8, |seeds| seeds.parse().expect("a number"));
    let finals: usize = seeds.clone().map(|seed| run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).sum();
    assert!(finals >= seeds.clone().count(), "only {finals} events became FINAL");

    #[cfg(feature = "mutants")]
    if crate::is_in_own_process() {
        tercet_core::mutants::switch_on(tercet_core::mutants::Mutant::RestartedPeerVouches);
        assert!(seeds.map(run).any(|outcome| outcome.is_err()));
    }
}
