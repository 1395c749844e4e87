//! Invoices: closed ones from the ledger, drafts of the open months, and bundles that prove an invoice offline.

mod customers;
pub(crate) mod effects;
mod usage;

use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::audit::bundles;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::{Context, Stopping};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use customers::{PAGE, is_administrator};
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::billing::{InvoiceStatus, InvoiceSummary, InvoiceView, Invoices};
use tercet_api::schemas::Bytes;
use tercet_core::audit::{self, bundle::Subject, snapshot};
use tercet_core::billing::rating::{Line, PriceBook, Unpriced};
use tercet_core::billing::{self, Month, invoices, ledger};
use tercet_core::quote::Command;
use tercet_core::records::{Fatal, Records};
use tercet_core::rejection::Code;
use tercetd_raft::View;
use utoipa::IntoParams;

/// The path segment that stands for the earliest open month.
const CURRENT: &str = "current";
/// The most open months that a list drafts. There are more than two only while metering is behind.
const MAX_DRAFTS: usize = 12;

pub fn routes() -> Routes {
    routes![list(Account): [NotFound], get(Account): [NotFound], bundle(Account): [CertificateGone, MissingReference, NotFinal, NotFound, NotLeader, TooLarge]]
        .and(usage::routes())
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct InvoiceSearch {
    /// Only this customer's.
    customer: Option<String>,
    /// Only those of this month, such as `2026-11`.
    #[param(value_type = Option<String>)]
    month: Option<Month>,
    /// The `next` of the page before.
    after: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Revision {
    /// 0 is the invoice with which the month closed, 1 its credit note, 2 its replacement, and so on. By default the latest.
    revision: Option<u32>,
}

/// Lists the closed invoices that the caller may read, and the drafts that are not empty.
#[utoipa::path(
    get, path = "/v1/invoices", tag = "invoices",
    params(InvoiceSearch),
    responses((status = 200, body = Invoices)),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<InvoiceSearch>,
) -> Result<Json<Invoices>, Problem> {
    let (replica, open, now) = (&context.api.replica, open_month(&context)?, Month::of(context.api.env.wall.now()));
    let drafts = search.month.map_or(open.0..=now.max(open).0, |month| month.0..=month.0);
    let drafts = Vec::from_iter(drafts.map(Month).filter(|month| *month >= open).take(MAX_DRAFTS));
    let all = |records: &dyn Records, after: Option<&str>| invoices::billable(records, &drafts, after, PAGE);
    let names = match &search.customer {
        Some(name) => vec![customers::name(name)?],
        None => customers::page(&context, &caller, search.after, all).await?,
    };
    let (book, mut page) = (replica.read(|view| context.prices.current(&view))?, Invoices::default());
    for name in &names {
        let mut months = replica.read(|view| invoices::invoiced_months(view.records, name))?;
        months.retain(|month| *month < open && search.month.is_none_or(|wanted| wanted == *month));
        for month in months.into_iter().chain(drafts.iter().copied()) {
            let mut found = replica.read(|view| find(&view, &caller, &book, name, month, open))?;
            if let Some(mut latest) = found.pop().filter(|latest| !is_empty(latest)).map(InvoiceSummary::from) {
                latest.earlier.extend(found.into_iter().map(InvoiceSummary::from));
                page.invoices.push(latest);
            }
            tokio::task::yield_now().await;
        }
        if search.customer.is_some() && page.invoices.is_empty() {
            must_know(&context, &caller, name, now)?;
        }
    }
    page.next = names.get(PAGE - 1).cloned();
    Ok(Json(page))
}

/// Returns an invoice, or the draft of an open month. Only administrators get the costs of its lines.
#[utoipa::path(
    get, path = "/v1/customers/{name}/invoices/{month}", tag = "invoices",
    params(("name" = String, Path), ("month" = String, Path, description = "such as `2026-11`, or `current` for the earliest open month"), Revision),
    responses((status = 200, body = InvoiceView)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params((name, month)): Params<(String, String)>,
    Search(Revision { revision }): Search<Revision>,
) -> Result<Json<InvoiceView>, Problem> {
    one(&context, &caller, &name, &month, revision).map(Json)
}

/// Returns a bundle that proves a closed invoice offline. It contains no cost. Only the leader answers.
#[utoipa::path(
    get, path = "/v1/customers/{name}/invoices/{month}/bundle", tag = "invoices",
    params(("name" = String, Path), ("month" = String, Path, description = "such as `2026-11`"), Revision),
    responses((status = 200, content_type = "application/vnd.tercet.bundle", body = Bytes)),
)]
pub async fn bundle(
    State(context): State<Arc<Context>>,
    caller: Caller,
    stopping: Stopping,
    Params((name, month)): Params<(String, String)>,
    Search(Revision { revision }): Search<Revision>,
) -> Result<Response, Problem> {
    let InvoiceView { number, status, is_held, invoice, .. } = one(&context, &caller, &name, &month, revision)?;
    if is_held {
        return Err(Problem::invalid(format!(
            "invoice {number} is held after a restore; see `tercet invoice release`"
        )));
    }
    let Some(cut) = invoice.cut else {
        let day = billing::Day::of(invoice.month.closes_at());
        let detail = format!("invoice {number} is a draft; it has a bundle once its month closes on {day}");
        return Err(Problem::invalid(detail));
    };
    if invoice.seller.is_some() && status != InvoiceStatus::Final {
        let detail =
            format!("invoice {number} gets its running number and its bundle once every cloud has seen it close");
        return Err(Problem::new(Code::NotFinal, detail));
    }
    let proven = context.api.replica.read(|view| {
        let Some(snapshot) = snapshot::first(view.records, |snapshot| snapshot.cut >= cut)? else { return Ok(None) };
        let row =
            ledger::proof_of_revision(view.records, invoice.month, &invoice.customer, invoice.revision, snapshot.cut)?;
        Ok(row.filter(|row| row.root() == snapshot.ledger_root).map(|row| (row, snapshot)))
    })?;
    let (row, snapshot) = proven.ok_or_else(|| {
        let detail = format!(
            "no snapshot covers invoice {number} yet; wait for the next one, or have an administrator run `tercet audit snapshot`"
        );
        Problem::new(Code::MissingReference, detail)
    })?;
    bundles::assemble(&context, &stopping, Subject::LedgerRow(row), &snapshot).await
}

