//! The kernel of Tercet: the code on which its guarantees rest, in a crate that can be audited alone.
//!
//! Three clouds each run a Raft group. Every cloud appends its votes to a Merkle log, signs checkpoints of that log,
//! and mirrors and audits the logs of the other two. This crate turns those votes and audits into the level of an
//! event. From further signed statements, it derives one order of configuration changes, and at most one holder of a
//! role.
//!
//! Programs should not depend on this crate. Releases keep only the paths under which `tercet-core` re-exports it.
//! Items that are marked `#[doc(hidden)]` are public only so that `tercet-core` can call them. The fields of
//! the ledger are private, so it changes only through this crate.
//!
//! # Layers
//!
//! Each layer imports only those before it in this table. `state-machine/tests/house.rs` checks that.
//!
//! | layer | contents |
//! |---|---|
//! | [`base`] | Identifiers, encodings, signatures, Merkle logs, checkpoints, root keys and tables |
//! | [`ordering`] | The protocol of terms and leaders that orders the register's blocks |
//! | [`domains`] | Tenants, and roles (`leases`) |
//! | [`finality`] | Votes, mirrors, audits, levels, certificates, evidence, and the epochs of a cloud's log |
//! | [`register`] | Changes, proposals, accounts, and the execution of blocks |
//!
//! # Assumptions
//!
//! - At most one cloud is Byzantine, and it cannot forge signatures or find hash collisions. Any two quorums share a
//!   cloud, and no cloud is a quorum alone (`base/genesis.rs`).
//! - Messages can be lost, repeated, reordered and delayed without bound. Only progress depends on their timing.
//! - Roles also assume a bound on the drift of clocks. Their fencing tokens do not.
//! - Changes go on only while two correct clouds' clocks agree within five minutes. Their order depends on no clock.
//! - The caller applies only entries that Raft has committed, in order, and signs a checkpoint or a statement about the
//!   register only after that. `State::apply` in `state-machine/src/state.rs` is that caller: it applies the command,
//!   and then calls `register::settle`.
//! - The Raft leader proposes another cloud's checkpoint or body only after it has verified the signatures, and
//!   admitted the register's bodies by their form and key (`node/federation/src/peers/replication/verify.rs`). It
//!   proposes only the part of a peer's report that `Admission::admit` returns (`register/driver/reports.rs`).
//! - Raft, the network, the disks, and the keeping of private keys are in `node/`, and are not part of this crate.
//!
//! # Invariants
//!
//! | invariant | code |
//! |---|---|
//! | The same entries give the same state on every replica. There is no clock, I/O, randomness or hash order. | `state-machine/clippy.toml` |
//! | A refusal is a value that every replica computes. A broken invariant or a disk error stops the node. | `base/rejection.rs`, `base/records.rs` |
//! | A hashed or signed statement has one encoding, which begins with the name of its purpose. | `base/wire.rs`, `base/canonical.rs` |
//! | A cloud votes at most once on an event, across all its epochs. | `finality/events/apply.rs`, `finality/epochs/recovery.rs` |
//! | A cloud audits a log only after it has recomputed the signed root from the leaves. | `finality/mirrors/apply.rs` |
//! | A level depends on the votes and audits, and never on the order in which they arrived. | `finality/events/level.rs` |
//! | FINAL and SEALED never revert. From rules 12 on, neither does QUARANTINED. | `finality/events/level.rs`, `finality/events/quarantine.rs` |
//! | A certificate proves a level with public keys alone. | `finality/certificate/proof.rs` |
//! | Only a cloud's own signatures convict it, so an honest cloud is never convicted. | `finality/evidence/mod.rs` |
//! | Only a quorum of root keys replaces a root key. | `base/roots.rs` |
//! | The blocks in force lie on one chain unless a cloud lies or loses its state. A lie alone never rolls back a sealed block. | `ordering/orderer.rs`, `register/advance.rs` |
//! | A correct cloud has checked every certified block, and offers or accepts at most one block of a rank. | `ordering/check.rs`, `ordering/orderer.rs` |
//! | A seal proves a change's position with public keys alone. | `register/position.rs` |
//! | A change is atomic, and its result depends only on its block and on the blocks before it. | `register/execute.rs` |
//! | An old Raft log replays to the same votes and blocks. New behaviour needs a new version of the rules. | `base/rules.rs`, `register/rules.rs`, `register/legacy/` |
//! | A cloud never votes for two holders of a role at once, and a new holder gets a higher fencing token. | `domains/leases/judge.rs` |
//!
//! `docs/reference/guarantees.md` says what these promise to a user, and where they end.
//!
//! # Order of reading
//!
//! `docs/internals/PROTOCOL.md` specifies the bytes, and `docs/internals/ordering.md` the register's protocol.
//!
//! 1. **Statements.** `base/genesis.rs`, `base/wire.rs`, `base/content.rs`, `base/opening.rs`, and then
//!    `base/transparency/` for leaves, Merkle proofs and checkpoints.
//! 2. **The finality rule.** `finality/events/level.rs` is a pure function. `finality/certificate/proof.rs` is the same
//!    rule as an outsider checks it.
//! 3. **Its inputs.** `finality/ledger.rs` holds the state. `finality/events/apply.rs` casts this cloud's votes, and
//!    `finality/mirrors/apply.rs` takes those of the others.
//! 4. **Faults.** `finality/evidence/` convicts a cloud, `finality/epochs/` renews one that lost its state, and
//!    `finality/replacement/` replaces one.
//! 5. **The ordering rules.** `ordering/mod.rs` states them, and names the function of each. `block.rs` and
//!    `statement.rs` have their types, and `orderer.rs` applies them.
//! 6. **Their use.** `register/settle.rs` runs after every command. `register/driver/` gives the protocol its inputs,
//!    and fetches what a cloud lacks. `register/advance.rs` executes and rolls back.
//! 7. **Execution.** `register/execute.rs` and `register/rights.rs`. The other domains take part only through the
//!    traits `Kinds` and `Hooks` (`register/hooks.rs`), which can refuse a change but cannot order one.
//! 8. **Positions.** `register/position.rs` is a seal as an outsider checks it.
//! 9. **Roles.** `domains/leases/mod.rs` has the argument, `judge.rs` the vote, and `grant.rs` the proof.
//!
//! `register/legacy/` only replays Raft entries from before rules 13. No other input reaches it, so read it last.
//!
//! # Words
//!
//! Stored and signed data keep some older names, and so does the code that handles them.
//!
//! | in the code | in the manual |
//! |---|---|
//! | link | block |
//! | motion | proposal |
//! | note | checkpoint |
//! | opening | epoch certificate |
//! | flagged | convicted |
//! | lease | role |
//! | federation | cluster |
//! | head, in `register/` | last executed block |
//! | `has_peer_rules`, `has_seal_rules`, `has_terms` | from rules 11, 12 and 13 on |
//!
//! # Tests
//!
//! `cargo test -p tercet-kernel` checks the encodings, the Merkle proofs, and the ordering rules by scripts and a
//! search. The tests that run three clouds are in `state-machine/tests/`, and the simulation is in `jepsen/`.
//! A branch under `mutant!` is a planted bug that those tests must catch. Release builds cannot contain one.

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("planted bugs never belong in a release build; use `--profile mutants`, or build without the feature");

/// Whether a bug that was planted for mutation testing is switched on (see `mutants.rs`). Without the `mutants` feature
/// this is always `false`, and the compiler drops the bug.
#[cfg(not(feature = "mutants"))]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}

/// Whether a bug that was planted for mutation testing is switched on (see [`mutants`]).
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutants::is_on($crate::mutants::Mutant::$name)
    };
}

#[macro_use]
pub mod base;
pub mod domains;
pub mod finality;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub mod mutants;
pub mod ordering;
pub mod register;
