//! Usage, invoices and prices, as pure functions of the audit log and the register.

mod calendar;
mod costs;
mod counters;
mod customer;
mod declared;
#[doc(hidden)]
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

#[doc(hidden)]
pub use calendar::GRACE_MS;
pub use calendar::{Day, Month};
#[doc(hidden)]
pub use costs::{BILL, BillSpec, MAX_BILL_TEXT_BYTES, MAX_BILLS};
pub use counters::Malformed;
#[doc(hidden)]
pub use counters::{At, By, Closed, Counter, MAX_COUNTERS, Total};
#[doc(hidden)]
pub use counters::{counters, customers_with_usage, malformed, total};
#[doc(hidden)]
pub use counters::{counters_at, malformed_of, months_with_usage, positions};
#[doc(hidden)]
pub use customer::MAX_PERIODS;
pub use customer::{CustomerSpec, Overage, Period};
#[doc(hidden)]
pub use declared::{BILLING, CUSTOMER, MAX_CUSTOMERS, MAX_PRICES, PRICE, SETTINGS};
#[doc(hidden)]
pub use declared::{BillingSpec, PriceSpec};
#[doc(hidden)]
pub use erased::{all_meters_of, erased_usage};
#[doc(hidden)]
pub use layer::{Command, Fact, MAX_PAGE, Metering, Work, work};
pub use meter::{Dimensions, MeterSpec, Usage};
#[doc(hidden)]
pub use meter::{MAX_FIELD_BYTES, MAX_METERS, METER, SERVICE_HOURS, customer_name};
pub use money::{Money, Quantity};
#[doc(hidden)]
pub use money::{mul_div, mul_div_rem};
#[doc(hidden)]
pub use objects::{NOW, settings, spec_at, specs_at};
pub use parties::{Charge, Party};
#[doc(hidden)]
pub use progress::{MeterProgress, Progress, Roots, is_used, progress, roots};

use crate::base::rules::CORRECTIONS_SINCE;
