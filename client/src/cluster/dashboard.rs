//! Reads the summary of a cluster, and pages of its services and devices with the most urgent first.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use std::ops::Range;
use tercet_api::dashboard::{Dashboard, DeviceRows, ServiceRows};

impl Client {
    /// Health, alerts and diversity, as far as the token may see them.
    pub async fn dashboard(&self, route: &Route) -> Result<Dashboard, Error> {
        self.send(route, &Call::get(&["v1", "dashboard"])).await?.json()
    }

    /// Reads a range of the services whose name contains `search`, or that are placed on a device of that name.
    pub async fn service_rows(&self, route: &Route, search: &str, rows: Range<usize>) -> Result<ServiceRows, Error> {
        self.send(route, &page("services", search, rows)).await?.json()
    }

    /// Reads a range of the devices whose name contains `search`.
    pub async fn device_rows(&self, route: &Route, search: &str, rows: Range<usize>) -> Result<DeviceRows, Error> {
        self.send(route, &page("devices", search, rows)).await?.json()
    }
}

fn page(of: &str, search: &str, rows: Range<usize>) -> Call {
    let call = Call::get(&["v1", "dashboard", of]).query_unless_empty("search", search);
    call.query("offset", rows.start).query("limit", rows.len())
}
