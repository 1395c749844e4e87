//! Reads that are passed to a node as they are. They carry no signature, so they are one cloud's word, except for the list of objects. Only the listed routes are passed
//! on: a program with access to the proxy does not get everything that the context's token opens.

use crate::cluster::{Cluster, Proof, TURN, answered};
use crate::error::Failure;
use crate::paging;
use crate::queues::with_reason;
use crate::request::{Params, Search};
use axum::extract::{MatchedPath, State};
use axum::http::HeaderValue;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use std::cell::Cell;
use std::sync::Arc;
use tercet::client::{Patience, Route};
use tercet::http::{Answer, Call};
use tercet::{Client, Error, OneCloud, Unverified};
use tercet_api as api;
use tercet_api::health::{STALE_HEADER, Stale};
use tercet_api::objects::Objects;
use tercet_core::ids::CloudId;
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

tokio::task_local! {
    /// Why the answer that this task just got may be stale.
    static STALE: Cell<Option<Stale>>;
}

pub fn watch_for_stale(client: &Client) {
    client.transport().on_stale(|_, stale| {
        // Only `ask` listens.
        let _ = STALE.try_with(|cell| cell.set(Some(stale)));
    });
}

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
        route if route.starts_with(MESSAGES) => Ok(fresh_answer(&cluster, &call).await?.respond(with_reason)),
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
    Ok(fresh_answer(cluster, call).await?.respond(|_| None))
}

/// One cloud's answer, and why it may be stale.
pub struct Relayed {
    pub answer: Unverified<Answer>,
    stale: Option<Stale>,
}

impl Relayed {
    /// Reads from this cloud alone.
    pub async fn from_cloud(cluster: &Cluster, cloud: &CloudId, call: &Call) -> Result<Self, Failure> {
        let (answer, stale) = ask(&cluster.client.only(cloud), call).await;
        Ok(Self { answer: answer?, stale })
    }

    /// The response, which carries the mark of a stale answer. `edit` may replace the body.
    pub fn respond(self, edit: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Response {
        let mut response = Proof::No.relay(self.answer.map(|mut answer| {
            answer.body = edit(&answer.body).map_or(answer.body, Into::into);
            answer
        }));
        if let Some(stale) = self.stale {
            response.headers_mut().insert(STALE_HEADER, HeaderValue::from_static(stale.as_str()));
        }
        response
    }
}

/// Reads from the first cloud that does not mark its answer as stale, or else from the first that answers.
pub async fn fresh_answer(cluster: &Cluster, call: &Call) -> Result<Relayed, Failure> {
    let (mut fallback, mut was_refused) = (None, false);
    for cloud in cluster.clouds() {
        let (route, patience) = match fallback {
            None => (Route::Prefer(cloud), cluster.client.patience()),
            Some(_) => (Route::Only(cloud), Patience::once(TURN)),
        };
        match ask(&cluster.client.one_cloud(&route).with_patience(patience), call).await {
            (answer, Some(stale)) => fallback = fallback.or(Some((answer, stale))),
            (Err(error), None) if fallback.is_some() && error.is_retryable() => {}
            // It takes the refusals of both other clouds to overrule a stale answer.
            (Err(_), None) if fallback.is_some() && !was_refused => was_refused = true,
            (answer, None) => return Ok(Relayed { answer: answer?, stale: None }),
        }
    }
    let (answer, stale) = fallback.expect("a context has a cloud");
    Ok(Relayed { answer: answer?, stale: Some(stale) })
}

async fn ask(cloud: &OneCloud, call: &Call) -> (Result<Unverified<Answer>, Error>, Option<Stale>) {
    // A URL cannot carry these segments, so the node would get another path.
    if call.path.iter().any(|segment| matches!(segment.as_str(), "." | "..")) {
        return (Err(Error::Invalid("a name in the path cannot be . or ..".into())), None);
    }
    let asked = async { (cloud.send(call).await.map_err(Error::from), STALE.with(Cell::take)) };
    STALE.scope(Cell::new(None), asked).await
}
