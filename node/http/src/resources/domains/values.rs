//! Reads of values, which are never stale once a quorum of clouds agrees. The routes of objects read single values, and write them.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::schemas::Name;
use tercet_api::values::{MAX_READ_BYTES, MAX_READ_NAMES, StoredValue, Values};
use tercet_core::declared::{MAX_NAME_BYTES, ObjectId};
use tercet_core::ids::TenantId;
use tercet_core::records::{Fatal, Records};
use tercet_core::register::{self, value_index};
use tercet_core::rejection::Code;
use tercet_core::values::{VALUE, ValueSpec};
use tercetd_federation::domains::values::read_barrier;
use utoipa::IntoParams;

/// How many values are loaded at a time.
const PAGE: usize = 64;

pub fn routes() -> Routes {
    routes![list(Viewer): [NoLeader, TooLarge]]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PrefixSearch {
    /// Read only the values whose names, without the tenant, begin with this text.
    prefix: Option<String>,
}

/// Returns one snapshot of a tenant's values. An answer that two clouds give holds every change acknowledged before the request.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/values", tag = "values",
    params(("tenant" = Name, Path), PrefixSearch),
    responses((status = 200, body = Values)),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(tenant): Params<TenantId>,
    Search(search): Search<PrefixSearch>,
) -> Result<Json<Values>, Problem> {
    let prefix = ObjectId::new(VALUE, format!("{tenant}/{}", search.prefix.unwrap_or_default()));
    if prefix.name.len() > MAX_NAME_BYTES {
        return Err(Problem::invalid(format!("a prefix has at most {MAX_NAME_BYTES} bytes, including the tenant")));
    }
    prepare_read(&context, &caller, &prefix).await?;
    context.api.replica.read(|view| snapshot(view.records, &prefix))?.map(Json).ok_or_else(|| {
        let detail = format!(
            "one read of values covers at most {MAX_READ_BYTES} bytes of text and {MAX_READ_NAMES} names; use a longer prefix. After an \
             upgrade, deleted names may count until the tenant's next write"
        );
        Problem::new(Code::TooLarge, detail)
    })
}

/// Returns `None` if the values exceed the limits of one read.
fn snapshot(records: &dyn Records, prefix: &ObjectId) -> Result<Option<Values>, Fatal> {
    let (mut found, mut after, mut names, mut bytes) = (Values::default(), None, 0, 0);
    let writes = value_index::writes(records, prefix)?;
    let read_page = if writes.is_some() { value_index::existing_under } else { register::objects_under };
    while names <= MAX_READ_NAMES && bytes <= MAX_READ_BYTES {
        let page = read_page(records, prefix, after.as_ref(), PAGE)?;
        if page.is_empty() {
            return Ok(Some(Values { revision: writes.unwrap_or(found.revision), ..found }));
        }
        names += page.len();
        for (id, object) in page {
            found.revision += object.version;
            if let Some(spec) = &object.spec {
                let spec: ValueSpec =
                    serde_json::from_slice(spec).map_err(|error| Fatal(format!("{id} cannot be read: {error}")))?;
                let name = id.in_tenant().map_err(Fatal)?.1.to_owned();
                bytes += spec.text.len();
                found.values.push(StoredValue { name, version: object.version, text: spec.text });
            }
            after = Some(id);
        }
    }
    Ok(None)
}

/// If `id` names a value or a prefix of values, checks the caller's right and waits for the read barrier. Programs act on the absence
/// of a value, so a hidden one must not look absent. The refusal depends on the name alone.
pub async fn prepare_read(context: &Context, caller: &Caller, id: &ObjectId) -> Result<(), Problem> {
    if id.kind != VALUE {
        return Ok(());
    }
    if !caller.sees(id) {
        let detail = format!("this account lacks the viewer right on {id}; `tercet whoami` lists its rights");
        return Err(Problem::new(Code::Forbidden, detail));
    }
    expect_current(context).await
}

/// Waits for the read barrier, or fails with a retryable problem.
pub async fn expect_current(context: &Context) -> Result<(), Problem> {
    let why = match read_barrier(&context.api.federation.shared).await {
        Ok(true) => return Ok(()),
        Ok(false) => "it has not caught up with the other clouds since it was started or renewed",
        Err(_) => "no leader confirms that this node is up to date",
    };
    let detail = format!("cloud {} cannot read values now: {why}; retry, or see `tercet status`", context.cloud);
    Err(Problem::new(Code::NoLeader, detail))
}
