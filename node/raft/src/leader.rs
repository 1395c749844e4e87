//! Queries that only this cloud's leader can answer. Every node serves its own clients, so a follower forwards the
//! query and relays the answer.
//!
//! To add a query, give it a [`Method`], implement the leader's answer, and register the handler with the node's peer
//! RPC methods. `Replica::ask` then works on any node.

use super::network::call;
use super::{Leadership, ProposeError, Replica};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::ids::NodeId;
use tercetd_host::peer::{Handler, Method};

/// A query that only the leader can answer.
pub trait ForLeader: Serialize + DeserializeOwned + Send + 'static {
    /// The peer RPC method that carries the query.
    const METHOD: Method;
    type Answer: Serialize + DeserializeOwned + Send;
    /// The component of the node from which the Raft leader answers this type of query.
    type Node: Send + Sync + 'static;

    /// Answers the query on the leader. Fails with `NotLeader` if this node does not lead after all.
    fn answer(self, node: &Self::Node) -> impl Future<Output = Result<Self::Answer, ProposeError>> + Send;
}

/// Returns the peer RPC handler with which a leader answers the queries that followers forward. A query is never
/// forwarded a second time.
pub fn method<Q: ForLeader>(node: Arc<Q::Node>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, request| {
        let node = node.clone();
        Box::pin(async move {
            let question: Q = codec::decode(&request).map_err(|error| error.to_string())?;
            Ok(codec::encode(&question.answer(&node).await).into())
        })
    });
    (Q::METHOD, handler)
}

impl Replica {
    /// Returns the Raft leader's answer to a query. `limit` is the timeout if the leader is another node. Retries are
    /// left to the caller.
    pub async fn ask<Q: ForLeader>(
        &self,
        question: Q,
        node: &Q::Node,
        limit: Duration,
    ) -> Result<Q::Answer, ProposeError> {
        let Leadership { leader, is_leader, .. } = self.leadership().borrow().clone();
        match leader {
            _ if is_leader => question.answer(node).await,
            Some(leader) => self.ask_at(&leader, Q::METHOD, &question, limit).await,
            None => Err(ProposeError::NoLeader),
        }
    }

    /// Sends a query to the presumed leader, and returns its answer.
    pub(super) async fn ask_at<A: DeserializeOwned>(
        &self,
        leader: &NodeId,
        method: Method,
        question: &impl Serialize,
        limit: Duration,
    ) -> Result<A, ProposeError> {
        let mut leadership = self.leadership();
        let replaced = async {
            let other = |now: &Leadership| now.is_leader || now.leader.as_ref().is_some_and(|now| now != leader);
            // Waiting for a new Raft leader cannot fail, because the replica, which holds the sender of the leadership
            // channel, outlives this call.
            let _ = leadership.wait_for(other).await;
            // The Raft leader has changed. Wait one more heartbeat interval, because the old leader's answer to the
            // query may still be in flight.
            tokio::time::sleep(self.inner.heartbeat).await;
        };
        let answer = tokio::select! {
            biased;
            answer = call::<_, Result<A, ProposeError>>(&self.inner.peers, leader, method, question, limit) => answer,
            // A new leader was elected, and the old one has not answered. The caller can retry with the new leader.
            () = replaced => return Err(ProposeError::OutcomeUnknown),
        };
        answer.unwrap_or_else(|error| {
            tercetd_host::debug!(%leader, ?method, %error, "the leader did not answer");
            match error.kind() {
                // No connection to the Raft leader was made, so the query was certainly not sent.
                ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable => Err(ProposeError::NoLeader),
                _ => Err(ProposeError::OutcomeUnknown),
            }
        })
    }
}
