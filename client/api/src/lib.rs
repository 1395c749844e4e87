//! The JSON that nodes, clients, fault injection and tests exchange, once: a file a domain. Names, order and absence of fields are part
//! of the API's contract, and the tests here pin them.
//!
//! Requests refuse fields that they do not know, so that a typing error is told. Answers ignore them, so that a client reads a newer
//! node; what came with a later version than the first has a default, so that it reads an older one as well.
//!
//! What a protocol defines, such as a tenant's signature or a trust bundle, is a type of `tercet-core` and is used here as it is.

pub mod agents;
pub mod alerts;
pub mod clouds;
pub mod devices;
pub mod events;
pub mod evidence;
pub mod health;
pub mod leases;
pub mod objects;
pub mod problem;
pub mod queues;
#[cfg(feature = "schemas")]
pub mod schemas;
pub mod services;
pub mod status;
pub mod tenants;
pub mod traffic;
pub mod watch;

pub use problem::Problem;
