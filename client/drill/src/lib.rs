//! The drill `region-failover`: requests pass relays that hold no key and see no outcome, so losing them moves no authority.
//!
//! ```text
//! bytes -> front A or B -> its hub -> three providers -> auditor -> findings
//! ```
//!
//! Each arrow up to the auditor is an HTTP request that is answered with an empty 204. Nothing here knows of a federation,
//! and nothing prints.

pub mod auditor;
pub mod failover;
pub mod history;
pub mod http;
pub mod page;
pub mod plan;
pub mod provider;
pub mod relay;
pub mod report;

/// How many providers there are. People count them from 1.
pub const PROVIDERS: usize = 3;
