//! Tercet's replicated state machine: the state that the three clouds agree on, and the rules by which they agree.
//!
//! # The API for users
//!
//! Programs use the client library, `tercet`. This crate has the types that appear in that library's API, and the
//! verification of proofs, which needs no network:
//!
//! | purpose | items |
//! |---|---|
//! | Verify offline | [`certificate`] and [`confirmers`] for events, [`leases::Grant`] for roles, [`evidence`] against a cloud, [`position`] for the order of changes, [`audit::bundle`] for the audit log and invoices |
//! | Trust | [`certificate::TrustBundle`], [`genesis`], [`roots`], [`epochs::Opening`], [`epochs::SignerSet`], [`transparency`] |
//! | Names, keys, time and errors | [`ids`], [`signature`], [`time`], [`rejection::Code`] |
//! | Events | [`content`], [`cloudevents`], [`canonical`], [`events::Level`], [`events::Marks`], [`tenants`] |
//! | Roles and agents | [`leases`], [`agents`] |
//! | Other types in the signatures of `tercet` and `tercet-api` | [`declared::ObjectId`], [`change`], [`accounts`], [`alerts`], [`billing`], [`erasure`], [`members`], [`queues`], [`secrets`], [`services`], [`traffic`] |
//!
//! Releases keep the items that these pages show, and every type that a documented signature of `tercet` or `tercet-api`
//! names. All other items are marked `#[doc(hidden)]`: they are public only for Tercet's own crates, and any release
//! may change them. The same holds for every method that takes the node's `State`, `Ledger` or `Records`.
//!
//! # For contributors
//!
//! This crate is pure and deterministic: no clock, I/O, async, randomness or floats. Time arrives in each
//! `command::Entry`, records are read through `records::Records`, and effects are reported as `fact::Fact`s.
//! `node/` replicates it, `client/` verifies its output, and `jepsen/` runs the same code in simulation.
//!
//! The encodings, finality, the register, tenants and roles are in [`tercet_kernel`], which this crate re-exports. An
//! audit starts there. This crate adds the other domains, and `state.rs` applies an entry to all of them.

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("planted bugs never belong in a release build; use `--profile mutants`, or build without the feature");

#[macro_use]
extern crate tercet_kernel;

pub mod audit;
pub mod billing;
#[doc(hidden)]
pub mod command;
pub mod confirmers;
mod domains;
mod election;
pub mod erasure;
mod hooks;
#[doc(hidden)]
pub mod index;
mod parts;
pub mod queues;
#[doc(hidden)]
pub mod register;
#[doc(hidden)]
pub mod replicas;
mod restore;
#[doc(hidden)]
pub mod rows;
#[doc(hidden)]
pub mod state;

#[doc(hidden)]
pub use base::{attributes, codec, decision, limits, quote, records, rules, secrecy, text, wire, withdrawal};
pub use base::{
    canonical, cloudevents, content, declared, genesis, ids, rejection, roots, signature, time, transparency,
};
pub use domains::*;
#[doc(hidden)]
pub use finality::{backlog, mirrors, read};
pub use finality::{certificate, epochs, events, evidence};
#[doc(hidden)]
pub use parts::{KINDS, needs_of};
#[doc(inline)]
pub use register::{accounts, change, position};
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use tercet_kernel::mutants;
use tercet_kernel::{base, finality};
#[doc(hidden)]
pub use tercet_kernel::{mutant, ordering};

/// Facts: the change notifications that the state machine emits.
#[doc(hidden)]
pub mod fact {
    pub use crate::finality::ledger::Fact as LedgerFact;
    pub use crate::parts::Fact;
}

/// Agents, and the election of a role's holder among them.
pub mod agents {
    pub use crate::domains::agents::*;
    pub use crate::domains::leases::{Candidate, Election};
    #[doc(hidden)]
    pub use crate::election::elect;
}
