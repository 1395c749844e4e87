//! The audit log, its snapshots and their anchors.

pub(crate) mod anchors;
pub mod audit_log;
pub mod consistency;
pub mod feed;
pub mod period;
pub mod rehash;
pub(crate) mod snapshots;
