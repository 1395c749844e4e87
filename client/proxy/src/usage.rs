//! Reports usage. It is submitted as events, after the meters have read it here: an event cannot be taken back, and a malformed one
//! would only raise an alert a minute later.

use crate::batch::{OneOrMany, Results};
use crate::cluster::{AT_ONCE, Cluster, TURN};
use crate::error::Failure;
use crate::events::{Event, Parsed, SubmitSearch, Submitted, submit_body};
use crate::request::{EventBody, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use futures::stream::{StreamExt, iter};
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use tercet::client::Patience;
use tercet::{Error, OneCloud, import_source, read_usage};
use tercet_core::billing::{MeterSpec, customer_name};
use tercet_core::canonical::{self, Json};
use tercet_core::cloudevents::SPEC_VERSION;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use utoipa::{OpenApi, ToSchema};

/// The source of usage that names none.
const SOURCE: &str = "/usage";
/// No file is exported and imported sooner after its usage.
const LATE_SECS: u64 = 10;

/// A CloudEvent whose `specversion` and `source` may be left out. The `subject` names the customer.
#[derive(Serialize, ToSchema)]
struct NewUsage {
    id: String,
    subject: String,
    #[serde(rename = "type")]
    kind: String,
    time: String,
    source: Option<String>,
    data: Option<serde_json::Value>,
}

#[derive(OpenApi)]
#[openapi(paths(report))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new().route("/v1/tenants/{tenant}/usage", post(report))
}

/// Reports usage: one event, or an array of them.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/usage",
    params(SubmitSearch),
    request_body = OneOrMany<NewUsage>,
    responses((status = 200, body = Results<Submitted>)),
)]
async fn report(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<SubmitSearch>,
    EventBody(body): EventBody,
) -> Result<Response, Failure> {
    // Without a quorum, usage is accepted unchecked: one cloud's meters could refuse it.
    let meters = cluster.client.with_patience(Patience::once(TURN)).unnamed_meters(&tenant).await.unwrap_or_default();
    let screen = |parsed| refuse_imported(&cluster, &tenant, parsed);
    submit_body(&cluster, &tenant, &search, &body, |text| parse(&tenant, &meters, text), screen).await
}

async fn refuse_imported(cluster: &Cluster, tenant: &TenantId, parsed: Parsed) -> Parsed {
    let refusals = imported(cluster, tenant, &parsed).await;
    let accept = |event: Event| refusals.get(&event.content.key).cloned().map_or(Ok(event), Err);
    parsed.into_iter().map(|event| event.and_then(accept)).collect()
}

/// The refusals of the events that a file has brought already: a row has the same ID, customer, type and second. Only an event that
/// comes late can be one of them, so others cost no request.
async fn imported(cluster: &Cluster, tenant: &TenantId, parsed: &Parsed) -> HashMap<EventKey, Failure> {
    let now = tercet::clock::now().0 / 1_000;
    let late = parsed
        .iter()
        .flatten()
        .map(|event| &event.content)
        .filter(|it| second(it).is_some_and(|at| at + LATE_SECS < now));
    let rows = Vec::from_iter(late.filter_map(|event| {
        let source = import_source(attribute(event, "type")?, &customer_name(attribute(event, "subject")?).ok()?);
        Some((event, EventKey::new(source, event.key.id()).ok().filter(|row| *row != event.key)?))
    }));
    let keys = Vec::from_iter(rows.iter().flat_map(|(event, row)| [&event.key, row]));
    let taken = match cluster.client.with_patience(Patience::interactive(TURN)).taken_keys(tenant, &keys).await {
        Ok(taken) => taken,
        Err(error) => {
            let mut failure = Failure::from(error);
            failure.0.detail = format!("late usage cannot be compared with imported usage: {}", failure.0.detail);
            return rows.iter().map(|(event, _)| (event.key.clone(), failure.clone())).collect();
        }
    };
    let mut compared = Vec::new();
    // An event whose own key is taken is a retry, which the clouds recognise.
    for ((event, row), _) in rows.iter().zip(taken.chunks(2)).filter(|(_, taken)| *taken == [false, true]) {
        compared.push(async move { Some((event.key.clone(), refusal(cluster, tenant, event, row).await?)) });
    }
    iter(compared).buffered(AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// Compares an event with the imported row of the same ID, customer and type.
async fn refusal(cluster: &Cluster, tenant: &TenantId, event: &Content, row: &EventKey) -> Option<Failure> {
    let why = match cluster.certificate(tenant, row).await {
        Ok((proven, _)) if second(&proven.content) != second(event) => return None,
        Ok(_) => format!("this usage is counted: it was imported as {row}"),
        Err(failure) if failure.0.retryable => return Some(failure),
        // The event is refused for good only if a quorum has no certificate for the row.
        Err(_) => {
            let read = |cloud: OneCloud| async move { Ok(cloud.certificate(tenant, row).await?.map(drop)) };
            let why = format!("usage with this ID was imported as {row}, and cannot be compared");
            match cluster.client.with_patience(Patience::once(TURN)).quorum("its certificate", read).await {
                Err(Error::Refused(problem)) if !problem.retryable => {
                    format!("{why}: {}. If this is other usage, give it another ID", problem.detail)
                }
                _ => return Some(Failure::new(Code::NoLeader, format!("{why} yet; try again"))),
            }
        }
    };
    Some(Failure::new(Code::IdReuse, why))
}

fn attribute<'a>(content: &'a Content, name: &str) -> Option<&'a str> {
    content.attributes.iter().find(|it| it.0 == name).map(|it| it.1.as_str())
}

