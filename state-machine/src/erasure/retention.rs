//! Retention by position in the audit log. An event's age is that of the cut that lists it, so no cloud's timestamp of the event
//! matters. Two clouds agree on an `expiry`, which costs one motion for any number of events.

use super::waiting::is_seen;
use super::{Command, Counts};
use crate::audit;
use crate::audit::erasure::{EXPIRY, ExpirySpec, RetentionSpec, expired_below, expiry_at, retention_id};
use crate::base::declared::read_spec;
use crate::base::ids::TenantId;
use crate::base::limits::MAX_TENANTS;
use crate::base::records::{Broken, Records};
use crate::base::time::{DAY_MS, Millis, WallMillis};
use crate::register;

/// Expired events are erased in this many batches per retention period, and at least daily. They are batched because
/// each erasure makes every node purge its Raft log and rewrite files.
const STEPS: u64 = 24;

/// The `expiry` object that this cloud would propose now: the audit log position below which a tenant's events have
/// outlived its retention. Returns `None` if no further cut is old enough.
pub fn due_expiry(
    records: &dyn Records,
    tenant: &TenantId,
    (now, logged): (WallMillis, Millis),
) -> Result<Option<ExpirySpec>, Broken> {
    let declared = register::object(records, &retention_id(tenant))?.and_then(|object| object.spec);
    let Some(RetentionSpec { keep_ms, .. }) = read_spec(declared.as_deref()).map_err(Broken)? else { return Ok(None) };
    let step_ms = (keep_ms / STEPS).clamp(1, DAY_MS);
    let before = WallMillis(now.0.saturating_sub(keep_ms) / step_ms * step_ms);
    let last_old = match audit::first_cut_where(records, |cut| cut.time > before)? {
        Some(young) => audit::cut(records, young.cut.number - 1)?,
        None => audit::last_cut(records)?,
    };
    let Some(last_old) = last_old else { return Ok(None) };
    // A cut's time determines when its events expire, but one cloud chose that time, and may have named an early one.
    // So this cloud must also have held the cut for half the retention period by the clock of its own Raft log, which
    // stands still during an outage and starts again after a renewal.
    let held_ms = register::held_since(records, &last_old.change)?.map_or(0, |since| logged.0.saturating_sub(since.0));
    let is_due = held_ms >= keep_ms / 2 && last_old.cut.size > expired_below(records, tenant, u64::MAX)?;
    Ok(is_due.then_some(ExpirySpec { position: last_old.cut.size, keep_ms }))
}

/// An `Expire` command for each tenant with expired entries of the audit log that this cloud has not processed.
pub fn expiring(records: &dyn Records) -> Result<Vec<Command>, Broken> {
    let (mut commands, listed) = (Vec::new(), audit::listed(records)?.size);
    for (id, _) in register::objects(records, Some(EXPIRY), None, MAX_TENANTS)? {
        let (tenant, _) = id.in_tenant().map_err(Broken)?;
        let position = Counts::of(records, &tenant)?.position;
        if position < listed.min(expired_below(records, &tenant, u64::MAX)?)
            && let Some((order, _)) = expiry_at(records, &tenant, position)?
            && is_seen(records, &order)?
        {
            commands.push(Command::Expire { tenant });
        }
    }
    Ok(commands)
}
