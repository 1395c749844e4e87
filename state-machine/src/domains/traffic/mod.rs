//! Traffic steering: which endpoints answer for a host. The result is a pure function of the register, that is, of the declared objects
//! and of the outages and weights that two clouds agreed on.
//! A partitioned cloud therefore keeps its last answer and cannot move traffic to itself.

mod answers;
mod challenges;
mod compat;
mod declared;
pub(crate) mod grants;
mod outage;
mod validate;
mod weights;

pub use answers::{Share, Traffic, primary_endpoint};
pub use challenges::{CHALLENGE_PREFIX, ChallengeSpec, MAX_CHALLENGES};
#[doc(hidden)]
pub use compat::{RouteSpec, ZoneSpec};
pub use declared::{EndpointSpec, Policy, RecordSpec, RouteDefinition, Shift, ZoneDefinition};
pub use grants::{MAX_TENANT_ROUTES, grantees, routed_tenant};
pub use outage::{Health, OutageSpec, Probed, Subject, TRIES, Timing};
pub(crate) use validate::records_since;
pub use weights::{Adjustment, MAX_HALVINGS, Samples, WeightSpec};

use crate::base::rules::{POLICIES_SINCE, RECORDS_SINCE, STATEFUL_SINCE};

pub const ZONE: &str = "zone";
pub const ENDPOINT: &str = "endpoint";
pub const ROUTE: &str = "route";
pub const OUTAGE: &str = "outage";
pub const WEIGHT: &str = "weight";
pub const CHALLENGE: &str = "challenge";

/// The version of the register rules that introduced zones, endpoints, routes and outages.
const SINCE: u32 = crate::base::rules::MOTIONS_SINCE;