fn second(content: &Content) -> Option<u64> {
    Some(WallMillis::from_rfc3339(attribute(content, "time")?)?.0 / 1_000)
}

/// The time has no default, because a retry with a later time would be another content.
fn parse(tenant: &TenantId, meters: &[(String, MeterSpec)], text: &str) -> Result<Event, Failure> {
    let Json::Object(given) = canonical::parse(text.as_bytes()).map_err(Failure::invalid)? else {
        return Err(Failure::invalid("usage must be a JSON object with id, type, subject, time and data"));
    };
    let defaults = [("specversion", SPEC_VERSION), ("source", SOURCE)];
    let defaults = defaults.map(|(name, value)| (name.into(), Json::String(value.into())));
    let complete = Json::object(given.into_iter().chain(defaults)).canonical();
    let event = Event::parse(tenant, &String::from_utf8_lossy(&complete))?;
    let event_type = attribute(&event.content, "type");
    // A meter that only counts events still needs the customer and the time.
    let counting: MeterSpec =
        serde_json::from_value(json!({ "tenant": tenant, "type": event_type })).map_err(Failure::invalid)?;
    counting.read(&event.content).map_err(|why| Failure::invalid(format!("this usage cannot be counted: {why}")))?;
    read_usage(meters, &event.content).map_err(Failure::invalid)?;
    Ok(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_that_a_meter_could_not_count_is_refused() {
        let meter = serde_json::from_value(json!({ "type": "llm", "quantity": "tokens" })).unwrap();
        let (tenant, meters) = (TenantId::new("default").unwrap(), [("input".to_owned(), meter)]);
        let good = json!({ "id": "1", "type": "llm", "subject": "acme", "time": "2026-01-02T03:04:05Z", "data": { "tokens": 7 } });
        assert_eq!(parse(&tenant, &meters, &good.to_string()).unwrap().content.key.source(), SOURCE);
        for (member, meters) in [("subject", &[][..]), ("time", &[]), ("id", &[]), ("data", &meters)] {
            let mut bad = good.clone();
            bad.as_object_mut().unwrap().remove(member);
            assert!(parse(&tenant, meters, &bad.to_string()).is_err(), "{member}");
        }

        let optional =
            serde_json::from_value(json!({ "type": "llm", "quantity": "cached", "optional": true })).unwrap();
        let both = [("cached".to_owned(), optional), meters[0].clone()];
        assert!(parse(&tenant, &both, &good.to_string()).is_ok());
        assert!(parse(&tenant, &both[..1], &good.to_string()).is_err(), "no meter counts it");
    }
}
