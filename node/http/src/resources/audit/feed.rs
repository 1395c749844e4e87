//! The reads behind the feed. A node neither orders nor filters them: the client does, on what two clouds agree on.

use super::audit_log::{MAX_SCANNED, READ_RUN, expect_not_rewound, settled_size};
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::metrics::{Measure, Seconds};
use crate::routes::{Routes, routes};
use crate::waits::{MAX_WAIT, MAX_WAITERS};
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::audit_log::Cursor;
use tercet_api::erasure::ErasedEntry;
use tercet_api::feed::{
    ContentsAnswer, ContentsRequest, CutEnd, DecisionsAtPositions, ErasureNotice, IndexEntry, IndexPage,
};
use tercet_api::feed::{MAX_CONTENTS_BYTES, MAX_PAGE, size_of_content};
use tercet_api::schemas::Name;
use tercet_core::audit::outcomes::{self, Outcome};
use tercet_core::audit::{self, StoredCut};
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::TenantId;
use tercet_core::records::Fatal;
use tercet_core::register::LINKS;
use tercet_core::time::WallMillis;
use tercet_core::transparency::Leaf;
use tercetd_federation::domains::audit::cursors::Cursors;
use tercetd_raft::View;
use tokio::time::sleep;
use utoipa::IntoParams;

/// Room for the most positions, each of twenty digits.
const MAX_POSITIONS_BODY_BYTES: usize = 32 << 10;
/// How many of this cloud's votes after the last cut are searched for the feed's lag.
const MAX_LAG_LEAVES: u64 = 128;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct IndexSearch {
    /// Resume at this cursor of the audit log.
    #[serde(default)]
    #[param(value_type = Option<String>)]
    after: Cursor,
    /// End before the first provisional cut.
    #[serde(default)]
    settled: bool,
    /// Also list rejections, and notices of later erasures.
    #[serde(default)]
    outcomes: bool,
    /// Give an empty page whose cursor is at the end of the log.
    #[serde(default)]
    end: bool,
    /// If the log ends at the cursor, wait so long for it to grow: at most 60000. Meanwhile the cloud asks for a cut whenever there
    /// are new events. Only its leader waits.
    #[serde(default)]
    timeout_ms: u64,
}

pub fn routes() -> Routes {
    routes![index(Viewer): [NotLeader, NoLeader, StaleToken], contents(Viewer), decisions(Viewer)].measure(measure)
}

fn measure(registry: &mut Registry) -> Measure {
    let lag = Seconds::default();
    registry.register("feed_lag_seconds", "How long a FINAL event has waited for a cut of the audit log", lag.clone());
    Box::new(move |context| {
        let since = context.api.replica.read(|view| unlisted_since(&view))?;
        lag.set(since.map_or(0, |since| context.api.env.wall.now().0.saturating_sub(since.0)) as f64 / 1000.0);
        Ok(())
    })
}

/// Since when the first FINAL event of this cloud's log has been missing from the audit log, at the earliest.
fn unlisted_since(View { state, records, .. }: &View<'_>) -> Result<Option<WallMillis>, Fatal> {
    let (Some(head), last) = (state.head(state.me()), audit::last_cut(*records)?) else { return Ok(None) };
    let (from, cut_at) = last.map_or((0, WallMillis(0)), |it| (it.cut.size_of(&head.epoch), it.time));
    for index in from..head.size.min(from + MAX_LAG_LEAVES) {
        let Some(Leaf::Vote(vote)) = state.leaf(*records, state.me(), index)? else { continue };
        let Some(record) = state.record_of(*records, &vote.tag)?.filter(|it| it.level >= Level::Final) else {
            continue;
        };

        // A cut's own proposal waits for the next event.
        let is_users = record.key.as_ref().is_some_and(|(tenant, _)| tenant.as_str() != LINKS);
        if is_users && audit::position(*records, &vote.tag)?.is_none() {
            return Ok(Some(state.body(*records, &record, 0)?.envelope.created_at.max(cut_at)));
        }
    }
    Ok(None)
}

