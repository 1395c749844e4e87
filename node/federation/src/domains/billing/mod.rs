//! Billing: the task that counts usage, the pricing controller, and the alerts on usage that cannot be invoiced.

pub(crate) mod future_usage;
pub mod held;
pub(crate) mod malformed_usage;
pub mod metering;
pub mod pricing;
pub mod unpriced;
