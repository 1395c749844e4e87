//! Rating: turns counted usage and prices into the lines of an invoice or a report. Usage that cannot be priced is
//! returned separately, with the reason.

mod book;
mod fixed;
mod history;
mod periods;
mod rate;

#[doc(hidden)]
pub use book::PriceBook;
#[doc(hidden)]
pub use fixed::fixed_lines;
pub(super) use fixed::manual_line;
pub(super) use history::{History, Span, spans};
pub(super) use periods::{existence_and_periods, periods};
pub(crate) use rate::credit;
#[doc(hidden)]
pub use rate::rate;
pub(super) use rate::{Allowances, Terms, rate_on};

use super::{Counter, Day, Dimensions, Money, Quantity, mul_div};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The pseudo meter name on the invoice line of an SLA credit.
#[doc(hidden)]
pub const SLA_CREDIT: &str = "sla-credit";
pub(super) const MILLION: u32 = 1_000_000;

/// One customer's usage of one meter on one day.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Used {
    /// The name of the meter that counted the usage.
    pub meter: String,
    /// The values of the meter's `by` fields, by lower-case name.
    pub dimensions: Dimensions,
    /// The UTC day on which the usage happened.
    pub day: Day,
    /// The amount of usage, in the meter's unit.
    pub quantity: Quantity,
    /// The number of events that were counted.
    pub events: u64,
}

impl Used {
    /// Builds one day's usage from its summed quantity and its number of events.
    pub fn new(meter: impl Into<String>, dimensions: Dimensions, day: Day, quantity: Quantity, events: u64) -> Self {
        Self { meter: meter.into(), dimensions, day, quantity, events }
    }
}

impl From<Counter> for Used {
    fn from(counter: Counter) -> Self {
        Self::new(counter.meter, counter.dimensions, counter.day, counter.sum, counter.count)
    }
}

/// The source of an invoice line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LineKind {
    /// Usage that a declared meter counted.
    #[default]
    Usage,
    /// The hours for which a service was placed, from the built-in meter.
    ServiceHours,
    /// An SLA credit. The line's quantity is the credited percentage, and its unit price is the negated amount charged
    /// for the service's hours.
    Credit,
    /// The customer's monthly fee.
    Fee,
    /// A manual line, from the `charges` in the customer's spec.
    Manual,
}

/// One line of an invoice or report. A usage line sums the usage of one month that has the same meter, dimensions and
/// price.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Line {
    /// Whether the line is usage, a credit, a fee or a manual charge.
    pub kind: LineKind,
    /// The name of the meter that counted the usage.
    pub meter: String,
    /// The values of the meter's `by` fields, by lower-case name.
    pub dimensions: Dimensions,
    /// The first and the last day with usage.
    pub from: Day,
    /// The last day with usage, inclusive.
    pub to: Day,
    /// The amount of usage in the meter's unit, including the free part.
    pub quantity: Quantity,
    /// The number of events that were counted.
    pub events: u64,
    /// The part of the line's quantity that is free of charge.
    pub included: Quantity,
    /// The name of the `price` object that rated this line. It is `None` if none did, as for an overage price or a
    /// credit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_name: Option<String>,
    /// The price for `per` units, before the tier's multiplier and the customer's price factor are applied.
    pub unit_price: Money,
    /// The quantity that `unit_price` refers to.
    pub per: Quantity,
    /// The name of the tier whose multiplier applies.
    pub tier: String,
    /// The tier's price multiplier, in millionths.
    pub multiplier_ppm: u64,
    /// The customer's price factor from its `adjustment` object, in millionths.
    pub factor_ppm: u32,
    /// The amount before rounding to the currency: (quantity − included) × unit price ÷ per × multiplier × factor.
    pub exact: Money,
    /// The billed amount: the exact amount, rounded to the currency's minor unit.
    pub amount: Money,
    /// The text of a manual line, or the description of the line's meter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Set on a correction: the number of the invoice that first charged this month's usage of the meter. The line is
    /// then the difference between rating that month again and the amounts already invoiced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrects: Option<String>,
    /// The tax rate in millionths, or `None` if the line is not taxed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tax_ppm: Option<u32>,
    /// The provider that served the line's usage. The provider, the region and the costs are hidden from customers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The region in which the usage is served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The unrounded provider cost of this line's usage, or `None` if no cost is known for any of its days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<Money>,
    /// Whether the provider cost is unknown for at least one of the line's days.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cost_missing: bool,
}

