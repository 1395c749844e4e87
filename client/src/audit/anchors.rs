//! Anchors of the audit log's snapshots.

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::finality::events::event_call;
use tercet_api::anchors::{Anchors, EventAnchors};
use tercet_core::audit::anchors::Method;
use tercet_core::ids::{EventKey, TenantId};

#[doc(hidden)]
impl OneCloud {
    /// Lists the latest anchor receipts, and the anchoring attempts of the cloud that answers.
    pub async fn anchors(&self) -> Reply<Anchors> {
        self.json(&Call::get(&["v1", "audit", "anchors"])).await
    }

    /// Makes the first cloud anchor a snapshot now. Repeating the call at the same cloud never pays a second fee; at another cloud it may.
    pub async fn send_anchor(&self, snapshot: u64, method: Method) -> Reply<()> {
        let path = ["v1", "audit", "snapshots", &snapshot.to_string(), "anchors", method.as_str()];
        Ok(self.only(self.first()).send(&Call::new(reqwest::Method::PUT, &path)).await?.map(drop))
    }

    /// The anchors that cover an event.
    pub async fn event_anchors(&self, tenant: &TenantId, key: &EventKey) -> Reply<EventAnchors> {
        self.json(&event_call(tenant, key, &["anchors"])).await
    }
}
