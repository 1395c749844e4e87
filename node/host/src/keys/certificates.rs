//! One certificate authority per plane: `peer` for connections between nodes, `client` for the API. A peer certificate
//! identifies its node only by a URI, `tercet://<fed_id>/<node>`.

use super::files::KeyError;
use crate::config::Host;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
};
use tercet_core::ids::{FedId, NodeId};
use time::{Duration, OffsetDateTime};

/// How long certificates are valid.
pub const VALID_DAYS: i64 = 3650;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plane {
    Peer,
    Client,
}

impl Plane {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Client => "client",
        }
    }

    fn authority_name(self) -> &'static str {
        match self {
            Self::Peer => "Tercet peer CA",
            Self::Client => "Tercet client CA",
        }
    }
}

/// A certificate and its private key, in PEM form.
pub struct Pair {
    pub cert_pem: String,
    pub key_pem: String,
}

/// Signs the certificates of one plane.
pub struct Authority {
    pub pair: Pair,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn make(plane: Plane, fed: &FedId) -> Result<Self, KeyError> {
        Self::sign_itself(plane, fed, KeyPair::generate()?)
    }

    /// Issues a fresh authority certificate for an existing private key. The name and key stay the same, so the old and
    /// new certificates are interchangeable as trust anchors.
    pub fn renew(plane: Plane, fed: &FedId, key_pem: &str) -> Result<Self, KeyError> {
        Self::sign_itself(plane, fed, KeyPair::from_pem(key_pem)?)
    }

    fn sign_itself(plane: Plane, fed: &FedId, key: KeyPair) -> Result<Self, KeyError> {
        let params = authority_params(plane, fed);
        let pair = Pair { cert_pem: params.self_signed(&key)?.pem(), key_pem: key.serialize_pem() };
        Ok(Self { pair, issuer: Issuer::new(params, key) })
    }

    /// The authority that `make` made for this federation, from its private key.
    pub fn load(plane: Plane, fed: &FedId, pair: Pair) -> Result<Self, KeyError> {
        let key = KeyPair::from_pem(&pair.key_pem)?;
        Ok(Self { pair, issuer: Issuer::new(authority_params(plane, fed), key) })
    }

    /// Issues a node's peer certificate with a new key. It is valid for both client and server authentication.
    pub fn certify_peer(&self, fed: &FedId, node: &NodeId) -> Result<Pair, KeyError> {
        with_new_key(|key| self.certify_peer_key(fed, node, key))
    }

    /// Issues a certificate with a new key for a node's API, which clients reach at `host`.
    pub fn certify_api(&self, node: &NodeId, host: &Host) -> Result<Pair, KeyError> {
        with_new_key(|key| self.certify_api_key(node, host, key))
    }

    /// The certificate of [`Self::certify_peer`] for a key that stays on its node. `key` comes from [`tls_public_key`].
    #[doc(hidden)]
    pub fn certify_peer_key(&self, fed: &FedId, node: &NodeId, key: &[u8]) -> Result<String, KeyError> {
        let uri = SanType::URI(peer_uri(fed, node).try_into()?);
        self.certify(node, key, vec![uri], &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// The certificate of [`Self::certify_api`] for a key that stays on its node.
    #[doc(hidden)]
    pub fn certify_api_key(&self, node: &NodeId, host: &Host, key: &[u8]) -> Result<String, KeyError> {
        let name = match host {
            Host::Ip(ip) => SanType::IpAddress(*ip),
            Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
        };
        self.certify(node, key, vec![name], &[ExtendedKeyUsagePurpose::ServerAuth])
    }

    fn certify(
        &self,
        node: &NodeId,
        key: &[u8],
        names: Vec<SanType>,
        uses: &[ExtendedKeyUsagePurpose],
    ) -> Result<String, KeyError> {
        let mut params = base_params(node.as_str());
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        Ok(params.signed_by(&P256Point(key), &self.issuer)?.pem())
    }
}

/// The length of a node's public TLS key, an uncompressed P-256 point.
#[doc(hidden)]
pub const TLS_KEY_BYTES: usize = 65;

struct P256Point<'a>(&'a [u8]);

impl PublicKeyData for P256Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A node's private TLS key, in PEM form.
#[doc(hidden)]
pub fn make_tls_key() -> Result<String, KeyError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

#[doc(hidden)]
pub fn tls_public_key(key_pem: &str) -> Result<Vec<u8>, KeyError> {
    Ok(KeyPair::from_pem(key_pem)?.public_key_raw().to_vec())
}

fn with_new_key(certify: impl FnOnce(&[u8]) -> Result<String, KeyError>) -> Result<Pair, KeyError> {
    let key_pem = make_tls_key()?;
    Ok(Pair { cert_pem: certify(&tls_public_key(&key_pem)?)?, key_pem })
}

/// The URI by which a peer certificate identifies its node.
pub fn peer_uri(fed: &FedId, node: &NodeId) -> String {
    format!("tercet://{fed}/{node}")
}

fn authority_params(plane: Plane, fed: &FedId) -> CertificateParams {
    // The federation is part of the name, so that authorities of two clusters are never mixed up.
    let mut params = base_params(&format!("{} {}", plane.authority_name(), &fed.to_string()[..16]));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn base_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    // Validity starts long before. Otherwise a clock that is ahead during a rotation would lock every client out, also from the next rotation.
    params.not_before = now - Duration::days(VALID_DAYS);
    params.not_after = now + Duration::days(VALID_DAYS);
    params
}
