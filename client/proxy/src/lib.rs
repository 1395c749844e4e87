//! A local HTTP sidecar that signs, fails over and verifies for programs in any language. docs/proxy.md describes its routes.
//!
//! `listener` and `server` decide who may connect. Each domain has one file of routes, and `cluster` holds what they share: the client,
//! the keys and the two ways of verifying an answer. Payloads stay JSON text from end to end, so no number passes through a float.

mod cluster;
mod error;
mod events;
mod listener;
mod monitoring;
mod objects;
mod openapi;
mod plan;
mod provision;
mod queues;
mod reads;
mod request;
mod roles;
mod server;
mod usage;

pub use listener::Listener;
pub use server::{Options, Proxy};

/// Locks a mutex whose holder never panics halfway through a change.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
