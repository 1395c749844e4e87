//! The status of erasure. To erase an event, declare the object `tercet_core::erasure::erasure_id(tenant, tag)`.

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::finality::events::event_call;
use tercet_api::erasure::{EventErasure, TenantErasure};
use tercet_core::ids::{EventKey, TenantId};

#[doc(hidden)]
impl OneCloud {
    /// Reads an event's erasure status at one cloud: the data that remains, and the nodes on which the payload is gone.
    /// It also answers for an event that is not erased.
    pub async fn event_erasure(&self, tenant: &TenantId, key: &EventKey) -> Reply<EventErasure> {
        self.json(&event_call(tenant, key, &["erasure"])).await
    }

    /// Reads the progress of all erasures in a tenant, at one cloud and its nodes.
    pub async fn tenant_erasure(&self, tenant: &TenantId) -> Reply<TenantErasure> {
        self.json(&Call::get(&["v1", "tenants", tenant.as_str(), "erasure"])).await
    }
}
