//! Tercet's replicated state machine: the state that the three clouds agree on, and the rules by which they agree.
//!
//! This crate is pure and deterministic: no clock, I/O, async, randomness or floats. Time arrives in each
//! [`command::Entry`], records are read through [`records::Records`], and effects are reported as [`fact::Fact`]s.
//! `node/` replicates it, `client/` verifies its output, and `jepsen/` runs the same code in simulation.

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("planted bugs never belong in a release build; use `--profile mutants`, or build without the feature");

/// Whether a planted bug is switched on (see `mutants.rs`). Without the feature it is `false`, and the
/// compiler drops the bug.
#[cfg(not(feature = "mutants"))]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}

/// Whether a planted bug is switched on (see [`mutants`]).
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutants::is_on($crate::mutants::Mutant::$name)
    };
}

#[macro_use]
mod base;
pub mod audit;
pub mod billing;
pub mod command;
mod domains;
mod election;
pub mod erasure;
mod finality;
#[cfg(feature = "mutants")]
pub mod mutants;
mod parts;
pub mod queues;
pub mod register;
mod restore;
pub mod state;

pub use base::{
    attributes, canonical, cloudevents, codec, consent, content, decision, declared, genesis, ids, limits, quote,
    records, rejection, rules, secrecy, signature, text, time, transparency, wire,
};
pub use domains::*;
pub use finality::{backlog, certificate, epochs, events, evidence, mirrors, read};
pub use parts::{KINDS, may_become, needs_of};
pub use register::accounts;

/// Facts: the change notifications that the state machine emits.
pub mod fact {
    pub use crate::finality::ledger::Fact as LedgerFact;
    pub use crate::parts::Fact;
}

/// Agents, and the election of a lease's holder among them.
pub mod agents {
    pub use crate::domains::agents::*;
    pub use crate::domains::leases::{Candidate, Election};
    pub use crate::election::elect;
}
