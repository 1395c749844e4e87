//! Price optimization: proposals for better customer terms, and bounded automatic price changes (docs/records/pricing.md).
//!
//! The optimizer turns the latest snapshot's usage into proposals, which are computed on reading and never stored. Administrators
//! approve or reject them. With `auto_pricing`, two clouds also take small steps themselves, and the register refuses any step beyond
//! the bounds. All of these objects belong to no tenant.

mod adjustment;
mod assess;
mod automatic;
mod bounds;
mod decision;
mod figures;
mod floor;
mod history;
mod optimizer;
mod policy;
mod proposal;

pub use adjustment::{ADJUSTMENT, AdjustmentSpec, Factors, ONE, Step, WINDOW_DAYS};
pub use assess::{Assessment, Basis, Unavailable};
pub use automatic::step as automatic_step;
pub use bounds::{Bounds, check};
pub use decision::{DECISION, DecisionSpec, Verdict, topic};
pub use figures::Figures;
pub use floor::Floor;
pub use history::{Entry, MAX_HISTORY, history};
pub use optimizer::propose;
pub use policy::{POLICY_NAME, PRICING, PolicySpec};
pub use proposal::{Action, Proposal, decimal};
