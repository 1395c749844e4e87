//! The events that wait for an operator or a confirmer of this cloud, and the age of each tenant's oldest. An event that has stopped
//! waiting never waits again, so later searches skip it.

use super::{MAX_SCANNED, READ_RUN, corrections};
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::finality::view;
use crate::resources::metrics::Seconds;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::confirmers::{MAX_WAITING_PAGE, Related, WaitingEvents};
use tercet_api::schemas::Name;
use tercet_core::accounts::Right;
use tercet_core::confirmers;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::read::EventView;
use tercet_core::rejection::Rejection;
use tercet_core::tenants::Confirm;
use tercetd_host::mutex::lock;
use utoipa::IntoParams;

/// A page ends once its payloads have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// `?after=&limit=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct WaitingSearch {
    /// Continue after this position: the `next` of the previous page.
    #[serde(default)]
    after: u64,
    /// At most 256, which is also the default.
    #[param(minimum = 1, maximum = 256)]
    limit: Option<usize>,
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
) -> Result<Json<WaitingEvents>, Problem> {
    let limit = search.limit.unwrap_or(MAX_WAITING_PAGE);
    if !(1..=MAX_WAITING_PAGE).contains(&limit) {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_WAITING_PAGE}")));
    }
    let (tenant, replica) = (context.tenant(&tenant).await?, &context.api.replica);
    if tenant.confirm != Confirm::Manual || tenant.id.is_reserved() {
        return Err(Rejection::NotManual(tenant.id).into());
    }
    let Found { events, next, has_more } = find(&context, &tenant.id, search.after, limit).await?;
    let mut page = WaitingEvents::default();
    (page.next, page.has_more) = (next, has_more);
    page.confirmers = replica.read(|view| {
        let has_any = view.state.has_confirmers(&tenant.id);
        has_any.then(|| confirmers::named(view.records, &tenant.id, &context.cloud)).transpose()
    })?;

    if !events.is_empty() {
        corrections::catch_up(&context, &tenant.id).await?;
    }
    let mut bytes = 0;
    for (key, event) in events {
        // Corrections have payloads too, so they can end the page early.
        if let Some(last) = page.events.last().and_then(|last| last.seq).filter(|_| bytes >= MAX_PAGE_BYTES) {
            (page.next, page.has_more) = (last, true);
            break;
        }
        let tag = event.record.tag;
        let superseding = corrections::of(&context, &tenant.id, &key, tag)?;
        bytes += superseding.iter().map(|body| body.content.payload.len()).sum::<usize>();

        let mut related = Related::default();
        related.superseded_by = superseding.into_iter().map(view::envelope).collect();
        related.decisions = replica.read(|view| view.state.decisions(view.records, &tenant.id, &tag))?;
        page.related.push(related);
        page.events.push(replica.read(|applied| Ok(view::event(applied.state, &tenant, &key, event)))?);
    }
    Ok(Json(page))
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

/// The age of the oldest waiting event in each manual tenant that the caller may read. A tenant has no series until a search has
/// got that far.
pub async fn metrics(context: &Context, caller: Option<&Caller>) -> Result<Registry, Problem> {
    let tenants = context.api.replica.read(|view| {
        let manual = view.state.tenants().into_iter().filter(|tenant| tenant.confirm == Confirm::Manual);
        let visible = manual.filter(|tenant| caller.is_some_and(|caller| caller.may(&tenant.id, Right::Viewer)));
        Ok(Vec::from_iter(visible.map(|tenant| tenant.id.clone())))
    })?;
    let ages = Family::<[(&str, String); 1], Seconds>::default();
    for tenant in tenants {
        let Found { events, has_more, .. } = find(context, &tenant, 0, 1).await?;
        let oldest = events.first().and_then(|(_, event)| event.bodies.first());
        let age = oldest.map(|body| context.api.env.wall.now().0.saturating_sub(body.envelope.created_at.0));
        if let Some(age) = age.or((!has_more).then_some(0)) {
            ages.get_or_create(&[("tenant", tenant.to_string())]).set(age as f64 / 1000.0);
        }
    }
    let mut registry = Registry::with_prefix("tercet");
    registry.register(
        "oldest_waiting_event_seconds",
        "Age of the oldest event that waits for this cloud's decision",
        ages,
    );
    Ok(registry)
}
