//! Explains TLS certificate errors from a node: what is wrong with the certificate, and how to fix it.

use crate::connection::context::AccessFile;
use crate::connection::fault::{ConnectionError, ConnectionFault};
use rustls::CertificateError as Bad;
use rustls::pki_types::UnixTime;
use std::error::Error;
use std::io;
use std::path::Path;
use tercet_core::time::WallMillis;

const OTHER_AUTHORITY: &str = "its certificate is not signed by the authority that this client has";
const RENEW: &str =
    "run `tercetd certificates renew` where the cluster was created; nodes load new certificates without a restart";

/// Explains the certificate error behind this failure, for a client with this CA file; `None` if it is not a certificate error.
pub(crate) fn explain(error: &(dyn Error + 'static), ca: Option<&Path>) -> Option<ConnectionError> {
    let bad = fault(error)?;
    let fault = match bad {
        Bad::BadSignature => ConnectionFault::OtherAuthority,
        Bad::NotValidForNameContext { .. } => ConnectionFault::OtherHost,
        _ => ConnectionFault::BadCertificate,
    };
    let is_other_node = matches!(bad, Bad::ApplicationVerificationFailure);

    Some(ConnectionError { text: describe(bad, ca), fault: Some(fault), is_other_node })
}

/// Whether no trusted authority has signed the node's certificate.
pub(crate) fn is_unknown_authority(error: &(dyn Error + 'static)) -> bool {
    matches!(fault(error), Some(Bad::UnknownIssuer | Bad::BadSignature))
}

fn fault<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Bad> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(rustls::Error::InvalidCertificate(bad)) = error.downcast_ref() {
            return Some(bad);
        }
        // `io::Error::source` skips the error that it wraps, so unwrap that one explicitly.
        let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = held.map(|held| held as &(dyn Error + 'static)).or_else(|| error.source());
    }
    None
}

fn describe(bad: &Bad, ca: Option<&Path>) -> String {
    match bad {
        Bad::ExpiredContext { time, not_after } => {
            format!("its certificate expired on {} (today is {}): {RENEW}", date(*not_after), date(*time))
        }
        Bad::Expired => format!("its certificate has expired: {RENEW}"),
        Bad::NotValidYetContext { time, not_before } => format!(
            "its certificate is valid from {}, but this machine's clock says {}: correct this clock, or the issuing machine's",
            date(*not_before),
            date(*time)
        ),
        Bad::NotValidYet => "its certificate is not valid yet: check this machine's clock".to_owned(),
        Bad::NotValidForNameContext { expected, .. } => format!(
            "its certificate does not name {}; if the address in cluster.toml is right, {RENEW}; if not, correct it there \
             and run `tercetd context`",
            expected.to_str()
        ),
        Bad::UnknownIssuer => {
            "its certificate is from another cluster's authority; check that you use the right context, or write it \
             again with `tercetd context`"
                .to_owned()
        }
        // A rotated authority keeps the name of the old one, so a missed rotation shows up as a bad signature.
        Bad::BadSignature if ca.is_some_and(|path| AccessFile::read(path).is_ok()) => format!(
            "{OTHER_AUTHORITY}, and no quorum of clouds has offered another that the root keys signed; after `tercetd rotate tls`, \
             an administrator can update this access file with `tercet account create NAME --context-out FILE`"
        ),
        Bad::BadSignature => format!(
            "{OTHER_AUTHORITY}; after `tercetd rotate tls`, copy the current ca/client.pem from the cluster folder to {}, \
             or the current certificates to the node",
            ca.map_or_else(|| "this client".to_owned(), |ca| format!("{} on this machine", ca.display()))
        ),
        Bad::ApplicationVerificationFailure => crate::connection::node_name::OTHER_NODE.to_owned(),
        other => format!("its certificate cannot be used: {other}"),
    }
}

fn date(time: UnixTime) -> String {
    let time = WallMillis(time.as_secs().saturating_mul(1000)).to_rfc3339();
    time.split('T').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_certificate_that_ended_is_found_beneath_other_errors() {
        let day = |days: u64| UnixTime::since_unix_epoch(Duration::from_secs(days * 24 * 60 * 60));
        let ended = rustls::Error::InvalidCertificate(Bad::ExpiredContext { time: day(101), not_after: day(100) });
        let beneath = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, ended));
        let ConnectionError { text, fault, .. } = explain(&beneath, None).unwrap();
        assert_eq!(fault, Some(ConnectionFault::BadCertificate));
        assert!(text.contains("expired on 1970-04-11 (today is 1970-04-12)"), "{text}");
        assert!(explain(&io::Error::other(OTHER_AUTHORITY), None).is_none());
    }

    #[test]
    fn a_client_that_missed_a_rotation_is_told_which_file_to_copy() {
        let missed = rustls::Error::InvalidCertificate(Bad::BadSignature);
        let ConnectionError { text, fault, .. } = explain(&missed, Some(Path::new("/etc/rack-1/ca.pem"))).unwrap();
        assert_eq!(fault, Some(ConnectionFault::OtherAuthority));
        assert!(text.contains("to /etc/rack-1/ca.pem on this machine"), "{text}");
        assert!(text.contains("copy the current ca/client.pem"), "{text}");
    }
}
