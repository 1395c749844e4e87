//! The interface for adapters, which serve another product's API on a further port. The proxy applies its connection limits, access rules
//! and graceful stop to their routes, and shares its client, keys, open queues and named sessions with them.

pub use crate::cluster::Cluster;
pub use crate::drain::Drain;
pub use crate::error::Failure;
pub use crate::listener::Listener;
pub use crate::queues::delivery_key;
pub use crate::sessions::{Granted, SessionName, Sessions, Turn};

use axum::Router;
use axum::http::HeaderMap;
use axum::response::Response;
use std::sync::Arc;

/// One API on one listener.
pub struct Adapter {
    pub listener: Listener,
    pub router: Router,
    pub access: Access,
    /// Writes a refusal of the proxy in this API's error format.
    pub refuse: fn(Failure) -> Response,
}

/// How a caller of a loopback port proves that it has the listener's token.
pub enum Access {
    /// It sends the token in the `Authorization` header.
    Bearer,
    /// It signs the request. The router verifies the signature, and then calls `tercet::loopback::admit`.
    Signed(HeaderCheck),
}

/// Runs before the body is read, and returns the refusal, if any.
pub type HeaderCheck = Arc<dyn Fn(&HeaderMap) -> Option<Response> + Send + Sync>;
