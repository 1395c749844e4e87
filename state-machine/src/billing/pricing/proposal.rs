//! The optimizer's proposals. Each has a change of a customer's terms, its reason and its simulated effect.

use super::adjustment::ONE;
use crate::base::wire::sha256;
use crate::billing::economics::Outcome;
use crate::billing::{CustomerSpec, Money, Overage, Quantity};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A change of one customer's terms that the optimizer suggests, with its simulated effect.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proposal {
    /// Which of the customer's terms the proposal would change, such as its tier or price: a constant in `topic`.
    pub topic: &'static str,
    /// The change to the customer's terms that is made if the proposal is approved.
    pub action: Action,
    /// The price optimizer's reason for the proposal, as text.
    pub reason: String,
    /// The assumption, as text, under which the proposal's outcomes `before` and `after` were simulated.
    pub assuming: String,
    /// The simulated cost, revenue and penalty of a month without the proposed change.
    pub before: Outcome,
    /// The simulated cost, revenue and penalty of a month with the proposed change.
    pub after: Outcome,
}

/// The change to a customer's terms that approving a proposal makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "set", rename_all = "kebab-case", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Action {
    /// Sets the price factor, in millionths.
    Factor { previous_ppm: u32, factor_ppm: u32 },
    /// Moves the customer to another tier.
    Tier { previous: String, tier: String },
    /// Sets the price for each `per` units of a meter beyond the included quantity.
    Overage { meter: String, price: Money, per: Quantity },
    /// Limits the monthly usage of a meter.
    Cap { meter: String, quantity: Quantity },
    /// Limits the number of jobs that run at once.
    Concurrency { limit: u32 },
}

impl Proposal {
    /// The proposal's id, `CUSTOMER.TOPIC.HASH`. The hash covers the action, so an approval by id cannot apply a
    /// different change than the administrator saw.
    pub fn id(&self, customer: &str) -> String {
        let hash = sha256(&serde_json::to_vec(&self.action).expect("actions are plain JSON"));
        format!("{customer}.{}.{}", self.topic, hex::encode(&hash.0[..3]))
    }
}

impl Action {
    /// Applies this action to a customer's spec. A `Factor` action changes nothing here, because price factors are
    /// stored in the customer's `adjustment` object.
    pub fn apply(&self, customer: &mut CustomerSpec) {
        match self.clone() {
            Self::Factor { .. } => {}
            Self::Tier { tier, .. } => customer.tier = tier,
            Self::Overage { meter, price, per } => customer.overage.extend([(meter, Overage { price, per })]),
            Self::Cap { meter, quantity } => customer.caps.extend([(meter, quantity)]),
            Self::Concurrency { limit } => customer.concurrency = Some(limit),
        }
        // Approved terms start tomorrow, so clear any start day that an earlier change set.
        if matches!(self, Self::Tier { .. } | Self::Overage { .. }) {
            customer.terms_from = None;
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Factor { previous_ppm, factor_ppm } => {
                let (previous, factor) = (i64::from(*previous_ppm), i64::from(*factor_ppm));
                let (sign, share) = (if factor < previous { '-' } else { '+' }, (factor - previous).abs());
                let change = percent(share * i64::from(ONE) / previous.max(1));
                write!(f, "price {sign}{change} (factor {} -> {})", decimal(previous, 6), decimal(factor, 6))
            }
            Self::Tier { previous, tier } => write!(f, "tier {previous} -> {tier}"),
            Self::Overage { meter, price, per } => write!(f, "overage price of {price} per {per} {meter}"),
            Self::Cap { meter, quantity } => write!(f, "cap of {quantity} {meter} a month"),
            Self::Concurrency { limit } => write!(f, "concurrency limit of {limit}"),
        }
    }
}

/// Formats a value in millionths as a decimal number with at most this many decimals, rounded half to even.
pub fn decimal(ppm: i64, decimals: u32) -> String {
    let number = Money(i128::from(ppm) * i128::from(ONE));
    number.round(decimals).unwrap_or(number).to_string()
}

pub(super) fn percent(ppm: i64) -> String {
    format!("{}%", decimal(ppm.saturating_mul(100), 1))
}
