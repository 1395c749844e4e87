//! Amounts and margins as the terminal and the report show them. JSON has the exact values instead.

use serde::ser::{SerializeStruct, Serializer};
use tercet_core::billing::Money;
use tercet_core::billing::economics::{MARGIN_FLOOR_PPM, Outcome};

const CENT: u128 = 10_000_000_000;

/// `1,234.50`. An amount that would show as zero keeps its digits.
pub fn money(amount: Money) -> String {
    let cents = amount.0.unsigned_abs().saturating_add(CENT / 2) / CENT;
    if cents == 0 && amount.0 != 0 {
        return amount.to_string();
    }
    format!("{}{}.{:02}", if amount.0 < 0 { "-" } else { "" }, grouped(cents / 100), cents % 100)
}

/// `23.1 %`. A value just below the margin floor is not rounded up to it.
pub fn percent(ppm: i64) -> String {
    if (MARGIN_FLOOR_PPM - 500..MARGIN_FLOOR_PPM).contains(&ppm) {
        return format!("{:.2} %", (ppm / 100) as f64 / 1e2);
    }
    format!("{:.1} %", ppm as f64 / 1e4)
}

/// `+2.5`, in percentage points.
pub fn points(ppm: i64) -> String {
    if ppm.abs() < 500 { "0.0".into() } else { format!("{:+.1}", ppm as f64 / 1e4) }
}

/// A chance that is neither impossible nor certain is never rounded to look so.
pub fn chance(ppm: i64) -> String {
    match ppm {
        1..500 => "< 0.1 %".into(),
        999_500..1_000_000 => "> 99.9 %".into(),
        _ => percent(ppm),
    }
}

pub fn margin(outcome: &Outcome) -> String {
    outcome.margin_ppm().map_or_else(|| "no revenue".into(), percent)
}

pub fn grouped(number: u128) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

pub(crate) fn units(amount: Money) -> f64 {
    amount.0 as f64 / Money::ONE.0 as f64
}

/// Amounts and the margin are decimal strings. Without revenue the margin is null.
pub(crate) fn outcome<S: Serializer>(outcome: &Outcome, serializer: S) -> Result<S::Ok, S::Error> {
    let margin = outcome.margin_ppm();
    let decimal = |ppm: i64| Money::ONE.scale(ppm.into(), 1_000_000);
    let mut fields = serializer.serialize_struct("Outcome", 6)?;
    fields.serialize_field("revenue", &outcome.revenue)?;
    fields.serialize_field("cost", &outcome.cost)?;
    fields.serialize_field("penalty", &outcome.penalty)?;
    fields.serialize_field("profit", &outcome.profit())?;
    fields.serialize_field("margin", &margin.and_then(decimal))?;
    fields.serialize_field("marginPpm", &margin)?;
    fields.end()
}
