//! Usage, invoices and prices.

mod corrections;
mod invoices;
mod metering;
mod oracle;
mod reissues;
mod terms;
