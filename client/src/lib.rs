//! The Tercet client library. It finds a cluster ([`context`]), sends requests with failover and retries ([`client`]), signs a tenant's
//! events ([`sign`]) and verifies certificates offline ([`verify`]). The command line is a separate crate (`cli/`).
//!
//! The library trusts only the context's certificate authority, sends the token only to nodes that this authority has certified, and
//! never reports a success that no cloud confirmed. Code that signs or starts something reads through [`agreed`], which needs two clouds.
//!
//! # The API
//!
//! The items in this documentation are meant for users, and later releases keep them. So are the types of `tercet-core` and
//! `tercet-api` that their signatures name. Hidden items are public only because the `tercet` program needs them; do not use them in
//! new code. A deprecated item still works, and names its replacement.
//!
//! Start with [`Context::find`] and [`Client::new`]. Most operations are methods of [`Client`], which tasks can share.
//!
//! | task | modules |
//! |---|---|
//! | Connect and handle errors | [`context`], [`client`], [`error`]; [`http`] for a route that has no method |
//! | Submit and read events | [`events`], [`sign`], [`import`], [`contents`], [`watch`] |
//! | Fetch and verify proofs | [`verify`], [`exports`], [`evidence`], [`audit_log`] |
//! | Hold a role (leader election) | [`leases`], [`agent`] |
//! | Publish and consume messages | [`queues`] |
//! | Read and change declared objects | [`objects`], [`plan`], [`agreed`], [`secrets`], [`pricing`] |
//! | Observe services, and balance load | [`services`], [`logs`], [`traffic`], [`picker`] |
//! | Operate a cluster | [`status`], [`tenants`], [`tokens`], [`backups`] |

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
#[doc(hidden)]
pub mod books;
#[doc(hidden)]
pub mod certificates;
#[doc(hidden)]
pub mod cgroup;
pub mod client;
#[doc(hidden)]
pub mod clock;
mod compliance;
pub mod contents;
pub mod context;
mod credentials;
mod dashboard;
#[doc(hidden)]
pub mod descendants;
mod dry_runs;
#[doc(hidden)]
pub mod duration;
mod erasure;
pub mod error;
pub mod events;
pub mod evidence;
pub mod exports;
#[doc(hidden)]
pub mod files;
pub mod http;
pub mod import;
mod invoices;
#[doc(hidden)]
pub mod kept;
pub mod leases;
pub mod logs;
#[doc(hidden)]
pub mod loopback;
mod members;
mod metering;
mod node_name;
mod notifications;
pub mod objects;
pub mod picker;
pub mod plan;
pub mod pricing;
#[doc(hidden)]
pub mod program;
pub mod queues;
pub mod secrets;
pub mod services;
pub mod sign;
mod signers;
mod snapshots;
pub mod status;
pub mod tenants;
#[doc(hidden)]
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
#[doc(hidden)]
pub use tercet_bench::{load, plot, usage};

/// Locks a mutex and ignores poisoning. That is safe because no holder panics halfway through a change.
#[doc(hidden)]
pub fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Random bytes from the operating system.
fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has random bytes");
    bytes
}
