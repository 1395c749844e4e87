//! The tenant routes. They read and write this cloud only, and never return a tenant's secret.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, read_json};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use tercet_api::schemas::{IdempotencyKey, Name};
use tercet_api::tenants::{Tenant as View, TenantAnswer, TenantRequest, Tenants};
use tercet_core::accounts::Right;
use tercet_core::command::Command;
use tercet_core::content::TenantSecret;
use tercet_core::declared::ObjectId;
use tercet_core::ids::TenantId;
use tercet_core::mutant;
use tercet_core::register::{self, change::secret_content};
use tercet_core::rejection::Code;
use tercet_core::tenants::{self, Confirm, Tenant, TenantSpec};

/// The largest request body. A tenant with sixteen keys takes a few KiB.
pub const MAX_TENANT_BODY_BYTES: usize = 16 << 10;

pub fn routes() -> Routes {
    routes![put(TenantAdmin): [KeyReused, TenantFixed, TooLarge], list(Account), get(Viewer)]
}

fn view(tenant: &Tenant) -> View {
    View {
        id: tenant.id.clone(),
        confirm: tenant.confirm,
        keys: tenant.keys.clone(),
        unsigned: tenant.unsigned,
        max_pending: tenant.max_pending,
    }
}

/// Creates a tenant on this cloud, or changes its policy, quota and keys. The keys of a declared tenant change only by a signed change.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}", tag = "tenants",
    params(("tenant" = Name, Path), ("Idempotency-Key" = Option<IdempotencyKey>, Header)),
    request_body = TenantRequest,
    responses(
        (status = 200, body = TenantAnswer),
    ),
)]
pub async fn put(
    State(context): State<Arc<Context>>,
    Params(id): Params<TenantId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<TenantAnswer>, Problem> {
    let TenantRequest { id: named, secret, confirm, keys, unsigned, max_pending } =
        read_json(&headers, body, MAX_TENANT_BODY_BYTES).await?;
    if named != id {
        let detail = format!("the path names tenant {id} but the body names {named}; make them the same");
        return Err(Problem::invalid(detail));
    }

    // The file of a tenant whose secret is derived has a placeholder, which must never become a secret.
    let secret = match secret.filter(|secret| *secret != TenantSecret::WITHHELD) {
        Some(secret) => secret,
        None => context.tenant(&id).await?.secret,
    };
    let tenant = Tenant { id, secret, confirm, keys, unsigned, max_pending };
    keeps_declared_keys(&context, &tenant)?;
    if confirm != Confirm::Manual && context.api.replica.read(|view| Ok(view.state.has_confirmers(&tenant.id)))? {
        return Err(Problem::new(
            Code::TenantFixed,
            format!("tenant {} has confirmers, so it stays manual", tenant.id),
        ));
    }
    let request_id = context.request_id(&headers, ("tenant", &tenant.id), &tenant)?;
    let view = view(&tenant);
    let command = Command::Tenants(tenants::Command::Put(tenant));
    context.commit(request_id, command).await?;
    Ok(Json(TenantAnswer { tenant: view }))
}

/// Refuses to replace the keys of a declared tenant, because a bearer token alone must not decide who signs its events.
/// The request may repeat the declared keys, or the keys that this cloud holds.
fn keeps_declared_keys(context: &Context, new: &Tenant) -> Result<(), Problem> {
    let id = ObjectId::new("tenant", new.id.as_str());
    let (declared, held) = context.api.replica.read(|view| {
        Ok((register::object(view.records, &id)?.and_then(|object| object.spec), view.state.tenant(&new.id).cloned()))
    })?;
    let Some(declared) = declared.and_then(|spec| serde_json::from_slice::<TenantSpec>(&spec).ok()) else {
        return Ok(());
    };
    let has = |keys: &[_]| BTreeSet::from_iter(keys) == BTreeSet::from_iter(&new.keys);
    let is_kept = match held {
        // The state machine refuses another secret, and a change between signed and unsigned.
        Some(held) => has(&held.keys) || has(&declared.keys),
        None => {
            let sent = secret_content(&new.secret.0).key;
            let has_secret = declared.secret.is_some_and(|named| sent.id() == named.to_string());
            has(&declared.keys) && has_secret && new.unsigned == declared.unsigned
        }
    };
    if is_kept || mutant!(DeclaredKeysReplaced) {
        return Ok(());
    }
    let detail = format!(
        "{id} is declared, so only a signed change can replace its keys or its secret; use `tercet tenant create` or `tercet rotate \
         tenant-key` with an account's key"
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Lists the tenants of this cloud that the caller may read.
#[utoipa::path(
    get, path = "/v1/tenants", tag = "tenants",
    responses(
        (status = 200, body = Tenants),
    ),
)]
pub async fn list(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<Tenants>, Problem> {
    let tenants = context.api.replica.read(|applied| {
        let tenants = applied.state.tenants().into_iter().filter(|tenant| caller.may(&tenant.id, Right::Viewer));
        Ok(tenants.map(view).collect())
    })?;
    Ok(Json(Tenants { tenants }))
}

/// Returns one tenant, without its secret.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}", tag = "tenants",
    params(("tenant" = Name, Path)),
    responses(
        (status = 200, body = TenantAnswer),
    ),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    Params(id): Params<TenantId>,
) -> Result<Json<TenantAnswer>, Problem> {
    let tenant = context.tenant(&id).await?;
    Ok(Json(TenantAnswer { tenant: view(&tenant) }))
}
