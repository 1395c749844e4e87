//! Serves Kubernetes' Lease API (`coordination.k8s.io/v1`) on roles, for leader election with stock clients. See docs/use/kubernetes.md.
//!
//! `routes` reads requests, `election` maps them to the proxy's named sessions, and `kubeconfig` writes the clients' credentials.
//! No request is forwarded to Kubernetes.
//!
//! This crate is a part of the `tercet` program, and has no API for users.

#![doc(hidden)]

mod election;
mod kubeconfig;
mod lease;
mod protobuf;
mod routes;
mod status;

pub use lease::Lease;

use axum::response::IntoResponse;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tercet::Error;
use tercet_proxy::Listener;
use tercet_proxy::adapter::{Access, Adapter, Cluster, Sessions};

/// Listens on a loopback address with TLS, and writes a kubeconfig for it. Returns the adapter and its URL. The token and the
/// certificate are kept in `folder`, because clients read their kubeconfig only once and must survive a restart of the proxy.
pub async fn open(
    cluster: &Arc<Cluster>,
    sessions: &Arc<Sessions>,
    address: SocketAddr,
    folder: &Path,
    kubeconfig: &Path,
) -> Result<(Adapter, String), Error> {
    let listener = Listener::loopback(address, &cluster.context, &folder.join("kubernetes.token")).await?;
    let (address, token) = listener.address().zip(listener.token()).expect("a loopback listener has both");
    let (tls, certificate) = kubeconfig::certificate(folder, address.ip())?;
    let url = format!("https://{address}");
    kubeconfig::write(kubeconfig, &url, &certificate, token)?;
    let adapter = Adapter {
        listener: listener.with_tls(Arc::new(tls)),
        router: routes::router(election::Elections::new(cluster.clone(), sessions.clone())),
        access: Access::Bearer,
        refuse: |failure| status::Status::from(failure).into_response(),
    };
    Ok((adapter, url))
}
