//! The two reads on which a client builds the feed: an index of the audit log, which two clouds must agree on, and the contents that
//! it names, which any cloud may send.

use crate::audit_log::Cursor;
use crate::content::EventContent;
use crate::erasure::{ErasedEntry, ErasureOrder};
#[cfg(feature = "schemas")]
use crate::schemas::{self, HashHex};
use serde::{Deserialize, Serialize};
use tercet_core::audit::outcomes::LaterErasure;
use tercet_core::confirmers::Decision;
use tercet_core::content::Content;
use tercet_core::ids::Hash;

/// The most entries, and the most cuts, in one page of the index. It is also the most contents in one request.
pub const MAX_PAGE: usize = 1_000;
/// An answer has no further content once its contents have this many bytes.
pub const MAX_CONTENTS_BYTES: usize = 2 << 20;

/// What a reader needs to order, filter and fetch an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct IndexEntry {
    pub position: u64,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
    /// The size of its payload and attributes.
    pub bytes: usize,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The position of the event that it supersedes, if that is in the same cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub supersedes: Option<u64>,
    /// The entry is the decision that rejected this content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
}

impl IndexEntry {
    pub fn new(position: u64, content: &Content, supersedes: Option<u64>) -> Self {
        let attribute = |name| content.attribute(name).map(str::to_owned);
        Self {
            position,
            content_hash: content.hash(),
            bytes: size_of_content(content),
            kind: attribute("type"),
            subject: attribute("subject"),
            time: attribute("time"),
            supersedes,
            rejected: false,
        }
    }
}

/// Tells of an order to erase an entry that the reader may have got whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ErasureNotice {
    /// A position of the cut after whose events the notice comes.
    pub at: u64,
    /// The position of the erased entry.
    pub position: u64,
    /// Whether all earlier entries of the tenant are erased too.
    pub and_earlier: bool,
    pub erased: ErasureOrder,
}

impl ErasureNotice {
    pub fn new(at: u64, LaterErasure { position, and_earlier, order }: LaterErasure) -> Self {
        Self { at, position, and_earlier, erased: order.into() }
    }
}

/// The bytes of a content that count towards [`MAX_CONTENTS_BYTES`].
#[doc(hidden)]
pub fn size_of_content(content: &Content) -> usize {
    content.payload.len() + content.attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

/// The end of a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct CutEnd {
    /// The cursor after its last entry.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cursor: Cursor,
    /// Not all clouds have seen the cut yet.
    pub provisional: bool,
}

impl CutEnd {
    pub fn new(cursor: Cursor, provisional: bool) -> Self {
        Self { cursor, provisional }
    }
}

/// One page of a tenant's events in the order of the audit log, without the decisions that Tercet stores as events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct IndexPage {
    pub entries: Vec<IndexEntry>,
    pub erased: Vec<ErasedEntry>,
    /// Absent unless the request asks for `outcomes`, and there are some.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<ErasureNotice>,
    /// The cuts that end in this page.
    pub cuts: Vec<CutEnd>,
    /// The value to pass as `after` for the next page, at any cloud.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cursor: Cursor,
    /// Whether the page ends before the log does. If its cursor has not advanced, this cloud lacks the next event.
    pub has_more: bool,
}

/// The positions in the audit log whose contents to return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ContentsRequest {
    #[cfg_attr(feature = "schemas", schema(max_items = 1000))]
    pub positions: Vec<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ContentsAnswer {
    /// In request order. The list ends early after 2 MiB, or at a position where this cloud has no content of the tenant.
    pub contents: Vec<EventContent>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DecisionsAtPositions {
    /// For each position, in request order. The list ends early at a position where this cloud has no content of the tenant.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Vec<schemas::ConfirmerDecision>>))]
    pub decisions: Vec<Vec<Decision>>,
}
