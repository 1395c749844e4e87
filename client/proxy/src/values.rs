//! The routes of values. Unlike those of other objects, they compare the version before the text, so only one of two equal writes wins.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::request::{Body, Nothing, Params, Search, wait};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tercet::Client;
use tercet::client::Patience;
use tercet::values::{StoredValue, Write, Written};
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
use utoipa::{IntoParams, OpenApi, ToSchema};

#[derive(OpenApi)]
#[openapi(paths(list, read, put, delete))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/values", get(list))
        .route("/v1/tenants/{tenant}/values/{*name}", get(read).put(put).delete(delete))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ListSearch {
    #[serde(default)]
    prefix: String,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TimeSearch {
    timeout_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DeleteSearch {
    version: Option<u64>,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize, ToSchema)]
#[schema(as = NewValue)]
#[serde(deny_unknown_fields)]
struct Put {
    text: String,
    version: Option<u64>,
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, ToSchema)]
struct ValueList {
    values: Vec<StoredValue>,
}

/// Reads the values under a prefix.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/values",
    params(ListSearch),
    responses((status = 200, body = ValueList)),
)]
async fn list(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<ListSearch>,
) -> Result<Response, Failure> {
    let values = client(&cluster, search.timeout_ms).values(&tenant, &search.prefix).await?;
    Ok(Proof::Quorum.json(ValueList { values }))
}

/// Reads a value.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/values/{name}",
    params(TimeSearch),
    responses((status = 200, body = StoredValue)),
)]
async fn read(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, name)): Params<(TenantId, String)>,
    Search(search): Search<TimeSearch>,
) -> Result<Response, Failure> {
    let value = client(&cluster, search.timeout_ms).value(&tenant, &name).await?;
    let absent = || Failure::new(Code::NotFound, format!("value {tenant}/{name} does not exist"));
    Ok(Proof::Quorum.json(value.ok_or_else(absent)?))
}

/// Writes a value.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}/values/{name}",
    params(TimeSearch),
    request_body = Put,
    responses((status = 200, body = Written)),
)]
async fn put(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, name)): Params<(TenantId, String)>,
    Search(search): Search<TimeSearch>,
    body: Body,
) -> Result<Response, Failure> {
    let Put { text, version, force } = body.parse::<Put>()?;
    let write = Write::put(&tenant, &name, text);
    submit(&cluster, if force { write.forced() } else { write }, version, search.timeout_ms).await
}

/// Deletes a value.
#[utoipa::path(
    delete, path = "/v1/tenants/{tenant}/values/{name}",
    params(DeleteSearch),
    responses((status = 200, body = Written)),
)]
async fn delete(
    State(cluster): State<Arc<Cluster>>,
    Params((tenant, name)): Params<(TenantId, String)>,
    Search(search): Search<DeleteSearch>,
    body: Body,
) -> Result<Response, Failure> {
    // A version in the body must not end in an unconditional deletion.
    body.parse::<Nothing>().map_err(|_| Failure::invalid("a deletion takes no body; put version into the query"))?;
    submit(&cluster, Write::delete(&tenant, &name), search.version, search.timeout_ms).await
}

async fn submit(
    cluster: &Cluster,
    mut write: Write,
    version: Option<u64>,
    timeout_ms: Option<u64>,
) -> Result<Response, Failure> {
    if let Some(version) = version {
        write = write.at_version(version);
    }
    let (client, author) = (client(cluster, timeout_ms), cluster.author()?);
    Ok(Proof::Quorum.json(Box::pin(client.write_value(&author, &write)).await?))
}

fn client(cluster: &Cluster, timeout_ms: Option<u64>) -> Client {
    let total = Some(wait(timeout_ms, cluster.timeout));
    cluster.client.with_patience(Patience { total, ..cluster.client.patience() })
}
