//! Checks which node a TLS certificate was issued to. A successor may have its predecessor's addresses, and the predecessor's
//! certificates stay valid for those. Only the node's name tells them apart, so it is checked before a request is sent.

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use tercet_core::ids::NodeId;

/// The DER encoding of a common name's object identifier, followed by the tag of a UTF-8 string.
const COMMON_NAME: [u8; 6] = [0x06, 0x03, 0x55, 0x04, 0x03, 0x0c];

/// The TLS settings for connections to these nodes alone. `None` accepts every certificate of the authorities.
pub fn tls_config(authorities: RootCertStore, nodes: Option<Vec<NodeId>>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(crate::tls::provider());
    let usual = WebPkiServerVerifier::builder_with_provider(authorities.into(), provider.clone()).build();
    let usual = usual.map_err(|error| Error::General(error.to_string()))?;
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { usual, nodes })).with_no_client_auth())
}

/// The subject of a node's certificate consists of the node's name, whose length fits in one byte.
pub fn is_issued_to(certificate: &CertificateDer<'_>, node: &NodeId) -> bool {
    let name = node.as_str().as_bytes();
    let expected = [&COMMON_NAME[..], &[name.len() as u8], name].concat();
    webpki::EndEntityCert::try_from(certificate).is_ok_and(|parsed| parsed.subject().ends_with(&expected))
}

/// The usual verification of a server, followed by a comparison of the common name.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    nodes: Option<Vec<NodeId>>,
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
        let is_wanted = self.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|it| is_issued_to(certificate, it)));
        is_wanted.then_some(verified).ok_or_else(|| CertificateError::ApplicationVerificationFailure.into())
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
