//! Accepts connections, turns away browsers and callers without the token, and routes the rest.

use crate::adapter::{Access, Adapter};
use crate::cluster::Cluster;
use crate::error::Failure;
use crate::listener::Listener;
use crate::monitoring::Metrics;
use crate::request::{buffer, discard};
use crate::roles::Roles;
use crate::sessions::Sessions;
use crate::{
    confirmers, events, feed, lookup, monitoring, objects, openapi, provision, queues, reads, roles, sessions,
    statuses, usage, values,
};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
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
use tokio::net::TcpListener;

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
    sessions: Arc<Sessions>,
    adapters: Vec<Adapter>,
    health: Option<TcpListener>,
}

/// The access rules of one listener.
struct Admission {
    cluster: Arc<Cluster>,
    loopback: Option<Loopback>,
    access: Access,
    refuse: fn(Failure) -> Response,
}

/// What a request over loopback must pass.
struct Loopback {
    guard: Guard,
    token: String,
}

impl Proxy {
    /// Reads the context's files. It contacts no cloud, so a proxy can start during an outage.
    pub fn new(context: Context, options: Options, session_folder: PathBuf) -> Result<Self, Error> {
        let client = Client::new(&context, options.cloud.as_ref(), Patience::interactive(options.timeout))?;
        let cluster = Arc::new(Cluster::new(context, client, options.timeout, options.account_key)?);
        Ok(Self { sessions: Sessions::new(&cluster, session_folder), cluster, adapters: Vec::new(), health: None })
    }

    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub fn sessions(&self) -> &Arc<Sessions> {
        &self.sessions
    }

    pub fn add(&mut self, adapter: Adapter) {
        self.adapters.push(adapter);
    }

    /// Also answers `/livez` and `/metrics`, and nothing else, on this listener, which other machines may reach.
    pub fn add_health(&mut self, listener: TcpListener) {
        self.health = Some(listener);
    }

    /// Serves until `stop` returns, and then for up to `grace` while programs finish their work. Dropping the future releases no role,
    /// because programs may act until their deadlines.
    pub async fn serve(self, listener: Listener, stop: impl Future<Output = ()>, grace: Duration) {
        let (cluster, roles, metrics) = (&self.cluster, Roles::new(&self.cluster), Metrics::new());
        let router = Router::new()
            .merge(events::routes())
            .merge(feed::routes())
            .merge(lookup::routes())
            .merge(confirmers::routes())
            .merge(objects::routes())
            .merge(provision::routes())
            .merge(reads::routes())
            .merge(usage::routes())
            .merge(values::routes())
            .merge(statuses::routes(&self.cluster))
            .merge(queues::routes())
            .merge(roles::routes(&roles))
            .merge(sessions::routes(&self.sessions))
            .route("/openapi.json", axum::routing::get(async || axum::Json(openapi::document())))
            .fallback(unknown_route)
            .method_not_allowed_fallback(unknown_method)
            .with_state(cluster.clone());
        let router = metrics.around(router).merge(metrics.route());
        let own = Adapter { listener, router, access: Access::Bearer, refuse: Failure::into_response };
        let adapters = self.adapters.into_iter().map(|it| Adapter { router: metrics.around(it.router), ..it });
        let serving = join_all(adapters.chain([own]).map(|adapter| serve(cluster, adapter)));
        let stopping = async {
            stop.await;
            cluster.drain.stop(grace).await;
            roles.release_all().await;
        };
        tokio::select! {
            _ = futures::future::join(serving, stopping) => {}
            () = serve_health(self.health, &metrics) => {}
        }
    }
}

async fn serve(cluster: &Arc<Cluster>, Adapter { listener, router, access, refuse }: Adapter) {
    let loopback =
        listener.credentials().map(|(address, token)| Loopback { guard: Guard::new(address), token: token.into() });
    let callers = if loopback.is_some() { Callers::AllLocalUsers } else { Callers::Owner };
    let admission = Arc::new(Admission { cluster: cluster.clone(), loopback, access, refuse });
    // `buffer` has the limit.
    let router = router.merge(monitoring::livez()).layer(DefaultBodyLimit::disable());
    let service = TowerToHyperService::new(router.layer(middleware::from_fn_with_state(admission, admit)));
    loopback::serve_until(|| listener.accept(), callers, service, cluster.drain.over()).await;
}

async fn serve_health(listener: Option<TcpListener>, metrics: &Arc<Metrics>) {
    let Some(listener) = listener else { return std::future::pending().await };
    let accept = || async { listener.accept().await.map(|(stream, _)| stream) };
    let router = monitoring::livez().merge(metrics.route());
    loopback::serve(accept, Callers::AllLocalUsers, TowerToHyperService::new(router)).await;
}

async fn admit(State(admission): State<Arc<Admission>>, request: Request, next: Next) -> Response {
    if request.uri().path() == monitoring::LIVEZ {
        return next.run(request).await;
    }
    let mut response = tokio::select! {
        biased;
        response = admission.answer(request, next) => response,
        () = admission.cluster.drain.over() => {
            let detail = "the proxy stopped before it had the answer; send the request again once it has restarted";
            (admission.refuse)(Failure::new(Code::OutcomeUnknown, detail))
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

impl Admission {
    async fn answer(&self, request: Request, next: Next) -> Response {
        let open = self.check(request.headers()).and_then(|()| self.cluster.drain.request());
        let refusal = match (&open, &self.access) {
            (Err(failure), _) => Some((self.refuse)(failure.clone())),
            (Ok(_), Access::Signed(check)) => check(request.headers()),
            (Ok(_), Access::Bearer) => {
                loopback::admit(request.extensions());
                None
            }
        };
        if let Some(refusal) = refusal {
            drop(open);
            discard(request.into_body().into_data_stream()).await;
            return refusal;
        }
        match buffer(request).await {
            Ok(request) => next.run(request).await,
            Err(failure) => (self.refuse)(failure),
        }
    }

    fn check(&self, headers: &HeaderMap) -> Result<(), Failure> {
        // The proxy serves no page, so any page that calls it has another origin.
        if headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site") {
            return Err(Failure::new(
                Code::Forbidden,
                "the proxy does not answer web browsers; call it from a program",
            ));
        }
        let Some(Loopback { guard, token }) = &self.loopback else { return Ok(()) };
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        guard.check(text(header::HOST), None).map_err(|refusal| Failure::new(Code::Forbidden, refusal))?;
        if let Access::Signed(_) = self.access {
            return Ok(());
        }
        match text(header::AUTHORIZATION).and_then(|value| value.split_once(' ')) {
            Some((scheme, given)) if scheme.eq_ignore_ascii_case("bearer") && loopback::same(given.trim(), token) => {
                Ok(())
            }
            _ => {
                let detail = "send the header `Authorization: Bearer TOKEN`, with the token in this port's token file";
                Err(Failure::new(Code::Unauthenticated, detail))
            }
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
