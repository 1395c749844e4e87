//! A plan's effect in money.

use super::plan::Step;
use crate::commands::invoice::lines::money;
use crate::output::{decimal, grouped};
use tercet_api::dry_runs::{BillingEffect, DraftEffect};
use tercet_core::billing::{METER, Money};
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
    lines.join("\n")
}
