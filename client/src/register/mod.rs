//! Declared objects: reading them, and planning and submitting changes.

pub(crate) mod accounts;
pub(crate) mod dry_runs;
pub mod objects;
pub mod plan;
