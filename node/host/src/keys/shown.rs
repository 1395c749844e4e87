//! The certificates that this node presents. They can be replaced at runtime: each new connection uses the latest.

use super::{KeyError, Plane, TlsIdentity, fingerprint};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, SignatureScheme};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tercet_core::time::{DAY_MS, WallMillis};

/// The expiry time of a certificate, or of its authority if that is sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateEnd {
    pub plane: Plane,
    pub ends: WallMillis,
}

impl CertificateEnd {
    /// The whole days until expiry. The result is negative after expiry.
    pub fn days_left(&self, now: WallMillis) -> i64 {
        let millis = |time: WallMillis| i64::try_from(time.0).unwrap_or(i64::MAX);
        millis(self.ends).saturating_sub(millis(now)).div_euclid(DAY_MS as i64)
    }
}

/// The certificates that a node presents to other nodes and to clients.
#[derive(Debug, Clone)]
pub struct Certificates {
    pub peer: Arc<Shown>,
    pub client: Arc<Shown>,
}

impl Certificates {
    pub fn new(peer: &TlsIdentity, client: &TlsIdentity) -> Result<Self, KeyError> {
        Ok(Self { peer: Shown::new(Plane::Peer, peer)?, client: Shown::new(Plane::Client, client)? })
    }

    pub fn ends(&self) -> Vec<CertificateEnd> {
        [&self.client, &self.peer].map(|shown| shown.end()).to_vec()
    }
}

/// The certificate that a node presents on one plane (peer or client), and the authorities that it trusts there.
#[derive(Debug)]
pub struct Shown {
    plane: Plane,
    /// The authority of the certificate that this node started with.
    ca: CertificateDer<'static>,
    /// The authorities that this node trusts now.
    authorities: RwLock<Vec<CertificateDer<'static>>>,
    current: RwLock<Current>,
}

#[derive(Debug)]
struct Current {
    certified: Arc<CertifiedKey>,
    issuer: CertificateDer<'static>,
    ends: WallMillis,
}

impl Shown {
    pub fn new(plane: Plane, identity: &TlsIdentity) -> Result<Arc<Self>, KeyError> {
        let authorities = RwLock::new(vec![identity.ca.clone()]);
        Ok(Arc::new(Self { plane, ca: identity.ca.clone(), authorities, current: RwLock::new(Current::of(identity)?) }))
    }

    pub fn authority(&self) -> &CertificateDer<'static> {
        &self.ca
    }

    #[doc(hidden)]
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.authorities.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The authority of the current certificate.
    #[doc(hidden)]
    pub fn issuer(&self) -> CertificateDer<'static> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).issuer.clone()
    }

    /// Trusts these authorities and shows this certificate from now on, and says whether anything changed. The authorities must
    /// include the certificate's issuer and one that is trusted already: otherwise the files are probably another cluster's.
    #[doc(hidden)]
    pub fn reload(&self, identity: &TlsIdentity, authorities: Vec<CertificateDer<'static>>) -> Result<bool, KeyError> {
        let before = self.authorities();
        let is_continued =
            authorities.iter().any(|ca| before.iter().any(|known| fingerprint(known) == fingerprint(ca)));
        if !is_continued || !authorities.iter().any(|ca| is_issuer(ca, &identity.cert)) {
            return Err(KeyError::OtherAuthority);
        }
        let is_news = authorities != before;
        *self.authorities.write().unwrap_or_else(PoisonError::into_inner) = authorities;
        Ok(self.replace(identity)? | is_news)
    }

    /// Presents this certificate from now on, and returns whether it changed. It refuses a certificate that no trusted
    /// authority issued.
    pub fn replace(&self, identity: &TlsIdentity) -> Result<bool, KeyError> {
        let fresh = Current::of(identity)?;
        if !self.authorities().iter().any(|ca| is_issuer(ca, &identity.cert)) {
            return Err(KeyError::OtherAuthority);
        }
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let is_news = current.certified.cert != fresh.certified.cert || current.ends != fresh.ends;
        *current = fresh;
        Ok(is_news)
    }

    pub fn end(&self) -> CertificateEnd {
        let ends = self.current.read().unwrap_or_else(PoisonError::into_inner).ends;
        CertificateEnd { plane: self.plane, ends }
    }

    fn certified(&self) -> Arc<CertifiedKey> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).certified.clone()
    }
}

impl Current {
    fn of(identity: &TlsIdentity) -> Result<Self, rustls::Error> {
        let provider = tercet_api::tls::provider();
        let certified = CertifiedKey::from_der(vec![identity.cert.clone()], identity.key.clone_key(), &provider)?;
        let ends = end_of(&identity.cert)?.min(end_of(&identity.ca)?);
        Ok(Self { certified: Arc::new(certified), issuer: identity.ca.clone(), ends })
    }
}

impl ResolvesServerCert for Shown {
    fn resolve(&self, _client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified())
    }
}

