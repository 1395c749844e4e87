//! The kind `pricing-decision`: an administrator's answer to a proposal. It is named `CUSTOMER.TOPIC`, and is written in the same change
//! as the objects that an approval changes. Its versions are the history of that topic.

use crate::audit;
use crate::base::declared::{Declared, Needs, ObjectId};
use crate::billing::{CORRECTIONS_SINCE, customer_name};
use serde::{Deserialize, Serialize};

/// The kind of the objects whose spec is a `DecisionSpec`.
pub const DECISION: &str = "pricing-decision";
const MAX_TEXT_BYTES: usize = 1_024;

/// The topics of pricing proposals. A customer has at most one proposal for each topic.
pub mod topic {
    /// Every topic except `TRAFFIC`.
    pub const ALL: [&str; 7] = [TIER, PRICE, CONTRACT, OVERAGE, CAP, CONCURRENCY, SCENARIO];
    /// A move to another tier.
    pub const TIER: &str = "tier";
    /// A change of the customer's price factor.
    pub const PRICE: &str = "price";
    /// A price change that must be renegotiated with the customer.
    pub const CONTRACT: &str = "contract";
    /// A price for usage beyond the included quantity.
    pub const OVERAGE: &str = "overage";
    /// A monthly usage limit.
    pub const CAP: &str = "cap";
    /// A limit of concurrent jobs.
    pub const CONCURRENCY: &str = "concurrency";
    /// A proposal that follows from a what-if scenario.
    pub const SCENARIO: &str = "scenario";
    /// The topic of a proposed traffic shift. It belongs to a scenario and not to a customer, so it is not in `ALL`.
    pub const TRAFFIC: &str = "traffic";
}

/// An administrator's decision on a proposal. The object's name is `CUSTOMER.TOPIC`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct DecisionSpec {
    /// Whether the change was approved, rejected or taken back.
    pub verdict: Verdict,
    /// A description of the change that the administrator decided on.
    pub change: String,
    /// The optimizer's reason for the proposal.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The number of the audit snapshot whose usage the proposal was computed from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<u64>,
}

/// An administrator's answer to a pricing proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Verdict {
    /// The administrator accepted the change.
    Approved,
    /// The administrator declined the change.
    Rejected,
    /// The administrator took an earlier change back.
    RolledBack,
}

impl Verdict {
    /// The verdict's name, such as `rolled-back`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Approved => "approved",
            Self::Rejected => "rejected",
            Self::RolledBack => "rolled-back",
        }
    }
}

impl Declared for DecisionSpec {
    const KIND: &'static str = DECISION;
    const SINCE: u32 = audit::SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        // Slashes are refused, because an object named `TENANT/NAME` would show its reason, and the margin in it, to
        // that tenant.
        let is_named =
            |(name, topic)| customer_name(name).is_ok() && (topic::ALL.contains(&topic) || topic == topic::TRAFFIC);
        if !id.name.rsplit_once('.').is_some_and(is_named) {
            return Err("name it CUSTOMER.TOPIC, as `tercet pricing approve` does".into());
        }
        if self.change.len().max(self.reason.len()) > MAX_TEXT_BYTES {
            return Err(format!("change and reason have at most {MAX_TEXT_BYTES} bytes each"));
        }
        let is_traffic = id.name.rsplit('.').next() == Some(topic::TRAFFIC);
        Ok(Needs { since: if is_traffic { CORRECTIONS_SINCE } else { 0 }, ..Needs::default() })
    }
}
