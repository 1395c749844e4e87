//! `tercet cost show`.

use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet::OneCloud;
use tercet::terminal::grouped;
use tercet_cli_apply::declared::{Cluster, accounts};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, decimal};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::rating::Unpriced;
use tercet_core::billing::{BILL, BillSpec, Money, Month};

const BAR_WIDTH: i128 = 24;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet cost show
  tercet cost show --month 2024-09 --services
  tercet cost show --month 2024-09 -o json

Bills come from `tercet cost import`. The cost of usage is the metered quantity times the `cost` of its price. The two are not added,
because a provider's bill may cover the same usage.")]
pub struct Show {
    /// The month, such as 2024-09 [default: every month that has a bill, else the current one]
    #[arg(long, value_name = "MONTH")]
    month: Option<Month>,
    /// List each service of a bill
    #[arg(long)]
    services: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Costs {
    bills: Vec<BillSpec>,
    usage: Vec<UsageCost>,
    /// The sums of the bills, by currency.
    totals: BTreeMap<String, Total>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct UsageCost {
    month: Month,
    provider: Option<String>,
    currency: String,
    cost: Money,
    /// Some of the usage has no cost.
    is_incomplete: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Total {
    rows: u64,
    billed_cost: Money,
    by_provider: BTreeMap<String, Money>,
}

pub async fn run(globals: &Globals, command: &Show) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let mut costs = Costs::default();
    let read = |cloud: OneCloud| async move { Ok(cloud.objects(Some(BILL), false).await?.map(|it| it.objects)) };
    let bills = cluster.client.quorum_unless_only(&globals.reading(), "the bills", read).await?;
    costs.bills = bills.iter().map(accounts::read::<BillSpec>).collect::<Result<_, _>>()?;
    costs.bills.retain(|bill| command.month.is_none_or(|month| month == bill.month));
    costs.bills.sort_by_key(|bill| bill.month);
    for bill in &costs.bills {
        let (total, cost) = (costs.totals.entry(bill.currency.clone()).or_default(), bill.total().unwrap_or_default());
        total.rows = total.rows.saturating_add(bill.rows);
        add(&mut total.billed_cost, cost);
        add(total.by_provider.entry(bill.provider.clone()).or_default(), cost);
    }
    let months: BTreeSet<_> = costs.bills.iter().map(|bill| Some(bill.month)).collect();
    for month in if months.is_empty() { BTreeSet::from([command.month]) } else { months } {
        costs.usage.extend(usage(&cluster, month).await?);
    }
    if globals.is_json() {
        return output::json(&costs);
    }
    if costs.bills.is_empty() && costs.usage.is_empty() {
        let month = command.month.map_or("the current month".into(), |month| month.to_string());
        let advice = "name another month with --month, or import a bill with `tercet cost import FILE`";
        tercet::tell!("no costs in {month}; {advice}. Only cluster administrators see costs");
        return Ok(());
    }
    output::print(&table(&costs, command.services))?;
    costs.totals.iter().try_for_each(|(currency, Total { rows, billed_cost, .. })| {
        output::print(&format!("bills: {} {currency} in {} rows", decimal(&billed_cost.to_string()), grouped(*rows)))
    })
}

/// The cost of all customers' usage, by provider.
async fn usage(cluster: &Cluster<'_>, month: Option<Month>) -> Result<Vec<UsageCost>, Failure> {
    let read = |cloud: OneCloud| async move { cloud.all_usage_reports(month).await };
    let all = cluster.client.quorum_unless_only(&cluster.globals.reading(), "the usage", read).await?;
    let mut providers = BTreeMap::<Option<String>, (Money, bool)>::new();
    for report in &all.reports {
        for line in report.lines.iter().filter(|line| line.cost.is_some() || line.is_cost_missing) {
            let (cost, is_incomplete) = providers.entry(line.provider.clone()).or_default();
            add(cost, line.cost.unwrap_or_default());
            *is_incomplete |= line.is_cost_missing;
        }
        if report.unpriced.iter().any(Unpriced::is_outstanding) {
            providers.entry(None).or_default().1 = true;
        }
    }
    let costs = providers.into_iter().map(|(provider, (cost, is_incomplete))| UsageCost {
        month: all.month,
        provider,
        currency: all.currency.clone(),
        cost,
        is_incomplete,
    });
    Ok(costs.collect())
}

fn table(costs: &Costs, by_service: bool) -> String {
    let mut rows: Vec<(Month, &str, String, Money, &str)> = Vec::new();
    for bill in &costs.bills {
        let row = |what, cost| (bill.month, bill.provider.as_str(), what, cost, bill.currency.as_str());
        if by_service {
            rows.extend(bill.services.iter().map(|(service, cost)| row(format!("bill: {service}"), *cost)));
        } else {
            // Azure's account is a path that ends with its number.
            let account = bill.account.as_deref().and_then(|account| account.rsplit('/').next()).unwrap_or_default();
            rows.push(row(format!("bill {account}"), bill.total().unwrap_or_default()));
        }
    }
    for usage in &costs.usage {
        let what = if usage.is_incomplete { "metered usage, some without a cost" } else { "metered usage" };
        rows.push((usage.month, usage.provider.as_deref().unwrap_or("-"), what.into(), usage.cost, &usage.currency));
    }
    rows.sort_by_key(|row| (row.0, std::cmp::Reverse(row.3)));
    let largest = |currency| rows.iter().filter(|row| row.4 == currency).map(|row| row.3.0).fold(1, i128::max);
    let cells = rows.iter().map(|(month, provider, what, cost, currency)| {
        let bar = "█".repeat((cost.0.max(0).saturating_mul(BAR_WIDTH) / largest(*currency)) as usize);
        let cost = format!("{} {currency}", decimal(&cost.to_string()));
        vec![month.to_string(), (*provider).to_owned(), what.clone(), cost, bar]
    });
    output::table(&["month", "provider", "source", "cost", ""], cells)
}

fn add(sum: &mut Money, amount: Money) {
    sum.0 = sum.0.saturating_add(amount.0);
}
