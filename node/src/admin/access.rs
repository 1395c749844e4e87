//! How a command in the cluster folder reaches the nodes' API. A successor may have its predecessor's addresses, for which the old
//! certificates are still valid. So after a replacement, a bearer value goes only to a server with a current node's certificate.

use crate::config::ClusterFile;
use crate::keys;
use anyhow::Result;
use reqwest::{Client, RequestBuilder};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::node_name;
use tercet_core::ids::CloudId;
use tercet_core::register::tokens::SecretToken;

/// How long one request may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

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
        let tls = node_name::tls_config(authorities, nodes)?;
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

#[cfg(test)]
#[test]
fn a_certificate_is_issued_to_one_name_only() {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let authority = keys::Authority::make(keys::Plane::Client, &tercet_core::ids::FedId([1; 32])).unwrap();
    let names = ["eu-gcp-1", "gcp-1", "eu-gcp-10"].map(|name| tercet_core::ids::NodeId::new(name).unwrap());
    let pair = authority.certify_api(&names[0], &crate::config::Host::Ip([127, 0, 0, 1].into())).unwrap();
    let certificate = CertificateDer::from_pem_slice(pair.cert_pem.as_bytes()).unwrap();
    assert_eq!(names.map(|name| node_name::is_issued_to(&certificate, &name)), [true, false, false]);
}
