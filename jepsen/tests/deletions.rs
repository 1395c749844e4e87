//! Deletions during a Raft snapshot, in the simulation.

use jepsen::sim::deletions;

#[test]
fn replicas_hold_identical_rows_after_deletions_during_a_snapshot() {
    for seed in 0..2 {
        let outcome = deletions::run(seed);
        eprintln!("seed {seed}: {outcome:?}");
        assert!(outcome.violations.is_empty() && outcome.deleted_in_snapshot > 0, "seed {seed}: {outcome:?}");
    }
    #[cfg(feature = "mutants")]
    if crate::is_in_own_process() {
        tercet_core::mutants::switch_on(tercet_core::mutants::Mutant::SnapshotOmitsDeletions);
        let outcome = deletions::run(0);
        assert!(outcome.violations.iter().any(|it| it.starts_with("replicas agree")), "{outcome:?}");
    }
}
