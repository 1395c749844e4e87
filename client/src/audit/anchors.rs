//! Anchors of the audit log's snapshots.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::finality::events::event_call;
use tercet_api::anchors::{Anchors, EventAnchors};
use tercet_core::audit::anchors::Method;
use tercet_core::ids::{CloudId, EventKey, TenantId};

impl Client {
    /// Lists the latest anchor receipts, and the anchoring attempts of the cloud that answers.
    pub async fn anchors(&self, route: &Route) -> Result<Anchors, Error> {
        self.send(route, &Call::get(&["v1", "audit", "anchors"])).await?.json()
    }

    /// Makes one cloud anchor a snapshot now. Repeating the call at the same cloud never pays a second fee; at another
    /// cloud it may.
    pub async fn send_anchor(&self, cloud: &CloudId, snapshot: u64, method: Method) -> Result<(), Error> {
        let path = ["v1", "audit", "snapshots", &snapshot.to_string(), "anchors", method.as_str()];
        self.send(&Route::Only(cloud.clone()), &Call::new(reqwest::Method::PUT, &path)).await.map(drop)
    }

    /// The anchors that cover an event.
    pub async fn event_anchors(&self, route: &Route, tenant: &TenantId, key: &EventKey) -> Result<EventAnchors, Error> {
        self.send(route, &event_call(tenant, key, &["anchors"])).await?.json()
    }
}
