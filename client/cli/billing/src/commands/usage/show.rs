//! `tercet usage show`.

use crate::commands::invoice::lines;
use clap::Args;
use tercet::OneCloud;
use tercet::terminal::grouped;
use tercet_api::billing::{UsageReport, UsageReports};
use tercet_cli_apply::declared::money::periods;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::money::money;
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::rating::{LineKind, Unpriced};
use tercet_core::billing::{Malformed, Money, Month};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet usage show
  tercet usage show code --month 2023-11
  tercet usage show code --month 2023-11 -o json | jq -r .margin

Usage counts for the month of its own time, whichever invoice it is on. Only administrators see costs and margins.")]
pub struct Show {
    /// The customer [default: one row for each]
    customer: Option<String>,
    /// The month, as YYYY-MM [default: the current one, in UTC]
    #[arg(long)]
    month: Option<Month>,
}

pub async fn run(globals: &Globals, command: Show) -> Result<(), Failure> {
    let ((_, client), route) = (globals.asking()?, globals.reading());
    if command.month.is_none() {
        crate::commands::invoice::open::name_other(globals, Month::of(tercet::clock::now()));
    }
    if let Some(customer) = &command.customer {
        let read = |cloud: OneCloud| async move { cloud.usage_report(customer, command.month).await };
        let report = client.quorum_unless_only(&route, "the usage", read).await?;
        return if globals.is_json() { output::json(&report) } else { output::print(&one(&report)) };
    }
    let read = |cloud: OneCloud| async move { cloud.all_usage_reports(command.month).await };
    let all = client.quorum_unless_only(&route, "the usage", read).await?;
    if globals.is_json() { output::json(&all) } else { output::print(&overview(&all)) }
}

fn one(report: &UsageReport) -> String {
    let UsageReport { customer, month, currency, .. } = report;
    let tier = report.tier.as_ref().map_or_else(|| "not declared".into(), |tier| format!("tier {tier}"));
    let mut parts = vec![format!("{customer} ({tier}), {month}, in {currency}{}", provisional(report.provisional))];
    if !report.lines.is_empty() {
        let credits = if report.credits.is_zero() { String::new() } else { money(report.credits, currency) };
        let cost = report.cost.map(|cost| money(cost, currency)).unwrap_or_default();
        let revenue = money(report.revenue, currency);
        parts.push(lines::table(&report.lines, currency, report.cost.is_some()));
        parts.push(output::fields(&[
            ("revenue", revenue),
            ("SLA credits", credits),
            ("cost", cost),
            ("margin", margin(report)),
        ]));
    } else if !report.unpriced.iter().any(Unpriced::is_outstanding) {
        parts.push(format!("no usage is counted for {month}; name another month with --month"));
    }
    parts.extend((report.terms.len() > 1).then(|| format!("Terms:\n{}", periods(&report.terms, currency))));
    parts.extend(uncharged_fee(report));
    parts.extend(lines::unpriced("Unpriced, and not in the totals:", &report.unpriced));
    parts.extend(malformed(&report.malformed, report.more_malformed));
    parts.join("\n\n")
}

/// Terms also price the usage from before a customer was declared, but its fee starts only then.
fn uncharged_fee(UsageReport { terms, lines, month, .. }: &UsageReport) -> Option<String> {
    let fee = terms.iter().rfind(|period| period.from.month() <= *month)?.monthly_fee?;
    (!fee.is_zero() && !lines.is_empty() && lines.iter().all(|line| line.kind != LineKind::Fee)).then(|| {
        format!(
            "{month} has no fee: it is charged only for months in which the customer is declared. `charges` can add it."
        )
    })
}

fn overview(all: &UsageReports) -> String {
    let UsageReports { month, currency, reports, .. } = all;
    let has_costs = reports.iter().any(|report| report.cost.is_some());
    let row = |report: &UsageReport| {
        let unpriced = report.unpriced.iter().filter(|usage| usage.is_outstanding()).map(|usage| usage.events);
        let unpriced =
            unpriced.reduce(u64::saturating_add).map_or("-".into(), |it| paint(Colour::Yellow, &grouped(it)));
        let mut row = vec![report.customer.clone(), report.tier.clone().unwrap_or_else(|| "-".into())];
        row.extend([unpriced, money(report.revenue, currency), money(report.credits, currency)]);
        row.extend(report.cost.into_iter().flat_map(|cost| [money(cost, currency), margin(report)]));
        row
    };
    let header = ["customer", "tier", "unpriced events", "revenue", "credits", "cost", "margin"];
    let mut parts = vec![format!("{month}, in {currency}{}", provisional(reports.iter().any(|it| it.provisional)))];
    parts.push(match reports.is_empty() {
        true => "no customers".into(),
        false => output::table(&header[..if has_costs { 7 } else { 5 }], reports.iter().map(row)),
    });
    parts.extend(malformed(&all.malformed, all.more_malformed));
    parts.join("\n\n")
}

/// Formats a report's margin. It is empty for a caller who may not see costs.
fn margin(report: &UsageReport) -> String {
    let is_incomplete = report.lines.iter().any(|line| line.is_cost_missing);
    match (report.cost, report.margin_ppm) {
        (None, _) => String::new(),
        (_, None) => "no revenue".into(),
        (_, Some(ppm)) => {
            let percent = Money(i128::from(ppm) * Money::ONE.0 / 10_000);
            let caveat = if is_incomplete { " at most: some usage has no cost" } else { "" };
            format!("{} %{caveat}", percent.round(1).unwrap_or(percent).fixed(1))
        }
    }
}

fn provisional(is_provisional: bool) -> &'static str {
    if is_provisional { " (provisional: not all clouds have seen the latest cut)" } else { "" }
}

fn malformed(events: &[Malformed], has_more: bool) -> Option<String> {
    let row = |event: &Malformed| {
        let customer = event.customer.clone().unwrap_or_else(|| "-".into());
        vec![event.key.to_string(), customer, event.meter.clone(), event.why.clone()]
    };
    let title = paint(Colour::Yellow, "Malformed, and not counted:");
    let table = output::table(&["event", "customer", "meter", "why"], events.iter().map(row));
    let more = if has_more { "\nthere may be more; see `tercet usage status`" } else { "" };
    (has_more || !events.is_empty()).then(|| format!("{title}\n{table}{more}"))
}
