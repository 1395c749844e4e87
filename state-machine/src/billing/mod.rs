//! Usage, invoices and prices, as pure functions of the audit log and the register.

mod calendar;
mod costs;
mod counters;
mod customer;
mod declared;
pub mod economics;
pub(crate) mod erased;
pub mod hold;
pub mod invoices;
mod layer;
#[doc(hidden)]
pub mod ledger;
mod meter;
mod money;
mod objects;
mod parties;
pub mod pricing;
mod progress;
pub mod rating;
mod read_ahead;
mod succession;

pub use calendar::{Day, GRACE_MS, Month};
pub use costs::{BILL, BillSpec, MAX_BILL_TEXT_BYTES, MAX_BILLS};
pub use counters::{At, By, Closed, Counter, MAX_COUNTERS, Malformed, Total};
pub use counters::{counters, customers_with_usage, malformed, total};
pub use counters::{counters_at, malformed_of, months_with_usage, positions};
pub use customer::{CustomerSpec, MAX_PERIODS, Overage, Period};
pub use declared::{BILLING, CUSTOMER, MAX_CUSTOMERS, MAX_PRICES, PRICE, SETTINGS};
pub use declared::{BillingSpec, PriceSpec};
pub use erased::{all_meters_of, erased_usage};
pub use layer::{Command, Fact, MAX_PAGE, Metering, Work, work};
pub use meter::{Dimensions, MAX_FIELD_BYTES, MAX_METERS, METER, MeterSpec, SERVICE_HOURS, Usage, customer_name};
pub use money::{Money, Quantity, mul_div, mul_div_rem};
pub use objects::{NOW, settings, spec_at, specs_at};
pub use parties::{Charge, Party};
pub use progress::{MeterProgress, Progress, Roots, is_used, progress, roots};

use crate::base::rules::CORRECTIONS_SINCE;
