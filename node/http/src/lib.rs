//! The HTTP API. This folder is the plumbing: connections, authentication, rights, admission control and errors. `resources/` has the
//! handlers.
//!
//! Handlers read applied state locally and propose through `submits.rs`; they decide nothing. Every body, queue, wait and connection
//! has a named limit. The JSON types are in `tercet-api`.
//!
//! This crate is internal to `tercetd`, and may change in any release.

mod access_log;
mod admission;
mod auth;
mod context;
mod error;
mod freshness;
mod request;
mod resources;
mod restoring;
mod rights;
mod routes;
mod serve;
mod shortfall;
mod signed;
mod submits;
mod tokens;
mod upgrading;
mod waits;

pub use access_log::AccessLog;
pub use serve::serve_with;

/// The private items that the tests in `node/tests/http` use.
#[doc(hidden)]
pub mod internal {
    pub use crate::error::Problem;
    pub use crate::resources::finality::events::MAX_SUBMIT_BODY_BYTES;
    pub use crate::resources::finality::evidence::EVIDENCE_TYPE;
    pub use crate::resources::openapi::document;
    pub use crate::resources::register::objects::admit::MAX_WAITING_OF_ACCOUNT;
    pub use crate::serve::{Source, serve_few};
    pub use crate::submits::{MAX_QUEUED, Submits};
    pub use crate::waits::MAX_WAITERS;
}

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use context::Context;
use error::Problem;
use resources::cluster::health;
use resources::finality::watch;
use std::convert::Infallible;
use std::sync::Arc;
use tercet_core::ids::NodeId;
use tercet_core::rejection::Code;
use tercetd_federation::peers::Federation;
use tercetd_host::config::Directory;
use tercetd_host::env::Env;
use tercetd_host::keys::{Credentials, SealingKeys};
use tercetd_raft::Replica;
use tokio::sync::watch as signal;

const LOG_TARGET: &str = "tercetd::http";

/// The dependencies of the HTTP handlers.
#[derive(Clone)]
pub struct Api {
    pub directory: Arc<Directory>,
    pub node: NodeId,
    pub replica: Replica,
    pub federation: Arc<Federation>,
    pub env: Env,
    /// SHA-256 of the admin bearer token.
    pub token_hash: [u8; 32],
}

/// The maximum number of open watch streams.
pub const MAX_WATCHERS: usize = 256;

/// The whole API as a service, and its OpenAPI document at `/openapi.json`. To be called in a
/// runtime: it starts the tasks that coalesce submissions and wake waiting requests.
pub fn router(api: Api) -> axum::Router {
    logged_router(api, None, SealingKeys::default(), None)
}

/// Like [`router`], for a node that reloads its credentials from files, and may have an access log.
pub fn logged_router(
    api: Api,
    credentials: Option<Arc<Credentials>>,
    sealing: SealingKeys,
    log: Option<AccessLog>,
) -> axum::Router {
    let domains = resources::routes();
    let context = Context::start(api, credentials, sealing, log.clone(), &domains);
    restoring::start(&context);
    if let Some(log) = &log {
        tokio::spawn(access_log::alert_on_losses(Arc::downgrade(&context), log.clone()));
    }
    // A node without files has no sealing keys either.
    if context.credentials.is_some() {
        tokio::spawn(resources::domains::sealing::watch_own_key(Arc::downgrade(&context)));
    }
    access_log::recording(domains.into_router(context.clone()), log, Some(context))
}

/// Like [`starting`], for a node that may have an access log.
pub fn starting_with(log: Option<AccessLog>) -> axum::Router {
    access_log::recording(starting(), log, None)
}

/// The router that a node serves while it opens its state and replays its Raft log.
pub fn starting() -> axum::Router {
    let refuse = async |headers: HeaderMap| {
        let detail = "this node is starting and replaying its Raft log (its log.txt shows the progress); wait, or ask another node";
        watch::refuse(&headers, Problem::new(Code::NoLeader, detail))
    };
    axum::Router::new().route("/livez", axum::routing::get(health::livez)).fallback(refuse)
}

/// Tells handlers that hold a connection for long that the server is about to stop.
#[derive(Clone)]
pub(crate) struct Stopping(signal::Receiver<bool>);

impl Stopping {
    /// Resolves when the server stops.
    pub async fn wait(&self) {
        let mut signal = self.0.clone();
        if signal.wait_for(|stopping| *stopping).await.is_err() {
            // The sender was dropped without a stop signal, as in a test without a server, so never resolve.
            std::future::pending::<()>().await;
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Stopping {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get::<Self>().cloned().unwrap_or_default())
    }
}

impl Default for Stopping {
    fn default() -> Self {
        Self(signal::channel(false).1)
    }
}
