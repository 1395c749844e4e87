//! One node's view of its cloud and of the federation.

use crate::reason::Reason;
#[cfg(feature = "schemas")]
use crate::schemas::{EpochHex, HashHex, Name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::ids::{CloudId, FedId, Hash, NodeId};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Status {
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub fed_id: FedId,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub node: NodeId,
    /// `leader` or `follower`.
    #[cfg_attr(feature = "schemas", schema(example = "leader"))]
    pub role: String,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub leader: Option<NodeId>,
    pub term: u64,
    /// The log index up to which this node has applied.
    pub applied: u64,
    pub clouds: Vec<CloudStatus>,
    /// On the leader, the other nodes of its cloud.
    pub members: Vec<Member>,
    /// How many tenants this cloud knows: it can differ between clouds.
    pub tenants: u64,
    pub counts: Counts,
    pub finality: Finality,
    /// Size of this cloud's log in its latest checkpoint; null on a follower.
    pub signed_size: Option<u64>,
    /// Why this cloud refuses to sign, if it does, in the words of this node.
    pub refusals: Vec<String>,
    /// Why this node takes no submissions, if that concerns its Raft group.
    pub waits_for: Option<String>,
    pub pid: u32,
    /// This node's wall clock. It is used for display, so clock skew shows up in timestamps.
    #[cfg_attr(feature = "schemas", schema(example = "2026-01-31T12:00:00.000Z"))]
    pub now: String,
    /// Where clients reach this node.
    pub addr: Option<String>,
    /// The disk that holds this node's state; null if it is in memory.
    pub disk: Option<Disk>,
    /// When this node's TLS certificates expire.
    pub certificates: Vec<CertificateEnd>,
    /// The version of this node's program.
    #[cfg_attr(feature = "schemas", schema(example = "0.6.0"))]
    pub version: String,
}

/// The answer of `/v1/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusWithReplaced {
    #[serde(flatten)]
    pub status: Status,
    /// The clouds that have been replaced, and whose successor this cloud has not admitted yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub replaced: Vec<CloudId>,
    /// The highest register rules that this node's program knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_rules: Option<u32>,
    /// The highest register rules that this node's cloud has adopted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_rules: Option<u32>,
    /// The reason behind `refusals`, or else behind `waitsFor`. Some refusals have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// With the reason `missed_renewal`: the nodes that missed it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub missed_renewal: Vec<NodeId>,
    /// Absent until the cluster has had a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub register: Option<RegisterStatus>,
}

/// How far a node's cloud has come in ordering changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RegisterStatus {
    /// The cloud that orders the changes in this term.
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub leader: CloudId,
    /// It begins at 0 again after each renewal or replacement of a cloud.
    pub term: u64,
    /// The number of executed blocks.
    pub height: u64,
    /// The number of blocks that can never be rolled back.
    pub sealed: u64,
    /// The number of changes and proposals that are not executed yet.
    pub waiting: u64,
    /// Why they wait, once one has waited for a second.
    pub waits_for: Option<String>,
}

impl StatusWithReplaced {
    pub fn new(status: Status, replaced: Vec<CloudId>) -> Self {
        let (known_rules, adopted_rules, reason, missed_renewal, register) = Default::default();
        Self { status, replaced, known_rules, adopted_rules, reason, missed_renewal, register }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Version {
    pub version: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct CertificateEnd {
    /// `peer`: for the other nodes, or `client`: for the API.
    #[cfg_attr(feature = "schemas", schema(example = "client"))]
    pub plane: String,
    #[cfg_attr(feature = "schemas", schema(example = "2036-01-31T12:00:00.000Z"))]
    pub ends: String,
    /// Negative once it has expired.
    pub days_left: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl Disk {
    /// Less than a twentieth is free; of large disks 10 GiB are enough, and of small ones 1 GiB is little.
    pub fn is_nearly_full(self) -> bool {
        self.free_bytes < (self.total_bytes / 20).clamp(1 << 30, 10 << 30)
    }
}

/// A node of the same cloud, as its leader hears of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Member {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub node: NodeId,
    /// `alive`, or `silent`: without an answer for longer than the longest election timeout.
    #[cfg_attr(feature = "schemas", schema(example = "alive"))]
    pub status: String,
    /// Since it last answered an append or a heartbeat in this term.
    pub heard_ms_ago: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct CloudStatus {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    pub weight: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<EpochHex>))]
    pub epoch: Option<String>,
    pub size: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub root: Option<Hash>,
    /// How far the other clouds audited this log.
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, u64>))]
    pub audited: BTreeMap<CloudId, u64>,
    /// Whether evidence proves that it signed contradictory statements.
    pub convicted: bool,
    /// Whether a stream from it is up (on the leader; true for the own cloud).
    pub connected: bool,
    /// Whether the other clouds still form a quorum without it.
    pub lives_without: bool,
    /// Whether conflicting contents cannot both become FINAL even if this cloud is Byzantine.
    pub safe_if_it_lies: bool,
}

/// Events of a cloud by level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Counts {
    pub events: u64,
    pub pending: u64,
    pub quarantined: u64,
    pub r#final: u64,
    pub sealed: u64,
}

/// How long a node's clients wait for FINAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Finality {
    /// How long the most recently finalized event waited.
    pub latest_ms: u64,
    /// The age of the oldest event that is not FINAL yet; 0 if there is none.
    pub oldest_ms: u64,
    /// Whether more events are refused for now.
    pub refuses: bool,
}
