//! A tenant's events by subject, and the file of a period. Both need two clouds.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::request::{Params, Search};
use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tercet::client::Route;
use tercet::lookup::{FoundEvents, Query, Term, parse_time};
use tercet::period::Span;
use tercet_api::schemas::Bytes;
use tercet_core::audit::period::MEDIA_TYPE;
use tercet_core::billing::Month;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use utoipa::{IntoParams, OpenApi};

#[derive(OpenApi)]
#[openapi(paths(lookup, period))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/tenants/{tenant}/lookup", get(lookup))
        .route("/v1/tenants/{tenant}/audit/period", get(period))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct LookupSearch {
    /// The events with this CloudEvents subject.
    subject: Option<String>,
    /// Or those with this id, in any source.
    id: Option<String>,
    /// Only events of this time or later: RFC 3339, a day or a month.
    since: Option<String>,
    /// Only events before this time.
    before: Option<String>,
    /// The `next` of the previous page.
    from: Option<String>,
    /// At most 1000; 100 if absent.
    limit: Option<usize>,
}

/// Lists the events with one subject or id, whether they are confirmed, rejected or waiting.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/lookup",
    params(LookupSearch),
    responses((status = 200, body = FoundEvents)),
)]
async fn lookup(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<LookupSearch>,
) -> Result<Response, Failure> {
    let mut query = Query::new(match (search.subject, search.id) {
        (Some(subject), None) => Term::Subject(subject),
        (None, Some(id)) => Term::Id(id),
        _ => return Err(Failure::invalid("pass either subject or id")),
    });
    (query.since, query.before) = (time(search.since)?, time(search.before)?);
    (query.from, query.limit) = (search.from, search.limit.unwrap_or(query.limit));
    Ok(Proof::Quorum.json(cluster.client.lookup(&Route::Any, &tenant, &query).await?))
}

fn time(text: Option<String>) -> Result<Option<WallMillis>, Failure> {
    text.as_deref().map(parse_time).transpose().map_err(Failure::invalid)
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PeriodSearch {
    /// A month that has ended, such as 2027-01.
    month: Option<String>,
    /// Or a time from which on to export: RFC 3339, a day or a month.
    since: Option<String>,
    /// With `since`: a time that has passed. Without it, the file ends at the latest snapshot.
    before: Option<String>,
}

/// Exports all outcomes of a period, as a file that verifies offline.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/audit/period",
    params(PeriodSearch),
    responses((status = 200, content_type = "application/vnd.tercet.period", body = Bytes)),
)]
async fn period(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<PeriodSearch>,
) -> Result<Response, Failure> {
    let span = match search {
        PeriodSearch { month: Some(month), since: None, before: None } => {
            let month: Month = month.parse().map_err(Failure::invalid)?;
            Span { since: Some(month.start()), before: Some(month.next().start()) }
        }
        PeriodSearch { month: None, since: since @ Some(_), before } => {
            Span { since: time(since)?, before: time(before)? }
        }
        _ => return Err(Failure::invalid("pass either month, or since and perhaps before")),
    };

    // A program would file an unfinished month as the whole one.
    let exported = cluster.client.export_period(&cluster.trust(), &tenant, span, |_, _| ()).await?;
    if span.before.is_some_and(|before| before > exported.last.time) {
        let detail = "no snapshot has been made since this period's end; for its events so far, pass only since";
        return Err(Failure::new(Code::MissingReference, detail));
    }
    Ok(Proof::Quorum.of(([(CONTENT_TYPE, MEDIA_TYPE)], exported.bytes)))
}
