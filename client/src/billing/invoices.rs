//! Reads usage reports and invoices. Administrators see all customers; other accounts see those of their tenants, without costs.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use tercet_api::billing::{InvoiceView, Invoices, UsageReport, UsageReports};
use tercet_core::billing::Month;

impl Client {
    /// Reads a customer's usage for a month, by default the current one. Each event counts in the month of its own
    /// time.
    pub async fn usage_report(
        &self,
        route: &Route,
        customer: &str,
        month: Option<Month>,
    ) -> Result<UsageReport, Error> {
        self.send(route, &page(&["v1", "customers", customer, "usage"], month, None)).await?.json()
    }

    /// One page of all customers' usage. Pass its `next` as `after` until there is none.
    pub async fn usage_reports(
        &self,
        route: &Route,
        month: Option<Month>,
        after: Option<&str>,
    ) -> Result<UsageReports, Error> {
        self.send(route, &page(&["v1", "usage"], month, after)).await?.json()
    }

    /// One page of closed invoices and drafts. Pass its `next` as `after` until there is none.
    pub async fn invoices(
        &self,
        route: &Route,
        customer: Option<&str>,
        month: Option<Month>,
        after: Option<&str>,
    ) -> Result<Invoices, Error> {
        let call = page(&["v1", "invoices"], month, after).query_unless_empty("customer", customer.unwrap_or_default());
        self.send(route, &call).await?.json()
    }

    /// One invoice; by default the draft of the earliest open month.
    pub async fn invoice(&self, route: &Route, customer: &str, month: Option<Month>) -> Result<InvoiceView, Error> {
        let month = month.map_or_else(|| "current".into(), |month| month.to_string());
        self.send(route, &Call::get(&["v1", "customers", customer, "invoices", &month])).await?.json()
    }

    /// The proof that a closed invoice is in a snapshot's ledger, for `tercet audit verify`. It contains no cost.
    pub async fn invoice_bundle(&self, route: &Route, customer: &str, month: Month) -> Result<Vec<u8>, Error> {
        let call = Call::get(&["v1", "customers", customer, "invoices", &month.to_string(), "bundle"]);
        Ok(self.send(route, &call).await?.body.into())
    }
}

fn page(path: &[&str], month: Option<Month>, after: Option<&str>) -> Call {
    Call::get(path).query_if("month", month).query_unless_empty("after", after.unwrap_or_default())
}
