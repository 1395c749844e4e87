//! Accepts connections, turns away browsers and callers without the token, and routes the rest.

use crate::cluster::Cluster;
use crate::error::Failure;
use crate::listener::Listener;
use crate::request::{buffer, discard};
use crate::{events, monitoring, objects, openapi, provision, queues, reads, roles, sessions, statuses, usage, values};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use hyper_util::service::TowerToHyperService;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Patience;
use tercet::loopback::{self, Callers, Guard};
use tercet::{Client, Context, Error};
use tercet_core::ids::CloudId;
use tercet_core::quote::shown;
use tercet_core::rejection::Code;

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// The cloud to ask first, and the one at which queues with targets are consumed.
    pub cloud: Option<CloudId>,
    /// How long a request is retried.
    pub timeout: Duration,
    /// The key that signs changes, instead of the context's.
    pub account_key: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self { cloud: None, timeout: Duration::from_secs(15), account_key: None }
    }
}

pub struct Proxy {
    cluster: Arc<Cluster>,
}

/// What a request over loopback must pass.
struct Loopback {
    guard: Guard,
    token: String,
}

impl Proxy {
    /// Reads the context's files. It contacts no cloud, so a proxy can start during an outage.
    pub fn new(context: Context, options: Options) -> Result<Self, Error> {
        let client = Client::new(&context, options.cloud.as_ref(), Patience::interactive(options.timeout))?;
        reads::watch_for_stale(&client);
        Ok(Self { cluster: Arc::new(Cluster::new(context, client, options.timeout, options.account_key)?) })
    }

    /// Serves until the future is dropped. Roles are not released then, because their programs may act until their deadlines.
    pub async fn serve(self, listener: Listener, session_folder: PathBuf) {
        let loopback =
            listener.credentials().map(|(address, token)| Loopback { guard: Guard::new(address), token: token.into() });
        let router = Router::new()
            .merge(events::routes())
            .merge(objects::routes())
            .merge(provision::routes())
            .merge(reads::routes())
            .merge(usage::routes())
            .merge(values::routes())
            .merge(statuses::routes(&self.cluster))
            .merge(queues::routes(&self.cluster))
            .merge(roles::routes(&self.cluster))
            .merge(sessions::routes(&self.cluster, session_folder))
            .route("/openapi.json", axum::routing::get(async || axum::Json(openapi::document())))
            .fallback(unknown_route)
            .method_not_allowed_fallback(unknown_method)
            .with_state(self.cluster);
        let router = monitoring::around(router).layer(middleware::from_fn_with_state(Arc::new(loopback), admit));
        let callers = if listener.address().is_some() { Callers::AllLocalUsers } else { Callers::Owner };
        loopback::serve(|| listener.accept(), callers, TowerToHyperService::new(router)).await;
    }
}

async fn admit(State(loopback): State<Arc<Option<Loopback>>>, request: Request, next: Next) -> Response {
    if request.uri().path() == monitoring::LIVEZ {
        return next.run(request).await;
    }
    let checked = check(Option::as_ref(&loopback), request.headers());
    let admitted = match checked {
        Ok(()) => {
            loopback::admit(request.extensions());
            buffer(request).await
        }
        Err(failure) => {
            discard(request.into_body().into_data_stream()).await;
            Err(failure)
        }
    };
    let mut response = match admitted {
        Ok(request) => next.run(request).await,
        Err(failure) => failure.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn check(loopback: Option<&Loopback>, headers: &HeaderMap) -> Result<(), Failure> {
    // The proxy serves no page, so any page that calls it has another origin.
    if headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site") {
        return Err(Failure::new(Code::Forbidden, "the proxy does not answer web browsers; call it from a program"));
    }
    let Some(Loopback { guard, token }) = loopback else { return Ok(()) };
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    guard.check(text(header::HOST), None).map_err(|refusal| Failure::new(Code::Forbidden, refusal))?;
    match text(header::AUTHORIZATION).and_then(|value| value.split_once(' ')) {
        Some((scheme, given)) if scheme.eq_ignore_ascii_case("bearer") && loopback::same(given.trim(), token) => Ok(()),
        _ => {
            let detail = "send the header `Authorization: Bearer TOKEN`, with the token in the proxy's --token-file";
            Err(Failure::new(Code::Unauthenticated, detail))
        }
    }
}

async fn unknown_route(uri: Uri) -> Failure {
    let detail = format!("the proxy has no route {}; `tercet proxy --help` lists the routes", shown(uri.path()));
    Failure::new(Code::NotFound, detail)
}

async fn unknown_method(method: Method, uri: Uri) -> Failure {
    let detail = format!("{} does not take {method}; `tercet proxy --help` lists the routes", shown(uri.path()));
    Failure::new(Code::MethodNotAllowed, detail)
}
