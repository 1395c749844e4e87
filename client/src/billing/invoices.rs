//! Reads usage reports and invoices. Administrators see all customers; other accounts see those of their tenants, without costs.

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use tercet_api::billing::{InvoiceView, Invoices, UsageReport, UsageReports};
use tercet_core::billing::Month;

#[doc(hidden)]
impl OneCloud {
    /// Reads a customer's usage for a month, by default the current one. Each event counts in the month of its own
    /// time.
    pub async fn usage_report(&self, customer: &str, month: Option<Month>) -> Reply<UsageReport> {
        self.json(&page(&["v1", "customers", customer, "usage"], month, None)).await
    }

    /// One page of all customers' usage. Pass its `next` as `after` until there is none.
    pub async fn usage_reports(&self, month: Option<Month>, after: Option<&str>) -> Reply<UsageReports> {
        self.json(&page(&["v1", "usage"], month, after)).await
    }

    /// Like [`OneCloud::usage_reports`], with all pages.
    pub async fn all_usage_reports(&self, month: Option<Month>) -> Reply<UsageReports> {
        // Later pages name the month of the first, because the current one may end meanwhile.
        let fetch = |cloud: Self, after: Option<(Month, String)>| async move {
            let (same, after) = after.unzip();
            cloud.usage_reports(same.or(month), after.as_deref()).await
        };
        let pages = self.pages(fetch, |page: &UsageReports| Some((page.month, page.next.clone()?))).await?;
        let join = |mut all: UsageReports, page: UsageReports| {
            all.reports.extend(page.reports);
            all.next = page.next;
            all
        };
        Ok(pages.map(|pages| pages.into_iter().reduce(join).unwrap_or_default()))
    }

    /// One page of closed invoices and drafts. Pass its `next` as `after` until there is none.
    pub async fn invoices(&self, customer: Option<&str>, month: Option<Month>, after: Option<&str>) -> Reply<Invoices> {
        let call = page(&["v1", "invoices"], month, after).query_unless_empty("customer", customer.unwrap_or_default());
        self.json(&call).await
    }

    /// One invoice; by default the draft of the earliest open month.
    pub async fn invoice(&self, customer: &str, month: Option<Month>) -> Reply<InvoiceView> {
        let month = month.map_or_else(|| "current".into(), |month| month.to_string());
        self.json(&Call::get(&["v1", "customers", customer, "invoices", &month])).await
    }

    /// The proof that a closed invoice is in a snapshot's ledger, for `tercet audit verify`. It contains no cost.
    pub async fn invoice_bundle(&self, customer: &str, month: Month) -> Reply<Vec<u8>> {
        self.bundle_of_invoice(customer, month, None).await
    }

    /// One revision of a month's invoice: 0 is the first invoice, 1 its credit note, 2 its replacement, and so on.
    pub async fn invoice_revision(&self, customer: &str, month: Month, revision: u32) -> Reply<InvoiceView> {
        let call = Call::get(&["v1", "customers", customer, "invoices", &month.to_string()]);
        self.json(&call.query("revision", revision)).await
    }

    pub(crate) async fn bundle_of_invoice(
        &self,
        customer: &str,
        month: Month,
        revision: Option<u32>,
    ) -> Reply<Vec<u8>> {
        let call = Call::get(&["v1", "customers", customer, "invoices", &month.to_string(), "bundle"]);
        Ok(self.send(&call.query_if("revision", revision)).await?.map(|answer| answer.body.into()))
    }
}

fn page(path: &[&str], month: Option<Month>, after: Option<&str>) -> Call {
    Call::get(path).query_if("month", month).query_unless_empty("after", after.unwrap_or_default())
}
