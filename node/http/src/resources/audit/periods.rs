//! The signed parts from which a client builds the file of a tenant's period.

use super::snapshots;
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::routes::{Routes, routes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::schemas::{Bytes, Name};
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
use tokio::sync::Semaphore;
use utoipa::IntoParams;

/// Each part costs this cloud's nodes a scan, so a node builds only a few at a time.
pub struct Builders(Semaphore);

impl Default for Builders {
    fn default() -> Self {
        Self(Semaphore::new(2))
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PartSearch {
    /// The snapshot at which the period ends.
    snapshot: u64,
    /// The position at which the part begins: the `logSize` of an earlier snapshot, or the end of the part before.
    #[serde(default)]
    from: u64,
}

pub fn routes() -> Routes {
    routes![part(Viewer): [Forbidden, NotFinal, NotFound]]
}

/// Returns a tenant's outcomes in one range of the audit log, and this cloud's signature that they are all.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/audit/period", tag = "audit",
    params(("tenant" = Name, Path), PartSearch),
    responses((status = 200, content_type = "application/octet-stream", body = Bytes)),
)]
pub async fn part(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(PartSearch { snapshot, from }): Search<PartSearch>,
) -> Result<Response, Problem> {
    // Its events include the shares of secrets.
    if context.tenant(&tenant).await?.id.is_reserved() {
        return Err(Problem::new(Code::Forbidden, format!("tenant {tenant} has no export; see `tercet history`")));
    }
    let size = snapshots::known(&context, snapshot)?.log_size;
    if from > size {
        return Err(Problem::invalid(format!("snapshot {snapshot} ends at position {size}")));
    }

    let _turn = context.walks.periods.0.acquire().await;
    let signed = context.api.federation.signed_part(&tenant, snapshot, from).await;
    let signed =
        signed.map_err(|why| Problem::new(Code::NotFinal, format!("this cloud cannot sign the list yet: {why}")))?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], signed.bytes()).into_response())
}
