//! The Tercet client library. It finds a cluster ([`context`]), sends requests with failover and retries ([`client`]), signs a tenant's
//! events ([`sign`]) and verifies certificates offline ([`verify`]). The command line is a separate crate (`cli/`).
//!
//! The library trusts only the context's certificate authority, sends the token only to nodes that this authority has certified, and
//! never reports a success that no cloud confirmed. One cloud may lie, so its answer is [`Unverified`]: ask for it with [`Client::one_cloud`], and
//! for what two clouds agree on with [`Client::quorum`].
//!
//! # The API
//!
//! The items in this documentation are meant for users. So are the types of `tercet-core` and `tercet-api` that their signatures name.
//! Hidden items are public only because Tercet's own programs need them, and any release may change them. To operate a cluster from a
//! program, run `tercet` with `-o json`, or send a documented route as an [`http::Call`].
//!
//! Start with [`Context::find`] and [`Client::new`]. Most operations are methods of [`Client`], which tasks can share, or of [`OneCloud`].
//!
//! | task | modules |
//! |---|---|
//! | Connect and handle errors | [`context`], [`client`], [`one_cloud`], [`agreed`], [`error`]; [`http`] for a route that has no method |
//! | Submit, confirm and read events | [`events`], [`sign`], [`confirmers`], [`feed`], [`contents`], [`watch`] |
//! | Fetch and verify proofs | [`verify`], [`exports`], [`evidence`], [`audit_log`] |
//! | Hold a role (leader election) | [`leases`], [`statuses`] |
//! | Publish and consume messages | [`queues`] |
//! | Read and change declared objects and values | [`objects`], [`values`] |
//! | Balance load | [`traffic`], [`picker`] |

/// Writes a message to stderr like `eprintln!`, but escapes control characters and never panics.
#[doc(hidden)]
#[macro_export]
macro_rules! tell {
    () => { $crate::terminal::tell("") };
    ($($arg:tt)*) => { $crate::terminal::tell(&::std::format!($($arg)*)) };
}

#[doc(hidden)]
pub mod agent;
mod audit;
mod base;
mod billing;
mod cluster;
mod connection;
mod domains;
mod finality;
mod process;
pub mod queues;
mod register;

// The folders group the modules for contributors. Users find each module at the top.
pub use agreed::Agreed;
pub use audit::{audit_log, feed, period};
pub use client::Client;
pub use connection::fault::{ConnectionError, ConnectionFault};
pub use connection::{agreed, client, context, error, http, one_cloud};
pub use context::Context;
pub use domains::{leases, picker, statuses, traffic, values};
pub use error::Error;
pub use finality::{confirmers, contents, events, evidence, exports, lookup, sign, verify, watch};
pub use one_cloud::{OneCloud, Reply, ReplyError};
pub use register::objects;
pub use tercet_api::unverified::Unverified;

#[doc(hidden)]
pub use audit::{consistency, rehash};
#[doc(hidden)]
pub use base::{clock, duration, files, loopback, terminal};
#[cfg(feature = "economics")]
#[doc(hidden)]
pub use billing::what_if;
#[doc(hidden)]
pub use billing::{metering::import_source, metering::read_usage, pricing};
#[doc(hidden)]
pub use cluster::{backups, members::NextStep, status};
#[doc(hidden)]
pub use domains::{last_copy, logs, periods, secrets, services, tenants, tokens};
#[doc(hidden)]
pub use finality::{import, quarantine, standing};
#[doc(hidden)]
pub use process::{cgroup, descendants, program, supervised};
#[doc(hidden)]
pub use register::plan;

/// Locks a mutex and ignores poisoning. That is safe because no holder panics halfway through a change.
#[doc(hidden)]
pub fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Random bytes from the operating system.
#[doc(hidden)]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has random bytes");
    bytes
}
