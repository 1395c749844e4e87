//! What every layer of the server needs from its machine: configuration, keys, time, randomness and connections to other nodes.
//!
//! This crate is internal to `tercetd`, and may change in any release. Use `tercetd::config` and `tercetd::keys`.

pub mod config;
pub mod env;
pub mod keys;
pub mod local_alerts;
pub mod logging;
pub mod members;
pub mod mutex;
pub mod peer;
pub mod quotas;

const LOG_TARGET: &str = "tercetd";
