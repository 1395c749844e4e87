//! The three requests of a leader election. A lease's namespace is a tenant, and its name is a role.

use crate::election::{Elections, Record, Verb};
use crate::lease::{Lease, Metadata, expect};
use crate::status::{Reason, Status};
use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::routing::{get, post};
use axum::{Json, Router};
use std::sync::Arc;
use tercet::statuses::Role;
use tercet_core::ids::{LeaseId, TenantId};
use tercet_core::quote::Command;

const SERVED: &str = "Tercet's proxy serves only get, create and update of leases in coordination.k8s.io/v1";

type Params<T> = Result<Path<T>, PathRejection>;

pub fn router(elections: Elections) -> Router {
    Router::new()
        .route("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases", post(create))
        .route("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}", get(read).put(update))
        // An elected kube-controller-manager exits unless this answers.
        .route("/healthz", get(async || "ok"))
        .fallback(async || Reason::NotFound.with(SERVED))
        .method_not_allowed_fallback(async || Reason::MethodNotAllowed.with(SERVED))
        .with_state(Arc::new(elections))
}

async fn read(State(elections): State<Arc<Elections>>, path: Params<(String, String)>) -> Result<Json<Lease>, Status> {
    let Path((namespace, name)) = path?;
    let role = role(&namespace, &name)?;
    answer(&role, name, elections.read(&role).await)
}

async fn create(
    State(elections): State<Arc<Elections>>,
    path: Params<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(StatusCode, Json<Lease>), Status> {
    let (role, lease) = request(&path?.0, &uri, &headers, &body)?;
    let written = elections.write(&role, &lease, Verb::Create).await.map_err(|status| match status.reason {
        Reason::Conflict => Reason::AlreadyExists.with(status.message),
        _ => status,
    });
    Ok((StatusCode::CREATED, answer(&role, lease.metadata.name, written)?))
}

async fn update(
    State(elections): State<Arc<Elections>>,
    path: Params<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Lease>, Status> {
    let Path((namespace, name)) = path?;
    let (role, lease) = request(&namespace, &uri, &headers, &body)?;
    expect("metadata.name", &lease.metadata.name, &name)?;
    answer(&role, name, elections.write(&role, &lease, Verb::Update).await)
}

fn request(namespace: &str, uri: &Uri, headers: &HeaderMap, body: &[u8]) -> Result<(Role, Lease), Status> {
    if uri.query().unwrap_or_default().split('&').any(|pair| pair.starts_with("dryRun=")) {
        return Err(Reason::BadRequest.with("an election has no dry run; leave out dryRun"));
    }
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let lease = Lease::decode(content_type.unwrap_or_default(), body)?;
    expect("metadata.namespace", &lease.metadata.namespace, namespace)?;
    Ok((role(namespace, &lease.metadata.name)?, lease))
}

/// Kubebuilder names a lease like `80807133.example.com`, but a role's name has no dots.
fn role(namespace: &str, name: &str) -> Result<Role, Status> {
    let tenant = TenantId::new(namespace).map_err(|why| Reason::Invalid.with(format!("metadata.namespace: {why}")))?;
    let role =
        LeaseId::new(name.replace('.', "-")).map_err(|why| Reason::Invalid.with(format!("metadata.name: {why}")))?;
    Ok((tenant, role))
}

fn answer((tenant, role): &Role, name: String, record: Result<Record, Status>) -> Result<Json<Lease>, Status> {
    let Record { resource_version, spec } = record.map_err(|status| match status.reason {
        Reason::NotFound => Reason::NotFound.with(format!(
            "lease {name} needs the role {tenant}/{role}, with a longer lease than the program's; run `{}`, \
             after `{}` if the tenant is new",
            Command::new("tercet role create").arg(role).option("--tenant", tenant).words("--lease 30s"),
            Command::new("tercet tenant create").arg(tenant),
        )),
        _ => status,
    })?;
    Ok(Json(Lease::new(Metadata { name, namespace: tenant.to_string(), resource_version }, spec)))
}

impl From<PathRejection> for Status {
    fn from(rejection: PathRejection) -> Self {
        Reason::BadRequest.with(rejection.body_text())
    }
}