impl ResolvesClientCert for Shown {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.certified())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns a certificate's expiry time. webpki checks the time first and reports `not_after` in its error, so the
/// certificate is verified at a time when it must have expired.
pub(super) fn end_of(certificate: &CertificateDer<'_>) -> Result<WallMillis, rustls::Error> {
    let bad = |_| rustls::Error::InvalidCertificate(CertificateError::BadEncoding);
    let never = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(bad)?;
    match parsed.verify_for_usage(&[], &[], &[], never, webpki::KeyUsage::server_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Ok(WallMillis(not_after.as_secs().saturating_mul(1000))),
        Err(other) => Err(bad(other)),
        Ok(_) => Ok(WallMillis(u64::MAX)),
    }
}

/// Whether an authority signed a certificate, even if the certificate has expired.
pub(super) fn is_issuer(ca: &CertificateDer<'_>, certificate: &CertificateDer<'_>) -> bool {
    let algorithms = tercet_api::tls::provider().signature_verification_algorithms.all;
    let parsed =
        (webpki::anchor_from_trusted_cert(ca), webpki::EndEntityCert::try_from(certificate), end_of(certificate));
    let (Ok(anchor), Ok(parsed), Ok(end)) = parsed else { return false };
    let (anchors, at) = ([anchor], UnixTime::since_unix_epoch(Duration::from_millis(end.0)));
    parsed.verify_for_usage(algorithms, &anchors, &[], at, webpki::KeyUsage::server_auth(), None, None).is_ok()
}

#[cfg(test)]
mod tests {
    use super::super::certificates::VALID_DAYS;
    use super::super::{Authority, Pair};
    use super::*;
    use crate::config::Host;
    use crate::env::{Os, WallClock};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::pki_types::pem::PemObject;
    use tercet_core::ids::{FedId, NodeId};

    fn identity(ca: &Authority, pair: &Pair) -> TlsIdentity {
        TlsIdentity {
            ca: CertificateDer::from_pem_slice(ca.pair.cert_pem.as_bytes()).unwrap(),
            cert: CertificateDer::from_pem_slice(pair.cert_pem.as_bytes()).unwrap(),
            key: PrivateKeyDer::from_pem_slice(pair.key_pem.as_bytes()).unwrap(),
        }
    }

    fn host() -> Host {
        Host::Name("aws.example".into())
    }

    #[test]
    fn a_certificate_tells_when_it_ends_and_can_be_replaced() {
        let ca = Authority::make(Plane::Client, &FedId([1; 32])).unwrap();
        let certify = || ca.certify_api(&NodeId::new("aws-1").unwrap(), &host()).unwrap();
        let first = identity(&ca, &certify());
        let shown = Shown::new(Plane::Client, &first).unwrap();
        assert_eq!(shown.end().days_left(Os.now()), VALID_DAYS - 1, "a part of the last day is over");
        let after = WallMillis(shown.end().ends.0 + 1);
        assert_eq!(shown.end().days_left(after), -1);
        assert!(!shown.replace(&first).unwrap());
        let second = identity(&ca, &certify());
        assert!(shown.replace(&second).unwrap());
        assert_eq!(shown.certified().cert, std::slice::from_ref(&second.cert));
        // The authority's own certificate was renewed as well: its key is the same, so everybody believes it.
        let renewed = Authority::renew(Plane::Client, &FedId([1; 32]), &ca.pair.key_pem).unwrap();
        let third = identity(&renewed, &renewed.certify_api(&NodeId::new("aws-1").unwrap(), &host()).unwrap());
        assert!(shown.replace(&third).unwrap());
        let other = Authority::make(Plane::Client, &FedId([1; 32])).unwrap();
        let foreign = identity(&other, &other.certify_api(&NodeId::new("aws-1").unwrap(), &host()).unwrap());
        assert!(matches!(shown.replace(&foreign), Err(KeyError::OtherAuthority)));
        assert_eq!(shown.certified().cert, [third.cert]);
    }

    #[test]
    fn an_authority_is_replaced_only_through_an_overlap() {
        let [old, new] = [(); 2].map(|()| {
            let ca = Authority::make(Plane::Client, &FedId([1; 32])).unwrap();
            identity(&ca, &ca.certify_api(&NodeId::new("aws-1").unwrap(), &host()).unwrap())
        });
        let (shown, both) = (Shown::new(Plane::Client, &old).unwrap(), vec![old.ca.clone(), new.ca.clone()]);
        assert!(shown.reload(&new, vec![new.ca.clone()]).is_err());
        assert!(shown.reload(&old, both.clone()).unwrap());
        assert!(shown.reload(&old, vec![new.ca.clone()]).is_err(), "it would not trust itself");
        assert_eq!(shown.authorities(), both);
        assert!(shown.reload(&new, both).unwrap() && shown.reload(&new, vec![new.ca.clone()]).unwrap());
        assert_eq!(shown.issuer(), new.ca);
        assert!(shown.replace(&old).is_err());
    }
}
