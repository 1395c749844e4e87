//! The statuses of a role's candidates. The proxy signs them with its account key, and verifies those that it lists.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::request::{self, Body, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, put};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tercet::Client;
use tercet::client::Patience;
use tercet::statuses::{Role, StatusList, Statuses};
use tercet_core::ids::{LeaseId, TenantId};
use utoipa::{IntoParams, OpenApi, ToSchema};

struct Shared {
    cluster: Arc<Cluster>,
    statuses: Statuses,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Timeout {
    timeout_ms: Option<u64>,
}

#[derive(Deserialize, ToSchema)]
#[schema(as = NewStatus)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Publish {
    #[schema(value_type = serde_json::Value)]
    status: Box<RawValue>,
    ttl_ms: u64,
    fencing_token: Option<u64>,
}

#[derive(OpenApi)]
#[openapi(paths(list, remove_all, publish, withdraw))]
pub struct Described;

pub fn routes(cluster: &Arc<Cluster>) -> Router<Arc<Cluster>> {
    let statuses = Statuses::new(Client::clone(&cluster.client), cluster.trust().genesis.fed_id());
    Router::new()
        .route("/v1/tenants/{tenant}/roles/{name}/statuses", get(list).delete(remove_all))
        .route("/v1/tenants/{tenant}/roles/{name}/statuses/{candidate}", put(publish).delete(withdraw))
        .with_state(Arc::new(Shared { cluster: cluster.clone(), statuses }))
}

impl Shared {
    fn within(&self, timeout: &Timeout) -> Statuses {
        let total = Some(request::wait(timeout.timeout_ms, self.cluster.timeout));
        self.statuses.with_patience(Patience::through_outages(total))
    }
}

/// Lists the candidates' statuses.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/statuses",
    params(Timeout),
    responses((status = 200, body = StatusList)),
)]
async fn list(
    State(shared): State<Arc<Shared>>,
    Params(role): Params<Role>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(Proof::Quorum.json(shared.within(&timeout).list(&role).await?))
}

/// Publishes a status.
#[utoipa::path(
    put, path = "/v1/tenants/{tenant}/roles/{name}/statuses/{candidate}",
    params(Timeout),
    request_body = Publish,
    responses((status = 200, body = StatusVersion)),
)]
async fn publish(
    State(shared): State<Arc<Shared>>,
    Params((tenant, name, candidate)): Params<(TenantId, LeaseId, String)>,
    Search(timeout): Search<Timeout>,
    body: Body,
) -> Result<Response, Failure> {
    let Publish { status, ttl_ms, fencing_token } = body.parse()?;
    let (author, role, ttl) = (shared.cluster.author()?, (tenant, name), Duration::from_millis(ttl_ms));
    Ok(written(shared.within(&timeout).publish(&author, &role, &candidate, status.get(), ttl, fencing_token).await?))
}

/// Withdraws a status.
#[utoipa::path(
    delete, path = "/v1/tenants/{tenant}/roles/{name}/statuses/{candidate}",
    params(Timeout),
    responses((status = 200, body = StatusVersion)),
)]
async fn withdraw(
    State(shared): State<Arc<Shared>>,
    Params((tenant, name, candidate)): Params<(TenantId, LeaseId, String)>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(written(shared.within(&timeout).withdraw(&shared.cluster.author()?, &(tenant, name), &candidate).await?))
}

/// Removes all statuses.
#[utoipa::path(
    delete, path = "/v1/tenants/{tenant}/roles/{name}/statuses",
    params(Timeout),
    responses((status = 200, body = StatusVersion)),
)]
async fn remove_all(
    State(shared): State<Arc<Shared>>,
    Params(role): Params<Role>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(written(shared.within(&timeout).remove_all(&shared.cluster.author()?, &role).await?))
}

#[derive(Serialize, ToSchema)]
struct StatusVersion {
    version: u64,
}

fn written(version: u64) -> Response {
    Proof::Quorum.json(StatusVersion { version })
}
