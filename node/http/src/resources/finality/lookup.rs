//! Lists a tenant's events with one subject or id. Honest clouds give the same page, so a client can ask for a quorum.

use super::corrections::sequel;
use super::view::timestamp;
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use std::ops::Range;
use std::sync::Arc;
use tercet_api::confirmers::Sequel;
use tercet_api::events::is_final;
use tercet_api::lookup::{EventState, MAX_PAGE, Match, Matches, Outcome};
use tercet_api::schemas::Name;
use tercet_core::events::Level;
use tercet_core::ids::TenantId;
use tercet_core::index::{self, Place, Term, index_id};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use tercetd_raft::View;
use utoipa::IntoParams;

const DEFAULT_PAGE: usize = 100;
/// A page ends once its payloads have this many bytes.
const MAX_PAGE_BYTES: usize = 2 << 20;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LookupSearch {
    /// The events with this CloudEvents subject.
    subject: Option<String>,
    /// Or those with this id, in any source.
    id: Option<String>,
    /// Only events of this time or later, in Unix milliseconds.
    #[serde(default)]
    since: u64,
    /// Only events before this time.
    before: Option<u64>,
    /// The `next` of the previous page.
    from: Option<String>,
    /// At most 1000; 100 if absent.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

pub fn routes() -> Routes {
    routes![lookup(Viewer): [NotFound]]
}

/// Lists the events with a subject or an id, whatever their level. The tenant needs confirmers or an `index` object.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/lookup", tag = "events",
    params(("tenant" = Name, Path), LookupSearch), responses((status = 200, body = Matches)),
)]
pub async fn lookup(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<LookupSearch>,
) -> Result<Json<Matches>, Problem> {
    let term = match (&search.subject, &search.id) {
        (Some(subject), None) => Term::Subject(subject),
        (None, Some(id)) => Term::Id(id),
        _ => return Err(Problem::invalid("pass either subject or id")),
    };
    let limit = search.limit.unwrap_or(DEFAULT_PAGE);
    if !(1..=MAX_PAGE).contains(&limit) {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_PAGE}")));
    }
    let from = search.from.as_deref().map(|text| read_place(text).ok_or("from must be the `next` of a page"));
    let times = WallMillis(search.since)..WallMillis(search.before.unwrap_or(u64::MAX));
    if times.is_empty() {
        return Err(Problem::invalid("since must be earlier than before"));
    }
    let since = Place::before(index::minute_of(times.start));
    let from = from.transpose().map_err(Problem::invalid)?.map_or(since, |from| from.max(since));
    let until = Place::before(times.end);

    let (tenant, replica) = (context.tenant(&tenant).await?, &context.api.replica);
    expect_index(replica.read(|view| Ok(view.state.index().has_all_subjects(&tenant.id)))?, &tenant.id)?;

    let (mut page, mut bytes) = (Matches::default(), 0);
    let places = replica.read(|view| index::find(view.records, &tenant, term, (from, until), limit + 1))?;
    for (count, place) in places.into_iter().enumerate() {
        if count == limit || bytes >= MAX_PAGE_BYTES {
            page.next = Some(format!("{}-{}", place.time.0, place.tag));
            break;
        }
        if let Some((found, size)) = replica.read(|view| event_at(&view, (term, &times), place))? {
            page.events.push(found);
            bytes += size;
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(Json(page))
}

fn read_place(text: &str) -> Option<Place> {
    let (time, tag) = text.split_once('-')?;
    Some(Place { time: WallMillis(time.parse().ok()?), tag: tag.parse().ok()? })
}

fn expect_index(is_complete: Option<bool>, tenant: &TenantId) -> Result<(), Problem> {
    match is_complete {
        Some(true) => Ok(()),
        Some(false) => {
            let detail = format!("this cloud still indexes the earlier events of tenant {tenant}; try again shortly");
            Err(Problem::new(Code::Overloaded, detail))
        }
        None => {
            let table = format!("index = [{{ name = \"{}\" }}]", index_id(tenant).name);
            let advice = format!("to turn it on, its administrator applies a file with the line {table}");
            Err(Problem::new(Code::NotFound, format!("tenant {tenant} has no index of subjects; {advice}")))
        }
    }
}

/// The event at a place of the index, and the size of its payload. A content that has lost to another is left out.
fn event_at(
    view: &View<'_>,
    (term, times): (Term<'_>, &Range<WallMillis>),
    place: Place,
) -> Result<Option<(Match, usize)>, Fatal> {
    let Some(record) = view.state.record_of(view.records, &place.tag)? else { return Ok(None) };

    // Clouds hold an event's contents in different orders.
    let mut contents = Vec::from_iter(record.contents.iter().enumerate());
    contents.sort_by_key(|(_, hash)| **hash);
    for (at, hash) in contents {
        let body = view.state.body(view.records, &record, at)?;
        let level = view.state.level_of(view.records, &record.tag, Some(hash))?.unwrap_or(record.level);
        let has_lost = level == Level::Quarantined && is_final(record.level);
        if has_lost || !term.matches(&body) || index::time_of(&body) != place.time {
            continue;
        }

        // The index has only the minute of an event without a `time`.
        if !times.contains(&index::stated_time(&body).unwrap_or(body.envelope.created_at)) {
            continue;
        }

        let sequel = sequel(view, &body.content.tenant, &record)?;
        let outcome = match level {
            Level::Pending => Outcome::Waiting,
            Level::Final | Level::Sealed => Outcome::Confirmed,
            Level::Quarantined if sequel.rejected => Outcome::Rejected,
            Level::Quarantined => Outcome::Quarantined,
        };
        let Sequel { corrected_by, has_erased_correction, withdrawn, .. } = sequel;
        let state = EventState {
            outcome,
            tag: record.tag,
            content_hash: *hash,
            corrected_by,
            has_erased_correction,
            withdrawn,
        };
        let found = Match { content: (&body.content).into(), state, created_at: timestamp(body.envelope.created_at) };
        return Ok(Some((found, body.content.payload.len())));
    }
    Ok(None)
}
