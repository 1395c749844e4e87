//! `tercet invoice export`. Exports go to customers, so they never contain costs, providers or margins.

mod page;
mod tables;
#[cfg(test)]
mod tests;

use super::revisions;
use clap::{Args, ValueEnum};
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tercet::OneCloud;
use tercet::exports::Proof;
use tercet_api::billing::{InvoiceStatus, InvoiceView};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::bar;
use tercet_cli_kit::proofs::{bundle, current_trust, stock_files, verify_command};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::invoices::Invoice;
use tercet_core::billing::rating::{Line, LineKind, Unpriced};
use tercet_core::billing::{Dimensions, Money, Month, Party, customer_name};
use tercet_core::certificate::TrustBundle;
use tercet_core::quote::Command;

const MILLION: i128 = 1_000_000;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet invoice export code --month 2026-11 --out invoice.html --issuer 'Acme Inc.' --issuer '1 Main Street'
  tercet invoice export code --month 2026-11 --format csv > invoice.csv
  tercet invoice export code --month 2026-11 --format focus --issuer 'Acme Inc.' --out focus.csv
  tercet invoice export code --month 2026-11 --out invoice.bundle
  tercet invoice export --all --month 2026-11 --out invoices
  tercet invoice export --all --month 2026-11 --out november.csv

No export contains costs or margins. A draft is exported only with --month, and has no bundle.
An invoice is exported only if two clouds give the same one. With --cloud, a draft comes from that cloud.
Receipts that stock tools read (.tsr, .ots) are written beside a bundle.")]
pub struct Export {
    /// The customer
    #[arg(value_name = "CUSTOMER", value_parser = customer_name, required_unless_present = "all")]
    customer: Option<String>,
    /// Export a month for all customers: one table, or a folder of pages or bundles, with any cancelled invoices and credit notes
    #[arg(long, conflicts_with = "customer")]
    all: bool,
    /// The invoice's month, such as 2026-11 [default: the previous month, once it has closed]
    #[arg(long, value_name = "MONTH")]
    month: Option<Month>,
    /// The number of a cancelled invoice or a credit note of that month [default: the invoice in force]
    #[arg(long, requires = "month", conflicts_with = "all")]
    number: Option<String>,
    /// What to write [default: by the extension of --out, else html]
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<Format>,
    /// The file to write [default: stdout]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    letterhead: Letterhead,
}

#[derive(Debug, Default, Args)]
struct Letterhead {
    /// Your company's name, if no `seller` is declared; repeat it for each further line, such as the address
    #[arg(long, value_name = "TEXT")]
    issuer: Vec<String>,
    /// The customer's name, if no `buyer` is declared; repeat it for each further line [default: CUSTOMER]
    #[arg(long, value_name = "TEXT")]
    bill_to: Vec<String>,
    /// A paragraph below the total of the HTML page, such as payment terms; may be repeated
    #[arg(long, value_name = "TEXT")]
    note: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A printable page
    Html,
    /// One row for each line, for spreadsheets
    Csv,
    /// FOCUS 1.2 as CSV, for the customer's cost tools
    Focus,
    /// The invoice with its proof, which verifies offline
    Bundle,
}

