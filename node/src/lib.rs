//! `tercetd`: one node of a Tercet cloud. It replicates the state machine with Raft, signs committed state, exchanges
//! logs with the other clouds, and serves the API.
//!
//! To embed a node, load its [`config::Config`] and [`keys::NodeKeys`], and call [`node::run`]. Only these three modules are meant for
//! users. The hidden ones are public for the `tercetd` program and for fault injection.

#[doc(hidden)]
pub mod admin;
mod batcher;
pub mod config;
mod controllers;
mod domains;
#[doc(hidden)]
pub mod env;
#[doc(hidden)]
pub mod federation;
#[doc(hidden)]
pub mod http;
pub mod keys;
#[cfg(test)]
mod layers;
#[doc(hidden)]
pub mod local_alerts;
#[doc(hidden)]
pub mod log_fields;
#[doc(hidden)]
pub mod log_file;
#[doc(hidden)]
pub mod members;
mod mutex;
pub mod node;
#[doc(hidden)]
pub mod peer;
mod quotas;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod storage;
mod supervisor;
mod systemd;
#[doc(hidden)]
pub mod topics;

// The paths of earlier releases.
#[doc(hidden)]
pub use admin as up;
#[doc(hidden)]
pub use federation::queues;
