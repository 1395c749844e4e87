//! The feed, and the pages of the audit log. Both need two clouds.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::lock;
use crate::reads::relay;
use crate::request::{MAX_WAIT, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::audit_log::Resumed;
use tercet::client::Route;
use tercet::feed::{Feed, FeedCursor, FeedPage, Filter, MAX_PAGE, Start};
use tercet::http::Call;
use tercet_api::audit_log::{Cursor, RESUME_FROM};
use tercet_api::erasure::AuditLogListing;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
use utoipa::{IntoParams, OpenApi};

/// The page size of the audit log if the request sets no limit.
const DEFAULT_LOG_PAGE: usize = 100;
/// The most readers that are kept between requests, and the most index entries in them. A reader that was dropped reads the index of
/// its cut again.
const MAX_READERS: usize = 64;
const MAX_HELD: usize = 1 << 20;

/// The readers that recent requests have used, oldest first. They spare the next request the index of its cut.
#[derive(Default)]
pub struct Readers(Mutex<VecDeque<Feed>>);

impl Readers {
    fn take(&self, selection: (&TenantId, &Filter), cursor: FeedCursor) -> Option<Feed> {
        let mut readers = lock(&self.0);
        let at = readers.iter().position(|feed| feed.selection() == selection && feed.cursor() == cursor)?;
        readers.remove(at)
    }

    fn keep(&self, mut feed: Feed) {
        let mut readers = lock(&self.0);
        readers.iter().for_each(|other| feed.share_index(other));
        readers.push_back(feed);
        while readers.len() > MAX_READERS || Feed::held_by(readers.iter()) > MAX_HELD {
            readers.pop_front();
        }
    }
}

#[derive(OpenApi)]
#[openapi(paths(feed, log))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new().route("/v1/tenants/{tenant}/feed", get(feed)).route("/v1/tenants/{tenant}/audit/log", get(log))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FeedSearch {
    /// The cursor to resume at, or `now`.
    #[serde(default)]
    #[param(value_type = Option<String>)]
    after: Start,
    limit: Option<usize>,
    #[serde(rename = "type")]
    kind: Option<String>,
    subject: Option<String>,
    #[serde(default)]
    settled: bool,
    /// Also return rejections, and erasures of earlier events.
    #[serde(default)]
    outcomes: bool,
    /// Add the confirmers' decisions to each event.
    #[serde(default)]
    decisions: bool,
    /// If there is no further event, wait so long for one: at most 60000.
    #[serde(default)]
    wait_ms: u64,
}

/// Reads the confirmed events with their payloads, from a cursor on.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/feed",
    params(FeedSearch),
    responses((status = 200, body = FeedPage)),
)]
async fn feed(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<FeedSearch>,
) -> Result<Response, Failure> {
    let limit = checked(search.limit.unwrap_or(MAX_PAGE))?;
    let mut filter = Filter::default();
    filter.kind = search.kind;
    filter.subject = search.subject;
    filter.settled = search.settled;
    filter.outcomes = search.outcomes;
    filter.decisions = search.decisions;

    let after = cluster.client.feed_cursor(&tenant, &filter, search.after).await?;
    let kept = cluster.feeds.take((&tenant, &filter), after);
    let mut feed = kept.unwrap_or_else(|| cluster.client.feed(&tenant, filter, after));
    let page = feed.next(limit, Duration::from_millis(search.wait_ms).min(MAX_WAIT)).await?;
    cluster.feeds.keep(feed);
    Ok(Proof::Quorum.json(page))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct LogSearch {
    #[serde(default)]
    from: u64,
    #[param(value_type = Option<String>)]
    after: Option<Cursor>,
    limit: Option<usize>,
    verify: Option<bool>,
}

/// Reads a page of the audit log.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/audit/log",
    params(LogSearch),
    responses((status = 200, body = AuditLogListing)),
)]
async fn log(
    State(cluster): State<Arc<Cluster>>,
    Params(tenant): Params<TenantId>,
    Search(LogSearch { from, after, limit, verify }): Search<LogSearch>,
) -> Result<Response, Failure> {
    let limit = checked(limit.unwrap_or(DEFAULT_LOG_PAGE))?;
    if after.is_some_and(|after| from != 0 || (after.position > 0 && after.fingerprint.is_none())) {
        return Err(Failure::invalid("pass either a cursor as after, or a position as from"));
    }
    if verify == Some(false) {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "audit", "log"]).query("from", from);
        let call = after.into_iter().fold(call, |call, after| call.query("after", after));
        return relay(&cluster, &call.query("limit", limit)).await;
    }

    let start = after.unwrap_or(Cursor::new(from, None));
    match cluster.client.resume_audit_log(&Route::Any, &tenant, start, limit).await? {
        Resumed::Page(listing) => Ok(Proof::Quorum.json(listing)),
        Resumed::Rewound(resume) => {
            let detail = format!("the audit log has gone back since cursor {start}; resume with after={resume}");
            Err(Failure::new(Code::StaleToken, detail).with(RESUME_FROM, resume))
        }
    }
}

fn checked(limit: usize) -> Result<usize, Failure> {
    (1..=MAX_PAGE)
        .contains(&limit)
        .then_some(limit)
        .ok_or_else(|| Failure::invalid(format!("limit must be 1 to {MAX_PAGE}")))
}