pub async fn run(globals: &Globals, command: &Export) -> Result<(), Failure> {
    let (cluster, out) = (Cluster::of(globals)?, command.out.as_deref().filter(|out| *out != Path::new("-")));
    let format = command.format.map_or_else(|| format_of(out), Ok)?;
    let month = command.month.unwrap_or_else(|| Month::of(tercet::clock::now()).previous());
    let customers = match &command.customer {
        Some(customer) => vec![customer.clone()],
        None => all_customers(&cluster, month).await?,
    };
    let (mut views, progress) = (Vec::new(), bar(Some(customers.len() as u64)));
    for customer in &customers {
        let latest = read(&cluster, customer, Some(month)).await?;
        if command.month.is_none() && latest.status == InvoiceStatus::Draft {
            let why = format!(
                "{month} has not closed yet, so its invoice may still change; --month {month} exports the draft"
            );
            return Err(Failure::new(REFUSED, why));
        }
        views.push(match command.all {
            true => revisions::up_to(&cluster.client, latest).await?,
            false => vec![revisions::numbered(&cluster.client, latest, command.number.as_deref()).await?],
        });
        progress.inc(1);
    }
    progress.finish_and_clear();
    let trust = match format {
        Format::Bundle => Some(current_trust(&cluster.client, cluster.context.trust_bundle()?).await),
        _ => None,
    };
    let (mut written, trust) = (Vec::new(), trust.as_ref());
    if command.all && matches!(format, Format::Html | Format::Bundle) {
        let folder = out.ok_or_else(|| Failure::usage("each customer gets a file; name a folder with --out"))?;
        std::fs::create_dir_all(folder)
            .map_err(|error| Failure::usage(format!("cannot create {}: {error}", folder.display())))?;
        let extension = if format == Format::Html { "html" } else { "bundle" };
        for (customer, views) in customers.iter().zip(&views) {
            for (at, view) in views.iter().enumerate() {
                let revision = if at + 1 < views.len() { format!("-R{at}") } else { String::new() };
                let path = folder.join(format!("{customer}-{month}{revision}.{extension}"));
                written.extend(write(&cluster, command, format, trust, std::slice::from_ref(view), Some(&path)).await?);
            }
        }
    } else {
        written = write(&cluster, command, format, trust, &views.concat(), out).await?;
    }
    match &written[..] {
        _ if !globals.is_json() || out.is_none() => Ok(()),
        [one] if !command.all => output::json(one),
        all => output::json(&json!({ "invoices": all })),
    }
}

/// Returns the customers that have an invoice for the month. Two clouds must agree, so that one cannot leave any out.
async fn all_customers(cluster: &Cluster<'_>, month: Month) -> Result<Vec<String>, Failure> {
    let fetch = |cloud: OneCloud, after: Option<String>| async move {
        let page = cloud.invoices(None, Some(month), after.as_deref()).await?;
        Ok(page.map(|page| (Vec::from_iter(page.invoices.into_iter().map(|it| it.customer)), page.next)))
    };
    let what = format!("the invoices of {month}");
    let pages = cluster.client.agreed_pages(&what, None, fetch, |page: &(Vec<String>, Option<String>)| page.1.clone());
    let customers = pages.map_ok(|page| page.into_inner().0).try_concat().await?;
    if customers.is_empty() {
        return Err(Failure::new(REFUSED, format!("there is no invoice for {month}; see `tercet invoice list`")));
    }
    Ok(customers)
}

/// Reads an invoice from a quorum. A draft may come from the cloud in `--cloud`.
async fn read(
    Cluster { globals, client, .. }: &Cluster<'_>,
    customer: &str,
    month: Option<Month>,
) -> Result<InvoiceView, Failure> {
    let (what, read) =
        (format!("the invoice of {customer}"), |cloud: OneCloud| async move { cloud.invoice(customer, month).await });
    let view = client.quorum_unless_only(&globals.reading(), &what, read).await?;
    if globals.cloud.is_none() || (view.status == InvoiceStatus::Draft && view.invoice.customer == customer) {
        return Ok(view);
    }
    Ok(client.quorum(&what, read).await?.into_inner())
}

/// Writes one file, and returns the `-o json` summary of each invoice in it. A page or a bundle holds one invoice.
async fn write(
    cluster @ Cluster { globals, .. }: &Cluster<'_>,
    command: &Export,
    format: Format,
    trust: Option<&TrustBundle>,
    views: &[InvoiceView],
    out: Option<&Path>,
) -> Result<Vec<Value>, Failure> {
    let mut verified = None;
    let bytes = match format {
        Format::Html => page::html(&views[0], &command.letterhead).into_bytes(),
        Format::Csv => tables::csv(views),
        Format::Focus => tables::focus(views, &command.letterhead),
        Format::Bundle => {
            output::check_binary("a bundle", out)?;
            let (trust, invoice) = (trust.expect("it is read for a bundle"), &views[0].invoice);
            let proof = Proof::InvoiceRevision(&invoice.customer, invoice.month, invoice.revision);
            let fetch = async |cloud: &OneCloud| Ok(cloud.unverified_proof(proof).await?.map(Vec::from));
            let (bytes, proven) = bundle(cluster.globals, &cluster.client, trust, proof, &fetch).await?;
            verified = Some(proven);
            bytes
        }
    };
    match out {
        Some(path) => output::file(path, &bytes)?,
        None => output::bytes(&bytes)?,
    }
    let files = verified.zip(out).map_or(Ok(Vec::new()), |(verified, out)| stock_files(&verified, out))?;
    if !globals.is_json() || out.is_none() {
        views.iter().for_each(|view| tell(view, &command.letterhead, format, out));
        files.iter().for_each(|file| tercet::tell!("wrote {}", file.display()));
    }
    let summary = |InvoiceView { number, status, invoice, .. }: &InvoiceView| {
        json!({
            "file": out, "customer": invoice.customer, "number": number, "status": status, "total": invoice.total,
            "gross": invoice.payable(), "receiptFiles": files,
        })
    };
    Ok(views.iter().map(summary).collect())
}

