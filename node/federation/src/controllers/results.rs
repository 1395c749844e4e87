//! The results that a controller leaves in a [`Round`](super::Round) for the controllers after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::{AlertSpec, Severity, name};
use tercet_core::services::DeviceId;
use tercet_core::services::rollout::RolloutSpec;
use tokio::time::Instant;

/// An alert for a problem that this cloud observes.
#[derive(Debug, Clone)]
pub struct Raised {
    pub name: String,
    pub spec: AlertSpec,
    pub after: Duration,
}

impl Raised {
    pub fn new(subject: &str, what: &str, severity: Severity, says: impl Into<String>) -> Self {
        Self { name: name(subject, what), spec: AlertSpec { says: says.into(), severity }, after: Duration::ZERO }
    }

    /// Delays the alert until its problem has lasted this long.
    pub fn after(self, after: Duration) -> Self {
        Self { after, ..self }
    }
}

/// A service's rollout, for the controllers that run later in the round.
pub struct Current {
    pub spec: Arc<RolloutSpec>,
    /// Devices that the service should leave.
    pub avoid: BTreeSet<DeviceId>,
    /// Whether the declared version, or the stable one, has volumes to keep.
    pub keeps_data: bool,
    /// The replicas that do not use their device's new address yet, each with its own.
    pub former_addresses: BTreeMap<DeviceId, String>,
}

/// An endpoint's answer to its latest probe.
#[derive(Debug, Clone, Copy)]
pub struct Answered {
    /// When the probe was sent.
    pub at: Instant,
    pub took: Duration,
    /// The field `load` of the answer's JSON body; 1 if its `status` is degraded.
    pub load: Option<f64>,
}
