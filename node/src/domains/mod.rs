//! The domains, under the names that they have in the state machine: their controllers, leader tasks and requests between clouds.
//! `federation/` calls them only through the lists in this file.
//!
//! A log entry that names its `target` keeps the module path of an earlier release, which users' log filters may contain.

pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod billing;
pub(crate) mod erasure;
pub mod queues;
pub(crate) mod register_heights;
pub(crate) mod root_updates;
pub(crate) mod services;
pub(crate) mod traffic;

use crate::federation::frames::{Answer, Question};
use crate::federation::requests::{Topic, topic};
use crate::federation::{Shared, replacement, restore};
use crate::peer::{Handler, Method};
use crate::raft::leader;
use alerts::notifications;
use std::sync::Arc;
use tercet_core::ids::CloudId;
use tokio::task::JoinSet;

/// Each domain's in-memory state on this node.
#[derive(Default)]
pub(crate) struct Domains {
    pub addresses: services::device_addresses::Observations,
    pub anchors: audit::anchors::Folder,
    pub notifications: notifications::Notifications,
    pub queues: queues::WhileLeading,
    pub cuts: audit::Cuts,
    pub zones: traffic::dns::confirm::Served,
}

/// The requests that this cloud's leader answers for other clouds.
pub(crate) const TOPICS: &[Topic] = &[
    topic::<queues::ForwardedRequest>(),
    topic::<notifications::Exchange>(),
    topic::<queues::Copies>(),
    topic::<queues::ReadClock>(),
    topic::<audit::FetchPage>(),
    topic::<erasure::AskHoldings>(),
    topic::<traffic::dns::confirm::AskSerial>(),
    topic::<restore::Continuations>(),
    topic::<restore::ClosedChunk>(),
    topic::<backups::AskLatest>(),
    topic::<replacement::FetchRetired>(),
];

/// The requests that this cloud's leader answers for its followers.
pub(crate) fn methods(shared: &Arc<Shared>) -> Vec<(Method, Handler)> {
    vec![
        leader::method::<queues::ToLeader>(shared.clone()),
        leader::method::<register_heights::AskHeights>(shared.clone()),
        leader::method::<services::device_addresses::Observe>(shared.clone()),
    ]
}

/// Starts the tasks that run while this node leads its cloud. They are cancelled when it no longer does.
pub(crate) fn lead(shared: &Arc<Shared>, tasks: &mut JoinSet<()>) {
    tasks.spawn(billing::metering::lead(shared.clone()));
    tasks.spawn(erasure::lead(shared.clone()));
    tasks.spawn(notifications::lead(shared.clone()));
    tasks.spawn(queues::lead(shared.clone()));
    tasks.spawn(audit::lead(shared.clone()));
    tasks.spawn(backups::lead(shared.clone()));
}

/// Answers a domain's request from a node of version 0.2.0 or earlier, which has no topics.
pub(crate) async fn answer_older(shared: &Shared, from: &CloudId, question: Question) -> Option<Answer> {
    queues::older::answer(shared, from, question).await
}
