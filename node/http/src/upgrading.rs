//! A node whose cloud has not started the rules of its program refuses clients, and so does one that completes a restore. It still
//! says what it waits for.

use crate::Context;
use crate::error::Problem;
use crate::resources::cluster::health;
use crate::resources::finality::watch;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tercet_api::reason::Reason;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::rejection::Code;
use tercetd_raft::Replica;

/// The reads that describe the node itself. Operators and the commands of `tercetd` need them of a node that waits.
const ABOUT_THE_NODE: [&str; 11] = [
    "/health",
    "/livez",
    "/metrics",
    "/openapi.json",
    "/readyz",
    "/trust/authorities",
    "/v1/credentials",
    "/v1/diagnostics",
    "/v1/members/lists",
    "/v1/status",
    "/v1/version",
];

/// The routes that an operator may need to get restored clouds going.
const FOR_RECOVERY: [&str; 2] = ["/v1/trust", "/v1/backups/not-a-copy"];

const ADVICE: &str = "upgrade the other nodes, or put the earlier program back here (docs/operate/upgrade.md)";

pub async fn refuse_clients(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let (path, is_read) = (request.uri().path(), matches!(*request.method(), Method::GET | Method::HEAD));
    let is_for_recovery = context.api.replica.has_started() && FOR_RECOVERY.iter().any(|start| path.starts_with(start));
    let passes = (is_read && ABOUT_THE_NODE.contains(&path)) || is_for_recovery;
    let Some((reason, why)) = refusal(&context).filter(|_| !passes) else { return next.run(request).await };

    // Drain the body first. A client that is still sending could otherwise see a reset stream, and miss the answer.
    let (parts, body) = request.into_parts();
    let _ = crate::request::read_body(&parts.headers, body, 0).await;

    watch::refuse(&parts.headers, Problem::new(Code::NoLeader, why).because(reason))
}

/// Why this node refuses clients, if it does.
pub fn refusal(context: &Context) -> Option<(Reason, String)> {
    if !context.api.replica.has_started() {
        return Some(why_not_started(&context.api.replica));
    }
    context.is_restoring.load(Ordering::Acquire).then(|| (Reason::Recovering, crate::restoring::WAITS.into()))
}

/// A new cloud has not started either, and waits for its members or for a leader.
fn why_not_started(replica: &Replica) -> (Reason, String) {
    health::waits_for(replica).unwrap_or_else(|| (Reason::NoLeader, "this cloud is starting; try again".into()))
}

/// What an upgraded node waits for, if that is the upgrade of other nodes.
pub fn waits_for(replica: &Replica) -> Option<String> {
    if !replica.is_upgrading() {
        return None;
    }

    // A leader has a majority of upgraded nodes, so it lacks only a second cloud.
    if replica.leader().is_some() {
        let others = replica.read(|view| {
            let others = view.state.genesis().clouds().filter(|cloud| *cloud != view.state.me());
            Ok(Vec::from_iter(others.map(CloudId::as_str)).join(" or "))
        });
        return Some(format!(
            "this cloud is upgraded, and waits until {} runs the same release: {ADVICE}",
            others.ok()?
        ));
    }

    let refused = replica.members_of_other_release();
    let names = Vec::from_iter(refused.iter().map(NodeId::as_str)).join(" and ");
    (!refused.is_empty()).then(|| format!("this node is upgraded, but another release runs on {names}: {ADVICE}"))
}
