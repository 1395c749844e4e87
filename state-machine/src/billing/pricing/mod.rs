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

#[doc(hidden)]
pub use adjustment::{ADJUSTMENT, AdjustmentSpec, Factors, ONE, Step, WINDOW_DAYS};
#[doc(hidden)]
pub use assess::{Assessment, Basis, Unavailable};
#[doc(hidden)]
pub use automatic::step as automatic_step;
#[doc(hidden)]
pub use bounds::{Bounds, check};
pub use decision::Verdict;
#[doc(hidden)]
pub use decision::{DECISION, DecisionSpec, topic};
#[doc(hidden)]
pub use figures::Figures;
#[doc(hidden)]
pub use floor::Floor;
#[doc(hidden)]
pub use history::{Entry, MAX_HISTORY, history};
#[doc(hidden)]
pub use optimizer::propose;
#[doc(hidden)]
pub use policy::{POLICY_NAME, PRICING, PolicySpec};
pub use proposal::Action;
#[doc(hidden)]
pub use proposal::{Proposal, decimal};
