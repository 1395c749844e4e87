//! The register objects of queues: the `queue` that users declare, and the `home` that the clouds assign while the declared one is down.

use super::{MAX_HELD, MAX_LEASE_MS, MAX_TIME_MS, MIN_LEASE_MS, QueueName};
use crate::base::declared::{Declared, Needs, ObjectId, Writers, read_spec};
use crate::base::genesis::{CloudSet, Genesis};
use crate::base::ids::CloudId;
use crate::base::records::{Fatal, Records};
use crate::base::rules::{QUEUES_SINCE, QUORUM_TARGETS_SINCE};
use crate::base::time::DAY_MS;
use crate::register::object;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The object kind of queues.
pub const QUEUE: &str = "queue";
/// The object kind that names a queue's home.
pub const HOME: &str = "home";

/// The delivery guarantee of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// The queue's home delivers each message until a consumer acknowledges it.
    #[default]
    AtLeastOnce,
    /// Each target cloud delivers every message.
    Broadcast,
    /// A message is delivered only after a quorum of clouds has confirmed it as an event.
    GlobalQuorum,
}

/// The declared settings of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct QueueSpec {
    /// The queue's delivery guarantee. It cannot be changed once the queue is declared.
    #[serde(default)]
    pub guarantee: Guarantee,
    /// The cloud that accepts the queue's messages, unless a `home` object names another.
    pub home: CloudId,
    /// The visibility timeout of a delivery in milliseconds, unless the consumer asks for another.
    #[serde(default = "usually::<30_000>")]
    pub lease_ms: u64,
    /// The maximum total size of the queue's messages, including dead letters.
    #[serde(default = "usually::<{ 1 << 30 }>")]
    pub max_bytes: u64,
    /// A message becomes a dead letter after this many deliveries without an acknowledgement.
    #[serde(default = "usually::<20>")]
    pub max_deliveries: u64,
    /// The maximum number of messages in flight: delivered to a consumer, and not yet acknowledged, returned or timed
    /// out.
    #[serde(default = "usually::<100_000>")]
    pub max_in_flight: u64,
    /// The maximum number of messages in the queue, including dead letters.
    #[serde(default = "usually::<1_000_000>")]
    pub max_messages: u64,
    /// The time for which a message waits for a missing cause (a message in its `after`) before it becomes a dead
    /// letter.
    #[serde(default = "usually::<3_600_000>")]
    pub max_wait_ms: u64,
    /// The clouds that each deliver every message. If empty: all clouds for a broadcast, only the home for a `global-quorum` queue.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub targets: BTreeSet<CloudId>,
    /// How long a message of a `global-quorum` queue may take to become FINAL as an event. If absent, this timeout
    /// adapts to the measured time that recent messages took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The TTL of messages that set none themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

fn usually<const N: u64>() -> u64 {
    N
}

/// The spec of a `home` object. It gives the queue of the same name a temporary home, which overrides the declared one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HomeSpec {
    /// The cloud that serves the queue after a failover.
    pub cloud: CloudId,
}

/// A queue's spec and its current home, as read from the register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Declaration {
    /// The queue's declared settings.
    pub spec: QueueSpec,
    /// The queue's current home: the cloud that its `home` object names after a failover, or else the declared home.
    pub home: CloudId,
    /// The queue's fencing token: the height of the register block that last changed its `queue` or `home` object. It
    /// increases with each new home.
    pub fencing: u64,
}

impl Guarantee {
    /// The guarantee's name in a spec, such as `at-least-once`.
    pub fn as_str(self) -> &'static str {
        ["at-least-once", "broadcast", "global-quorum"][self as usize]
    }
}

impl QueueSpec {
    /// The longest time that a message of a `global-quorum` queue may be given to become FINAL as an event.
    pub const MAX_TIMEOUT_MS: u64 = 20_000;

    /// The default TTL before rules 13.
    pub(super) fn former_ttl_ms(&self) -> Option<u64> {
        self.fans_out().then_some(DAY_MS)
    }

    /// Whether each target cloud delivers every message, instead of the home alone.
    pub fn fans_out(&self) -> bool {
        self.guarantee == Guarantee::Broadcast || !self.targets.is_empty()
    }

