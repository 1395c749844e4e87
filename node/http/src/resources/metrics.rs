//! `/metrics`. Requests are counted as they pass; each domain registers its own series and reads them from applied state on a scrape.
//! The route is open, so every series that names a tenant or something of a tenant must have the label `tenant`, which hides it from others.

use crate::error::Problem;
use crate::resources::domains::alerts;
use crate::resources::finality::listing::waiting;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::{Context, auth};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tercet_core::accounts::Right;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;

const OPENMETRICS: &str = "application/openmetrics-text";
const OPENMETRICS_ANSWER: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// An integer gauge.
pub type Number = Gauge<u64, AtomicU64>;
pub type Seconds = Gauge<f64, AtomicU64>;

/// A callback that refreshes a domain's metrics before a scrape.
pub type Measure = Box<dyn Fn(&Context) -> Result<(), Problem> + Send + Sync>;

/// The labels of a series about one cloud.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CloudLabels {
    pub cloud: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: String,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CodeLabels {
    code: &'static str,
}

pub struct Metrics {
    registry: Registry,
    measures: Vec<Measure>,
    requests: Family<RouteLabels, Counter>,
    problems: Family<CodeLabels, Counter>,
    seconds: Histogram,
}

impl Metrics {
    pub fn new(domains: &Routes) -> Self {
        let mut registry = Registry::with_prefix("tercet");
        let (requests, problems) = (Family::default(), Family::default());
        let seconds = Histogram::new(exponential_buckets(0.001, 2.0, 16));
        registry.register("http_requests", "Requests by route and status", requests.clone());
        registry.register("http_problems", "Refused requests by code", problems.clone());
        registry.register("http_request_seconds", "Time to answer a request", seconds.clone());
        let measures = domains.measures.iter().map(|measure| measure(&mut registry)).collect();
        Self { registry, measures, requests, problems, seconds }
    }
}

/// Counts every request by its route pattern and its standard HTTP method. Raw paths and custom methods are never
/// labels, so unauthenticated clients cannot create new series.
pub async fn count(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let started = tokio::time::Instant::now();
    let route = request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str).to_owned();
    let method = if route == "unmatched" { "any" } else { method_name(request.method()) };
    let response = next.run(request).await;
    let metrics = &context.metrics;
    metrics.seconds.observe(started.elapsed().as_secs_f64());
    let labels = RouteLabels { method, route, status: response.status().as_u16() };
    metrics.requests.get_or_create(&labels).inc();
    if let Some(code) = response.extensions().get::<Code>() {
        metrics.problems.get_or_create(&CodeLabels { code: code.as_str() }).inc();
    }
    response
}

pub fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE", "CONNECT"];
    known.into_iter().find(|name| *name == method.as_str()).unwrap_or("any")
}

pub fn routes() -> Routes {
    routes![get(Public, LocalState)].measure(crate::access_log::measure)
}

/// This node's metrics in the Prometheus text format, or in OpenMetrics if the client accepts that.
///
/// Series with a `tenant` label are included only if the request has a bearer token that may read that tenant.
#[utoipa::path(
    get, path = "/metrics", tag = "health", security(()),
    responses((status = 200, body = String, content_type = "text/plain")),
)]
pub async fn get(State(context): State<Arc<Context>>, headers: HeaderMap) -> Result<Response, Problem> {
    for measure in &context.metrics.measures {
        measure(&context)?;
    }
    let caller = auth::optional_caller(&context, &headers)?;
    let local = alerts::local(&context).await?;
    let waiting = waiting::metrics(&context, caller.as_ref()).await?;
    let unwritten = |_| Problem::new(Code::Internal, "the metrics could not be written");
    let mut text = String::new();
    encode_registry(&mut text, &context.metrics.registry).map_err(unwritten)?;
    encode_registry(&mut text, &alerts::metrics(&context, &local)?).map_err(unwritten)?;
    encode_registry(&mut text, &waiting).map_err(unwritten)?;
    let mut text: String = text.split_inclusive('\n').filter(|line| is_visible(line, caller.as_ref())).collect();
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    if accepted.into_iter().any(|value| value.contains(OPENMETRICS)) {
        encode_eof(&mut text).map_err(unwritten)?;
        return Ok(([(header::CONTENT_TYPE, OPENMETRICS_ANSWER)], text).into_response());
    }
    Ok(([(header::CONTENT_TYPE, PROMETHEUS)], in_prometheus_form(&text)).into_response())
}

/// A series with the label `tenant` is shown only to callers who may read that tenant. Label values are validated names without commas
/// or quotes.
fn is_visible(line: &str, caller: Option<&Caller>) -> bool {
    let Some(labelled) = line.split(['{', ',']).find_map(|label| label.strip_prefix("tenant=\"")) else { return true };
    let tenant = labelled.split('"').next().and_then(|name| TenantId::new(name).ok());
    caller.zip(tenant).is_some_and(|(caller, tenant)| caller.may(&tenant, Right::Viewer))
}

/// Converts OpenMetrics text to the Prometheus text format, in which a counter's HELP and TYPE lines use the name of
/// its samples.
fn in_prometheus_form(openmetrics: &str) -> String {
    let mut out = String::with_capacity(openmetrics.len());
    let mut help = None;
    for line in openmetrics.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' ')) {
            let total = if kind == "counter" { "_total" } else { "" };
            if let Some((_, text)) = help.take() {
                out += &format!("# HELP {name}{total} {text}\n");
            }
            out += &format!("# TYPE {name}{total} {kind}\n");
        } else {
            out += line;
            out.push('\n');
        }
    }
    out
}
