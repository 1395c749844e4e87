//! A plan's effect in money.

use super::plan::Step;
use tercet::terminal::grouped;
use tercet_api::dry_runs::{BillingEffect, DraftEffect};
use tercet_cli_kit::money::money;
use tercet_cli_kit::output::{self, decimal};
use tercet_core::billing::{METER, Money, Period, pricing};
use tercet_core::quote::escape;

const MAX_SHOWN: usize = 20;

/// Formats a plan's effect on the draft invoices, largest difference first.
pub fn text(effect: &BillingEffect, steps: &[Step]) -> String {
    let amounts = |pair: [Money; 2]| pair.map(|it| decimal(&money(it, &effect.currency))).join(" -> ");
    let distance = |[before, after]: [Money; 2]| after.0.abs_diff(before.0);
    let mut drafts = Vec::from_iter(&effect.drafts);
    drafts.sort_by_key(|it| std::cmp::Reverse((distance(it.draft), distance(it.at_future_terms))));
    let line = |DraftEffect { customer, month, draft, at_future_terms, .. }: &DraftEffect| {
        let (customer, unit) = (escape(customer), escape(&effect.currency));
        match distance(*draft) {
            0 => format!(
                "{customer}, usage like that of {month} at the future terms: {} {unit}",
                amounts(*at_future_terms)
            ),
            _ => format!("{customer}, draft: {} {unit} for {month}", amounts(*draft)),
        }
    };
    let mut lines = Vec::from_iter(drafts.iter().copied().take(MAX_SHOWN).map(line));
    let is_new_meter = |step: &&Step| {
        let reads_all = step.after.as_ref().is_some_and(|spec| !spec.contains_key("replaces"));
        step.id.kind == METER && step.before.is_none() && reads_all
    };
    let uncounted = |step: &Step| format!("drafts will also be charged for the earlier events that {} counts", step.id);
    lines.extend(steps.iter().filter(is_new_meter).map(uncounted));
    if lines.is_empty() {
        lines.push("no draft invoice changes".into());
    } else if drafts.len() > MAX_SHOWN {
        lines.push(format!("... and {} more drafts; -o json lists all", grouped((drafts.len() - MAX_SHOWN) as u64)));
    }
    lines.extend(effect.only_first.map(|it| format!("only the first {} customers were compared", grouped(it as u64))));
    for (customer, terms) in effect.terms.iter().take(MAX_SHOWN) {
        lines.push(format!("terms of {} after this change:\n{}", escape(customer), periods(terms, &effect.currency)));
    }
    if effect.terms.len() > MAX_SHOWN {
        lines.push(format!("... and the terms of {} more; -o json lists all", effect.terms.len() - MAX_SHOWN));
    }
    lines.join("\n")
}

/// Formats a customer's periods as a table.
pub fn periods(periods: &[Period], currency: &str) -> String {
    let row = |period: &Period| {
        let included =
            period.included.iter().flatten().map(|(meter, it)| format!("{} {meter}", decimal(&it.to_string())));
        let overage = period.overage.iter().flatten().map(|(meter, it)| format!("{} per {} {meter}", it.price, it.per));
        let tax = period.tax_ppm.filter(|ppm| *ppm > 0).map(|ppm| pricing::decimal(i64::from(ppm) * 100, 6) + " %");
        let cells = [
            period.from.to_string(),
            period.tier.clone().unwrap_or_default(),
            money(period.monthly_fee.unwrap_or_default(), currency),
            Vec::from_iter(included).join(", "),
            Vec::from_iter(overage).join(", "),
            tax.or(period.tax_note.clone()).unwrap_or_default(),
        ];
        Vec::from(cells.map(|cell| if cell.is_empty() { "-".into() } else { escape(&cell).into_owned() }))
    };
    output::table(&["from", "tier", "fee", "included", "overage", "tax"], periods.iter().map(row))
}
