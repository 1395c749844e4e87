//! Reports usage. It is submitted as events, after the meters have read it here: an event cannot be taken back, and a malformed one
//! would only raise an alert a minute later.

use crate::cluster::Cluster;
use crate::error::Failure;
use crate::events::{Event, SubmitSearch, submit_body};
use crate::request::{Body, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use serde_json::json;
use std::sync::Arc;
use tercet::Error;
use tercet::client::Route;
use tercet_core::billing::{METER, MeterSpec};
use tercet_core::canonical::{self, Json};
use tercet_core::cloudevents::SPEC_VERSION;
use tercet_core::ids::TenantId;

/// The source of usage that names none.
const SOURCE: &str = "/usage";

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new().route("/v1/tenants/{tenant}/usage", post(report))
}

async fn report(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<SubmitSearch>,
    body: Body,
) -> Result<Response, Failure> {
    let objects = match cluster.client.objects(&Route::Any, Some(METER), false).await {
        Ok(found) => found.objects,
        // Only administrators may read meters.
        Err(Error::Refused(_)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let meters: Vec<(String, MeterSpec)> =
        objects.into_iter().filter_map(|it| Some((it.name, serde_json::from_value(it.spec?).ok()?))).collect();
    submit_body(&cluster, &tenant, &search, &body, |text| parse(&tenant, &meters, text)).await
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
    let event_type = event.content.attributes.iter().find(|(name, _)| name == "type").map(|(_, value)| value);
    // A meter that only counts events still needs the customer and the time.
    let counting: MeterSpec =
        serde_json::from_value(json!({ "tenant": tenant, "type": event_type })).map_err(Failure::invalid)?;
    counting.read(&event.content).map_err(|why| Failure::invalid(format!("this usage cannot be counted: {why}")))?;
    for (name, meter) in meters {
        meter
            .read(&event.content)
            .map_err(|why| Failure::invalid(format!("the meter {name} cannot read it: {why}")))?;
    }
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
    }
}
