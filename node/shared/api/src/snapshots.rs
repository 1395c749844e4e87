//! Snapshots of the audit log. Bundles are binary (docs/internals/PROTOCOL.md).

#[cfg(feature = "schemas")]
use crate::schemas::HashHex;
use serde::{Deserialize, Serialize};
use tercet_core::audit::rehash::Row;
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::ids::Hash;

/// The most snapshots of one page.
pub const MAX_SNAPSHOTS: usize = 1000;
/// The most rows of one page.
pub const MAX_ROWS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SnapshotView {
    pub number: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub digest: Hash,
    /// The fields that the digest covers, as in the object of the kind `snapshot`.
    #[cfg_attr(feature = "schemas", schema(value_type = Object))]
    pub snapshot: Snapshot,
    /// Until all three clouds have seen it, a lying cloud could still have it rolled back.
    pub provisional: bool,
    /// The kinds of anchor that have a receipt for this very snapshot.
    pub anchors: Vec<String>,
    /// The first anchored snapshot that is this one or chains to it.
    pub anchored_by: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SnapshotList {
    /// The number of the latest snapshot, or 0.
    pub latest: u64,
    /// The highest version of the `snapshot-request` object that the latest snapshot answers, or 0.
    pub answered_request: u64,
    /// Oldest first.
    pub snapshots: Vec<SnapshotView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct RowPage {
    /// Each has `tag` and `content`, which are its entry, and `event` if bodies were asked for and this cloud holds it.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub rows: Vec<Row>,
    /// The consistency proof from the end of this page to the snapshot's size.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<HashHex>))]
    pub proof: Vec<Hash>,
}

/// The root of the log's first entries, and the proof that a snapshot's log begins with them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LogPrefix {
    /// The number of entries.
    pub size: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub root: Hash,
    /// The RFC 6962 consistency proof from `size` to the snapshot's size.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<HashHex>))]
    pub proof: Vec<Hash>,
}

impl LogPrefix {
    pub fn new(size: u64, root: Hash, proof: Vec<Hash>) -> Self {
        Self { size, root, proof }
    }
}
