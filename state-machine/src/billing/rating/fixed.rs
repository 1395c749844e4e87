//! The lines that do not depend on usage: the monthly fee, and manual charges and discounts.

use super::{Line, LineKind, MILLION, PriceBook};
use crate::billing::{BillingSpec, Charge, Money, Month, Quantity};

/// The lines for a month's fee, and for those of `charges` that belong to the month.
pub fn fixed_lines(book: &PriceBook, month: Month, fee: Option<Money>, charges: &[Charge]) -> Vec<Line> {
    let fee =
        fee.filter(|fee| !fee.is_zero()).map(|fee| fixed(LineKind::Fee, "monthly-fee", month, fee, book.settings()));
    let charges = charges.iter().filter(|charge| charge.month == month);
    fee.into_iter().chain(charges.map(|charge| manual_line(book, month, &charge.text, charge.amount))).collect()
}

pub(crate) fn manual_line(book: &PriceBook, month: Month, text: &str, amount: Money) -> Line {
    Line { text: Some(text.into()), ..fixed(LineKind::Manual, "manual", month, amount, book.settings()) }
}

fn fixed(kind: LineKind, meter: &str, month: Month, price: Money, settings: &BillingSpec) -> Line {
    Line {
        kind,
        meter: meter.into(),
        from: month.first_day(),
        to: month.last_day(),
        quantity: Quantity::ONE,
        unit_price: price,
        per: Quantity::ONE,
        multiplier_ppm: MILLION.into(),
        factor_ppm: MILLION,
        exact: price,
        amount: price.round(settings.decimals()).unwrap_or(price),
        ..Line::default()
    }
}
