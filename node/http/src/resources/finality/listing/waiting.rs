//! The events that wait for an operator or a confirmer of this cloud, and the age of each tenant's oldest. An event that has stopped
//! waiting never waits again, so later searches skip it.

use super::{MAX_SCANNED, READ_RUN};
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::finality::corrections::expect_all_known;
use crate::resources::finality::view;
use crate::resources::metrics::Seconds;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::waits::MAX_WAIT;
use crate::{Context, Stopping};
use axum::Json;
use axum::extract::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::confirmers::{MAX_CORRECTIONS, MAX_WAITING_PAGE, Related, WaitingEvents};
use tercet_api::schemas::Name;
use tercet_core::accounts::Right;
use tercet_core::confirmers;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::index::{self, Obsolete};
use tercet_core::read::EventView;
use tercet_core::records::Fatal;
use tercet_core::rejection::Rejection;
use tercet_core::tenants::Confirm;
use tercet_core::time::WallMillis;
use tercetd_host::mutex::lock;
use tercetd_raft::View;
use tokio::time::{Instant, sleep_until};
use utoipa::IntoParams;

/// A page ends once its payloads have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// `?after=&limit=&timeoutMs=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct WaitingSearch {
    /// Continue after this position: the `next` of the previous page.
    #[serde(default)]
    after: u64,
    /// At most 256, which is also the default.
    #[param(minimum = 1, maximum = 256)]
    limit: Option<usize>,
    /// If no event waits after that position, wait so long for one: at most 60000. While an earlier one waits, any other
    /// event of the tenant ends the wait too, because it may be its correction or withdrawal.
    #[serde(default)]
    timeout_ms: u64,
}

pub fn routes() -> Routes {
    routes![list_waiting(Viewer): [NotManual]]
}

/// Lists the PENDING events on which this cloud has not voted, with their contents. The tenant must be manual.
///
/// A FINAL or SEALED event is listed if it has no certificate without this cloud's vote, because one of its voters was replaced.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/waiting", tag = "events",
    params(("tenant" = Name, Path), WaitingSearch),
    responses(
        (status = 200, body = WaitingEvents),
    ),
)]
pub async fn list_waiting(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<WaitingSearch>,
    stopping: Stopping,
) -> Result<Json<WaitingEvents>, Problem> {
    let limit = search.limit.unwrap_or(MAX_WAITING_PAGE);
    if !(1..=MAX_WAITING_PAGE).contains(&limit) {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_WAITING_PAGE}")));
    }
    let (tenant, replica) = (context.tenant(&tenant).await?, &context.api.replica);
    if tenant.confirm != Confirm::Manual || tenant.id.is_reserved() {
        return Err(Rejection::NotManual(tenant.id).into());
    }
    let Found { events, next, has_more } = find_or_wait(&context, &stopping, &tenant.id, &search, limit).await?;
    let mut page = WaitingEvents::default();
    (page.next, page.has_more) = (next, has_more);
    page.confirmers = replica.read(|view| {
        let has_any = view.state.has_confirmers(&tenant.id);
        has_any.then(|| confirmers::named(view.records, &tenant.id, &context.cloud)).transpose()
    })?;

    if !events.is_empty() {
        replica.read(|view| Ok(expect_all_known(&view, &tenant.id)))??;
    }
    let mut bytes = 0;
    for (key, event) in events {
        // Corrections have payloads too, so they can end the page early.
        if let Some(last) = page.events.last().and_then(|last| last.seq).filter(|_| bytes >= MAX_PAGE_BYTES) {
            (page.next, page.has_more) = (last, true);
            break;
        }
        let (related, size) = replica.read(|view| related(&view, &tenant.id, &event, context.api.env.wall.now()))?;
        bytes += size;
        page.related.push(related);
        page.events.push(replica.read(|applied| Ok(view::event(applied.state, &tenant, &key, event)))?);
    }
    Ok(Json(page))
}

/// What bears on the decision about an event, and the size of its corrections' payloads.
fn related(view: &View<'_>, tenant: &TenantId, event: &EventView, now: WallMillis) -> Result<(Related, usize), Fatal> {
    let (View { state, records, .. }, tag) = (view, &event.record.tag);
    let corrections = index::corrections(state, *records, tag, MAX_CORRECTIONS)?;
    let corrections = Vec::from_iter(corrections.into_iter().filter_map(|it| it.body));
    let size = corrections.iter().map(|body| body.content.payload.len()).sum();

    let mut related = Related::default();
    related.superseded_by = corrections.into_iter().map(view::envelope).collect();
    related.decisions = state.decisions(*records, tenant, tag)?;
    related.withdrawal = index::withdrawal_of(state, *records, tenant, tag)?.map(view::envelope);
    related.expired = event.bodies.iter().any(|body| Obsolete::expired(&body.content, now).is_some());
    Ok((related, size))
}

