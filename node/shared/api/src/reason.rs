//! Why a node is not ready, or refuses a request, for programs to decide by. The text beside a reason is for people.

use serde::{Deserialize, Serialize};

/// The name of the member of a problem document that holds its [`Reason`].
pub const MEMBER: &str = "reason";

/// Why a node is not ready, or refuses a request. It is one node's claim, like the text beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// The node lost its log or state, and is fetching them from the other nodes of its cloud.
    CatchingUp,
    /// The node's log is empty, and it waits for the other nodes of its cloud.
    EmptyLog,
    /// The event was erased.
    Erased,
    /// The node has not been added to its cloud yet, or has not caught up since.
    Joining,
    /// After a restart of all its nodes, the cloud may be running on an old copy of its disks.
    MayBeCopy,
    /// The nodes of the cloud have the files of different epochs.
    MissedRenewal,
    /// The cloud lost state or forked its log, and cannot sign again in this epoch.
    NeedsRenewal,
    /// The cloud has no Raft leader.
    NoLeader,
    /// The node lacks its key of the current signer set.
    NoSigningKey,
    /// The cloud was renewed or is a successor, and is fetching its state from the other clouds.
    Recovering,
    /// The node's disk completes no write, or its cloud commits nothing.
    Stalled,
    /// The node belongs to an epoch that a renewal or a replacement has ended.
    Superseded,
    /// The node's cloud has not started the rules of its program. `waitsFor` says whom it waits for, and what to do.
    Upgrading,
    /// A reason that has no name in this version.
    #[serde(other)]
    Other,
}

impl From<Reason> for serde_json::Value {
    fn from(reason: Reason) -> Self {
        serde_json::json!(reason)
    }
}
