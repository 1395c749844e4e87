//! Declared services and devices, as both `apply` and the commands of services read them. `advice.rs` warns
//! about a plan, and the other files read the objects and the agents' reports.

pub mod advice;
pub mod fleet;
pub mod reports;
pub mod rollouts;
pub mod secrets;