/// The part of a [`Line`] that only administrators see.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LineCost {
    provider: Option<String>,
    region: Option<String>,
    cost: Option<Money>,
    is_cost_missing: bool,
}

impl Line {
    /// Removes the provider, region and cost from this line, because customers must not see them.
    pub fn hide_cost(&mut self) {
        self.replace_cost(LineCost::default());
    }

    pub(super) fn replace_cost(&mut self, new: LineCost) -> LineCost {
        use std::mem::replace;
        LineCost {
            provider: replace(&mut self.provider, new.provider),
            region: replace(&mut self.region, new.region),
            cost: replace(&mut self.cost, new.cost),
            is_cost_missing: replace(&mut self.is_cost_missing, new.is_cost_missing),
        }
    }
}

/// Usage of one month that is counted but cannot be charged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Unpriced {
    /// The name of the meter that counted the usage.
    pub meter: String,
    /// The values of the meter's `by` fields, by lower-case name.
    pub dimensions: Dimensions,
    /// The first day with usage.
    pub from: Day,
    /// The last day with usage, inclusive.
    pub to: Day,
    /// The amount of usage, in the meter's unit.
    pub quantity: Quantity,
    /// The number of events that were counted.
    pub events: u64,
    /// Why the usage is not charged.
    pub reason: Reason,
}

impl Unpriced {
    /// Whether this usage would be charged if it had a price. Usage that corrections cancelled to zero is still carried
    /// over, but needs no action.
    pub fn is_outstanding(&self) -> bool {
        !self.quantity.is_zero()
    }
}

/// The reason why counted usage cannot be charged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Reason {
    /// No price matches the usage on these days.
    NoPrice,
    /// The usage belongs to a customer that is not declared.
    NoCustomer,
    /// The amount to charge for the usage is too large to compute.
    Overflow,
    /// The invoice has reached its limit of lines.
    TooManyLines,
    /// Negative usage, which corrects earlier usage, exceeds the month's positive usage at the same price.
    ExcessCredit,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPrice => "no price matches on these days",
            Self::NoCustomer => "the customer is not declared",
            Self::Overflow => "the amount is too large",
            Self::TooManyLines => "the invoice has too many lines",
            Self::ExcessCredit => "it takes back more than was used at that price",
        })
    }
}

/// The result of pricing usage: the invoice lines, their totals, and the usage that could not be priced, which the
/// totals leave out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rated {
    /// The priced usage and the credits, and in a month's report also the fee and the manual lines.
    pub lines: Vec<Line>,
    /// The usage that could not be charged, with the reasons.
    pub unpriced: Vec<Unpriced>,
    /// The number of events in the lines. An event that two meters read is counted twice.
    pub events: u64,
    /// The sum of the invoice lines' rounded amounts, without SLA credits.
    pub revenue: Money,
    /// SLA credits, as a positive amount.
    pub credits: Money,
    /// The sum of the lines' known provider costs.
    pub cost: Money,
    /// The unpriced usage by day, in the form that is carried over to the next invoice.
    pub(super) left: Vec<Used>,
}

impl Rated {
    /// Adds lines that have no usage and no cost, such as the monthly fee.
    pub(super) fn with_fixed(mut self, lines: Vec<Line>) -> Self {
        self.revenue.0 += lines.iter().map(|line| line.amount.0).sum::<i128>();
        self.lines.extend(lines);
        self
    }

    /// The margin, (revenue − cost − credits) ÷ revenue, in parts per million. Returns `None` without revenue.
    pub fn margin_ppm(&self) -> Option<i64> {
        let profit = self.revenue.checked_sub(self.cost)?.checked_sub(self.credits)?;
        mul_div(profit.0, MILLION.into(), self.revenue.0.max(0))?.try_into().ok()
    }
}
