//! Alerts: those that two clouds agree on, those of this node alone, and their notifications. A domain raises its own alerts; the
//! controllers here raise those that belong to no domain.

pub(crate) mod active;
pub(crate) mod agreed;
pub(crate) mod attention;
pub(crate) mod lies;
pub(crate) mod notifications;
pub(crate) mod silent_clouds;