/// Details in the invoice itself take precedence over the letterhead, because the invoice's bundle proves them.
impl Letterhead {
    fn seller(&self, invoice: &Invoice) -> Vec<String> {
        invoice.seller.as_ref().map_or_else(|| self.issuer.clone(), party)
    }

    fn buyer(&self, invoice: &Invoice) -> Vec<String> {
        match &invoice.buyer {
            Some(buyer) => party(buyer),
            None if self.bill_to.is_empty() => vec![invoice.customer.clone()],
            None => self.bill_to.clone(),
        }
    }
}

pub(super) fn party(Party { company, address, tax_id, .. }: &Party) -> Vec<String> {
    [company].into_iter().chain(address).cloned().chain(tax_id.iter().map(|id| format!("Tax ID: {id}"))).collect()
}

fn format_of(out: Option<&Path>) -> Result<Format, Failure> {
    let Some(extension) = out.and_then(Path::extension) else { return Ok(Format::Html) };
    Format::from_str(&extension.to_string_lossy(), true).map_err(|_| {
        Failure::usage("the file's extension names no format; pass --format html, csv, focus or bundle. For a PDF, print the HTML page")
    })
}

fn tell(view: &InvoiceView, letterhead: &Letterhead, format: Format, out: Option<&Path>) {
    let invoice = &view.invoice;
    if let Some(path) = out {
        let check = format!("; check it with `{}`", verify_command(path));
        let check = if format == Format::Bundle { check.as_str() } else { "" };
        tercet::tell!("wrote {}: invoice {}, {} {}{check}", path.display(), view.number, total(view), invoice.currency);
    }
    if view.status != InvoiceStatus::Final {
        tercet::tell!("note: the invoice's status is {}, so it may still change", view.status.as_str());
    }
    if invoice.unpriced.iter().any(Unpriced::is_outstanding) {
        let show = Command::new("tercet invoice show").arg(&invoice.customer).option("--month", invoice.month);
        tercet::tell!("warning: some usage has no price and is not charged; see `{show}`");
    }
    let overridden = [(&invoice.seller, &letterhead.issuer), (&invoice.buyer, &letterhead.bill_to)];
    if overridden.iter().any(|(stored, given)| stored.is_some() && !given.is_empty()) {
        tercet::tell!("note: the seller and the buyer that the invoice names are printed, not --issuer or --bill-to");
    }
    if format == Format::Focus && letterhead.seller(invoice).is_empty() {
        tercet::tell!(
            "note: FOCUS requires the provider's name, and this file has {}; pass --issuer NAME",
            tables::NO_ISSUER
        );
    }
}

fn total(view: &InvoiceView) -> String {
    amount(view, view.invoice.payable())
}

/// Formats an amount with the decimals of the invoice's currency.
fn amount(view: &InvoiceView, amount: Money) -> String {
    tercet_cli_kit::money::money(amount, &view.invoice.currency)
}

/// Returns the customer's price for `line.per` units: the unit price with the tier's multiplier and the customer's
/// factor.
fn rate(line: &Line) -> Money {
    let factors = i128::from(line.multiplier_ppm) * i128::from(line.factor_ppm);
    line.unit_price.scale(factors, MILLION * MILLION).unwrap_or(line.unit_price)
}

fn title(line: &Line) -> &str {
    match line.kind {
        LineKind::Credit => "SLA credit",
        LineKind::ServiceHours => "Service hours",
        LineKind::Fee => "Monthly fee",
        _ => line.text.as_ref().unwrap_or(&line.meter),
    }
}

fn details(dimensions: &Dimensions) -> String {
    dimensions.iter().map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>().join(", ")
}
