//! Gives a type to the cause of a failed connection. The variants of [`Failure`] are public and hold only a text, so
//! that text is read here. It is this client's own, never a node's.

use crate::connection::certificates::{OTHER_AUTHORITY, OTHER_HOST, SUBJECT};
use crate::connection::http::Failure;
use serde::Serialize;

/// Why a connection to a node brought no answer.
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

impl Failure {
    /// The cause of this failure; `None` for a refusal, and for any cause without a variant.
    pub fn fault(&self) -> Option<ConnectionFault> {
        let (Self::Unsent(why) | Self::Lost(why)) = self else { return None };
        Some(match why {
            _ if why.starts_with(OTHER_AUTHORITY) => ConnectionFault::OtherAuthority,
            _ if why.starts_with(OTHER_HOST) => ConnectionFault::OtherHost,
            _ if why.starts_with(SUBJECT) => ConnectionFault::BadCertificate,
            _ if why.contains("timed out") => ConnectionFault::TimedOut,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::certificates::explain;
    use rustls::CertificateError as Bad;

    #[test]
    fn a_certificate_fault_comes_from_the_handshake_and_never_from_a_refusal() {
        let fault = |bad| Failure::Unsent(explain(&rustls::Error::InvalidCertificate(bad)).unwrap()).fault();
        assert_eq!(fault(Bad::BadSignature), Some(ConnectionFault::OtherAuthority));
        assert_eq!(fault(Bad::Expired), Some(ConnectionFault::BadCertificate));
        let problem = serde_json::from_value(serde_json::json!({ "detail": OTHER_AUTHORITY })).unwrap();
        assert_eq!(Failure::Refused { problem, retry_after: None }.fault(), None);
    }
}
