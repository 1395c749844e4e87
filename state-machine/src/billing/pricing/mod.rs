//! Prices that move only within bounds.
//!
//! The optimizer turns the latest snapshot's usage into proposals, which are computed on reading and never stored. Administrators
//! approve or reject them. With `auto_pricing`, two clouds also take small steps themselves, and the register refuses any step beyond
//! the bounds. All of these objects belong to no tenant.

mod adjustment;
mod bounds;
mod decision;
mod floor;
mod policy;

pub use adjustment::{ADJUSTMENT, AdjustmentSpec, Factors, ONE, Step};
pub use bounds::Bounds;
pub use decision::{DECISION, DecisionSpec, Verdict, topic};
pub use floor::Floor;
pub use policy::{POLICY_NAME, PRICING, PolicySpec};
