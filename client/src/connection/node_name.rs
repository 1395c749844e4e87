//! Connections to the nodes of a replaced cloud, which must show a certificate with their own name.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tercet_core::ids::NodeId;

/// Why a request was not sent to the server at a successor's address.
pub(crate) const OTHER_NODE: &str =
    "its certificate was issued to another node; if a node of the replaced cloud still runs at this address, stop it";
/// Why a request was not sent to a node that is not known to be a successor's.
pub(crate) const REPLACED: &str =
    "its cloud was replaced, and no member list of the successor names this node; start the successor's nodes";

/// The TLS settings for connections to this node alone.
pub(crate) fn tls_config(ca_pem: &[u8], node: &NodeId) -> Result<ClientConfig, String> {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem).flatten());
    let config = tercet_api::node_name::tls_config(authorities, Some(vec![node.clone()]));
    let mut config = config.map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    Ok(config)
}
