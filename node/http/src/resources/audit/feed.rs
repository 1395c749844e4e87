//! The two reads behind the feed. A node neither orders nor filters them: the client does, on what two clouds agree on.

use super::audit_log::{MAX_SCANNED, READ_RUN, expect_not_rewound, settled_size};
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::finality::erasure::erased_entry;
use crate::routes::{Routes, routes};
use crate::waits::{MAX_WAIT, MAX_WAITERS};
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::audit_log::Cursor;
use tercet_api::feed::{ContentsAnswer, ContentsRequest, CutEnd, IndexEntry, IndexPage};
use tercet_api::feed::{MAX_CONTENTS_BYTES, MAX_PAGE, size_of_content};
use tercet_api::schemas::Name;
use tercet_core::audit::{self, Found, StoredCut};
use tercet_core::content::Content;
use tercet_core::decision::{self, Decision};
use tercet_core::erasure::Cause;
use tercet_core::ids::TenantId;
use tercet_core::records::Fatal;
use tercetd_federation::domains::audit::cursors::Cursors;
use tercetd_raft::View;
use tokio::time::sleep;
use utoipa::IntoParams;

/// Room for the most positions, each of twenty digits.
const MAX_POSITIONS_BODY_BYTES: usize = 32 << 10;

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
    /// Give an empty page whose cursor is at the end of the log.
    #[serde(default)]
    end: bool,
    /// If the log ends at the cursor, wait so long for it to grow: at most 60000. Meanwhile the cloud asks for a cut whenever there
    /// are new events. Only its leader waits.
    #[serde(default)]
    timeout_ms: u64,
}

pub fn routes() -> Routes {
    routes![index(Viewer): [NotLeader, NoLeader, StaleToken], contents(Viewer)]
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
    let IndexSearch { mut after, settled, .. } = search;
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
        let read = || replica.read(|view| read_run(&view, &tenant, (scan_end, settled_end), &mut page));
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
fn read_run(view: &View<'_>, tenant: &TenantId, (end, settled): (u64, u64), page: &mut IndexPage) -> Result<(), Fatal> {
    // A page must not join the runs of two branches of the log.
    let mut cursors = Cursors::default();
    let mut position = page.cursor.position;
    if cursors.at(view, position)? != Some(page.cursor) || page.cuts.len() == MAX_PAGE {
        return Ok(());
    }
    let Some(cut) = audit::cut_at(view.records, position)? else { return Ok(()) };

    let count = (end.min(cut.cut.size) - position).min(READ_RUN as u64);
    for entry in audit::entries(view.records, position, count as usize)? {
        if page.entries.len() + page.erased.len() == MAX_PAGE {
            break;
        }
        match audit::body_if(view.state, view.records, &entry, |of| of == tenant)? {
            Found::Body(body) if is_in_feed(view, &body.content) => {
                page.entries.push(IndexEntry::new(position, &body.content, superseded_in(view, &cut, &body.content)?));
            }
            Found::Body(_) | Found::Unwanted => {}
            Found::Missing => match erased_entry(view, position, &entry.tag)? {
                Some(it) if it.tenant == *tenant && it.erased.cause != Cause::DeletedSecret => page.erased.push(it),
                Some(_) => {}
                None => break,
            },
        }
        position += 1;
    }

    page.cursor = cursors.at(view, position)?.unwrap_or(page.cursor);
    if position == cut.cut.size {
        page.cuts.push(CutEnd::new(page.cursor, position > settled));
    }
    Ok(())
}

/// The decisions of confirmers and operators are Tercet's own events. An event that only has their source is a user's.
fn is_in_feed(view: &View<'_>, content: &Content) -> bool {
    let Content { tenant, key, .. } = content;
    let is_operators = key.source() == decision::SOURCE && Decision::read(content).is_some();
    !view.state.is_decision(tenant, key) && !is_operators && Context::may_show(tenant, key).is_ok()
}

/// The position in this cut of the event that a content supersedes. A tag keeps its position after an erasure.
fn superseded_in(view: &View<'_>, cut: &StoredCut, content: &Content) -> Result<Option<u64>, Fatal> {
    let Some(tag) = content.supersedes.as_ref().and_then(|key| view.state.tag(&content.tenant, key)) else {
        return Ok(None);
    };
    Ok(audit::position(view.records, &tag)?.filter(|position| (cut.first..cut.cut.size).contains(position)))
}

/// Returns the contents of a tenant's events at these positions of the audit log.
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
    let ContentsRequest { positions } = read_json(&headers, body, MAX_POSITIONS_BODY_BYTES).await?;
    if positions.len() > MAX_PAGE {
        return Err(Problem::invalid(format!("a request has at most {MAX_PAGE} positions; split it")));
    }
    context.tenant(&tenant).await?;

    let replica = &context.api.replica;
    let mut answer = ContentsAnswer::default();
    let mut bytes = 0;
    for run in positions.chunks(READ_RUN) {
        let read_run = |view: View<'_>| {
            for position in run {
                let content = content_at(&view, &tenant, *position)?;
                let Some(content) = content.filter(|_| bytes < MAX_CONTENTS_BYTES) else { return Ok(false) };
                bytes += size_of_content(&content);
                answer.contents.push((&content).into());
            }
            Ok(true)
        };
        if !context.walks.take_turn(replica, || replica.read(read_run)).await? {
            break;
        }
    }
    Ok(Json(answer))
}

fn content_at(view: &View<'_>, tenant: &TenantId, position: u64) -> Result<Option<Content>, Fatal> {
    if position >= audit::listed(view.records)?.size {
        return Ok(None);
    }
    let Some(entry) = audit::entries(view.records, position, 1)?.pop() else { return Ok(None) };
    Ok(match audit::body_if(view.state, view.records, &entry, |of| of == tenant)? {
        Found::Body(body) if Context::may_show(tenant, &body.content.key).is_ok() => Some(body.content),
        _ => None,
    })
}