fn one(
    context: &Context,
    caller: &Caller,
    name: &str,
    month: &str,
    revision: Option<u32>,
) -> Result<InvoiceView, Problem> {
    let (name, open) = (customers::name(name)?, open_month(context)?);
    let month = if month == CURRENT { open } else { month.parse().map_err(Problem::invalid)? };
    let replica = &context.api.replica;
    let mut found = replica.read(|view| find(&view, caller, &*context.prices.current(&view)?, &name, month, open))?;
    if found.last().is_none_or(is_empty) {
        must_know(context, caller, &name, month)?;
    }
    if let Some(revision) = revision {
        let missing =
            || Problem::new(Code::NotFound, format!("{name} has no revision {revision} of an invoice for {month}"));
        return found.into_iter().nth(revision as usize).ok_or_else(missing);
    }
    found.pop().ok_or_else(|| {
        let detail = format!(
            "{name} has no invoice for {month}: nothing was charged when that month closed, and usage that comes later goes on \
             the next invoice; `{}` shows that month's usage",
            Command::new("tercet usage show").arg(&name).option("--month", month)
        );
        Problem::new(Code::NotFound, detail)
    })
}

/// Returns a customer's draft for a month, or all revisions of its invoice. Returns none if the caller may not read
/// them, or if the month closed without an invoice.
fn find(
    view: &View<'_>,
    caller: &Caller,
    book: &PriceBook,
    name: &str,
    month: Month,
    open: Month,
) -> Result<Vec<InvoiceView>, Fatal> {
    if !customers::may_read(view.records, caller, name, month)? {
        return Ok(Vec::new());
    }
    let (mut revisions, mut found) = (invoices::revisions(view.records, name, month)?, Vec::<InvoiceView>::new());
    if revisions.is_empty() && month >= open {
        revisions.push(invoices::draft(view.records, book, name, month)?);
    }
    for mut invoice in revisions {
        if !is_administrator(caller) {
            invoice.lines.iter_mut().for_each(Line::hide_cost);
        }
        let status = match invoice.cut {
            None => InvoiceStatus::Draft,
            Some(cut) if is_provisional(view, cut)? => InvoiceStatus::Provisional,
            Some(_) => InvoiceStatus::Final,
        };
        let mut next = InvoiceView::new(invoice, status);
        // Only a hold keeps a counted cut from closing a month that is due.
        next.is_held = status == InvoiceStatus::Draft && month.closes_at() <= billing::progress(view.records)?.time;
        if let [.., cancelled, note] = &mut found[..]
            && next.invoice.replaces.is_some()
        {
            (cancelled.cancelled_by, cancelled.replaced_by) = (Some(note.number.clone()), Some(next.number.clone()));
        }
        found.push(next);
    }
    Ok(found)
}

fn is_empty(found: &InvoiceView) -> bool {
    found.invoice.lines.is_empty() && !found.invoice.unpriced.iter().any(Unpriced::is_outstanding)
}

/// Refuses a name that was never declared, or that the caller may not read.
fn must_know(context: &Context, caller: &Caller, name: &str, month: Month) -> Result<(), Problem> {
    let is_known = context.api.replica.read(|view| {
        Ok(invoices::spec_in(view.records, name, month)?.is_some()
            && customers::may_read(view.records, caller, name, month)?)
    })?;
    if is_known { Ok(()) } else { Err(customers::unknown(name)) }
}

fn open_month(context: &Context) -> Result<Month, Problem> {
    let open = context.api.replica.read(|view| billing::progress(view.records))?.open;
    Ok(open.unwrap_or_else(|| Month::open_at(context.api.env.wall.now())))
}

/// Whether figures based on this cut are provisional. That includes a cut that a rollback has removed, and every cut
/// while the counters are being rebuilt after a rollback.
fn is_provisional(view: &View<'_>, cut: u64) -> Result<bool, Fatal> {
    let is_sealed =
        audit::cut(view.records, cut)?.is_some_and(|cut| !audit::is_provisional(view.state.register(), &cut));
    Ok(!is_sealed || billing::progress(view.records)?.is_clearing)
}
