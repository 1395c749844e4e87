//! Peer connections: mutual TLS 1.3 (`tls.rs`), and on top of it one request-response protocol shared by Raft and
//! signing. Federation streams use the frames directly.
//!
//! The first frame of a connection names its [`Service`] and the caller's rules. A node refuses a caller with other
//! rules than its own. For `Cloud`, a request frame is an 8-byte ID, a method byte and the payload; a response frame is
//! the ID, a status byte and the payload. Responses may arrive in any order.
//! Nothing here retries, because only the caller knows whether that is safe.

mod client;
mod names;
mod reach;
mod server;
#[cfg(test)]
mod tests;
pub mod tls;
#[cfg(test)]
mod tls_tests;

pub use client::PeerClient;
pub use server::PeerServer;

use crate::env::Connection;
use bytes::{BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use std::sync::Arc;
use tercet_core::ids::NodeId;
use tercet_core::rules::RULES;
use tokio::sync::Semaphore;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Service {
    /// Requests and answers within a cloud: Raft, signing, forwarding (see [`Method`]).
    Cloud = 1,
    /// A log stream between clouds.
    Federation = 2,
    /// One exchange of member lists (`members/exchange.rs`).
    MemberLists = 3,
}

impl Service {
    /// The first frame of a connection to this service: its byte, and then the rules of this program.
    pub fn first_frame(self) -> Bytes {
        [&[self as u8][..], &RULES.to_be_bytes()].concat().into()
    }

    /// The service that a first frame asks for. Returns `None` if a program of another release has sent the frame.
    pub fn of_first_frame(frame: &[u8]) -> Option<Self> {
        [Self::Cloud, Self::Federation, Self::MemberLists].into_iter().find(|service| service.first_frame() == frame)
    }
}

/// In place of a method: the first request of a `Cloud` connection names the caller's epoch, and needs no answer. Each epoch has its own
/// Raft group, whose log must never mix with another's.
const EPOCH: u8 = 255;

/// Methods of the `Cloud` service: the first byte of each request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Method {
    RaftAppend = 1,
    RaftVote = 2,
    RaftPreVote = 3,
    RaftSnapshot = 4,
    /// A follower signs the note at a log index.
    Sign = 5,
    /// A follower forwards a command to the leader.
    Propose = 6,
    /// A follower forwards a question about a lease to the leader.
    Lease = 7,
    /// A follower signs its cloud's vote on a lease.
    SignLease = 8,
    /// A leader asks another member to take over leadership.
    RaftTransfer = 9,
    /// A follower forwards a client's queue request to the leader.
    Queue = 11,
    /// A follower asks the leader whether the cloud reaches a quorum of clouds.
    Contact = 12,
    /// A node asks another member for its local alerts.
    LocalAlerts = 13,
    /// A node passes a request for container logs, or a device's answer, to another member.
    Logs = 14,
    /// A node asks another for its public key in the next signer set.
    NextKey = 24,
    /// A node asks another member whether erased payloads are gone from its files.
    Erasure = 30,
    /// A node asks another member whether the cloud is known not to be a copy, and whom it has heard signing.
    NotACopy = 16,
    /// A follower asks the leader how far the other clouds have executed the register.
    Heights = 40,
    /// A follower tells the leader whether a device's heartbeat came from the address that it claims.
    DeviceAddress = 41,
    /// A follower asks the leader which log index a read of values must wait for.
    ReadIndex = 42,
    /// A leader asks a follower whether it lacks the leader's faults.
    Fitness = 50,
    /// A follower signs its cloud's statements about the register's blocks.
    SignStatements = 51,
    /// A node asks another member to sign a part of a tenant's period.
    SignPeriod = 52,
}

impl Method {
    const ALL: [Self; 22] = [
        Self::RaftAppend,
        Self::RaftVote,
        Self::RaftPreVote,
        Self::RaftSnapshot,
        Self::Sign,
        Self::Propose,
        Self::Lease,
        Self::SignLease,
        Self::RaftTransfer,
        Self::Queue,
        Self::Contact,
        Self::LocalAlerts,
        Self::Logs,
        Self::NextKey,
        Self::Erasure,
        Self::NotACopy,
        Self::Heights,
        Self::DeviceAddress,
        Self::ReadIndex,
        Self::Fitness,
        Self::SignStatements,
        Self::SignPeriod,
    ];

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|method| *method as u8 == byte)
    }
}

/// The bounds on one connection's requests in flight. Each class has its own, so that waiting proposals never hold up heartbeats.
struct Slots {
    proposals: Arc<Semaphore>,
    forwarded: Arc<Semaphore>,
    /// Raft answers nothing else while it installs a snapshot, but must still report its progress.
    snapshots: Arc<Semaphore>,
    others: Arc<Semaphore>,
}

impl Slots {
    fn new() -> Self {
        let [proposals, forwarded] = [MAX_PROPOSALS_IN_FLIGHT; 2].map(|most| Arc::new(Semaphore::new(most)));
        let [snapshots, others] = [MAX_REQUESTS_IN_FLIGHT; 2].map(|most| Arc::new(Semaphore::new(most)));
        Self { proposals, forwarded, snapshots, others }
    }

    fn of(&self, method: Method) -> Arc<Semaphore> {
        let slots = match method {
            Method::Propose => &self.proposals,
            Method::Queue | Method::Heights | Method::DeviceAddress | Method::ReadIndex => &self.forwarded,
            Method::RaftSnapshot => &self.snapshots,
            _ => &self.others,
        };
        slots.clone()
    }
}

/// Maximum forwarded commands in flight on one connection. Beyond that, the client waits and the server refuses.
const MAX_PROPOSALS_IN_FLIGHT: usize = 1024;
/// Maximum requests in flight on one connection, for each of the other classes.
const MAX_REQUESTS_IN_FLIGHT: usize = 256;

/// Answers the requests of one method. The returned futures are first polled in the order in which the requests
/// arrived.
pub type Handler = Arc<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;
/// Takes over a federation connection.
pub type StreamHandler = Arc<dyn Fn(Connection) -> BoxFuture<'static, ()> + Send + Sync>;

/// Bytes before the payload: the request's id, and its method or the answer's status.
const HEADER_BYTES: usize = 9;
const STATUS_OK: u8 = 0;
const STATUS_FAILED: u8 = 1;

fn frame(id: u64, kind: u8, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + payload.len());
    out.put_u64(id);
    out.put_u8(kind);
    out.put_slice(payload);
    out.freeze()
}

/// Splits a frame into its id, its method or status, and its payload. Returns `None` if the frame is too short.
pub fn unframe(mut frame: Bytes) -> Option<(u64, u8, Bytes)> {
    let header = frame.get(..HEADER_BYTES)?;
    let id = u64::from_be_bytes(header[..8].try_into().ok()?);
    let kind = header[8];
    Some((id, kind, frame.split_off(HEADER_BYTES)))
}
