//! The statuses of a role's candidates. Clients write to every cloud and merge the clouds' lists, so clouds never
//! exchange statuses.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, read_json};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::schemas::{KeyHex, Name};
use tercet_api::statuses::{StatusEntries, StatusEntry, StatusPublisher};
use tercet_core::accounts::{self, Right};
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{LeaseId, TenantId};
use tercet_core::records::Fatal;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::signature::PublicKey;
use tercet_core::statuses::{self, Entry, MAX_STATUS_BYTES, Stored};
use tercet_core::time::Millis;
use tercetd_federation::domains::values::read_barrier;
use tercetd_raft::View;

/// The largest request body, which fits a status as an escaped JSON string.
const MAX_BODY_BYTES: usize = 4 * MAX_STATUS_BYTES;

pub fn routes() -> Routes {
    routes![
        list(Viewer, LocalState): [UnknownLease],
        write(Operator): [BadSignature, TooFrequent, TooLarge, UnknownLease],
        publisher(Viewer),
    ]
}

/// A role's statuses, without those of the `revoked` keys.
struct Current {
    stored: Stored,
    revoked: Vec<PublicKey>,
    /// No tenure that this cloud knows of has a higher fencing token.
    highest_token: u64,
    now: Millis,
}

async fn current(context: &Context, tenant: &TenantId, role: &LeaseId) -> Result<Current, Problem> {
    // A cloud that is still catching up would judge keys by old accounts.
    if !read_barrier(&context.api.federation.shared).await.unwrap_or(false) {
        let detail =
            format!("cloud {} has no leader or has not caught up; retry, or see `tercet status`", context.cloud);
        return Err(Problem::new(Code::NoLeader, detail));
    }
    let found = context.api.replica.read(|view| {
        let Some(lease) = view.state.lease(view.records, tenant, role)? else { return Ok(None) };
        let (mut stored, mut revoked) = (Stored::of(view.records, tenant, role)?, Vec::new());
        for key in stored.keys() {
            if !may_publish(&view, tenant, role, &key)? {
                revoked.push(key);
            }
        }
        stored.revoke(&revoked);
        let highest_token = view.state.least_token(&lease) - 1;
        Ok(Some(Current { stored, revoked, highest_token, now: view.now }))
    })?;
    Ok(found.ok_or_else(|| Rejection::UnknownLease { tenant: tenant.clone(), lease: role.clone() })?)
}

/// Whether the key belongs to an account that may campaign for the role.
fn may_publish(view: &View<'_>, tenant: &TenantId, role: &LeaseId, key: &PublicKey) -> Result<bool, Fatal> {
    let Some((name, account)) = accounts::by_key(view.records, key)? else { return Ok(false) };
    Ok(account.right_on(&ObjectId::new("role", format!("{tenant}/{role}"))) >= Some(Right::Operator)
        || accounts::administrators(view.records)?.at(view.state.register().sealed()).contains(&name))
}

/// Lists the statuses that this cloud has for a role, including expired and withdrawn ones.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/statuses", tag = "statuses",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = StatusEntries)),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    Params((tenant, role)): Params<(TenantId, LeaseId)>,
) -> Result<Json<StatusEntries>, Problem> {
    let Current { stored, now, .. } = current(&context, &tenant, &role).await?;
    Ok(Json(StatusEntries { entries: stored.entries(now) }))
}

/// Stores a signed update on this cloud. Returns the stored updates that only a higher version would replace.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/statuses", tag = "statuses",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = StatusEntry,
    responses((status = 200, body = StatusEntries)),
)]
pub async fn write(
    State(context): State<Arc<Context>>,
    Params((tenant, role)): Params<(TenantId, LeaseId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<StatusEntries>, Problem> {
    let entry: Entry = read_json(&headers, body, MAX_BODY_BYTES).await?;
    let update = &entry.update;
    update.check()?;
    if !update.is_signed(&context.fed, &tenant, &role) {
        return Err(Problem::new(
            Code::BadSignature,
            "the status is not signed for this role by the key that it names",
        ));
    }

    let Current { mut stored, revoked, highest_token, now } = current(&context, &tenant, &role).await?;
    if !context.api.replica.read(|view| may_publish(&view, &tenant, &role, &update.key))? {
        let detail = format!("key {} belongs to no account that may campaign for role {tenant}/{role}", update.key);
        return Err(Problem::new(Code::Forbidden, detail));
    }
    if let Some(token) = update.fencing_token.filter(|token| !(1..=highest_token).contains(token)) {
        let advice = "send the token of your tenure, or none";
        return Err(Problem::invalid(format!("role {tenant}/{role} has not granted fencing token {token}; {advice}")));
    }
    // This trial on a copy keeps refusals and repetitions out of the Raft log.
    let is_new = stored.accept(&entry, now)?;
    let entries = stored.entries(now).into_iter().filter(|other| other.update.outranks(update)).collect();
    if is_new {
        let command = statuses::Command::Write { tenant, role, entry, revoked };
        context.commit(None, Command::Statuses(Box::new(command))).await?;
    }
    Ok(Json(StatusEntries { entries }))
}

/// Tells whether a key may sign a role's statuses. A reader asks this about a key that only one cloud has listed.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/publishers/{key}", tag = "statuses",
    params(("tenant" = Name, Path), ("name" = Name, Path), ("key" = KeyHex, Path)),
    responses((status = 200, body = StatusPublisher)),
)]
pub async fn publisher(
    State(context): State<Arc<Context>>,
    Params((tenant, role, key)): Params<(TenantId, LeaseId, PublicKey)>,
) -> Result<Json<StatusPublisher>, Problem> {
    let may_publish = context.api.replica.read(|view| may_publish(&view, &tenant, &role, &key))?;
    Ok(Json(StatusPublisher { may_publish }))
}
