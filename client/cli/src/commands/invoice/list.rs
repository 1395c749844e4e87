//! `tercet invoice list`.

use super::lines::{money, status};
use crate::exit::Failure;
use crate::output::{self, Colour, paint};
use crate::session::Globals;
use clap::Args;
use tercet::OneCloud;
use tercet_api::billing::{InvoiceSummary, Invoices};
use tercet_core::billing::Month;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet invoice list
  tercet invoice list code
  tercet invoice list --month 2026-11 -o json")]
pub struct List {
    /// Only this customer's invoices
    customer: Option<String>,
    /// Only the invoices of this month, as YYYY-MM
    #[arg(long)]
    month: Option<Month>,
}

pub async fn run(globals: &Globals, List { customer, month }: List) -> Result<(), Failure> {
    let (cloud, customer) = (globals.one_cloud(&globals.asking()?.1), customer.as_deref());
    let fetch =
        |cloud: OneCloud, after: Option<String>| async move { cloud.invoices(customer, month, after.as_deref()).await };
    let pages = cloud.pages(fetch, |page| page.next.clone()).await?;
    let all = |pages: Vec<Invoices>| {
        let mut all = Invoices::default();
        all.invoices.extend(pages.into_iter().flat_map(|page| page.invoices));
        all
    };
    globals.show(pages.map(all), table)
}

fn table(all: &Invoices) -> String {
    if all.invoices.is_empty() {
        return "no invoices".to_owned();
    }
    let row = |it: &InvoiceSummary| {
        let total = format!("{} {}", money(it.gross.unwrap_or(it.total), &it.currency), it.currency);
        let note = if it.has_unpriced { paint(Colour::Yellow, "some usage is unpriced") } else { String::new() };
        vec![it.customer.clone(), it.month.to_string(), status(it.status), total, it.number.clone(), note]
    };
    output::table(&["customer", "month", "status", "total", "number", "note"], all.invoices.iter().map(row))
}
