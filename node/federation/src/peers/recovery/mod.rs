//! Recovery of a cloud that lost its state or its keys: backups, restores, renewals and replacements. `guard.rs` and `restart.rs` keep
//! an old copy of a cloud from signing.

pub(super) mod backup;
pub(super) mod epochs;
pub(super) mod guard;
pub(crate) mod renewals;
pub(crate) mod replacement;
pub(crate) mod restart;
pub mod restore;
