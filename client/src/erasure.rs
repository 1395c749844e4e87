//! The status of erasure. To erase an event, declare the object `tercet_core::erasure::erasure_id(tenant, tag)`.

use crate::client::{Client, Route};
use crate::error::Error;
use crate::events::event_call;
use crate::http::Call;
use tercet_api::erasure::{EventErasure, TenantErasure};
use tercet_core::ids::{EventKey, TenantId};

impl Client {
    /// What one cloud has left of an event, and on which of its nodes the payload is gone. It also answers before an erasure.
    pub async fn event_erasure(&self, route: &Route, tenant: &TenantId, key: &EventKey) -> Result<EventErasure, Error> {
        self.send(route, &event_call(tenant, key, &["erasure"])).await?.json()
    }

    /// How far one cloud and its nodes are with all erasures in a tenant.
    pub async fn tenant_erasure(&self, route: &Route, tenant: &TenantId) -> Result<TenantErasure, Error> {
        self.send(route, &Call::get(&["v1", "tenants", tenant.as_str(), "erasure"])).await?.json()
    }
}
