//! Reads the optimizer's proposals and the history of prices, and plans decisions. All of it needs a cluster administrator.

mod decision;

pub use decision::{Decision, Update, spec_or_default};

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use tercet_api::pricing::{PricingHistory, PricingProposals};

impl Client {
    /// The proposals for one customer, or for the page of customers after `after`.
    pub async fn pricing_proposals(
        &self,
        route: &Route,
        customer: Option<&str>,
        after: Option<&str>,
    ) -> Result<PricingProposals, Error> {
        self.send(route, &call("proposals", customer, after)).await?.json()
    }

    /// Like [`Client::pricing_proposals`], with all pages.
    pub async fn all_pricing_proposals(
        &self,
        route: &Route,
        customer: Option<&str>,
    ) -> Result<PricingProposals, Error> {
        let mut all = self.pricing_proposals(route, customer, None).await?;
        while let Some(after) = all.next.take() {
            let page = self.pricing_proposals(route, None, Some(&after)).await?;
            all.customers.extend(page.customers);
            (all.next, all.unavailable) = (page.next, page.unavailable);
        }
        Ok(all)
    }

    /// The price changes and decisions of one customer, or of the page of customers after `after`.
    pub async fn pricing_history(
        &self,
        route: &Route,
        customer: Option<&str>,
        after: Option<&str>,
    ) -> Result<PricingHistory, Error> {
        self.send(route, &call("history", customer, after)).await?.json()
    }
}

fn call(what: &str, customer: Option<&str>, after: Option<&str>) -> Call {
    let call = Call::get(&["v1", "pricing", what]).query_unless_empty("customer", customer.unwrap_or_default());
    call.query_unless_empty("after", after.unwrap_or_default())
}
