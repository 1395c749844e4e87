//! Usage, invoices and prices.

mod metering;
