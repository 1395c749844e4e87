//! Reads that are passed to a node as they are. They carry no signature, so they are one cloud's word, except for the list of objects. Only the listed routes are passed
//! on: a program with access to the proxy does not get everything that the context's token opens.

use crate::cluster::{Cluster, Proof, answered};
use crate::error::Failure;
use crate::paging;
use crate::queues::with_reason;
use crate::request::{Params, Search};
use axum::extract::{MatchedPath, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use std::sync::Arc;
use tercet::client::Route;
use tercet::http::{Answer, Call};
use tercet::{Error, OneCloud, Unverified};
use tercet_api as api;
use tercet_api::objects::Objects;
use tercet_core::quote::shown;
use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::{
    ComponentsBuilder, Content, HttpMethod, OpenApi, OpenApiBuilder, PathItem, PathsBuilder, Ref, ResponseBuilder,
};
use utoipa::{PartialSchema, ToSchema};

const EVENTS: &str = "/v1/tenants/{tenant}/events";
const MESSAGES: &str = "/v1/queues/{tenant}/{queue}/messages";

/// The routes that are passed on to one cloud, each with the type of its answer.
const ROUTES: [(&str, Describe); 16] = [
    ("/v1/alerts", relayed::<api::alerts::Alerts>),
    ("/v1/customers/{name}/allowance", relayed::<api::metering::Allowance>),
    ("/v1/customers/{name}/invoices/{month}", relayed::<api::billing::InvoiceView>),
    ("/v1/customers/{name}/usage", relayed::<api::billing::UsageReport>),
    ("/v1/dashboard", relayed::<api::dashboard::Dashboard>),
    ("/v1/metering", relayed::<api::metering::Metering>),
    ("/v1/objects", relayed::<Objects>),
    ("/v1/queues", relayed::<api::queues::Queues>),
    ("/v1/queues/{tenant}/{queue}", relayed::<api::queues::QueueStats>),
    (MESSAGES, relayed::<api::queues::Messages>),
    ("/v1/queues/{tenant}/{queue}/messages/{id}", relayed::<api::queues::Message>),
    ("/v1/services", relayed::<api::services::ServiceList>),
    ("/v1/status", relayed::<api::status::StatusWithReplaced>),
    (EVENTS, relayed::<api::events::EventListing>),
    ("/v1/tenants/{tenant}/services/{name}", relayed::<api::services::ServiceDetails>),
    ("/v1/tenants/{tenant}/services/{name}/compliance", relayed::<api::services::Compliance>),
];
/// The query parameters of those routes.
const PARAMETERS: [&str; 11] =
    ["after", "decisions", "deleted", "from", "kind", "level", "limit", "month", "revision", "running", "stage"];

pub fn routes() -> Router<Arc<Cluster>> {
    ROUTES.into_iter().fold(Router::new(), |router, (path, _)| router.route(path, get(read)))
}

type Describe = fn(&str) -> OpenApi;

pub fn described() -> impl Iterator<Item = OpenApi> {
    ROUTES.into_iter().map(|(path, describe)| describe(path))
}

fn relayed<T: ToSchema>(path: &str) -> OpenApi {
    let mut schemas = vec![(T::name().into_owned(), T::schema())];
    T::schemas(&mut schemas);

    let names = PARAMETERS.into_iter().chain((path == "/v1/objects").then_some("verify"));
    let parameters = names
        .map(|name| ParameterBuilder::new().name(name).parameter_in(ParameterIn::Query).schema(Some(String::schema())));
    let answer =
        ResponseBuilder::new().content("application/json", Content::new(Some(Ref::from_schema_name(T::name()))));
    let operation = OperationBuilder::new()
        .summary(Some("Reads what a node answers at this path. The nodes' /openapi.json says which parameters apply."))
        .response("200", answer);
    let operation = parameters.fold(operation, OperationBuilder::parameter);

    let paths = PathsBuilder::new().path(path, PathItem::new(HttpMethod::Get, operation));
    OpenApiBuilder::new()
        .paths(paths)
        .components(Some(ComponentsBuilder::new().schemas_from_iter(schemas).build()))
        .build()
}

async fn read(
    State(cluster): State<Arc<Cluster>>,
    route: MatchedPath,
    Params(params): Params<Vec<String>>,
    Search(search): Search<Vec<(String, String)>>,
) -> Result<Response, Failure> {
    let mut call = Call::get(&[]);
    let mut params = params.into_iter();
    for segment in route.as_str().split('/').skip(1) {
        call.path.push(if segment.starts_with('{') { params.next().unwrap_or_default() } else { segment.to_owned() });
    }
    let is_objects = route.as_str() == "/v1/objects";
    let mut needs_quorum = is_objects;
    let mut after = 0;
    for (name, value) in search {
        if [EVENTS, MESSAGES].contains(&route.as_str()) && name == "after" {
            after = value.parse().map_err(|_| Failure::invalid("after must be a number from an earlier page"))?;
            continue;
        }
        if is_objects && name == "verify" {
            needs_quorum = value.parse().map_err(|_| Failure::invalid("verify must be true or false"))?;
            continue;
        }
        let known = PARAMETERS.into_iter().find(|known| *known == name);
        let unknown = || Failure::invalid(format!("unknown query parameter {}", shown(&name)));
        call = call.query(known.ok_or_else(unknown)?, value);
    }
    match route.as_str() {
        EVENTS => paging::events(&cluster, call, after).await,
        MESSAGES => paging::messages(&cluster, call, after).await,
        route if route.starts_with(MESSAGES) => Ok(relay_edited(fresh_answer(&cluster, &call).await?, with_reason)),
        _ if needs_quorum => objects(&cluster, &call).await,
        _ => relay(&cluster, &call).await,
    }
}

/// A page of objects that a quorum gives. Its height differs between honest clouds, so the response names the cloud of that.
async fn objects(cluster: &Cluster, call: &Call) -> Result<Response, Failure> {
    let read = |cloud: OneCloud| async move { cloud.json::<Objects>(call).await };
    let page = |page: &Objects| Some((page.objects.clone(), page.next.clone()));
    let (_, page) = cluster.client.quorum_by("the objects", read, page).await?;
    Ok(Proof::Quorum.of(answered(page.map(Json))))
}

/// Passes on one cloud's answer as it is.
pub async fn relay(cluster: &Cluster, call: &Call) -> Result<Response, Failure> {
    Ok(Proof::No.relay(fresh_answer(cluster, call).await?))
}

/// Passes on one cloud's answer, whose body `edit` may replace.
pub fn relay_edited(answer: Unverified<Answer>, edit: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Response {
    Proof::No.relay(answer.map(|mut answer| {
        answer.body = edit(&answer.body).map_or(answer.body, Into::into);
        answer
    }))
}

/// Reads from the first cloud that is up to date.
pub async fn fresh_answer(cluster: &Cluster, call: &Call) -> Result<Unverified<Answer>, Failure> {
    fresh_answer_on(cluster, &cluster.clouds().into_iter().next().map_or(Route::Any, Route::Prefer), call).await
}

pub async fn fresh_answer_on(cluster: &Cluster, route: &Route, call: &Call) -> Result<Unverified<Answer>, Failure> {
    // A URL cannot carry these segments, so the node would get another path.
    if call.path.iter().any(|segment| matches!(segment.as_str(), "." | "..")) {
        return Err(Failure::invalid("a name in the path cannot be . or .."));
    }
    Ok(cluster.client.one_cloud(route).fresh().send(call).await.map_err(Error::from)?)
}
