//! Why a connection to a node brought no answer: a text for the user, and a type for the code that chooses the advice.

use serde::Serialize;
use std::fmt;

/// The causes of a failed connection that have a remedy of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ConnectionFault {
    /// The client or the node has missed a rotation of the TLS authorities.
    OtherAuthority,
    /// The node's certificate does not name the host in its address.
    OtherHost,
    /// The node's certificate cannot be used for another reason, such as its expiry.
    BadCertificate,
    /// The node did not answer in time.
    TimedOut,
}

/// A failed connection. Its text is this client's own, never a node's.
#[derive(Debug, Clone)]
pub struct ConnectionError {
    pub(crate) text: String,
    pub(crate) fault: Option<ConnectionFault>,
    /// Whether the node at the address is not known to belong to the successor of a replaced cloud.
    pub(crate) is_other_node: bool,
}

impl ConnectionError {
    pub(crate) fn new(text: impl Into<String>, fault: Option<ConnectionFault>) -> Self {
        Self { text: text.into(), fault, is_other_node: false }
    }
}

impl fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for ConnectionError {}
