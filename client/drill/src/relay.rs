//! The relays: fronts and hubs. They know only addresses, and have no key, policy or result. A relay answers as soon as it has read
//! a request, and forwards it in the background.

use crate::http::{self, Forwarder};
use hyper::Request;
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

pub(crate) const CONTEXT_HEADER: &str = "x-verification-context";
pub(crate) const DOMAIN_HEADER: &str = "x-domain";

/// The description of a request that a front forwards in place of its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The SHA-256 of the payload.
    #[serde(with = "hex")]
    pub request_repr: [u8; 32],
    pub verification_context: String,
    pub domain: String,
}

impl Notice {
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("texts are JSON")
    }

    /// Returns the request's id: a hash of all three fields that does not depend on their JSON spelling.
    pub(crate) fn digest(&self) -> [u8; 32] {
        Sha256::digest(self.json()).into()
    }
}

/// Tells the hub of each request, without its payload. Never ends.
pub async fn front(listener: TcpListener, hub: SocketAddr) {
    http::serve(listener, Arc::new(Forwarder::to(hub)), |hub, request| async move {
        if let Some(notice) = notice(request).await {
            hub.forward(notice.json());
        }
    })
    .await;
}

/// Passes each message to all providers, without parsing it. Never ends.
pub async fn hub(listener: TcpListener, providers: Vec<SocketAddr>) {
    let providers: Vec<Forwarder> = providers.into_iter().map(Forwarder::to).collect();
    http::serve(listener, Arc::new(providers), |providers, request| async move {
        if let Some(message) = http::message(request).await {
            providers.iter().for_each(|provider| provider.forward(message.clone()));
        }
    })
    .await;
}

/// Builds the notice for a request. Returns `None` if its payload is cut off, or a header is not UTF-8.
async fn notice(request: Request<Incoming>) -> Option<Notice> {
    let (head, body) = request.into_parts();
    let mut hash = Sha256::new();
    http::read(body, |piece| hash.update(piece)).await?;
    let header = |name: &str| match head.headers.get(name) {
        Some(value) => String::from_utf8(value.as_bytes().to_vec()).ok(),
        None => Some(String::new()),
    };
    Some(Notice {
        request_repr: hash.finalize().into(),
        verification_context: header(CONTEXT_HEADER)?,
        domain: header(DOMAIN_HEADER)?,
    })
}
