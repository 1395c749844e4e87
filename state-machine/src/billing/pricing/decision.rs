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
    /// The topic of a proposal to move a customer to another tier.
    pub const TIER: &str = "tier";
    /// The topic of a proposal to change a customer's price factor.
    pub const PRICE: &str = "price";
    /// The topic of a proposed price change that must be renegotiated with the customer.
    pub const CONTRACT: &str = "contract";
    /// The topic of a proposed price for usage beyond a customer's included (free) quantity.
    pub const OVERAGE: &str = "overage";
    /// The topic of a proposed limit on a customer's monthly usage.
    pub const CAP: &str = "cap";
    /// The topic of a proposed limit on a customer's concurrent jobs.
    pub const CONCURRENCY: &str = "concurrency";
    /// The topic of a price proposal that protects the margin under a what-if scenario.
    pub const SCENARIO: &str = "scenario";
    /// The topic of a proposed traffic shift. It belongs to a scenario and not to a customer, so it is not in `ALL`.
    pub const TRAFFIC: &str = "traffic";
}

/// An administrator's decision on a proposal. The object's name is `CUSTOMER.TOPIC`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct DecisionSpec {
    /// Whether the administrator approved, rejected or rolled back the pricing change.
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
    /// The administrator accepted the proposed pricing change.
    Approved,
    /// The administrator declined the proposed pricing change.
    Rejected,
    /// The administrator reverted an earlier pricing change.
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
        // A pricing decision's name may not contain a slash: a tenant can read objects named `TENANT/NAME`, and would
        // see the profit margin in the decision's reason.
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
