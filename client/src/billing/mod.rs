//! Usage, invoices, prices and the inputs of a what-if analysis.

pub(crate) mod invoices;
pub(crate) mod metering;
pub mod pricing;
#[cfg(feature = "economics")]
pub mod what_if;
