//! Lets an administrator make a node reload or replace its TLS files and cluster tokens, and see the result. `tercetd rotate` uses it.

use crate::Context;
use crate::error::Problem;
use crate::request::{expect_plain, from_json, read_json};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use tercet_api::credentials::{
    ClusterToken, ExportedKey, KeyExport, LoadedCredentials, LoadedPlane, NextKeys, SignedUpdate, TokenStatus,
};
use tercet_core::agents::Status;
use tercet_core::records::Fatal;
use tercet_core::register;
use tercet_core::rejection::Code;
use tercet_core::services::kind::DEVICE;
use tercet_core::services::{DeviceId, Fleet};
use tercetd_federation::controllers::reports::Reports;
use tercetd_federation::domains::services::fleet::add_devices;
use tercetd_host::keys::{Credentials, Shown, fingerprint};

/// The largest credentials update. Two authorities and one certificate for each of the two TLS planes take about 5 KiB.
const MAX_UPDATE_BYTES: usize = 64 << 10;
/// How many devices are read under one lock of the applied state.
const DEVICES_AT_ONCE: usize = 256;

pub fn routes() -> Routes {
    routes![
        status(Account, LocalState),
        reload(Account): [Forbidden, NotFound],
        next_keys(Account): [Forbidden, NotFound],
        update(Account): [BadSignature, Forbidden, NotFound],
        export_key(Account): [BadSignature, Forbidden, NotFound],
    ]
}

