//! The integration test harness: real `tercetd` processes on real sockets, driven over HTTP and with the real `tercet`
//! CLI. It treats the product as a black box (files, API and executables) and never depends on the node crate.
//!
//! Each test gets a [`Cluster`] in its own directory, removed on drop. There are no fixed sleeps: every wait has a
//! condition and a deadline ([`wait`]), and a missed deadline prints the nodes' latest log lines. The executables are
//! built on first use ([`programs`]), so plain `cargo test` works on a fresh clone. The number of concurrent clusters
//! is limited across all test processes on the machine ([`slots`]).

pub mod api;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod engine;
pub mod etcd;
pub mod events;
pub mod folder;
pub mod lab;
pub mod liar;
pub mod markdown;
pub mod process;
pub mod programs;
pub mod proxy;
pub mod slots;
pub mod stand_in;
pub mod wait;

// Cargo.toml says why this is a dependency.
use scopeguard as _;

pub use api::{Api, Reply};
pub use cli::{Cli, Output};
pub use cluster::{CLOUDS, Cluster};
pub use engine::Engine;
pub use wait::eventually;
