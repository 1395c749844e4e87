//! Reads the current routes over HTTP. For client-side load balancing, pass their endpoints to a [`picker`](crate::picker).

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use std::time::Duration;
use tercet_api::health::Health;
use tercet_api::traffic::{HostRoutes, WeightedRoutes};
use tercet_core::ids::CloudId;
use tercet_core::services::Range;

const TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Reads the routes of one host or of all hosts. `from` selects the routes for clients in that address range.
    pub async fn routes(&self, route: &Route, host: Option<&str>, from: Option<Range>) -> Result<HostRoutes, Error> {
        Ok(self.weighted_routes(route, host, from).await?.routes)
    }

    /// Like `routes`, with the weights that the adaptive policy has set.
    pub async fn weighted_routes(
        &self,
        route: &Route,
        host: Option<&str>,
        from: Option<Range>,
    ) -> Result<WeightedRoutes, Error> {
        let call = Call::get(&["v1", "routes"]).query_unless_empty("host", host.unwrap_or_default());
        self.send(route, &call.query_unless_empty("from", &from.map(String::from).unwrap_or_default())).await?.json()
    }

    /// A cloud that the other two have declared down, if any. A cloud that reports its own outage is not counted: it is
    /// in contact with the others again, and about to be back.
    pub async fn down(&self) -> Option<CloudId> {
        let answers: Vec<Health> = self.ask_each(&Call::get(&["health"]), TIMEOUT).await;
        let is_back = |cloud: &CloudId| answers.iter().any(|own| own.cloud == *cloud && own.down.contains(cloud));
        answers.iter().flat_map(|health| &health.down).find(|cloud| !is_back(cloud)).cloned()
    }
}
