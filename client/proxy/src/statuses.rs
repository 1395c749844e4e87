//! The statuses of a role's candidates. The proxy signs them with its account key, and verifies those that it lists.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::request::{self, Body, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, put};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tercet::Client;
use tercet::client::Patience;
use tercet::statuses::{Role, Statuses};
use tercet_core::ids::{LeaseId, TenantId};

struct Shared {
    cluster: Arc<Cluster>,
    statuses: Statuses,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Timeout {
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Publish {
    status: Box<RawValue>,
    ttl_ms: u64,
    fencing_token: Option<u64>,
}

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

async fn list(
    State(shared): State<Arc<Shared>>,
    Params(role): Params<Role>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(Proof::Quorum.json(shared.within(&timeout).list(&role).await?))
}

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

async fn withdraw(
    State(shared): State<Arc<Shared>>,
    Params((tenant, name, candidate)): Params<(TenantId, LeaseId, String)>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(written(shared.within(&timeout).withdraw(&shared.cluster.author()?, &(tenant, name), &candidate).await?))
}

async fn remove_all(
    State(shared): State<Arc<Shared>>,
    Params(role): Params<Role>,
    Search(timeout): Search<Timeout>,
) -> Result<Response, Failure> {
    Ok(written(shared.within(&timeout).remove_all(&shared.cluster.author()?, &role).await?))
}

fn written(version: u64) -> Response {
    Proof::Quorum.json(json!({ "version": version }))
}
