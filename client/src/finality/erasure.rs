//! The status of erasure. To erase an event, declare the object `tercet_core::erasure::erasure_id(tenant, tag)`.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::finality::events::event_call;
use tercet_api::erasure::{EventErasure, TenantErasure};
use tercet_core::ids::{EventKey, TenantId};

impl Client {
    /// Reads an event's erasure status at one cloud: the data that remains, and the nodes on which the payload is gone.
    /// It also answers for an event that is not erased.
    pub async fn event_erasure(&self, route: &Route, tenant: &TenantId, key: &EventKey) -> Result<EventErasure, Error> {
        self.send(route, &event_call(tenant, key, &["erasure"])).await?.json()
    }

    /// Reads the progress of all erasures in a tenant, at one cloud and its nodes.
    pub async fn tenant_erasure(&self, route: &Route, tenant: &TenantId) -> Result<TenantErasure, Error> {
        self.send(route, &Call::get(&["v1", "tenants", tenant.as_str(), "erasure"])).await?.json()
    }
}
