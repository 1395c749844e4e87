//! Operating the cluster: its status, members, signing keys, backups and notifications.

pub mod backups;
pub(crate) mod dashboard;
pub(crate) mod members;
pub(crate) mod notifications;
pub(crate) mod signers;
pub mod status;
