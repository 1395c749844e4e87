//! How a command in the cluster folder reaches the nodes' API. Only [`send`] sends a request, and it returns one cloud's word.
//!
//! A successor may have its predecessor's addresses, for which the old certificates are still valid. So after a replacement, a
//! bearer value goes only to a server with a current node's certificate.

use anyhow::Result;
use reqwest::{Client, RequestBuilder, StatusCode, redirect::Policy};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::node_name;
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;
use tercet_core::register::tokens::SecretToken;
use tercetd_host::config::ClusterFile;
use tercetd_host::keys;

/// How long one request may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest answer: a trust bundle with the most signer sets.
const MAX_ANSWER_BYTES: usize = 8 << 20;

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
        Ok(Self { client: builder().tls_backend_preconfigured(tls).build()?, replacements })
    }

    /// Returns the bearer value to send to a cloud: the token bound to that cloud, or an old unbound token unchanged.
    pub fn bearer(&self, token: &str, cloud: &CloudId) -> String {
        let replacements = self.replacements.get(cloud).copied().unwrap_or(0);
        SecretToken::read(token).map_or_else(|| token.to_owned(), |token| token.bind(cloud, replacements).to_text())
    }
}

fn builder() -> reqwest::ClientBuilder {
    Client::builder().no_proxy().redirect(Policy::none()).timeout(REQUEST_TIMEOUT)
}

/// A node's response, which may be a refusal.
pub(super) struct Response {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

/// Why there is no [`Response`].
#[derive(Debug, thiserror::Error)]
pub(super) enum NoResponse {
    #[error(transparent)]
    Failed(#[from] reqwest::Error),
    #[error("its answer is larger than {MAX_ANSWER_BYTES} bytes")]
    TooLarge,
}

impl Response {
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(&self.body)
    }

    /// The reason that a refusal gives, or else its status.
    pub fn detail(&self) -> String {
        let problem = self.json::<serde_json::Value>().unwrap_or_default();
        problem["detail"].as_str().map_or_else(|| self.status.to_string(), |it| tercet_core::quote::abridge(it.into()))
    }
}

/// Sends a request of [`Access::client`] to a node of `cloud`.
#[allow(clippy::disallowed_methods, reason = "the answer is marked as one cloud's")]
pub(super) async fn send(cloud: &CloudId, request: RequestBuilder) -> Unverified<Result<Response, NoResponse>> {
    let response = async {
        let (mut response, mut body) = (request.send().await?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > MAX_ANSWER_BYTES {
                return Err(NoResponse::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response { status: response.status(), body })
    };
    Unverified::new(cloud, response.await)
}

/// The answer to a request, which is `None` after any failure.
pub(super) async fn answer<T: DeserializeOwned>(cloud: &CloudId, request: RequestBuilder) -> Unverified<Option<T>> {
    send(cloud, request).await.map(|response| response.ok().filter(|it| it.status.is_success())?.json().ok())
}

#[cfg(test)]
#[tokio::test]
async fn a_node_can_neither_redirect_a_command_nor_answer_without_end() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let redirect = format!("HTTP/1.1 307 x\r\nlocation: {url}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    tokio::spawn(async move {
        for answer in [redirect, format!("HTTP/1.1 200 x\r\n\r\n{}", " ".repeat(MAX_ANSWER_BYTES + 1))] {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    tercet_api::tls::install_provider();
    let (client, aws) = (builder().tls_certs_only([]).build().unwrap(), "aws".parse().unwrap());
    let status = async || {
        send(&aws, client.get(&url)).await.map(|it| it.map_or_else(|why| why.to_string(), |it| it.detail())).to_string()
    };
    assert!(status().await.starts_with("307"));
    assert!(status().await.contains("larger than"));
}

#[cfg(test)]
#[test]
fn a_certificate_is_issued_to_one_name_only() {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let authority = keys::Authority::make(keys::Plane::Client, &tercet_core::ids::FedId([1; 32])).unwrap();
    let names = ["eu-gcp-1", "gcp-1", "eu-gcp-10"].map(|name| tercet_core::ids::NodeId::new(name).unwrap());
    let pair = authority.certify_api(&names[0], &tercetd_host::config::Host::Ip([127, 0, 0, 1].into())).unwrap();
    let certificate = CertificateDer::from_pem_slice(pair.cert_pem.as_bytes()).unwrap();
    assert_eq!(names.map(|name| node_name::is_issued_to(&certificate, &name)), [true, false, false]);
}
