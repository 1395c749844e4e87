//! `tercet cost import`.

use super::focus::{Bill, Bills, account_key};
use crate::sheet::{Input, Position, Spelling};
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tercet::import::BadLine;
use tercet::terminal::grouped;
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::{bar, reporter};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::{BILL, BillSpec, Money};
use tercet_core::declared::ObjectId;

const ONLY_CORRECTIONS: &str = "the files hold only corrections; give the month's original files too, with --replace";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet cost import focus.csv
  tercet cost import part-1.csv.gz part-2.csv.gz --plan
  tercet cost import month-to-date.csv --replace

Each billing account's month becomes one `bill` object with its cost by service, so importing a file again changes nothing.
Give all parts of an export in one command. Only cluster administrators can read bills.")]
pub struct Import {
    /// CSV files in FOCUS 1.0 or later, plain or compressed with gzip; - means stdin
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The files hold the whole month of each account: replace its bills, also in another currency, and delete those that the files no longer have
    #[arg(long)]
    replace: bool,
    /// Add up files or bills that look like two versions of one export, instead of refusing them
    #[arg(long)]
    count_again: bool,
    #[command(flatten)]
    change: ChangeArgs,
    #[command(flatten)]
    spelling: Spelling,
}

pub async fn run(globals: &Globals, command: &Import) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let Bills { bills, failed, overlap, assumed } = read(command)?;
    assumed.iter().for_each(|note| tercet::tell!("note: {note}"));
    if bills.is_empty() && failed > 0 {
        return Err(Failure::new(REFUSED, "no row could be imported"));
    } else if failed > 0 && command.replace {
        return Err(Failure::new(REFUSED, format!("nothing was replaced; correct the rejected rows ({failed}) first")));
    } else if bills.is_empty() {
        globals.warn("the files have no rows".into());
    }
    if let Some((bill, file)) = overlap.filter(|_| !command.count_again) {
        let advice = "give only the latest version of an export, or pass --count-again if these are different charges";
        return Err(Failure::new(
            REFUSED,
            format!("{file} repeats or restates an earlier file's rows of bill {bill}; {advice}"),
        ));
    }
    let mut plan = cluster.plan(bills.iter().map(|(name, bill)| (ObjectId::new(BILL, name), bill.spec()))).await?;
    restate(&cluster, command, &bills, &mut plan).await?;
    carry_out(&cluster, &command.change, plan).await?;
    let mut totals: BTreeMap<&str, (u64, Money)> = BTreeMap::new();
    for bill in bills.values() {
        let (rows, total) = totals.entry(&bill.currency).or_default();
        (*rows, *total) = (*rows + bill.rows, Money(total.0.saturating_add(bill.total().0)));
    }
    for (currency, (rows, total)) in totals.into_iter().filter(|_| !globals.is_json()) {
        output::print(&format!("{} rows, billed cost {total} {currency}", grouped(rows)))?;
    }
    match failed {
        0 => Ok(()),
        _ => Err(Failure::new(
            REFUSED,
            format!("the totals lack the rejected rows ({failed}); correct them and import again with --replace"),
        )),
    }
}

/// Refuses a plan that changes a stored bill without `--replace`. With it, the plan also deletes the bills that a
/// restatement has dropped.
async fn restate(
    cluster: &Cluster<'_>,
    command: &Import,
    bills: &BTreeMap<String, Bill>,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let stored = cluster.specs::<BillSpec>(BILL).await?;
    let month_of = |new: &Bill| (account_key(&new.account), new.month.clone(), new.currency.clone());
    let is_same =
        |old: &BillSpec, new: &Bill| old.rows == new.rows && serde_json::json!(old.services) == new.spec()["services"];
    let mut months = BTreeSet::new();
    for (name, (old, new)) in bills.iter().filter_map(|(name, new)| Some((name, (stored.get(name)?, new)))) {
        months.extend((!new.account.is_empty()).then(|| month_of(new)));
        if is_same(old, new) {
            continue;
        }
        let change = format!("bill {name}: {} -> {} {}", old.total().unwrap_or_default(), new.total(), new.currency);
        let refusal = if new.corrections == new.rows && new.rows < old.rows {
            ONLY_CORRECTIONS
        } else if !command.replace {
            "it was imported with other totals; if the files hold the whole bill, pass --replace; if they hold a part, give all \
             parts at once"
        } else {
            cluster.globals.tell(&format!("restated {change}"));
            continue;
        };
        return Err(Failure::new(REFUSED, format!("{change}: {refusal}")));
    }
    let mut dropped = Vec::new();
    for (name, old) in stored.iter().filter(|(name, _)| !bills.contains_key(*name)) {
        let account = account_key(old.account.as_deref().unwrap_or_default());
        let month = (account, old.month.to_string(), old.currency.clone());
        let is_renamed = !command.count_again
            && bills.iter().any(|(own, new)| !stored.contains_key(own) && month_of(new) == month && is_same(old, new));
        let restating = || bills.iter().filter(|(_, new)| !command.count_again && new.may_restate(old));
        if !months.contains(&month) && !is_renamed && restating().next().is_none() {
            continue;
        } else if command.replace {
            if restating().any(|(_, new)| new.corrections == new.rows && new.rows < old.rows) {
                return Err(Failure::new(REFUSED, format!("bill {name}: {ONLY_CORRECTIONS}")));
            }
            plan.steps.extend(Step::to(cluster.known(&ObjectId::new(BILL, name)).await?, None));
        } else if is_renamed {
            let advice = "pass --replace if the provider was renamed, or --count-again if these are different charges";
            return Err(Failure::new(REFUSED, format!("bill {name} has the same account, month and costs; {advice}")));
        } else if let Some((own, new)) = restating().find(|(own, _)| !stored.contains_key(*own)) {
            let (before, after) = (old.total().unwrap_or_default(), new.total());
            let why = format!(
                "bill {own} ({after} {}) overlaps the stored bill {name} ({before} {}); nothing was imported\n\
                 pass --replace if it restates that bill, or --count-again if these are different charges",
                new.currency, old.currency
            );
            return Err(Failure::new(REFUSED, why));
        } else {
            dropped.push(name.as_str());
        }
    }
    if !dropped.is_empty() {
        let names = dropped.join(", ");
        cluster.globals.warn(format!(
            "the files lack these bills of the same account and month, which --replace deletes: {names}"
        ));
    }
    Ok(())
}

fn read(command: &Import) -> Result<Bills, Failure> {
    let (mut bills, mut seen) = (Bills::default(), BTreeSet::new());
    for path in &command.files {
        let input = Input::open(path)?;
        if !seen.insert(input.hash()?) {
            tercet::tell!("note: {} is skipped, because an earlier file has the same contents", input.name());
            continue;
        }
        let bar = bar(Some(input.length)).with_message(tercet_core::quote::escape(&input.name()).into_owned());
        let (report, moved) = (reporter(&bar), bar.clone());
        let position: Position = Some(Arc::new(move |bytes| moved.set_position(bytes)));
        let report =
            |bad: &BadLine| report(&BadLine { line: bad.line, why: format!("{} (in {})", bad.why, input.name()) });
        let skipped = bills.read(&input, &command.spelling, &position, report);
        bar.finish_and_clear();
        for note in skipped?.notes() {
            tercet::tell!("note: {}: {note}", input.name());
        }
    }
    Ok(bills)
}
