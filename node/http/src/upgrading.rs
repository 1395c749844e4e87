//! A node whose cloud has not started the rules of its program refuses clients. It still says what it waits for.

use crate::Context;
use crate::error::Problem;
use crate::resources::cluster::health;
use crate::resources::finality::watch;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use std::sync::Arc;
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

const ADVICE: &str = "upgrade the other nodes, or put the earlier program back here (docs/operate/upgrade.md)";

pub async fn refuse_clients(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let replica = &context.api.replica;
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if replica.has_started() || (is_read && ABOUT_THE_NODE.contains(&request.uri().path())) {
        return next.run(request).await;
    }

    // Drain the body first. A client that is still sending could otherwise see a reset stream, and miss the answer.
    let (parts, body) = request.into_parts();
    let _ = crate::request::read_body(&parts.headers, body, 0).await;

    let (reason, why) = why_not_started(replica);
    watch::refuse(&parts.headers, Problem::new(Code::NoLeader, why).because(reason))
}

/// Why this node refuses clients, until its cloud has started the rules.
pub fn refusal(replica: &Replica) -> Option<String> {
    (!replica.has_started()).then(|| why_not_started(replica).1)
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