/// Returns how this node authenticates tokens.
#[utoipa::path(get, path = "/v1/credentials", tag = "credentials", responses((status = 200, body = TokenStatus)))]
pub async fn status(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<TokenStatus>, Problem> {
    let (mut status, mut token) = (TokenStatus::default(), ClusterToken::default());
    status.refuses_unbound = context.tokens.refuses_unbound(&context.api.replica)? == Some(true);
    (token.unbound, token.on_disk) = (context.admin_tokens.is_any_unbound(), context.admin_tokens.is_on_disk());
    status.cluster_token = matches!(caller, Caller::Administrator(_)).then_some(token);
    Ok(Json(status))
}

/// Makes this node read its TLS authorities, certificates and cluster tokens again, and returns what it uses. For administrators.
#[utoipa::path(
    post, path = "/v1/credentials/reload", tag = "credentials", responses((status = 200, body = LoadedCredentials)),
)]
pub async fn reload(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Json<LoadedCredentials>, Problem> {
    expect_plain(&headers)?;
    let credentials = files(&context, &caller)?;
    let account = caller.account(&context)?.map(|account| account.to_string());
    let watched = credentials.clone();
    let reloading = tokio::task::spawn_blocking(move || {
        let mut loaded = LoadedCredentials::default();
        loaded.error = credentials.reload().err().map(|error| error.to_string());
        (loaded.peer, loaded.client) = (plane(&credentials.certificates.peer), plane(&credentials.certificates.client));
        loaded.admin_tokens = credentials.tokens.count();
        (loaded.account, loaded.digest) = (account, Some(credentials.digest()));
        loaded
    });
    let mut loaded = reloading.await.expect("reading files does not panic");
    if let [_, .., newest] = &loaded.client.authorities[..] {
        loaded.devices_behind = Some(devices_behind(&context, &watched, newest)?);
    }
    Ok(Json(loaded))
}

/// The devices whose agents have not named this authority, each with whether it is alive.
fn devices_behind(
    context: &Context,
    credentials: &Credentials,
    authority: &str,
) -> Result<BTreeMap<String, bool>, Fatal> {
    let (replica, mut behind, mut after) = (&context.api.replica, BTreeMap::new(), None);
    loop {
        let (mut fleet, last) = replica.read(|view| {
            let mut page = register::objects(view.records, Some(DEVICE), after.as_ref(), DEVICES_AT_ONCE)?;
            let devices: Vec<DeviceId> = page.iter().filter_map(|(id, _)| id.name.parse().ok()).collect();
            let mut fleet = Fleet::default();
            add_devices(&mut fleet, view.records, &devices)?;
            Ok((fleet, page.pop().map(|(id, _)| id)))
        })?;
        fleet.agents.retain(|_, agent| !credentials.is_trusted_by(agent, authority));
        let reports = Reports::of(replica, &fleet)?;
        behind.extend(fleet.agents.keys().map(|it| (it.to_string(), reports.status(it) == Some(Status::Alive))));
        if last.is_none() {
            return Ok(behind);
        }
        after = last;
    }
}

/// Makes this node generate its next TLS keys, and returns their public halves. Asking again gives the same. For administrators.
#[utoipa::path(post, path = "/v1/credentials/keys", tag = "credentials", responses((status = 200, body = NextKeys)))]
pub async fn next_keys(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Json<NextKeys>, Problem> {
    expect_plain(&headers)?;
    let credentials = files(&context, &caller)?;
    writing(move || credentials.next_keys()).await.map(Json)
}

/// Stores new TLS authorities, certificates or cluster tokens, which the root key of this node's cloud has signed. For administrators.
#[utoipa::path(
    put, path = "/v1/credentials", tag = "credentials", request_body = SignedUpdate,
    responses((status = 200, body = LoadedCredentials)),
)]
pub async fn update(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<LoadedCredentials>, Problem> {
    expect_plain(&headers)?;
    let signed = read_json::<SignedUpdate>(&headers, body, MAX_UPDATE_BYTES).await;
    let (credentials, signed) = (files(&context, &caller)?, signed?);
    let message = SignedUpdate::message(&signed.update, &context.fed, &context.api.node, &credentials.digest());
    if !context.api.federation.members().roots().is_signed(&context.cloud, &message, &signed.signature) {
        let detail =
            "the update is not signed by this cloud's root key for this node's current credentials; repeat the command";
        return Err(Problem::new(Code::BadSignature, detail));
    }
    let update = from_json(signed.update.as_bytes())?;
    writing(move || credentials.update(&update)).await?;
    reload(State(context), caller, HeaderMap::new()).await
}

/// Returns this node's signing key, encrypted for the holder of its cloud's root key. For administrators.
#[utoipa::path(
    post, path = "/v1/credentials/export", tag = "credentials", request_body = KeyExport,
    responses((status = 200, body = ExportedKey)),
)]
pub async fn export_key(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ExportedKey>, Problem> {
    expect_plain(&headers)?;
    let request = read_json::<KeyExport>(&headers, body, MAX_UPDATE_BYTES).await;
    let (credentials, request, node) = (files(&context, &caller)?, request?, &context.api.node);
    let message = KeyExport::message(&context.fed, node, &request.recipient);
    if !context.api.federation.members().roots().is_signed(&context.cloud, &message, &request.signature) {
        return Err(Problem::new(
            Code::BadSignature,
            "the request is not signed by this cloud's root key for this node",
        ));
    }
    // The cluster folder made the first keys of the nodes that an epoch names. No key of a node that joined has ever left it.
    let epoch = context.api.replica.read(|view| Ok(view.state.opening(&context.cloud).cloned()))?;
    if epoch.is_none_or(|epoch| epoch.key(node).is_none()) {
        return Err(Problem::new(
            Code::Forbidden,
            "only a node whose first keys the cluster folder made exports its key",
        ));
    }
    let mut exported = ExportedKey::default();
    exported.sealed = hex::encode(writing(move || credentials.sealed_signing_key(&request.recipient)).await?);
    tercetd_host::warn!("exported this node's signing key to the holder of its cloud's root key");
    Ok(Json(exported))
}

fn files(context: &Context, caller: &Caller) -> Result<Arc<Credentials>, Problem> {
    caller.expect_administrator("see or rotate the cluster's keys")?;
    context.credentials.clone().ok_or_else(|| Problem::new(Code::NotFound, "this node has no credential files"))
}

async fn writing<T: Send + 'static>(write: impl FnOnce() -> anyhow::Result<T> + Send + 'static) -> Result<T, Problem> {
    let written = tokio::task::spawn_blocking(write).await.expect("writing files does not panic");
    written.map_err(|error| Problem::invalid(format!("{error:#}")))
}

fn plane(shown: &Shown) -> LoadedPlane {
    let mut plane = LoadedPlane::default();
    plane.authorities = shown.authorities().iter().map(fingerprint).collect();
    plane.issuer = fingerprint(&shown.issuer());
    plane
}
