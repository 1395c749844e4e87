//! Reads the summary of a cluster, and pages of its services and devices with the most urgent first.

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use std::ops::Range;
use tercet_api::dashboard::{Dashboard, ServiceRows};

#[doc(hidden)]
impl OneCloud {
    /// Health, alerts and diversity, as far as the token may see them.
    pub async fn dashboard(&self) -> Reply<Dashboard> {
        self.json(&Call::get(&["v1", "dashboard"])).await
    }

    /// Reads a range of the services whose name contains `search`, or that are placed on a device of that name.
    pub async fn service_rows(&self, search: &str, rows: Range<usize>) -> Reply<ServiceRows> {
        self.json(&page("services", search, rows)).await
    }
}

fn page(of: &str, search: &str, rows: Range<usize>) -> Call {
    let call = Call::get(&["v1", "dashboard", of]).query_unless_empty("search", search);
    call.query("offset", rows.start).query("limit", rows.len())
}
