//! Client requests to a queue, their results, and delivery receipts.

use super::message::Key;
use super::stamps::Stamp;
use super::{MAX_LEASE_MS, MIN_LEASE_MS};
use crate::base::content::Content;
use crate::base::ids::Hash;
use crate::base::quote::shown;
use crate::base::rejection::Rejection;
use crate::base::signature::{PublicKey, Signature};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A client's request to one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Publishes messages. `signature` is the tenant's batch signature over them, which the proposing leader has
    /// verified.
    Publish {
        /// The messages to publish, at most `MAX_BATCH`. Each succeeds or fails on its own.
        messages: Vec<Content>,
        /// The tenant's public key, and its signature of this batch of messages.
        signature: Option<(PublicKey, Signature)>,
        /// How long each message of a `global-quorum` queue may take to become FINAL, in milliseconds. `None` uses the
        /// queue's timeout.
        timeout_ms: Option<u64>,
    },
    /// Delivers ready messages, and hides them from other consumers for the lease.
    Receive {
        /// The maximum number of messages to deliver.
        max: usize,
        /// The visibility timeout in milliseconds. `None` uses the queue's `lease_ms`.
        lease_ms: Option<u64>,
    },
    /// Acknowledges, returns or extends deliveries.
    Settle {
        /// The receipts of the deliveries to acknowledge, return or extend, at most `MAX_BATCH`. Each succeeds or fails
        /// on its own.
        receipts: Vec<Receipt>,
        /// What the consumer does with all of these deliveries: acknowledge them, return them or extend their leases.
        settlement: Settlement,
    },
    /// Returns dead letters to the queue: those with these keys, or else the oldest batch.
    Redrive {
        /// The dead letters to return, or `None` for the oldest batch.
        keys: Option<Vec<Key>>,
    },
    /// Deletes one batch of dead letters if `dead`, and otherwise one batch of the other messages.
    Purge {
        /// Whether to delete dead letters instead of the other messages.
        dead: bool,
    },
    /// Like `Publish`, under a salted batch signature.
    PublishSalted {
        /// The messages to publish, at most `MAX_BATCH`. Each succeeds or fails on its own.
        messages: Vec<Content>,
        /// The tenant's public key, and its signature of this batch of messages.
        signature: (PublicKey, Signature),
        /// Gives the batch's random leaves. It must not reach the state, where it would outlive an erased message.
        salt: Hash,
        /// As in `Publish`.
        timeout_ms: Option<u64>,
    },
}

/// The options of a request from rules 11 on.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// Fail unless a second cloud stores the change.
    pub never_alone: bool,
    /// Answer a publish before a second cloud has it. In the Raft log, it is set whenever that may happen.
    pub no_wait: bool,
    /// The hash of a receive's attempt ID. A retry gets the same leases.
    pub attempt: Option<u64>,
    /// Deliver consecutive messages of a group together.
    pub whole_groups: bool,
    /// Acknowledge a message by the receipt of any of its deliveries.
    pub any_receipt: bool,
    /// Purge only the messages up to this position.
    pub upto: Option<Stamp>,
    /// Only count what a purge would discard.
    pub dry_run: bool,
}

/// A tenant's public key, its signature of a batch of messages, and the batch's salt if it has one.
pub type Signed = (PublicKey, Signature, Option<Hash>);

impl Request {
    /// The request that publishes these messages. Without a salt, it is one that every version can read.
    pub fn publish(messages: Vec<Content>, signed: Option<Signed>, timeout_ms: Option<u64>) -> Self {
        match signed {
            Some((key, bytes, Some(salt))) => {
                Self::PublishSalted { messages, signature: (key, bytes), salt, timeout_ms }
            }
            _ => Self::Publish { messages, signature: signed.map(|(key, bytes, _)| (key, bytes)), timeout_ms },
        }
    }

    /// The messages, if this request publishes.
    pub fn messages(&self) -> Option<&[Content]> {
        match self {
            Self::Publish { messages, .. } | Self::PublishSalted { messages, .. } => Some(messages),
            Self::Receive { .. } | Self::Settle { .. } | Self::Redrive { .. } | Self::Purge { .. } => None,
        }
    }

    /// The signature of the messages, if there is one.
    pub fn signed(&self) -> Option<Signed> {
        match *self {
            Self::Publish { signature, .. } => signature.map(|(key, bytes)| (key, bytes, None)),
            Self::PublishSalted { signature: (key, bytes), salt, .. } => Some((key, bytes, Some(salt))),
            Self::Receive { .. } | Self::Settle { .. } | Self::Redrive { .. } | Self::Purge { .. } => None,
        }
    }
}

/// A consumer's response to a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    /// Marks the message as processed, so that this cloud does not deliver it again.
    Acknowledge,
    /// Returns the message for another delivery. After `max_deliveries` it becomes a dead letter.
    GiveBack {
        /// The time until the returned message may be delivered again, in milliseconds.
        delay_ms: u64,
    },
    /// Extends the delivery's lease, counted from now.
    Extend {
        /// The visibility timeout in milliseconds. `None` uses the queue's `lease_ms`.
        lease_ms: Option<u64>,
    },
}

/// The result of a `Request` that was not refused as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// For each message: `true` if it is new, `false` if it is a duplicate, or its rejection.
    Published(Vec<Result<bool, Rejection>>),
    /// One receipt for each delivered message.
    Received(Vec<Receipt>),
    /// For each receipt, in the order of the request: whether acknowledging, returning or extending its delivery
    /// succeeded.
    Settled(Vec<Result<(), Rejection>>),
    /// The number of messages that were redriven or purged, and the number that remain.
    Moved {
        /// The number of messages that this request redrove or purged.
        count: u64,
        /// The number of messages that are left for a further redrive or purge request, because each handles only one
        /// batch.
        left: u64,
    },
}

/// Names one delivery of one message, by one cloud under one fencing token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The hash of the delivered message's id, which identifies the message within its queue.
    pub key: Key,
    /// Which delivery of the message this is, counted from 1.
    pub delivery: u64,
    /// The queue's fencing token at the time of the delivery.
    pub fencing: u64,
    /// The delivering cloud's position in the genesis.
    pub cloud: u8,
}

/// Returns a delivery's lease (visibility timeout) in milliseconds unchanged if its length is allowed, or else refuses
/// it.
pub fn lease_within_limits(ms: u64) -> Result<u64, Rejection> {
    match ms {
        MIN_LEASE_MS..=MAX_LEASE_MS => Ok(ms),
        _ => Err(Rejection::InvalidContent(format!(
            "a lease must be between {MIN_LEASE_MS} ms and 12 hours, but is {ms} ms"
        ))),
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}.{}.{}.{}", self.key.0, self.delivery, self.fencing, self.cloud)
    }
}

impl FromStr for Receipt {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let [key, delivery, fencing, cloud] = text.splitn(4, '.').collect::<Vec<_>>()[..] else { return None };
            let key = Key(u128::from_str_radix(key, 16).ok()?);
            Some(Self {
                key,
                delivery: delivery.parse().ok()?,
                fencing: fencing.parse().ok()?,
                cloud: cloud.parse().ok()?,
            })
        };
        read()
            .ok_or_else(|| format!("{} is not a valid receipt; send the one that came with the delivery", shown(text)))
    }
}
