//! `/livez` and `/metrics`. Both are about the proxy itself, and ask no cloud.

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use serde::Serialize;
use std::sync::Arc;
use tokio::time::Instant;
use utoipa::{OpenApi, ToSchema};

/// The one route that needs no token, because a liveness probe has none.
pub const LIVEZ: &str = "/livez";

type Labels = Vec<(&'static str, String)>;

pub struct Metrics {
    registry: Registry,
    requests: Family<Labels, Counter>,
    seconds: Family<Labels, Histogram>,
}

impl Metrics {
    pub fn new() -> Arc<Self> {
        let (mut registry, requests) = (Registry::with_prefix("tercet_proxy"), Family::default());
        let seconds = Family::<_, _>::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 17)));
        registry.register("requests", "Requests that were answered, by route and HTTP status", requests.clone());
        registry.register("request_duration_seconds", "Time to the answer, by route", seconds.clone());
        Arc::new(Self { registry, requests, seconds })
    }

    /// Measures all routes of `router`.
    pub fn around(self: &Arc<Self>, router: Router) -> Router {
        router.layer(middleware::from_fn_with_state(self.clone(), measure))
    }

    pub fn route(self: &Arc<Self>) -> Router {
        Router::new().route("/metrics", get(scrape)).with_state(self.clone())
    }
}

pub fn livez() -> Router {
    Router::new().route(LIVEZ, get(live))
}

#[derive(OpenApi)]
#[openapi(paths(live, scrape))]
pub struct Described;

#[derive(Serialize, ToSchema)]
struct Alive {
    status: &'static str,
}

/// Succeeds whenever the proxy runs.
#[utoipa::path(get, path = "/livez", responses((status = 200, body = Alive)))]
async fn live() -> Json<Alive> {
    Json(Alive { status: "ok" })
}

async fn measure(State(metrics): State<Arc<Metrics>>, request: Request, next: Next) -> Response {
    // The pattern, so that the number of series is bounded, and the health port shows no names.
    let route = ("route", request.extensions().get::<MatchedPath>().map_or("unknown", MatchedPath::as_str).to_owned());
    let begun = Instant::now();
    let response = next.run(request).await;
    metrics.seconds.get_or_create(&vec![route.clone()]).observe(begun.elapsed().as_secs_f64());
    metrics.requests.get_or_create(&vec![route, ("status", response.status().as_str().to_owned())]).inc();
    response
}

/// Returns the proxy's metrics.
#[utoipa::path(get, path = "/metrics", responses((status = 200, content_type = "application/openmetrics-text", body = String)))]
async fn scrape(State(metrics): State<Arc<Metrics>>) -> Response {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &metrics.registry).expect("it writes to memory");
    ([(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text).into_response()
}
