//! Reading a tenant's part of the audit log, and requesting a cut.

use crate::error::Problem;
use crate::request::{Params, Search, expect_plain};
use crate::resources::finality::erasure::erased_entry;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::{Context, Stopping};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::audit_log::{AuditLogEntry, AuditLogPage, Cursor, CutMade, MAX_PAGE, RESUME_FROM};
use tercet_api::erasure::AuditLogListing;
use tercet_api::schemas::Name;
use tercet_core::audit;
use tercet_core::erasure::Cause;
use tercet_core::ids::TenantId;
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercetd_federation::domains::audit::cursors::{self, Cursors};
use tercetd_federation::domains::audit::{REQUEST_LIFE, contains, request_cut};
use tercetd_raft::View;
use tokio::time::{Instant, sleep};
use utoipa::IntoParams;

const DEFAULT_PAGE: usize = 100;
/// How many entries are read under one lock of the applied state.
pub(crate) const READ_RUN: usize = 64;
/// The most entries of all tenants that one request looks at.
pub(crate) const MAX_SCANNED: usize = 16_384;
/// How often a request for a cut checks whether the cut exists yet.
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LogSearch {
    /// Start at this position. To resume, use `after`: a position alone cannot show that the log was restored.
    #[serde(default)]
    from: u64,
    /// Resume at this cursor: the `cursor` of the previous page, or one of its `cursors`.
    #[param(value_type = Option<String>)]
    after: Option<Cursor>,
    /// At most 1000; 100 if absent.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

pub fn routes() -> Routes {
    routes![log(Viewer): [StaleToken], cut(Account): [Forbidden, NotLeader, NoLeader, OutcomeUnknown]]
}

/// Lists a tenant's confirmed events in the order of the audit log, which is the same at every cloud. If the log has gone back
/// since the cursor in `after` was issued, the answer is `stale_token`, and its `resumeFrom` is the cursor to use instead.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/audit/log", tag = "audit",
    params(("tenant" = Name, Path), LogSearch), responses((status = 200, body = AuditLogListing)),
)]
pub async fn log(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<LogSearch>,
) -> Result<Json<AuditLogListing>, Problem> {
    let limit = search.limit.unwrap_or(DEFAULT_PAGE);
    if limit == 0 || limit > MAX_PAGE {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_PAGE}")));
    }
    let start = search.after.unwrap_or(Cursor::new(search.from, None));
    if search.after.is_some() && (search.from != 0 || (start.position > 0 && start.fingerprint.is_none())) {
        return Err(Problem::invalid("pass either a cursor as after, or a position as from"));
    }
    context.tenant(&tenant).await?;
    let replica = &context.api.replica;
    let settled = replica.read(|view| settled_size(&view))?;
    let page = AuditLogPage { entries: Vec::new(), next: start.position, size: 0, blocked: false };
    let mut listing = AuditLogListing::new(page, Vec::new());
    for _ in 0..MAX_SCANNED / READ_RUN {
        let read = || replica.read(|view| read_run(&view, &tenant, settled, limit, &mut listing));
        context.walks.take_turn(replica, read).await?;
        let AuditLogListing { page, erased, .. } = &listing;
        if page.blocked || page.next >= page.size || page.entries.len() + erased.len() == limit {
            break;
        }
    }
    // Checked last, so that a rollback while the page was read is noticed too.
    expect_not_rewound(&context, start)?;
    listing.cursor = listing.cursor.or(Some(start));
    if search.from > 0 {
        listing.renewed = replica.read(|view| cursors::renewed_before(&view, search.from))?;
    }
    Ok(Json(listing))
}

/// The position of the first provisional entry, or else the size of the log.
pub(super) fn settled_size(view: &View<'_>) -> Result<u64, Fatal> {
    let first = audit::first_cut_where(view.records, |cut| audit::is_provisional(view.state.register(), cut))?;
    Ok(first.map_or(audit::listed(view.records)?.size, |cut| cut.first))
}

pub(super) fn expect_not_rewound(context: &Context, cursor: Cursor) -> Result<(), Problem> {
    let Some(resume) = context.api.replica.read(|view| cursors::rewound(&view, cursor))? else { return Ok(()) };
    let detail = format!("the audit log has gone back since cursor {cursor}; resume with after={resume}");
    Err(Problem::new(Code::StaleToken, detail).with(RESUME_FROM, resume.to_string()))
}

/// Appends the tenant's next entries to a page. Entries at or after the position `settled` are provisional.
fn read_run(
    view: &View<'_>,
    tenant: &TenantId,
    settled: u64,
    limit: usize,
    AuditLogListing { page, erased, cursor, cursors, .. }: &mut AuditLogListing,
) -> Result<(), Fatal> {
    let mut source = Cursors::default();
    page.size = audit::listed(view.records)?.size;
    for entry in audit::entries(view.records, page.next, READ_RUN)? {
        let key = audit::key_of(view.state, view.records, &entry)?;
        let marker = if key.is_none() { erased_entry(view, page.next, &entry.tag)? } else { None };
        page.blocked = key.is_none() && marker.is_none();
        erased.extend(marker.filter(|it| it.tenant == *tenant && it.erased.cause != Cause::DeletedSecret));
        if let Some((_, key)) = key.filter(|(of, key)| of == tenant && Context::may_show(of, key).is_ok()) {
            let content_hash = audit::content_hash(view.state, view.records, &entry)?;
            page.blocked = content_hash.is_none();
            page.entries.extend(content_hash.map(|content_hash| AuditLogEntry {
                position: page.next,
                id: key.id().to_owned(),
                source: key.source().to_owned(),
                content_hash,
                tag: entry.tag.to_string(),
                provisional: page.next >= settled,
            }));
        }
        page.next += u64::from(!page.blocked);
        if cursors.len() < page.entries.len() + erased.len() {
            cursors.extend(source.at(view, page.next)?);
        }
        if page.blocked || page.entries.len() + erased.len() == limit {
            break;
        }
    }
    *cursor = source.at(view, page.next)?;
    Ok(())
}

/// Makes a cut that lists what this cloud knows to be confirmed, and waits for it. It needs the operator right on some tenant.
/// Concurrent requests share a cut, and a cloud makes at most one a second for them.
#[utoipa::path(post, path = "/v1/audit/cuts", tag = "audit", responses((status = 200, body = CutMade)))]
pub async fn cut(
    State(context): State<Arc<Context>>,
    caller: Caller,
    stopping: Stopping,
    headers: HeaderMap,
) -> Result<Json<CutMade>, Problem> {
    if let Caller::Account(known) = &caller
        && !known.1.operates_a_tenant()
    {
        let detail = format!("account {} is not an operator of any tenant; `tercet whoami` lists its rights", known.0);
        return Err(Problem::new(Code::Forbidden, detail));
    }
    expect_plain(&headers)?;
    context.must_lead()?;
    let shared = &context.api.federation.shared;
    let (heads, begun) = (request_cut(shared)?, Instant::now());
    while begun.elapsed() < REQUEST_LIFE {
        let last = context.api.replica.read(|view| audit::last_cut(view.records))?;
        if let Some(last) = last.filter(|last| contains(shared, &last.cut, &heads)) {
            return Ok(Json(CutMade { cut: last.cut.number, size: last.cut.size }));
        }
        tokio::select! {
            biased;
            () = stopping.wait() => break,
            () = sleep(POLL) => context.must_lead()?,
        }
    }
    let detail = "no second cloud has agreed on a cut in time; see `tercet status`, and try again";
    Err(Problem::new(Code::OutcomeUnknown, detail))
}
