//! The `bill` kind: the totals of a bill from a provider. Bills belong to no tenant, so only cluster administrators
//! read them. They do not affect customers' invoices.

use super::calendar::Month;
use super::money::Money;
use crate::base::declared::{Declared, Needs, ObjectId};
use crate::base::ids::HolderId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of the object kind for a bill imported from a provider. Its spec is a `BillSpec`.
pub const BILL: &str = "bill";
/// The maximum number of imported bills in a cluster.
pub const MAX_BILLS: usize = 10_000;
const MAX_SERVICES: usize = 512;
/// The maximum length in bytes of the name of a provider, a billing account or a service on an imported bill.
pub const MAX_BILL_TEXT_BYTES: usize = 256;

/// A provider's bill for one billing account and one month, imported as a record of costs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct BillSpec {
    /// The provider that issued the bill.
    pub provider: String,
    /// The billing account at the provider, if the bill names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The month that the bill covers.
    pub month: Month,
    /// The currency of all amounts, as an ISO 4217 code.
    pub currency: String,
    /// The number of rows of the imported bill that were summed into `services`.
    #[serde(default)]
    pub rows: u64,
    /// The billed cost by provider service. Credits can make a cost negative.
    pub services: BTreeMap<String, Money>,
}

impl BillSpec {
    /// The sum of the costs of all services, or `None` on overflow. A bill whose total overflows is never stored.
    pub fn total(&self) -> Option<Money> {
        self.services.values().try_fold(Money::ZERO, |sum, cost| sum.checked_add(*cost))
    }
}

impl Declared for BillSpec {
    const KIND: &'static str = BILL;
    const SINCE: u32 = crate::audit::SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        // A bill's name may not contain a slash, because an object named `TENANT/NAME` is visible to that tenant.
        HolderId::new(&id.name).map_err(|_| "use 1 to 64 lowercase letters, digits and '-' in its name")?;
        if self.services.len() > MAX_SERVICES {
            return Err(format!("a bill may list at most {MAX_SERVICES} services"));
        }
        let mut texts = self.services.keys().chain([&self.provider]).chain(&self.account);
        if texts.any(|text| !(1..=MAX_BILL_TEXT_BYTES).contains(&text.len())) {
            return Err(format!("provider, account and each service must have 1 to {MAX_BILL_TEXT_BYTES} bytes"));
        }
        if self.currency.len() != 3 || !self.currency.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return Err("currency must be a code such as USD or EUR".into());
        }
        self.total().map(|_| Needs::default()).ok_or_else(|| "its total is too large".into())
    }
}