async fn find_or_wait(
    context: &Context,
    stopping: &Stopping,
    tenant: &TenantId,
    search: &WaitingSearch,
    limit: usize,
) -> Result<Found, Problem> {
    let deadline = Instant::now() + Duration::from_millis(search.timeout_ms).min(MAX_WAIT);

    // Listening begins before the search, so that no event falls in between.
    let news = (search.timeout_ms > 0).then(|| context.waiters.news_of(tenant)).flatten();
    let mut found = find(context, tenant, search.after, limit).await?;
    let Some(mut news) = news else { return Ok(found) };
    while found.events.is_empty() && !found.has_more {
        tokio::select! {
            biased;
            () = sleep_until(deadline) => break,
            () = stopping.wait() => break,
            _ = news.changed() => {}
        }
        found = find(context, tenant, found.next, limit).await?;
        if found.events.is_empty() && !find(context, tenant, 0, 1).await?.events.is_empty() {
            break;
        }
    }
    Ok(found)
}

struct Found {
    events: Vec<(EventKey, EventView)>,
    next: u64,
    has_more: bool,
}

async fn find(context: &Context, tenant: &TenantId, after: u64, limit: usize) -> Result<Found, Problem> {
    let (replica, walks) = (&context.api.replica, &context.walks);
    let decided = |after, upto| lock(&walks.decided).entry(tenant.clone()).or_default().add(after, upto);

    // After a replacement, a FINAL event can wait too.
    let is_none_waiting = |state: &tercet_core::state::State| state.pending(tenant) == 0 && !state.has_retired();
    if let (true, last) = replica.read(|view| Ok((is_none_waiting(view.state), view.state.last_seq())))? {
        decided(0, last);
    }
    let (mut found, mut bytes) = (Found { events: Vec::new(), next: after, has_more: true }, 0);
    for _ in 0..MAX_SCANNED / READ_RUN {
        found.next = lock(&walks.decided).get(tenant).map_or(found.next, |known| known.skip(found.next));
        let rows = walks.read(replica, tenant, found.next, READ_RUN).await?;
        let is_last = rows.len() < READ_RUN;
        let is_waiting = replica.read(|view| Ok(Vec::from_iter(rows.iter().map(|it| view.state.is_waiting(&it.1)))))?;
        for ((seq, record), is_waiting) in rows.into_iter().zip(is_waiting) {
            match record.key.filter(|_| is_waiting) {
                None => decided(found.next, seq),
                Some(_) if found.events.len() == limit || bytes >= MAX_PAGE_BYTES => return Ok(found),
                Some((_, key)) => {
                    let event = replica.read(|view| view.state.event(view.records, tenant, &key))?;
                    bytes += event.iter().flat_map(|it| &it.bodies).map(|it| it.content.payload.len()).sum::<usize>();
                    found.events.extend(event.map(|event| (key, event)));
                }
            }
            found.next = seq;
        }
        if is_last {
            return Ok(Found { has_more: false, ..found });
        }
    }
    Ok(found)
}

/// The age of the oldest waiting event, and the confirmers' silence, in each manual tenant that the caller may read. A tenant has
/// no series until a search has got that far.
pub async fn metrics(context: &Context, caller: Option<&Caller>) -> Result<Registry, Problem> {
    let tenants = context.api.replica.read(|view| {
        let manual = view.state.tenants().into_iter().filter(|tenant| tenant.confirm == Confirm::Manual);
        let visible = manual.filter(|tenant| caller.is_some_and(|caller| caller.may(&tenant.id, Right::Viewer)));
        Ok(Vec::from_iter(visible.map(|tenant| tenant.id.clone())))
    })?;
    let [ages, silences] = [(); 2].map(|()| Family::<[(&str, String); 1], Seconds>::default());
    for tenant in tenants {
        let Found { events, has_more, .. } = find(context, &tenant, 0, 1).await?;
        let oldest = events.first().and_then(|(_, event)| event.bodies.first());
        let age = oldest.map(|body| context.api.env.wall.now().0.saturating_sub(body.envelope.created_at.0));
        if let Some(age) = age.or((!has_more).then_some(0)) {
            let (labels, age) = ([("tenant", tenant.to_string())], Duration::from_millis(age));
            ages.get_or_create(&labels).set(age.as_secs_f64());
            silences.get_or_create(&labels).set(age.min(context.waiters.silence_of(&tenant)).as_secs_f64());
        }
    }
    let mut registry = Registry::with_prefix("tercet");
    registry.register(
        "oldest_waiting_event_seconds",
        "Age of the oldest event that waits for this cloud's decision",
        ages,
    );
    registry.register(
        "confirmers_silent_seconds",
        "How long events have waited without any decision at this cloud",
        silences,
    );
    Ok(registry)
}
