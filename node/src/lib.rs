//! `tercetd`: one node of a Tercet cloud. It replicates the state machine with Raft, signs committed state, exchanges
//! logs with the other clouds, and serves the API.

mod batcher;
pub mod config;
mod controllers;
mod domains;
pub mod env;
pub mod federation;
pub mod http;
pub mod keys;
pub mod log_fields;
pub mod log_file;
pub mod members;
mod mutex;
pub mod node;
pub mod peer;
pub mod raft;
mod shares;
pub mod storage;
mod systemd;
pub mod up;

// The paths of earlier releases.
#[doc(hidden)]
pub use domains::{alerts::local as local_alerts, queues};
