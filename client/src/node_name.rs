//! Checks which node a TLS certificate was issued to. A successor may have its predecessor's addresses, and the predecessor's
//! certificates stay valid for those. Only the node's name tells them apart, so it is checked before a request is sent.

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use tercet_core::ids::NodeId;

/// Why a request was not sent to the server at a successor's address.
pub(crate) const OTHER_NODE: &str =
    "its certificate was issued to another node; if a node of the replaced cloud still runs at this address, stop it";
/// Why a request was not sent to a node that is not known to be a successor's.
pub(crate) const REPLACED: &str =
    "its cloud was replaced, and no member list of the successor names this node; start the successor's nodes";

/// The DER encoding of a common name's object identifier, followed by the tag of a UTF-8 string.
const COMMON_NAME: [u8; 6] = [0x06, 0x03, 0x55, 0x04, 0x03, 0x0c];

/// The usual verification of a server, followed by a comparison of the common name.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    node: NodeId,
}

/// Whether a request failed for this reason because of the node's name.
pub(crate) fn explains(why: &str) -> bool {
    [OTHER_NODE, REPLACED].contains(&why)
}

/// The TLS settings for connections to this node alone.
pub(crate) fn tls_config(ca_pem: &[u8], node: &NodeId) -> Result<ClientConfig, String> {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem).flatten());
    let usual = WebPkiServerVerifier::builder(authorities.into()).build().map_err(|error| error.to_string())?;
    let mut config = ClientConfig::builder_with_protocol_versions(&[&rustls::version::TLS13])
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { usual, node: node.clone() }))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    Ok(config)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.usual.verify_server_cert(certificate, intermediates, host, ocsp, now)?;
        // The subject of a node's certificate consists of the node's name, whose length fits in one byte.
        let name = self.node.as_str().as_bytes();
        let expected = [&COMMON_NAME[..], &[name.len() as u8], name].concat();
        match webpki::EndEntityCert::try_from(certificate).is_ok_and(|it| it.subject().ends_with(&expected)) {
            true => Ok(verified),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