    /// Whether `cloud` is a target of the queue: one of the clouds that each deliver every message. A queue whose home
    /// alone delivers has no targets.
    pub fn is_target(&self, cloud: &CloudId) -> bool {
        self.fans_out() && (self.targets.is_empty() || self.targets.contains(cloud))
    }

    pub(super) fn targets_in(&self, genesis: &Genesis) -> CloudSet {
        genesis.set(genesis.clouds().filter(|cloud| self.is_target(cloud)))
    }
}

impl Declaration {
    pub(super) fn read(records: &dyn Records, name: &QueueName) -> Result<Option<Self>, Fatal> {
        let [queue, home] = [QUEUE, HOME].map(|kind| object(records, &ObjectId::new(kind, name.to_string())));
        let (Some(queue), home) = (queue?, home?) else { return Ok(None) };
        let Some(spec) = read_spec::<QueueSpec>(queue.spec.as_deref()).map_err(Fatal)? else { return Ok(None) };
        let fencing = queue.height.max(home.as_ref().map_or(0, |home| home.height));
        let moved = read_spec::<HomeSpec>(home.and_then(|home| home.spec).as_deref()).map_err(Fatal)?;
        Ok(Some(Self { home: moved.map_or_else(|| spec.home.clone(), |moved| moved.cloud), spec, fencing }))
    }

    /// Whether the cloud delivers this queue's messages: each target does, or the home if there are no targets.
    pub fn delivers_at(&self, cloud: &CloudId) -> bool {
        if self.spec.fans_out() { self.spec.is_target(cloud) } else { self.home == *cloud }
    }
}

impl Declared for QueueSpec {
    const KIND: &'static str = QUEUE;
    const SINCE: u32 = QUEUES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let QueueName { tenant, .. } = id.name.parse()?;
        for (field, value, least, most, unit) in [
            ("lease", Some(self.lease_ms), MIN_LEASE_MS, MAX_LEASE_MS, " ms"),
            ("max_bytes", Some(self.max_bytes), 1_024, 1 << 40, ""),
            ("max_deliveries", Some(self.max_deliveries), 1, 10_000, ""),
            ("max_in_flight", Some(self.max_in_flight), 1, MAX_HELD, ""),
            ("max_messages", Some(self.max_messages), 1, MAX_HELD, ""),
            ("max_wait", Some(self.max_wait_ms), 1_000, MAX_TIME_MS, " ms"),
            ("timeout", self.timeout_ms, 1, Self::MAX_TIMEOUT_MS, " ms"),
            ("ttl", self.ttl_ms, 1, MAX_TIME_MS, " ms"),
        ] {
            if let Some(value) = value.filter(|value| !(least..=most).contains(value)) {
                return Err(format!("`{field}` must be between {least} and {most}{unit}, but is {value}"));
            }
        }
        if !self.targets.is_empty() && self.guarantee == Guarantee::AtLeastOnce {
            return Err("`targets` needs the guarantee `broadcast` or `global-quorum`".into());
        }
        if self.timeout_ms.is_some() && self.guarantee != Guarantee::GlobalQuorum {
            return Err(
                "`timeout` applies only to global-quorum queues; use `lease` to limit how long a consumer may take"
                    .into(),
            );
        }
        let has_quorum_targets = self.guarantee == Guarantee::GlobalQuorum && self.fans_out();
        Ok(Needs {
            since: if has_quorum_targets { QUORUM_TARGETS_SINCE } else { 0 },
            objects: vec![ObjectId::new("tenant", tenant.as_str())],
            tenant: Some(tenant),
            cloud: Some(self.home.clone()),
            other_clouds: self.targets.iter().cloned().collect(),
            ..Needs::default()
        })
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        match new {
            Some(new) if new.guarantee != self.guarantee => {
                Err("the guarantee of a queue cannot be changed; declare a new queue instead".into())
            }
            _ => Ok(()),
        }
    }
}

impl Declared for HomeSpec {
    const KIND: &'static str = HOME;
    const SINCE: u32 = QUEUES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let QueueName { tenant, .. } = id.name.parse()?;
        Ok(Needs {
            tenant: Some(tenant),
            cloud: Some(self.cloud.clone()),
            writers: Writers::Clouds,
            ..Needs::default()
        })
    }
}
