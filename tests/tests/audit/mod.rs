//! The audit log, its snapshots and their anchors, with real processes.

mod anchors;
mod outside;
mod proofs;
