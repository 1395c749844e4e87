//! A submitter's request that a waiting event be rejected (PROTOCOL.md, "Confirmers"). It is an event of the same
//! tenant that holds nothing but the other one's tag, so an erasure need not remove it.

use crate::base::content::Content;
use crate::base::ids::{EventKey, Tag, TenantId};

/// The source of withdrawals.
pub const SOURCE: &str = "tercet:withdrawal";

/// The event that withdraws the one with this tag.
pub fn content(tenant: &TenantId, of: &Tag) -> Content {
    let key = EventKey::new(SOURCE, of.to_string()).expect("a tag makes an id");
    Content::json(tenant.clone(), key, Vec::new())
}

/// Whether an event is a withdrawal. No confirmer decides one, so it must not carry anything else.
pub fn is_one(event: &Content) -> bool {
    event.key.source() == SOURCE && event.key.id().parse().is_ok_and(|tag| content(&event.tenant, &tag) == *event)
}
