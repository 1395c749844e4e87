//! The tables of priced and unpriced usage that invoices and usage reports share.

use tercet::terminal::grouped;
use tercet_api::billing::InvoiceStatus;
use tercet_cli_kit::money::money;
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_core::billing::invoices::Tax;
use tercet_core::billing::pricing::decimal;
use tercet_core::billing::rating::{Line, LineKind, Unpriced};
use tercet_core::billing::{Day, Dimensions, Money, Quantity};

/// Returns the title of a tax line, such as `Tax 19 % on 100.00`.
pub fn tax_title(tax: &Tax, currency: &str) -> String {
    format!("Tax {} on {}", percent(tax.rate_ppm), output::decimal(&money(tax.net, currency)))
}

pub fn percent(ppm: u32) -> String {
    format!("{} %", decimal(i64::from(ppm) * 100, 6))
}

/// Returns the suffix that names the invoice that a line corrects, or an empty string.
pub fn corrects(line: &Line) -> String {
    line.corrects.as_ref().map(|number| format!(" (corrects {number})")).unwrap_or_default()
}

pub fn status(status: InvoiceStatus) -> String {
    paint(if status == InvoiceStatus::Final { Colour::Green } else { Colour::Yellow }, status.as_str())
}

pub fn table(lines: &[Line], currency: &str, with_costs: bool) -> String {
    let has_included = lines.iter().any(|line| !line.included.is_zero());
    let row = |line: &Line| {
        let item = item(line.text.as_ref().unwrap_or(&line.meter), &line.dimensions) + &corrects(line);
        let mut row = vec![item, days(line.from, line.to)];
        row.extend(match line.kind {
            LineKind::Usage => [grouped(line.events), quantity(line.quantity)],
            LineKind::Credit => ["-".into(), format!("{} %", line.quantity)],
            _ => ["-".into(), quantity(line.quantity)],
        });
        row.extend(has_included.then(|| quantity(line.included)));
        row.extend([price(line), money(line.amount, currency)]);
        row.extend(with_costs.then(|| cost(line, currency)));
        row
    };
    let mut header = vec!["item", "days", "events", "quantity"];
    header.extend(has_included.then_some("included"));
    header.extend(["price", "amount"]);
    header.extend(with_costs.then_some("cost"));
    output::table(&header, lines.iter().map(row))
}

/// Formats the table of unpriced usage. Returns `None` if there is none, or all of it was cancelled.
pub fn unpriced(title: &str, usage: &[Unpriced]) -> Option<String> {
    let outstanding = Vec::from_iter(usage.iter().filter(|it| it.is_outstanding()));
    let row = |it: &Unpriced| {
        let (item, days) = (item(&it.meter, &it.dimensions), days(it.from, it.to));
        vec![item, days, grouped(it.events), quantity(it.quantity), it.reason.to_string()]
    };
    let table = output::table(&["item", "days", "events", "quantity", "why"], outstanding.iter().copied().map(row));
    (!outstanding.is_empty()).then(|| format!("{}\n{table}", paint(Colour::Yellow, title)))
}

pub fn item(meter: &str, dimensions: &Dimensions) -> String {
    dimensions.iter().fold(meter.to_owned(), |text, (name, value)| format!("{text} {name}={value}"))
}

pub fn days(from: Day, to: Day) -> String {
    if from == to { from.to_string() } else { format!("{from} to {to}") }
}

fn quantity(quantity: Quantity) -> String {
    output::decimal(&quantity.to_string())
}

/// Formats a line's price, such as `0.0013 per 1,000 × 2.5 (silver)`.
fn price(line: &Line) -> String {
    if line.kind == LineKind::Credit {
        return format!("of {}", Money(-line.unit_price.0));
    }
    let factor = |ppm: u64| Money(i128::from(ppm) * Money::ONE.0 / 1_000_000);
    let mut text = line.unit_price.to_string();
    if line.per != Quantity::ONE {
        text += &format!(" per {}", quantity(line.per));
    }
    match (&line.price_name, factor(line.multiplier_ppm)) {
        _ if matches!(line.kind, LineKind::Fee | LineKind::Manual) => {}
        (None, _) => text += " (overage)",
        (_, Money::ONE) => {}
        (_, multiplier) => text += &format!(" × {multiplier} ({})", line.tier),
    }
    match factor(line.factor_ppm.into()) {
        Money::ONE => text,
        factor => format!("{text} × {factor} (adjustment)"),
    }
}

fn cost(line: &Line, currency: &str) -> String {
    match (line.cost, line.is_cost_missing) {
        (Some(cost), false) => money(cost, currency),
        (Some(cost), true) => format!("{} (incomplete)", money(cost, currency)),
        (None, true) => "unknown".into(),
        (None, false) => "-".into(),
    }
}
