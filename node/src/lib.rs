//! `tercetd`: one node of a Tercet cloud. It replicates the state machine with Raft, signs committed state, exchanges
//! logs with the other clouds, and serves the API.
//!
//! To embed a node, load its [`config::Config`] and [`keys::NodeKeys`], and call [`node::run`]. Only these three modules are meant for
//! users. The hidden ones are public for the `tercetd` program and for fault injection.

mod access_log;
#[doc(hidden)]
pub mod log_file;
pub mod node;
mod systemd;

#[doc(inline)]
pub use tercetd_host::{config, keys};

#[doc(hidden)]
pub use {
    tercetd_admin as admin,
    tercetd_federation::{peers as federation, topics},
    tercetd_host::{env, local_alerts, members, peer},
    tercetd_http as http, tercetd_raft as raft, tercetd_storage as storage,
};
