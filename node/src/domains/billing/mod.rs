//! Billing: the task that counts usage, the pricing controller, and the alerts on usage that cannot be invoiced.

pub(crate) mod future_usage;
pub(crate) mod held;
pub(crate) mod malformed_usage;
pub(crate) mod metering;
pub(crate) mod pricing;
pub(crate) mod unpriced;
