//! Client requests to a queue, their results, and delivery receipts.

use super::message::Key;
use super::{MAX_LEASE_MS, MIN_LEASE_MS};
use crate::base::content::Content;
use crate::base::quote::shown;
use crate::base::rejection::Rejection;
use crate::base::signature::{PublicKey, Signature};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Publishes messages. `signature` is the tenant's batch signature over them, which the proposing leader has
    /// verified.
    Publish {
        messages: Vec<Content>,
        signature: Option<(PublicKey, Signature)>,
        timeout_ms: Option<u64>,
    },
    Receive {
        max: usize,
        lease_ms: Option<u64>,
    },
    Settle {
        receipts: Vec<Receipt>,
        settlement: Settlement,
    },
    /// Returns dead letters to the queue: those with these keys, or else the oldest batch.
    Redrive {
        keys: Option<Vec<Key>>,
    },
    /// Deletes one batch of dead letters if `dead`, and otherwise one batch of the other messages.
    Purge {
        dead: bool,
    },
}

/// A consumer's response to a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    Acknowledge,
    GiveBack {
        delay_ms: u64,
    },
    /// Extends the delivery's lease, counted from now.
    Extend {
        lease_ms: Option<u64>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// For each message: `true` if it is new, `false` if it is a duplicate, or its rejection.
    Published(Vec<Result<bool, Rejection>>),
    Received(Vec<Receipt>),
    Settled(Vec<Result<(), Rejection>>),
    /// The number of messages that were redriven or purged, and the number that remain.
    Moved {
        count: u64,
        left: u64,
    },
}

/// Names one delivery of one message, by one cloud under one fencing token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub key: Key,
    pub delivery: u64,
    pub fencing: u64,
    /// The delivering cloud's position in the genesis.
    pub cloud: u8,
}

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
