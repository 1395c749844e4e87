//! Where erased payloads still are within this cloud. Any node asks every member when a client wants to know, and each member answers
//! from its own state and files. Nothing is cached, and a member that does not answer is never taken for clean.

use super::{Federation, Shared};
use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tercet_api::erasure::{NodeErasure, Stage};
use tercet_core::codec;
use tercet_core::erasure::{self, Obstacle, Progress};
use tercet_core::ids::{EventKey, NodeId, TenantId};
use tercet_core::records::Fatal;
use tercetd_host::peer::{Handler, Method};
use tercetd_raft::View;
use tokio::time::timeout;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// One event, or else everything that is ordered to be erased in a tenant.
#[derive(Serialize, Deserialize)]
pub struct Subject {
    pub tenant: TenantId,
    pub key: Option<EventKey>,
}

/// A node's stage of the erasure, and the reason why it has not progressed further.
type Answer = (Stage, Option<String>);

pub(super) fn method(shared: Arc<Shared>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, request| {
        let subject = codec::decode(&request).map_err(Fatal::from);
        let answer = subject.and_then(|subject| own(&shared, &subject));
        Box::pin(async move { answer.map(|answer| codec::encode(&answer).into()).map_err(|broken| broken.0) })
    });
    (Method::Erasure, handler)
}

impl Federation {
    pub async fn erasure_on_nodes(&self, subject: &Subject) -> Vec<NodeErasure> {
        let shared = &*self.shared;
        let members = shared.members.own_nodes();
        let asked: Vec<_> = members.iter().map(|member| of_member(shared, member, subject)).collect();
        join_all(asked).await
    }
}

async fn of_member(shared: &Shared, node: &NodeId, subject: &Subject) -> NodeErasure {
    let answer = if *node == shared.node {
        own(shared, subject).ok()
    } else {
        let call = shared.peers.call(node, Method::Erasure, Bytes::from(codec::encode(subject)));
        timeout(MEMBER_TIMEOUT, call).await.ok().and_then(Result::ok).and_then(|answer| codec::decode(&answer).ok())
    };
    let silent = || (Stage::Unknown, Some("it does not answer".to_owned()));
    let (stage, detail): Answer = answer.unwrap_or_else(silent);
    NodeErasure::new(node.clone(), stage, detail)
}

fn own(shared: &Shared, subject: &Subject) -> Result<Answer, Fatal> {
    // Read the scrubbed serial first, so that the state read below is at least as new.
    let scrubbed = shared.replica.scrubbed();
    Ok(match shared.replica.read(|view| deleted_at(&view, subject))? {
        Err(earlier) => earlier,
        Ok(serial) if serial <= scrubbed.serial => (Stage::Gone, None),
        Ok(_) => (Stage::Scrubbing, scrubbed.activity),
    })
}

/// The serial up to which this node must scrub, or its stage if its state still has the payload.
fn deleted_at(view: &View<'_>, Subject { tenant, key }: &Subject) -> Result<Result<u64, Answer>, Fatal> {
    let state = (&**view.state, view.state.queues());
    let waiting = |obstacle: Option<Obstacle>| Err((Stage::Waiting, obstacle.map(|it| it.to_string())));
    if !view.state.may_vote() {
        return Ok(Err((Stage::Unknown, Some("its cloud is still recovering".into()))));
    }
    let Some(key) = key else {
        if view.state.queues().holds_erased(tenant) {
            return Ok(waiting(Some(Obstacle::InQueue)));
        }
        let summary = erasure::summary(state, view.records, tenant)?;
        let is_done = summary.waiting == 0 && summary.processed >= summary.expired_below;
        return Ok(if is_done { Ok(summary.serial) } else { waiting(summary.obstacle) });
    };
    let tag = view.state.tag(tenant, key);
    Ok(match tag.map(|tag| erasure::progress_of(state, view.records, tenant, &tag)).transpose()? {
        Some(Progress::Erased { serial, .. }) => match erasure::obstacle(state, view.records, tenant, key)? {
            Some(Obstacle::InQueue) => waiting(Some(Obstacle::InQueue)),
            _ => Ok(serial),
        },
        Some(Progress::Ordered(_, obstacle)) => waiting(obstacle),
        _ => Err((Stage::NotOrdered, None)),
    })
}
