//! `tercetd`: one node of a Tercet cloud. It replicates the state machine with Raft, signs committed state, exchanges
//! logs with the other clouds, and serves the API.

mod active_alerts;
mod anchors;
mod assignments;
mod audit;
mod backups;
mod batcher;
pub mod config;
mod controllers;
mod device_addresses;
mod dns;
mod domains;
pub mod env;
mod erasure;
pub mod federation;
mod fleet;
pub mod http;
pub mod keys;
pub mod local_alerts;
pub mod log_fields;
pub mod log_file;
pub mod members;
mod metering;
pub mod node;
mod notifications;
mod object_cache;
pub mod peer;
pub mod queues;
pub mod raft;
mod register_heights;
mod service;
mod shares;
pub mod storage;
mod traffic;
pub mod up;
