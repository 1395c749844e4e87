//! Reads the optimizer's proposals and the history of prices. Both need a cluster administrator.

use crate::client::{Client, Route};
use crate::error::Error;
use crate::http::Call;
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
