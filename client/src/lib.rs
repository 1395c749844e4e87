//! The Tercet client library. It finds a cluster ([`context`]), sends requests with failover and retries ([`client`]), signs a tenant's
//! events ([`sign`]) and verifies certificates offline ([`verify`]). The command line is a separate crate (`cli/`).
//!
//! The library trusts only the context's certificate authority, sends the token only to nodes that this authority has certified, and
//! never reports a success that no cloud confirmed. Code that signs or starts something reads through [`agreed`], which needs two clouds.

/// Writes a message to stderr like `eprintln!`, but escapes control characters and never panics.
#[macro_export]
macro_rules! tell {
    () => { $crate::terminal::tell("") };
    ($($arg:tt)*) => { $crate::terminal::tell(&::std::format!($($arg)*)) };
}

mod accounts;
mod addresses;
pub mod agent;
pub mod agreed;
mod anchors;
pub mod audit_log;
mod backpressure;
pub mod backups;
mod batcher;
#[cfg(feature = "economics")]
pub mod books;
pub mod certificates;
pub mod cgroup;
pub mod client;
pub mod clock;
mod compliance;
pub mod contents;
pub mod context;
mod credentials;
mod dashboard;
pub mod descendants;
mod dry_runs;
pub mod duration;
mod erasure;
pub mod error;
pub mod events;
pub mod evidence;
pub mod exports;
pub mod files;
pub mod http;
pub mod import;
mod invoices;
pub mod kept;
pub mod leases;
pub mod logs;
pub mod loopback;
mod members;
mod metering;
mod notifications;
pub mod objects;
pub mod picker;
pub mod plan;
pub mod pricing;
pub mod program;
pub mod queues;
pub mod secrets;
pub mod services;
pub mod sign;
mod signers;
mod snapshots;
pub mod status;
pub mod tenants;
pub mod terminal;
pub mod tokens;
pub mod traffic;
pub mod verify;
pub mod watch;

pub use agreed::Agreed;
pub use client::Client;
pub use context::Context;
pub use error::Error;
pub use metering::import_source;
#[cfg(feature = "bench")]
pub use tercet_bench::{load, plot, usage};

/// Locks a mutex and ignores poisoning. That is safe because no holder panics halfway through a change.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
