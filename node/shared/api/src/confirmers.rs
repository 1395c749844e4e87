//! The events that wait for an operator or a confirmer, and confirmers' signed decisions.

use crate::events::{Envelope, Event};
#[cfg(feature = "schemas")]
use crate::schemas::{self, Name};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::accounts::AccountId;
use tercet_core::confirmers::{Decision, SignedDecision, Verdict};
use tercet_core::ids::{CloudId, EventKey};
use tercet_core::quote::inert;

/// The most waiting events in one page.
pub const MAX_WAITING_PAGE: usize = 256;

/// The most corrections that are listed for one waiting event.
pub const MAX_CORRECTIONS: usize = 8;

/// Who decides an event of a tenant with manual confirmation, and who has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Confirmation {
    /// Each cloud's confirmers. Null if the tenant has none, and any of its operators decides.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<BTreeMap<String, Vec<Name>>>))]
    pub confirmers: Option<BTreeMap<CloudId, BTreeSet<AccountId>>>,
    /// The confirmers' decisions that this cloud holds.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<schemas::SignedDecision>))]
    pub decisions: Vec<SignedDecision>,
}

/// An event, and who decides it.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct EventAnswer {
    #[serde(flatten)]
    pub event: Event,
    /// Absent if the clouds confirm the event by themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    #[serde(flatten)]
    pub sequel: Sequel,
}

/// What has happened to an event, beyond its level. Each member is absent unless it applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Sequel {
    /// It is QUARANTINED by rejections alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
    /// Its submitter has asked for its rejection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withdrawn: bool,
    /// Its corrections that are neither rejected nor erased.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub corrected_by: Vec<EventKey>,
    /// A correction has replaced it, and was then erased.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_erased_correction: bool,
}

impl EventAnswer {
    pub fn new(event: Event, confirmation: Option<Confirmation>, sequel: Sequel) -> Self {
        Self { event, confirmation, sequel }
    }

    /// Parses the JSON twice, because serde cannot keep a payload's exact text inside a flattened field.
    pub fn parse(json: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Rest {
            confirmation: Option<Confirmation>,
            #[serde(flatten)]
            sequel: Sequel,
        }
        let Rest { confirmation, sequel } = serde_json::from_slice(json)?;
        Ok(Self::new(serde_json::from_slice(json)?, confirmation, sequel))
    }
}

/// One page of the PENDING events on which this cloud has not voted, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitingEvents {
    /// It may be empty although more follow.
    pub events: Vec<Event>,
    /// The value to pass as `after` for the next page, or later for newer events.
    pub next: u64,
    /// Whether the search ended before the latest event.
    pub has_more: bool,
    /// This cloud's confirmers. Null if the tenant has none, and any of its operators decides.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Vec<Name>>))]
    pub confirmers: Option<BTreeSet<AccountId>>,
    /// One item for each of `events`, in the same order.
    #[serde(default)]
    pub related: Vec<Related>,
}

/// The other events that bear on the decision about a waiting event.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Related {
    /// The decisions of the other clouds' confirmers.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<schemas::SignedDecision>))]
    pub decisions: Vec<SignedDecision>,
    /// At most 8 events that supersede it, and are not rejected.
    pub superseded_by: Vec<Envelope>,
    /// The event by which its submitter has withdrawn it.
    pub withdrawal: Option<Envelope>,
    /// Whether its `expirytime` has passed, by this cloud's clock.
    pub expired: bool,
}

/// Decisions that this cloud's confirmers have signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DecisionsRequest {
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<schemas::SignedDecision>, max_items = 256))]
    pub decisions: Vec<SignedDecision>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct DecisionsAnswer {
    /// For each decision, in request order: null if this cloud has voted as it says, or else the refusal.
    pub refusals: Vec<Option<crate::Problem>>,
}

/// A decision in one escaped line, such as `olga rejected it at aws: unknown payee`.
#[doc(hidden)]
pub fn describe(Decision { account, verdict, cloud, reason, .. }: &Decision) -> String {
    let done = if *verdict == Verdict::Confirm { "confirmed" } else { "rejected" };
    let colon = if reason.is_empty() { "" } else { ": " };
    inert(&format!("{account} {done} it at {cloud}{colon}{reason}"))
}
