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

#[doc(hidden)]
pub use answers::primary_endpoint;
pub use answers::{Share, Traffic};
#[doc(hidden)]
pub use challenges::{CHALLENGE_PREFIX, ChallengeSpec, MAX_CHALLENGES};
#[doc(hidden)]
pub use compat::{RouteSpec, ZoneSpec};
#[doc(hidden)]
pub use declared::ZoneDefinition;
pub use declared::{EndpointSpec, Policy, RecordSpec, RouteDefinition, Shift};
#[doc(hidden)]
pub use grants::{MAX_TENANT_ROUTES, grantees, routed_tenant};
pub use outage::Health;
#[doc(hidden)]
pub use outage::{OutageSpec, Probed, Subject, TRIES, Timing};
#[doc(hidden)]
pub use weights::{Adjustment, MAX_HALVINGS, Samples, WeightSpec};

use crate::base::rules::{POLICIES_SINCE, RECORDS_SINCE, STATEFUL_SINCE};

#[doc(hidden)]
pub const ZONE: &str = "zone";
#[doc(hidden)]
pub const ENDPOINT: &str = "endpoint";
#[doc(hidden)]
pub const ROUTE: &str = "route";
#[doc(hidden)]
pub const OUTAGE: &str = "outage";
#[doc(hidden)]
pub const WEIGHT: &str = "weight";
#[doc(hidden)]
pub const CHALLENGE: &str = "challenge";

/// The version of the register rules that introduced zones, endpoints, routes and outages.
const SINCE: u32 = crate::base::rules::MOTIONS_SINCE;
