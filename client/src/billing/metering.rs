//! The metering API: reads the progress of usage counting, and checks a customer's allowance.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use std::time::Duration;
use tercet_api::metering::{Allowance, MalformedEvents, Metering, UsageEvents, UsagePositions};
use tercet_core::billing::Day;
use tercet_core::ids::TenantId;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(100);
/// A wait for metering fails after this long without progress.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// How long the other clouds get to count the same cut.
const GRACE: Duration = Duration::from_secs(3);

/// The CloudEvents source that `tercet usage import` gives the rows of a CSV file.
pub fn import_source(event_type: &str, customer: &str) -> String {
    let plain = event_type.replace(|char: char| !char.is_alphanumeric() && !"._-".contains(char), "-");
    format!("/usage/{plain}/{customer}")
}

impl Client {
    /// Reads how far a cloud has counted usage.
    pub async fn metering(&self, route: &Route) -> Result<Metering, Error> {
        self.send(route, &Call::get(&["v1", "metering"])).await?.json()
    }

    /// One page of the events that could not be counted. `after` is the `next` of the previous page.
    pub async fn malformed_usage(&self, route: &Route, after: Option<&str>) -> Result<MalformedEvents, Error> {
        let call = Call::get(&["v1", "metering", "malformed"]).query_unless_empty("after", after.unwrap_or_default());
        self.send(route, &call).await?.json()
    }

    /// Whether a customer may start another job. The concurrency limit is checked only if `running` is given.
    pub async fn allowance(&self, route: &Route, customer: &str, running: Option<u32>) -> Result<Allowance, Error> {
        let call = Call::get(&["v1", "customers", customer, "allowance"]).query_if("running", running);
        self.send(route, &call).await?.json()
    }

    /// Finds the audit log positions of a customer's counted usage in an inclusive range of days.
    pub async fn usage_positions(
        &self,
        route: &Route,
        tenant: &TenantId,
        customer: &str,
        (from, to): (Day, Day),
    ) -> Result<UsagePositions, Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "usage", "positions"])
            .query_unless_empty("customer", customer);
        self.send(route, &call.query("from", from).query("to", to)).await?.json()
    }

    /// Reads one page of the usage events between two audit log positions. Repeat from the page's `next` until that is
    /// `to`.
    pub async fn usage_events(
        &self,
        route: &Route,
        tenant: &TenantId,
        from: u64,
        to: u64,
    ) -> Result<UsageEvents, Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "usage", "events"]);
        self.send(route, &call.query("from", from).query("to", to)).await?.json()
    }

    /// Makes a cut, and returns once the usage that was confirmed before the call is counted.
    pub async fn wait_until_metered(&self, route: &Route) -> Result<Metering, Error> {
        if self.metering(route).await?.meters.is_empty() {
            return Err(Error::Invalid("there is no meter to count usage; declare one with `tercet apply`".into()));
        }
        loop {
            let cut = self.make_cut(route).await?.cut;
            let metering = self.counted(route, cut).await?;
            if !metering.is_backlogged {
                self.give_clouds_time(cut).await;
                return Ok(metering);
            }
        }
    }

    async fn counted(&self, route: &Route, cut: u64) -> Result<Metering, Error> {
        let (mut best, mut since) = ((0, 0), Instant::now());
        loop {
            let metering = self.metering(route).await?;
            if metering.cut >= cut {
                return Ok(metering);
            }
            let reached = (metering.cut, metering.meters.iter().map(|it| it.events + it.malformed).sum::<u64>());
            if reached > best {
                (best, since) = (reached, Instant::now());
            } else if since.elapsed() > STALLED_AFTER {
                let why = format!("the events are stored, but cut {cut} is not counted yet; see `tercet usage status`");
                return Err(Error::OutcomeUnknown(why));
            }
            sleep(POLL).await;
        }
    }

    /// Waits briefly until every cloud has counted the cut, because the caller's next read may go to any of them. It
    /// gives up on a cloud that is down or far behind.
    async fn give_clouds_time(&self, cut: u64) {
        let wait = |route: Route| async move {
            let call = Call::get(&["v1", "metering"]);
            while let Ok(answer) = self.send_for(&route, &call, Patience::once(GRACE)).await
                && answer.json::<Metering>().is_ok_and(|metering| metering.cut < cut)
            {
                sleep(POLL).await;
            }
        };
        let routes: Vec<_> = self.clouds().iter().map(|cloud| Route::Only(cloud.name.clone())).collect();
        let _ = tokio::time::timeout(GRACE, futures::future::join_all(routes.into_iter().map(wait))).await;
    }
}
