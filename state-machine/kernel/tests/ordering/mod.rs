//! Three clouds that run `ordering::Orderer` with real signatures, of which one may lie.
//!
//! `scripts/` shows each rule. `exhaustive.rs` and `walks.rs` search for violations of safety (`judge.rs`) and progress
//! (`progress.rs`), and print the story of one that they find. They leave out Raft, proposals, key rotations, restores,
//! overlapping renewals, and clocks that differ.
//!
//! ```sh
//! tests/run --test kernel ordering:: --no-capture -- --ignored    # the longer searches
//! TERCET_MUTANT=OrderingLockIgnored cargo test --profile mutants -p tercet-kernel --features mutants ordering::
//! ```

mod chain;
mod exhaustive;
mod judge;
mod keys;
mod liar;
mod progress;
mod scripts;
mod signatures;
mod steps;
mod walks;
mod world;
