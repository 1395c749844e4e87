//! Liveness, readiness, load and staleness of a node.

use crate::dashboard::SystemStatus;
#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::Command;

/// The response header that marks a read as possibly stale. Its value is [`Stale::as_str`].
pub const STALE_HEADER: &str = "tercet-stale";

/// The request header with which a client asks a node to refuse a read that it would mark as stale.
pub const UNLESS_STALE_HEADER: &str = "tercet-unless-stale";

/// The request header with which a client asks a cloud that is cut off to refuse the request, so that it can try another cloud.
pub const UNLESS_CUT_OFF_HEADER: &str = "tercet-unless-cut-off";

/// Begins the `waitsFor` of a node that serves requests, but cannot sign for its cloud.
#[doc(hidden)]
pub const NO_SIGNING_KEY: &str = "this node lacks its key of the current signer set, so it cannot sign";

/// The name of the check that says whether the cloud may sign. A node stays healthy when it fails.
#[doc(hidden)]
pub const SIGNING: &str = "signing";
/// The prefix of the signing check's detail while other clouds hold more of this cloud's log than it does.
#[doc(hidden)]
pub const REFUSING: &str = "refusing to sign";

/// The reason given for a node that is ready but `degraded`, because its cloud cannot reach a quorum.
#[doc(hidden)]
pub const CUT_OFF: &str = "this cloud cannot reach a quorum of clouds, so it finalizes nothing and its reads may be stale; check that \
                           the other clouds run and that their `peer_addr` is reachable, also for large packets";

/// The only remedy for a conviction.
#[doc(hidden)]
pub fn replace_advice(cloud: &CloudId) -> String {
    let renew = Command::new("tercetd renew").option("--cloud", cloud).words("--replace");
    format!("stop its nodes, and replace it with `{renew}`; see docs/operate/replacing.md")
}

/// The command that plans the replacement of a lost cloud by one at other addresses. Words in capitals are for the reader to replace.
#[doc(hidden)]
pub fn replace_lost(cloud: &str) -> Command {
    let renew = Command::new("tercetd renew").option("--cloud", cloud);
    renew.words("--replace --node NEW_NODE=HOST:7100,HOST:7200 --plan")
}

/// What to do about a cloud that will not return.
#[doc(hidden)]
pub fn lost_advice(cloud: &str) -> String {
    format!("if it is lost for good, replace it with `{}`; see docs/operate/replacing.md", replace_lost(cloud))
}

/// What to do between the replacement of a cloud and the admission of its successor.
#[doc(hidden)]
pub const AWAIT_ADVICE: &str = "start the successor's nodes, and keep both other clouds running until they have admitted it; see docs/operate/replacing.md";

/// Why a node's state may be behind the cluster's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stale {
    /// Its cloud cannot reach a quorum of clouds.
    CutOff,
    /// It is not in contact with a Raft leader of its cloud.
    NoLeader,
    /// Its cloud was renewed or long away, and is still fetching its state.
    Recovering,
}

impl Stale {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::CutOff => "cut-off",
            Self::NoLeader => "no-leader",
            Self::Recovering => "recovering",
        }
    }

    /// Reads the header's value.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::CutOff, Self::NoLeader, Self::Recovering].into_iter().find(|stale| stale.as_str() == value)
    }

    /// The reason, for people.
    pub fn reason(self) -> &'static str {
        match self {
            Self::CutOff => "its cloud is cut off from the other clouds",
            Self::NoLeader => "its cloud has no leader",
            Self::Recovering => "its cloud is still recovering its state",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Live {
    pub status: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Ready {
    pub ready: bool,
    /// With `?verbose`, or if this node is not ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<Check>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Check {
    pub name: String,
    pub ok: bool,
    pub detail: String,
}

/// A node's health and load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Health {
    /// `healthy`, or `degraded` while this node is not ready, or its cloud is cut off or catching up.
    pub status: String,
    /// Why the node is degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The median of the latest times from proposal to apply, in milliseconds.
    #[serde(default)]
    pub latency: f64,
    /// On a leader, once a zone is declared: the milliseconds that a new connection to each other cloud takes.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, f64>))]
    pub probes: BTreeMap<CloudId, f64>,
    /// Clouds that the other two see as down.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub down: Vec<CloudId>,
    /// Work in progress as a fraction of capacity, from 0 to 1.
    pub load: f64,
    /// Mean time from proposal to apply, recently; 0 before the first.
    pub latency_ms: f64,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub node: NodeId,
    /// `leader` or `follower`.
    pub role: String,
    /// This cloud's current epoch.
    pub epoch: Option<String>,
}

/// The answer of `/health`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HealthWithVerdict {
    #[serde(flatten)]
    pub health: Health,
    /// With `?verbose`: the state of the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<SystemStatus>,
}

impl HealthWithVerdict {
    pub fn new(health: Health, verdict: Option<SystemStatus>) -> Self {
        Self { health, verdict }
    }
}
