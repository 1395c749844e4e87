//! A search over the real `State::apply`, with one lying cloud that holds its root key (docs/internals/search.md).
//!
//! `steps` lists what can happen, `liar`, `leader` and `forger` carry out the lies, and `world` all else. `cloud` and `exchange`
//! stand in for the nodes, with `requests` and `ordering`. `judge` and `auditor` have the invariants and the test of progress, and
//! `exceptions` all that they let pass. `explore` chooses the steps, guided by `situations`.

mod auditor;
mod cloud;
mod command;
mod exceptions;
mod exchange;
mod explore;
pub mod forger;
mod judge;
mod leader;
pub mod liar;
#[path = "../../../state-machine/tests/clouds/ordering.rs"]
mod ordering;
mod requests;
mod situations;
pub mod steps;
mod world;

pub use command::Args;
pub use exceptions::{EXCEPTIONS, Exception};
pub use explore::{Finding, Report, Search};
pub use judge::Invariant;
pub use world::Setup;
