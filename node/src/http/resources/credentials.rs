//! Lets an administrator make a node reload its TLS files and cluster tokens, and see the result. `tercetd rotate` checks each step so.

use crate::http::Context;
use crate::http::error::Problem;
use crate::http::request::expect_plain;
use crate::http::rights::Caller;
use crate::http::routes::{Routes, routes};
use crate::keys::{Shown, fingerprint};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::credentials::{ClusterToken, LoadedCredentials, LoadedPlane, TokenStatus};
use tercet_core::rejection::Code;

pub fn routes() -> Routes {
    routes![status(Account, LocalState), reload(Account): [Forbidden, NotFound]]
}

/// Returns how this node authenticates tokens. An older node, which accepts no bound values, answers 404.
#[utoipa::path(get, path = "/v1/credentials", tag = "credentials", responses((status = 200, body = TokenStatus)))]
pub async fn status(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<TokenStatus>, Problem> {
    let (mut status, mut token) = (TokenStatus::default(), ClusterToken::default());
    status.refuses_unbound = context.tokens.refuses_unbound(&context.api.replica)?;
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
    caller.expect_administrator("see or rotate the cluster's keys")?;
    let credentials = context.credentials.clone();
    let credentials = credentials.ok_or_else(|| Problem::new(Code::NotFound, "this node has no credential files"))?;
    let account = caller.account(&context)?.map(|account| account.to_string());
    let reloading = tokio::task::spawn_blocking(move || {
        let mut loaded = LoadedCredentials::default();
        loaded.error = credentials.reload().err().map(|error| error.to_string());
        (loaded.peer, loaded.client) = (plane(&credentials.certificates.peer), plane(&credentials.certificates.client));
        loaded.admin_tokens = credentials.tokens.count();
        loaded.account = account;
        loaded
    });
    Ok(Json(reloading.await.expect("reading files does not panic")))
}

fn plane(shown: &Shown) -> LoadedPlane {
    let mut plane = LoadedPlane::default();
    plane.authorities = shown.authorities().iter().map(fingerprint).collect();
    plane.issuer = fingerprint(&shown.issuer());
    plane
}
