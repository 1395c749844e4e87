//! A role's ledger: a tenant in which every change of holder is recorded as an event. Each cloud that sees the change
//! writes identical content, so the event becomes FINAL like any other.

use super::apply::find;
use crate::base::canonical::canonicalise;
use crate::base::content::Content;
use crate::base::ids::{EventKey, LeaseId, TenantId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rules::SAFE_ROLES_SINCE;
use crate::base::table::{Prefix, Record, Table, named};
use crate::base::time::WallMillis;

/// For each role, the tenant whose events record the role's holders. This is not a field of [`Lease`](super::Lease),
/// because nodes of different versions exchange that type.
const LEDGERS: Table<TenantId> = Table::new(Prefix::RoleLedgers);

impl Record for TenantId {}

/// The start of an entry's source.
const SOURCE: &str = "/roles/";

/// Whether an event of an unsigned tenant has the key of an entry. Only the clouds write those, and each confirms only what it has seen itself.
pub(crate) fn is_entry(records: &dyn Records, key: &EventKey) -> Result<bool, Fatal> {
    Ok(key.source().starts_with(SOURCE) && learnt(records)? >= SAFE_ROLES_SINCE)
}

pub(super) fn set(records: &mut dyn RecordsMut, tenant: &TenantId, lease: &LeaseId, ledger: Option<&TenantId>) {
    let key = named(tenant, lease.as_str());
    match ledger {
        Some(ledger) => LEDGERS.put(records, &key, ledger),
        None => LEDGERS.remove(records, &key),
    }
}

/// Builds the event that records a lease's current holder in the role's `ledger` tenant, and returns it with the
/// wall-clock time of acquisition. Returns `None` if the lease has no ledger or no tenure.
#[doc(hidden)]
pub fn entry(
    records: &dyn Records,
    tenant: &TenantId,
    lease: &LeaseId,
) -> Result<Option<(Content, WallMillis)>, Fatal> {
    let Some(ledger) = LEDGERS.get(records, &named(tenant, lease.as_str()))? else { return Ok(None) };
    let Some(tenure) = find(records, tenant, lease)?.and_then(|lease| lease.tenure) else { return Ok(None) };

    let role = format!("{tenant}/{lease}");
    let said = serde_json::json!({ "holder": tenure.holder, "role": role, "token": tenure.token });
    let key = EventKey::new(format!("{SOURCE}{role}"), tenure.token.to_string());

    // Building the event fails only for a fencing token beyond 2^53, the limit of canonical JSON, which only a
    // Byzantine cloud would grant.
    let Ok(key) = key else { return Ok(None) };
    let Ok(payload) = canonicalise(said.to_string().as_bytes()) else { return Ok(None) };

    let attributes = Vec::new();
    let content_type = "application/json".into();
    let content = Content { tenant: ledger, key, attributes, content_type, payload, supersedes: None };
    Ok(Some((content, tenure.acquired_at)))
}
