//! The values under a prefix.

use serde::{Deserialize, Serialize};

/// The most text that one read of a prefix returns.
pub const MAX_READ_BYTES: usize = 1 << 20;
/// The most names that one read of a prefix covers. Only a tenant whose values are not indexed can reach it, with deleted ones.
pub const MAX_READ_NAMES: usize = 16_384;
/// The start of the name of the value with a queue's SQS attributes. Whoever may see the queue may read it.
#[doc(hidden)]
pub const SQS_ATTRIBUTES: &str = "sqs/";
/// The same for a queue's SQS tags.
#[doc(hidden)]
pub const SQS_TAGS: &str = "sqs-tags/";

/// The current version of a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct StoredValue {
    /// The name, without the tenant.
    pub name: String,
    /// It starts at 1, and is never used again for this name.
    pub version: u64,
    pub text: String,
}

/// One snapshot of the values under a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Values {
    /// Sorted by name, without the deleted ones.
    pub values: Vec<StoredValue>,
    /// Rises with each write and deletion under the prefix, and may rise with others. It tells a value that is not yet created from a deleted one.
    pub revision: u64,
}
