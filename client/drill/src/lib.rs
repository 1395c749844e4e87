//! The `region-failover` drill. Requests pass through relays that hold no key and see no result, so losing a relay changes no result.
//!
//! ```text
//! bytes -> front A or B -> its hub -> three providers -> auditor -> findings
//! ```
//!
//! Each arrow up to the auditor is an HTTP request that is answered with an empty 204. This crate does not talk to a cluster, and
//! prints nothing.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

pub mod auditor;
pub mod failover;
pub mod history;
pub mod http;
pub mod page;
pub mod plan;
pub mod provider;
pub mod relay;
pub mod report;

/// The number of providers. They are numbered from 1 in the output.
pub const PROVIDERS: usize = 3;
