//! Stale reads. Reads are served from local state, so a node that is cut off answers with what it knew last. Such answers carry the header
//! `Tercet-Stale`, and `/health` reports the same condition.

use super::Context;
use super::error::Problem;
use super::rights::Shows;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::health::{STALE_HEADER, Stale, UNLESS_CUT_OFF_HEADER, UNLESS_STALE_HEADER};
use tercet_core::rejection::Code;
use tercet_core::traffic::{Subject, ZoneDefinition};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the result of a staleness check is reused.
const CACHED: Duration = Duration::from_millis(500);
/// How often an open stream checks whether its cloud is cut off.
const STREAM_CHECK: Duration = Duration::from_secs(1);

/// The result of the latest staleness check, and its expiry time. Concurrent requests share one check.
#[derive(Default)]
pub struct Freshness(Mutex<Option<(Instant, Option<Stale>)>>);

/// Marks the answers to reads while this node may be behind.
pub async fn mark_stale(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let is_shared = context.policy.shows(&request).is_some_and(|shows| shows != Shows::LocalState);
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD) && is_shared;
    if request.headers().contains_key(UNLESS_CUT_OFF_HEADER) && context.staleness().await == Some(Stale::CutOff) {
        // Drain the body first. A client that is still sending could otherwise see a reset stream, and miss the answer.
        let (parts, body) = request.into_parts();
        let _ = super::request::read_body(&parts.headers, body, 0).await;
        return Problem::new(Code::HomeUnreachable, Stale::CutOff.reason())
            .with("stale", Stale::CutOff.as_str())
            .into_response();
    }
    let refuses_stale = request.headers().contains_key(UNLESS_STALE_HEADER);
    let mut response = next.run(request).await;
    // "Not found" can be stale too.
    if !is_read || !(response.status().is_success() || response.status() == StatusCode::NOT_FOUND) {
        return response;
    }
    let stale = context.staleness().await;
    if let Some(stale) = stale {
        if refuses_stale {
            let advice = "to read this cloud's copy anyway, name it with --cloud";
            let detail = format!("the answer may be stale: {}; {advice}", stale.reason());
            return Problem::new(Code::NoLeader, detail).with("stale", stale.as_str()).into_response();
        }
        response.headers_mut().insert(STALE_HEADER, HeaderValue::from_static(stale.as_str()));
    }
    if stale == Some(Stale::CutOff) || response.body().size_hint().exact().is_some() {
        return response;
    }
    // A stream cannot gain a header, so it ends when the cloud is cut off. Its client resumes it, and gets the header then.
    let cut_off = async move {
        loop {
            tokio::time::sleep(STREAM_CHECK).await;
            // Check in a separate task: a stream whose client does not read is not polled, and must not hold the lock
            // of the cached result.
            let context = context.clone();
            if tokio::spawn(async move { context.staleness().await }).await.is_ok_and(|it| it == Some(Stale::CutOff)) {
                return;
            }
        }
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(cut_off)))
}

impl Context {
    /// Why this node's state may be behind the cluster's, if it may.
    pub(super) async fn staleness(&self) -> Option<Stale> {
        let replica = &self.api.replica;
        // A leader that lost its followers still believes that it leads.
        if replica.is_leaderless() {
            return Some(Stale::NoLeader);
        }
        let mut cached = self.freshness.0.lock().await;
        if let Some((_, stale)) = cached.filter(|(until, _)| Instant::now() < *until) {
            return stale;
        }
        let limit = self.down_after().saturating_sub(CACHED).max(CACHED);
        let (stale, holds) = match self.api.federation.is_cut_off(limit).await {
            Ok(true) => (Some(Stale::CutOff), CACHED),
            Ok(false) => {
                let is_recovering = replica
                    .read(|view| Ok(view.state.is_recovering() || view.state.register().is_far_behind()))
                    .unwrap_or(false);
                (is_recovering.then_some(Stale::Recovering), CACHED)
            }
            // The leader is about to be replaced. Reads must not wait for it again and again.
            Err(_) => (None, replica.patience()),
        };
        *cached = Some((Instant::now() + holds, stale));
        stale
    }

    /// The shortest `down_after` of all zones, or the default without a zone.
    fn down_after(&self) -> Duration {
        let timing = self.committed.borrow().traffic.timing(&Subject::Cloud(self.cloud.clone()));
        Duration::from_millis(
            timing.map_or_else(|| ZoneDefinition::default().down_after_ms, |timing| timing.down_after_ms),
        )
    }
}
