//! Services and devices: their state as this node sees it, each device's assignments, and the controllers for placement, rollouts, volumes, verified
//! device facts and SLA compliance.

pub(crate) mod assignments;
pub(crate) mod compliance;
pub(crate) mod device_addresses;
pub(crate) mod fleet;
pub(crate) mod placement;
pub(crate) mod primary;
mod releases;
pub(crate) mod rollouts;
pub(crate) mod survey;
pub(crate) mod volumes;
