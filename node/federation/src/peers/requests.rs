//! Requests of domains from this cloud's leader to another cloud's. A domain implements [`CloudRequest`] and lists it in `domains/mod.rs`.
//!
//! They share the log streams, as [`Extension`] frames. A node that lacks a topic says so and keeps the connection.

use super::frames::Extension;
use super::{Shared, Stats};
use crate::peers::health::peer_status::{Link, Signal};
use crate::peers::replication::admission::{self, Refused};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

/// The most requests of one topic in flight on one stream.
pub(super) const MAX_REQUESTS: usize = 2_048;

/// A request to another cloud. Both the request and its answer are untrusted input, and must fit in 12 MiB.
pub trait CloudRequest: Serialize + DeserializeOwned + Send + 'static {
    /// Names the request and its encoding on the wire. A new encoding needs a new topic.
    const TOPIC: &'static str;
    type Answer: Serialize + DeserializeOwned + Send;

    /// Refuses a request that no correct cloud sends, or removes such parts. It runs before [`Self::answer`].
    fn admit(&mut self) -> Result<(), Refused>;

    /// Does the same for an answer, before the caller gets it.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused>;

    /// Runs on the other cloud's leader, concurrently with other requests. TLS has authenticated `from`, which may be convicted.
    fn answer(self, shared: &Shared, from: &CloudId) -> impl Future<Output = Self::Answer> + Send;
}

/// The handler of one type of request.
pub struct Topic {
    pub(super) name: &'static str,
    answer: for<'a> fn(&'a Shared, &'a CloudId, Bytes) -> BoxFuture<'a, Option<Bytes>>,
}

pub(crate) const fn topic<R: CloudRequest>() -> Topic {
    Topic { name: R::TOPIC, answer: decode_and_answer::<R> }
}

fn decode_and_answer<'a, R: CloudRequest>(
    shared: &'a Shared,
    from: &'a CloudId,
    body: Bytes,
) -> BoxFuture<'a, Option<Bytes>> {
    Box::pin(async move {
        let request = admission::decode(&body, R::admit).ok()?.into_inner();
        drop(body);
        let answer = request.answer(shared, from).await;
        Some(codec::encode(&answer).into())
    })
}

/// The response to a request of another cloud.
pub(super) async fn respond(shared: &Shared, from: &CloudId, id: u64, topic: &str, body: Bytes) -> Extension {
    let body = match shared.hooks.topics().iter().find(|known| known.name == topic) {
        Some(known) => (known.answer)(shared, from, body).await,
        None => None,
    };
    Extension::Response { id, body }
}

impl Link {
    async fn request<R: CloudRequest>(&self, request: R) -> Option<R::Answer> {
        let (body, (answer, answered)) = (codec::encode(&request).into(), oneshot::channel());
        drop(request);
        self.wishes.send(Signal::Request { topic: R::TOPIC, body, answer }).await.ok()?;
        Some(admission::decode(&answered.await.ok()??, R::admit_answer).ok()?.into_inner())
    }
}

/// The domains' view of the other clouds. Only a leader is connected to them.
impl Shared {
    /// Sends a request once. `None` if that cloud is not connected, does not know the request, or does not answer within `limit`.
    pub async fn request<R: CloudRequest>(&self, to: &CloudId, request: R, limit: Duration) -> Option<R::Answer> {
        timeout(limit, self.peer_status.link(to)?.request(request)).await.ok()?
    }

    /// A cloud's index in the genesis.
    pub(crate) fn position_of(&self, cloud: &CloudId) -> usize {
        self.directory.genesis.position(cloud).expect("the cloud is one of the genesis")
    }

    pub(crate) fn other_clouds(&self) -> Vec<CloudId> {
        self.peer_status.clouds()
    }

    /// The other clouds whose word counts.
    pub(crate) fn unconvicted_clouds(&self) -> Vec<CloudId> {
        let counts = |cloud: &CloudId| self.replica.read(|view| Ok(!view.state.is_flagged(cloud))).unwrap_or(false);
        self.other_clouds().into_iter().filter(counts).collect()
    }

    pub(crate) fn connected_clouds(&self) -> Vec<CloudId> {
        self.peer_status.links().into_iter().map(|link| link.cloud).collect()
    }

    /// Wakes when a cloud may have connected or disconnected.
    pub(crate) fn watch_connections(&self) -> watch::Receiver<u64> {
        self.peer_status.watch()
    }

    /// Whether another cloud has shown that this one runs on a restored backup.
    pub fn is_outdated(&self) -> Result<bool, Fatal> {
        self.peer_status.is_outdated(self)
    }

    /// Whether enough clouds have answered for [`Shared::is_outdated`] to be reliable.
    pub(crate) fn is_vouched_for(&self) -> bool {
        self.peer_status.is_vouched_for()
    }

    pub fn stats(&self) -> &Stats {
        &self.peer_status.stats
    }
}