/// Lists a tenant's part of the audit log with the attributes by which the feed orders and filters it. Honest clouds give the same
/// page. If the log has gone back since the cursor was issued, the answer is `stale_token` with `resumeFrom`.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/audit/index", tag = "audit",
    params(("tenant" = Name, Path), IndexSearch), responses((status = 200, body = IndexPage)),
)]
pub async fn index(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<IndexSearch>,
    stopping: Stopping,
) -> Result<Json<IndexPage>, Problem> {
    let IndexSearch { mut after, settled, outcomes, .. } = search;
    if after.position > 0 && after.fingerprint.is_none() {
        return Err(Problem::invalid("after must be a cursor, such as 14-000000a3f09c51d2"));
    }
    context.tenant(&tenant).await?;

    let replica = &context.api.replica;
    if search.end {
        after = replica.read(|view| Cursors::default().at(&view, end_of_log(&view, settled)?))?.unwrap_or_default();
    } else if search.timeout_ms > 0 {
        tokio::select! {
            biased;
            waited = until_news(&context, after, settled) => waited?,
            () = sleep(Duration::from_millis(search.timeout_ms).min(MAX_WAIT)) => {}
            () = stopping.wait() => {}
        }
    }

    let (size, settled_end) = replica.read(|view| Ok((audit::listed(view.records)?.size, settled_size(&view)?)))?;
    let end = if settled { settled_end } else { size };

    // The page ends at a position that depends on the log alone, so that two clouds can agree on it.
    let scan_end = end.min(after.position.saturating_add(if search.end { 0 } else { MAX_SCANNED as u64 }));
    let mut page = IndexPage::default();
    page.cursor = after;
    while page.cursor.position < scan_end {
        let before = page.cursor;
        let read = || replica.read(|view| read_run(&view, (&tenant, outcomes), (scan_end, settled_end), &mut page));
        context.walks.take_turn(replica, read).await?;
        if page.cursor == before {
            break;
        }
    }
    // A cursor beyond the end shows that this cloud lags, or was restored. Its reader has not reached the end of the log.
    page.has_more = page.cursor.position < end || after.position > size;

    // Checked last, so that a rollback while the page was read is noticed too.
    expect_not_rewound(&context, after)?;
    Ok(Json(page))
}

fn end_of_log(view: &View<'_>, settled: bool) -> Result<u64, Fatal> {
    if settled { settled_size(view) } else { Ok(audit::listed(view.records)?.size) }
}

/// Waits until the log goes on after the cursor, or has gone back.
async fn until_news(context: &Context, after: Cursor, settled: bool) -> Result<(), Problem> {
    let (replica, cuts) = (&context.api.replica, &context.api.federation.shared.domains().cuts);

    // A further reader has to poll, and still gets the cuts that the others ask for.
    if cuts.readers() >= MAX_WAITERS {
        return Ok(());
    }

    let (mut progress, mut leadership) = (cuts.wait_as_reader(), replica.leadership());
    loop {
        expect_not_rewound(context, after)?;
        if replica.read(|view| end_of_log(&view, settled))? > after.position {
            return Ok(());
        }

        context.must_lead()?;
        tokio::select! {
            biased;
            Ok(()) = leadership.changed() => {}
            _ = progress.changed() => {}
        }
    }
}

/// Appends the next entries of one cut to the page. It does not advance if the page is full, or this cloud lacks the next event.
fn read_run(
    view: &View<'_>,
    (tenant, all_outcomes): (&TenantId, bool),
    (end, settled): (u64, u64),
    page: &mut IndexPage,
) -> Result<(), Fatal> {
    // A page must not join the runs of two branches of the log.
    let mut cursors = Cursors::default();
    let mut position = page.cursor.position;
    if cursors.at(view, position)? != Some(page.cursor) || page.cuts.len() == MAX_PAGE || page.notices.len() >= MAX_PAGE
    {
        return Ok(());
    }
    let Some(cut) = audit::cut_at(view.records, position)? else { return Ok(()) };

    let may_be_named = all_outcomes && outcomes::has_requests(view.records, tenant)?;
    let count = (end.min(cut.cut.size) - position).min(READ_RUN as u64);
    for entry in audit::entries(view.records, position, count as usize)? {
        if page.entries.len() + page.erased.len() == MAX_PAGE {
            break;
        }
        let outcome = outcomes::outcome(view.state, view.records, tenant, (position, &entry), all_outcomes)?;
        match &outcome {
            Outcome::Confirmed(content) | Outcome::Rejected(content)
                if Context::may_show(tenant, &content.key).is_ok() =>
            {
                let mut listed = IndexEntry::new(position, content, superseded_in(view, &cut, content)?);
                listed.rejected = matches!(outcome, Outcome::Rejected(_));
                page.entries.push(listed);

                if let Some(tag) = may_be_named.then(|| view.state.tag(tenant, &content.key)).flatten() {
                    let order = outcomes::requested_before(view.records, tenant, &cut, (position, &tag))?;
                    page.notices.extend(order.map(|it| ErasureNotice::new(position, it)));
                }
            }
            Outcome::Erased(marker) => page.erased.push(ErasedEntry::new(position, entry.tag, marker.clone())),
            Outcome::Missing => break,
            _ => {}
        }
        position += 1;
    }

    page.cursor = cursors.at(view, position)?.unwrap_or(page.cursor);
    if position == cut.cut.size {
        page.cuts.push(CutEnd::new(page.cursor, position > settled));
        if all_outcomes && view.state.erasure().is_used() {
            let orders = outcomes::ordered_with(view.state, view.records, tenant, &cut)?;
            page.notices.extend(orders.into_iter().map(|it| ErasureNotice::new(position - 1, it)));
        }
    }
    Ok(())
}

