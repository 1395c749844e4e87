//! The status of erasure, and erased entries of the audit log.

use crate::audit_log::AuditLogPage;
#[cfg(feature = "schemas")]
use crate::schemas::{HashHex, LevelName, Name};
use crate::snapshots::RowPage;
use serde::{Deserialize, Serialize};
use tercet_core::erasure::{Cause, Marker, Order, Summary};
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, NodeId, Tag, TenantId};
use tercet_core::time::{DAY_MS, WallMillis};

/// A retention period in whole days if it is one, and otherwise in seconds.
#[doc(hidden)]
pub fn period_text(ms: u64) -> String {
    match ms.is_multiple_of(DAY_MS) {
        true => format!("{}d", ms / DAY_MS),
        false => format!("{:?}", std::time::Duration::from_millis(ms)),
    }
}

/// How far one node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema), schema(as = ErasureStage))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Stage {
    /// The node did not answer, or cannot tell yet.
    Unknown,
    /// It knows of no order to erase the event.
    NotOrdered,
    /// It has the order, and may still have the payload.
    Waiting,
    /// No route returns the payload, but it may still be in the node's files.
    Scrubbing,
    /// It is in none of the node's files.
    Gone,
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        ["unknown", "not ordered", "waiting", "scrubbing", "gone"][self as usize]
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct NodeErasure {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub node: NodeId,
    pub stage: Stage,
    /// What it does, or waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl NodeErasure {
    pub fn new(node: NodeId, stage: Stage, detail: Option<String>) -> Self {
        Self { node, stage, detail }
    }
}

/// Why and since when an event is to be erased.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ErasureOrder {
    /// `request`, `retention` or `deleted-secret`.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cause: Cause,
    /// Unix time in milliseconds.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub time: WallMillis,
}

impl From<Order> for ErasureOrder {
    fn from(order: Order) -> Self {
        Self { cause: order.cause, time: order.time }
    }
}

impl ErasureOrder {
    /// Completes "it was erased ...".
    pub fn reason(&self) -> &'static str {
        match self.cause {
            Cause::Retention => "by its tenant's retention",
            Cause::DeletedSecret => "with its secret",
            _ => "on request",
        }
    }
}

/// A vote, which stays in its cloud's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct KeptVote {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    /// The index of its leaf.
    pub index: u64,
}

impl KeptVote {
    pub fn new(cloud: CloudId, index: u64) -> Self {
        Self { cloud, index }
    }
}

/// One cloud's view of an event's erasure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EventErasure {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: Tag,
    #[cfg_attr(feature = "schemas", schema(value_type = LevelName))]
    pub level: Level,
    pub votes: Vec<KeptVote>,
    /// In the audit log, once it is listed.
    pub position: Option<u64>,
    /// The size of all payloads under this id, while the answering node has them.
    pub payload_bytes: Option<u64>,
    /// Whether a meter reads it. Its customer, day, dimensions and quantity then stay for billing.
    pub usage: bool,
    pub order: Option<ErasureOrder>,
    /// Why the event itself could not be erased now, whether or not that is ordered.
    pub obstacle: Option<String>,
    /// Whether it is gone from the answering node's state. `nodes` says where it is gone from the files too.
    pub erased: bool,
    pub nodes: Vec<NodeErasure>,
}

impl EventErasure {
    pub fn new(cloud: CloudId, tag: Tag, level: Level) -> Self {
        let (votes, nodes) = (Vec::new(), Vec::new());
        let (position, payload_bytes, order, obstacle) = (None, None, None, None);
        Self { cloud, tag, level, votes, position, payload_bytes, usage: false, order, obstacle, erased: false, nodes }
    }
}

/// One cloud's view of all erasures in a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TenantErasure {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    /// The tenant's retention, if it has one.
    pub keep_ms: Option<u64>,
    /// Events below this position of the audit log have expired.
    pub expired_below: u64,
    /// Events and values of secrets that this cloud has erased.
    pub erased: u64,
    /// Those that are ordered to be erased and are not yet. It counts up to 10,000.
    pub waiting: u64,
    /// A tag whose erasure was requested, but that belongs to no event that this cloud knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<HashHex>))]
    pub unknown_tag: Option<Tag>,
    pub nodes: Vec<NodeErasure>,
}

impl TenantErasure {
    pub fn new(cloud: CloudId, summary: &Summary, keep_ms: Option<u64>) -> Self {
        let Summary { expired_below, erased, waiting, unknown, .. } = *summary;
        Self { cloud, keep_ms, expired_below, erased, waiting, unknown_tag: unknown, nodes: Vec::new() }
    }
}

/// An entry of the audit log whose event was erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ErasedEntry {
    pub position: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: Tag,
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub tenant: TenantId,
    pub erased: ErasureOrder,
}

impl ErasedEntry {
    pub fn new(position: u64, tag: Tag, marker: Marker) -> Self {
        Self { position, tag, tenant: marker.tenant, erased: marker.order.into() }
    }
}

macro_rules! with_erased {
    ($(#[$doc:meta])* $name:ident, $page:ty $(, $(#[$about:meta])* $field:ident: $type:ty)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
        #[non_exhaustive]
        pub struct $name {
            #[serde(flatten)]
            pub page: $page,
            /// Absent if there are none.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            pub erased: Vec<ErasedEntry>,
            $($(#[$about])* pub $field: $type,)*
        }

        impl $name {
            pub fn new(page: $page, erased: Vec<ErasedEntry>) -> Self {
                Self { page, erased $(, $field: Default::default())* }
            }
        }
    };
}

with_erased!(
    /// A page of a tenant's audit log, and the tenant's erased events in the same range. Those are not among `entries`.
    AuditLogListing,
    AuditLogPage,
    /// The value to pass as `after` for the next page, at any cloud. Unlike `next`, it is refused if the log has gone back since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    cursor: Option<crate::audit_log::Cursor>,
    /// The cursor after each event of `entries` and `erased`, in the order of their positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    cursors: Vec<crate::audit_log::Cursor>,
    /// Only for a `from` that may be from before a restore: the cursor from which on all clouds have been renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    renewed: Option<crate::audit_log::Cursor>
);
with_erased!(
    /// A page of rows, and those of them whose events are erased.
    RowListing,
    RowPage
);
