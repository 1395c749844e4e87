//! How a command in the cluster folder reaches the nodes' API. A successor may have its predecessor's addresses, for which the old
//! certificates are still valid. So after a replacement, a bearer value goes only to a server with a current node's certificate.

use crate::config::ClusterFile;
use crate::keys;
use anyhow::Result;
use reqwest::{Client, RequestBuilder};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::register::tokens::SecretToken;

/// How long one request may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The DER tag of the string in a certificate's common name.
const UTF8_STRING: u8 = 0x0c;

/// A client for the nodes of one [`ClusterFile`].
pub(super) struct Access {
    pub client: Client,
    /// How often each cloud had been replaced when those nodes began.
    replacements: BTreeMap<CloudId, u32>,
}

impl Access {
    pub fn open(file: &ClusterFile) -> Result<Self> {
        let (roots, lists, mut replacements) = (file.roots()?, file.member_lists()?, BTreeMap::new());
        for cloud in &file.clouds {
            let list =
                lists.of(&cloud.name).filter(|it| cloud.nodes.iter().all(|node| it.is_member(node.id.get_ref())));
            replacements.extend(list.map(|list| (cloud.name.clone(), roots.replacements(&cloud.name, list.epoch))));
        }
        let nodes = file.clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| node.id.get_ref().clone());
        let nodes = replacements.values().any(|count| *count > 0).then(|| nodes.collect());
        let mut authorities = rustls::RootCertStore::empty();
        keys::load_authorities(&file.root().join(keys::CLIENT_CA))?
            .into_iter()
            .try_for_each(|ca| authorities.add(ca))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let standard = WebPkiServerVerifier::builder_with_provider(authorities.into(), provider.clone()).build()?;
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(CurrentNodes { standard, nodes }))
            .with_no_client_auth();
        let client = Client::builder().tls_backend_preconfigured(tls).no_proxy().timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { client, replacements })
    }

    /// Returns the bearer value to send to a cloud: the token bound to that cloud, or an old unbound token unchanged.
    pub fn bearer(&self, token: &str, cloud: &CloudId) -> String {
        let replacements = self.replacements.get(cloud).copied().unwrap_or(0);
        SecretToken::read(token).map_or_else(|| token.to_owned(), |token| token.bind(cloud, replacements).to_text())
    }
}

/// The answer to a request, or `None` after any failure.
pub(super) async fn answer<T: DeserializeOwned>(request: RequestBuilder) -> Option<T> {
    request.send().await.ok()?.error_for_status().ok()?.json().await.ok()
}

/// Makes the standard checks, and then requires that the certificate was issued to one of `nodes`, if they are given.
#[derive(Debug)]
struct CurrentNodes {
    standard: Arc<WebPkiServerVerifier>,
    nodes: Option<Vec<NodeId>>,
}

/// The subject of a node's certificate consists of its name.
fn is_issued_to(certificate: &CertificateDer<'_>, node: &NodeId) -> bool {
    let name = [&[UTF8_STRING, node.as_str().len() as u8], node.as_str().as_bytes()].concat();
    webpki::EndEntityCert::try_from(certificate).is_ok_and(|parsed| parsed.subject().ends_with(&name))
}

impl ServerCertVerifier for CurrentNodes {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = self.standard.verify_server_cert(certificate, intermediates, server, ocsp, now)?;
        let is_current = self.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|it| is_issued_to(certificate, it)));
        is_current.then_some(verified).ok_or_else(|| CertificateError::Revoked.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
#[test]
fn a_certificate_is_issued_to_one_name_only() {
    use rustls::pki_types::pem::PemObject;
    let authority = keys::Authority::make(keys::Plane::Client, &tercet_core::ids::FedId([1; 32])).unwrap();
    let names = ["eu-gcp-1", "gcp-1", "eu-gcp-10"].map(|name| NodeId::new(name).unwrap());
    let pair = authority.certify_api(&names[0], &crate::config::Host::Ip([127, 0, 0, 1].into())).unwrap();
    let certificate = CertificateDer::from_pem_slice(pair.cert_pem.as_bytes()).unwrap();
    assert_eq!(names.map(|name| is_issued_to(&certificate, &name)), [true, false, false]);
}
