//! Alerts: those that two clouds agree on, those of this node alone, and their notifications. A domain raises its own alerts; the
//! controllers here raise those that belong to no domain.

pub mod active;
pub mod agreed;
pub(crate) mod attention;
pub mod jobs;
pub mod lies;
pub mod notifications;
pub(crate) mod silent_clouds;
