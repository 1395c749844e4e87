//! A tenant's events with one subject or id, and what has become of each.

use crate::content::EventContent;
#[cfg(feature = "schemas")]
use crate::schemas::{HashHex, Key};
use serde::{Deserialize, Serialize};
use tercet_core::ids::{EventKey, Hash, Tag};

/// The most events in one page.
pub const MAX_PAGE: usize = 1_000;

/// What has become of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema), schema(as = EventOutcome))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Outcome {
    /// It is PENDING.
    Waiting,
    /// It is FINAL or SEALED.
    Confirmed,
    /// It is QUARANTINED by rejections.
    Rejected,
    /// It is QUARANTINED because its id has several contents.
    Quarantined,
}

impl Outcome {
    /// Its name in JSON.
    pub fn as_str(self) -> &'static str {
        ["waiting", "confirmed", "rejected", "quarantined"][self as usize]
    }
}

/// What the clouds know of an event besides its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EventState {
    pub outcome: Outcome,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub tag: Tag,
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub content_hash: Hash,
    /// Its corrections that are neither rejected nor erased.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Key>))]
    pub corrected_by: Vec<EventKey>,
    /// Whether a correction has replaced it, and was then erased.
    pub has_erased_correction: bool,
    /// Whether its submitter has asked for its rejection.
    pub withdrawn: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Match {
    pub content: EventContent,
    pub state: EventState,
    /// When its first cloud accepted it. That may differ between clouds.
    pub created_at: String,
}

/// One page of events, in the order of their `time`. One without it goes by the minute in which it was accepted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Matches {
    pub events: Vec<Match>,
    /// The value to pass as `from` for the next page, at any cloud; null on the last page.
    pub next: Option<String>,
}