/// The position in this cut of the event that a content supersedes. A tag keeps its position after an erasure.
fn superseded_in(view: &View<'_>, cut: &StoredCut, content: &Content) -> Result<Option<u64>, Fatal> {
    let Some(tag) = content.supersedes.as_ref().and_then(|key| view.state.tag(&content.tenant, key)) else {
        return Ok(None);
    };
    Ok(audit::position(view.records, &tag)?.filter(|position| (cut.first..cut.cut.size).contains(position)))
}

/// Returns the contents of a tenant's events at these positions of the audit log. That of a rejection is the rejected event's.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/audit/contents", tag = "audit",
    params(("tenant" = Name, Path)), request_body = ContentsRequest, responses((status = 200, body = ContentsAnswer)),
)]
pub async fn contents(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ContentsAnswer>, Problem> {
    let (mut answer, mut bytes) = (ContentsAnswer::default(), 0);
    let add = |_: &View<'_>, content: Content| {
        bytes += size_of_content(&content);
        answer.contents.push((&content).into());
        Ok(bytes < MAX_CONTENTS_BYTES)
    };
    for_each_content(&context, &tenant, read_json(&headers, body, MAX_POSITIONS_BODY_BYTES).await?, add).await?;
    Ok(Json(answer))
}

/// Returns the confirmers' decisions on a tenant's events at these positions of the audit log, as far as this cloud has them.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/audit/decisions", tag = "audit",
    params(("tenant" = Name, Path)), request_body = ContentsRequest, responses((status = 200, body = DecisionsAtPositions)),
)]
pub async fn decisions(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<DecisionsAtPositions>, Problem> {
    let mut answer = DecisionsAtPositions::default();
    let add = |view: &View<'_>, content: Content| {
        let signed = outcomes::decisions_on(view.state, view.records, &content)?;
        answer.decisions.push(signed.into_iter().map(|it| it.decision).collect());
        Ok(true)
    };
    for_each_content(&context, &tenant, read_json(&headers, body, MAX_POSITIONS_BODY_BYTES).await?, add).await?;
    Ok(Json(answer))
}

/// Passes on the contents at these positions, until one is missing or `take` returns false.
async fn for_each_content(
    context: &Context,
    tenant: &TenantId,
    ContentsRequest { positions }: ContentsRequest,
    mut take: impl FnMut(&View<'_>, Content) -> Result<bool, Fatal>,
) -> Result<(), Problem> {
    if positions.len() > MAX_PAGE {
        return Err(Problem::invalid(format!("a request has at most {MAX_PAGE} positions; split it")));
    }
    context.tenant(tenant).await?;

    let replica = &context.api.replica;
    for run in positions.chunks(READ_RUN) {
        let read_run = |view: View<'_>| {
            for position in run {
                let Some(content) = content_at(&view, tenant, *position)? else { return Ok(false) };
                if !take(&view, content)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        if !context.walks.take_turn(replica, || replica.read(read_run)).await? {
            break;
        }
    }
    Ok(())
}

fn content_at(view: &View<'_>, tenant: &TenantId, position: u64) -> Result<Option<Content>, Fatal> {
    if position >= audit::listed(view.records)?.size {
        return Ok(None);
    }
    let Some(entry) = audit::entries(view.records, position, 1)?.pop() else { return Ok(None) };
    Ok(match outcomes::outcome(view.state, view.records, tenant, (position, &entry), true)? {
        Outcome::Confirmed(it) | Outcome::Rejected(it) if Context::may_show(tenant, &it.key).is_ok() => Some(*it),
        _ => None,
    })
}
