//! A local HTTP sidecar that signs, fails over and verifies for programs in any language. docs/use/proxy.md describes its routes.
//!
//! `listener` and `server` decide who may connect. Each domain has one file of routes, and `cluster` holds what they share: the client,
//! the keys and the two ways of verifying an answer. Payloads stay JSON text from end to end, so no number passes through a float.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

pub mod adapter;
mod batch;
mod cluster;
mod confirmers;
mod drain;
mod error;
mod events;
mod feed;
mod listener;
mod lookup;
mod monitoring;
mod objects;
mod openapi;
mod paging;
mod plan;
mod provision;
mod queues;
mod reads;
mod request;
mod roles;
mod server;
mod sessions;
mod statuses;
mod usage;
mod values;

pub use drain::MAX_GRACE;
pub use listener::Listener;
pub use server::{Options, Proxy};

use tercet::lock;
