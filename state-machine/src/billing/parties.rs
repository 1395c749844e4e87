//! The parts of an invoice that do not come from usage: the seller, the buyer and manual lines.

use super::calendar::Month;
use super::money::Money;
use serde::{Deserialize, Serialize};

const MAX_TEXT_BYTES: usize = 512;
const MAX_ADDRESS_LINES: usize = 8;
/// The largest monthly fee or manual charge on an invoice, chosen so that no total overflows.
const MAX_AMOUNT: Money = Money::whole(10_i64.pow(15));

/// The seller or the buyer, as printed on an invoice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Party {
    /// The company's name.
    pub company: String,
    /// The postal address, as at most eight lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub address: Vec<String>,
    /// The tax identification number, such as a VAT id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tax_id: Option<String>,
}

impl Party {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.address.len() > MAX_ADDRESS_LINES {
            return Err(format!("an address has at most {MAX_ADDRESS_LINES} lines"));
        }
        check_texts([&self.company].into_iter().chain(&self.address).chain(&self.tax_id))
    }
}

/// A manual line of one invoice. A discount has a negative amount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Charge {
    /// The month on whose invoice the line appears. A new charge cannot be for a closed month.
    pub month: Month,
    /// The description that the invoice prints.
    pub text: String,
    /// The amount of the manual charge, without tax.
    pub amount: Money,
}

impl Charge {
    pub(super) fn check(&self) -> Result<(), String> {
        check_amount(self.amount)?;
        check_texts([&self.text])
    }
}

pub(super) fn check_amount(amount: Money) -> Result<(), String> {
    match amount.0.unsigned_abs() <= MAX_AMOUNT.0.unsigned_abs() {
        true => Ok(()),
        false => Err(format!("a fee or a charge is at most {MAX_AMOUNT}")),
    }
}

pub(super) fn check_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    match texts.into_iter().all(|text| !text.trim().is_empty() && text.len() <= MAX_TEXT_BYTES) {
        true => Ok(()),
        false => Err(format!("each text on an invoice must have 1 to {MAX_TEXT_BYTES} bytes")),
    }
}
