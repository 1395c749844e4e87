//! Traffic: where people are sent who ask for a host. That is a pure function of the register: of what people declared, and of the
//! outages that two clouds saw. So a cloud that is cut off keeps the last answer, and has no way to move people to itself.

mod answers;
mod declared;
mod outage;

pub use answers::{Share, Traffic};
pub use declared::{EndpointSpec, RecordSpec, RouteSpec, Shift, ZoneSpec};
pub use outage::{Health, OutageSpec, Probed, Subject, TRIES, Timing};

pub const ZONE: &str = "zone";
pub const ENDPOINT: &str = "endpoint";
pub const ROUTE: &str = "route";
pub const OUTAGE: &str = "outage";

/// The version of the register's rules that brought these kinds.
const SINCE: u32 = 3;
