//! Reads the optimizer's proposals and the history of prices, and plans decisions. All of it needs a cluster administrator.

mod decision;

pub use decision::{Decision, Update, spec_or_default};

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use tercet_api::pricing::{PricingHistory, PricingProposals};

#[doc(hidden)]
impl OneCloud {
    /// The proposals for one customer, or for the page of customers after `after`.
    pub async fn pricing_proposals(&self, customer: Option<&str>, after: Option<&str>) -> Reply<PricingProposals> {
        self.json(&call("proposals", customer, after)).await
    }

    /// Like [`OneCloud::pricing_proposals`], with all pages.
    pub async fn all_pricing_proposals(&self, customer: Option<&str>) -> Reply<PricingProposals> {
        let fetch = |cloud: Self, after: Option<String>| async move {
            cloud.pricing_proposals(customer, after.as_deref()).await
        };
        let pages = self.pages(fetch, |page: &PricingProposals| page.next.clone()).await?;
        let join = |mut all: PricingProposals, page: PricingProposals| {
            all.customers.extend(page.customers);
            PricingProposals { next: page.next, unavailable: page.unavailable, ..all }
        };
        Ok(pages.map(|pages| pages.into_iter().reduce(join).expect("a list has a page")))
    }

    /// The price changes and decisions of one customer, or of the page of customers after `after`.
    pub async fn pricing_history(&self, customer: Option<&str>, after: Option<&str>) -> Reply<PricingHistory> {
        self.json(&call("history", customer, after)).await
    }

    /// Like [`OneCloud::pricing_history`], with all pages.
    pub async fn all_pricing_history(&self, customer: Option<&str>) -> Reply<PricingHistory> {
        let fetch =
            |cloud: Self, after: Option<String>| async move { cloud.pricing_history(customer, after.as_deref()).await };
        let pages = self.pages(fetch, |page: &PricingHistory| page.next.clone()).await?;
        let join = |mut all: PricingHistory, page: PricingHistory| {
            all.entries.extend(page.entries);
            PricingHistory { next: page.next, ..all }
        };
        Ok(pages.map(|pages| pages.into_iter().reduce(join).expect("a list has a page")))
    }
}

fn call(what: &str, customer: Option<&str>, after: Option<&str>) -> Call {
    let call = Call::get(&["v1", "pricing", what]).query_unless_empty("customer", customer.unwrap_or_default());
    call.query_unless_empty("after", after.unwrap_or_default())
}
