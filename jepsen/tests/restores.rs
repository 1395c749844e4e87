//! Restores that lose data, in the simulation.

use jepsen::sim::restores::{Outcome, diverged_backup, total_loss};

#[track_caller]
fn expect_clean(what: &str, outcome: &Outcome) {
    eprintln!("{what}: {outcome:?}");
    assert!(outcome.violations.is_empty() && outcome.covered > 0, "{what}: {outcome:?}");
}

/// `RESTORE_SEEDS=N` runs more seeds.
#[test]
fn a_restore_brings_back_what_its_backup_covers_and_convicts_nobody() {
    let seeds = std::env::var("RESTORE_SEEDS").map_or(1, |seeds| seeds.parse().expect("a number"));
    expect_clean("a diverged backup", &diverged_backup(0));
    for seed in 0..seeds {
        expect_clean(&format!("seed {seed}"), &total_loss(seed));
    }
    #[cfg(feature = "mutants")]
    if crate::is_in_own_process() {
        use tercet_core::mutants::{Mutant, switch_on};
        switch_on(Mutant::DiscardedVotesRestored);
        assert!(!diverged_backup(0).violations.is_empty());
    }
}
