//! Dry runs: a node judges changes as the register would, and writes nothing.

use crate::Problem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::billing::{Money, Month, Period};
use tercet_core::register::change::Operation;
use tercet_core::signature::PublicKey;

/// The most changes of one dry run.
pub const MAX_CHANGES: usize = 32;
/// The kinds whose changes get a [`BillingEffect`].
#[doc(hidden)]
pub const BILLING_KINDS: [&str; 6] = ["adjustment", "billing", "customer", "meter", "price", "tier"];

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DryRunRequest {
    /// The public key that would sign the changes. Unless the caller is an administrator, it must belong to the caller's account.
    /// Without it, the caller's account is the author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub key: Option<PublicKey>,
    /// The `operations` of each change, in order. See PROTOCOL.md, section 18.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Vec<serde_json::Value>>))]
    pub changes: Vec<Vec<Operation>>,
}

impl DryRunRequest {
    pub fn new(key: Option<PublicKey>, changes: Vec<Vec<Operation>>) -> Self {
        Self { key, changes }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DryRunAnswer {
    /// The changes that would be refused. It is empty if all would be accepted.
    pub refusals: Vec<RefusedChange>,
    /// What the changes would do to the invoices of the open months. Only for an administrator's changes of billing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub billing: Option<BillingEffect>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BillingEffect {
    pub currency: String,
    /// Only those that differ.
    pub drafts: Vec<DraftEffect>,
    /// The number of customers that were compared, if there are more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_first: Option<usize>,
    /// The periods after the changes, from the first open month on, by customer. Only for changed customers whose
    /// periods differ, or that have several.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Object))]
    pub terms: BTreeMap<String, Vec<Period>>,
}

/// Amounts before and after the changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DraftEffect {
    pub customer: String,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub month: Month,
    /// With tax.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub draft: [Money; 2],
    /// The same usage and the fee once all declared prices and terms have started, without tax.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub at_future_terms: [Money; 2],
}

impl DryRunAnswer {
    pub fn new(refusals: Vec<RefusedChange>) -> Self {
        Self { refusals, billing: None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RefusedChange {
    /// Its position in `changes`, from 0.
    pub change: usize,
    /// The error that submitting it would return.
    pub problem: Problem,
}

impl RefusedChange {
    pub fn new(change: usize, problem: Problem) -> Self {
        Self { change, problem }
    }
}
