//! The audit log: one order of all confirmed events, with snapshots and proofs.

/// The register rules that brought the audit log and billing.
pub const SINCE: u32 = 7;
