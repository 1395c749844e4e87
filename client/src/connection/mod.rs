//! Finding a cluster and calling it: the context, credentials, the transport, retries, quorum reads and errors.

pub(crate) mod addresses;
pub mod agreed;
mod certificates;
pub mod client;
pub mod context;
pub(crate) mod credentials;
pub mod error;
pub(crate) mod fault;
pub mod http;
pub(crate) mod node_name;
pub mod one_cloud;
mod pages;
mod recovery;
