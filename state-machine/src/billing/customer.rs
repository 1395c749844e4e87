//! The kind `customer`. `rating/periods.rs` works out from its versions which terms apply on each day.

use super::calendar::Day;
use super::declared::{CUSTOMER, check_amounts, check_terms_from, check_texts, first_open, invalid};
use super::declared::{is_uninvoiced, one, since_for, since_of};
use super::meter::{METER, SERVICE_HOURS, customer_name};
use super::money::{Money, Quantity};
use super::parties::{self, Charge, Party};
use super::progress::is_used;
use super::{NOW, hold};
use crate::audit::SINCE;
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, has_any_field};
use crate::base::ids::TenantId;
use crate::base::quote::shown;
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::PERIODS_SINCE;
use crate::domains::services::Standard;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of periods in a customer's `terms`.
pub const MAX_PERIODS: usize = 240;
const MAX_CHARGES: usize = 100;

/// A customer's terms. The object's name is the `subject` of the customer's usage events, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct CustomerSpec {
    /// The name of the customer's tier: a built-in one, or a `tier` object.
    pub tier: String,
    /// The tenant whose services are billed to this customer, and whose viewers may read the invoices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// The customer's region, by which a what-if scenario selects a latency change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The customer's market segment, such as `self-serve` or `enterprise`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub market: Option<String>,
    /// Whether the customer has a contract, which exempts its prices from automatic changes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub contract: bool,
    /// The customer's spending limit for one month, with its fee and manual charges, and before tax.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Money>,
    /// The customer's monthly usage limits, by meter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub caps: BTreeMap<String, Quantity>,
    /// The maximum number of jobs that the customer may run at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The quantity that the customer may use free of charge each month, by meter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub included: BTreeMap<String, Quantity>,
    /// The price of usage beyond the included quantity, by meter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overage: BTreeMap<String, Overage>,
    /// The day from which a changed tier, fee, included quantity, overage price or tax applies. The default is the day
    /// after the change, which is also used if this is a past day that an earlier day's change left behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terms_from: Option<Day>,
    /// A fixed amount on each month's invoice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monthly_fee: Option<Money>,
    /// Manually entered charges and discounts, each of which is a line on one month's invoice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub charges: Vec<Charge>,
    /// The customer's company and address, as the invoice prints them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buyer: Option<Party>,
    /// The tax rate in millionths: 190,000 is 19 %.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tax_ppm: Option<u32>,
    /// A note about tax that is printed on the invoice, such as "Reverse charge".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tax_note: Option<String>,
    /// Dated periods, in ascending order, which replace the terms above from their first days on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<Period>,
    /// The day of a deletion that a restore has lost. It can be changed only while months are held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_on: Option<Day>,
}

/// A customer's terms from a day on. A term that is `None` stays as it was on the day before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Period {
    /// The period's first day. It lasts until the next period starts.
    pub from: Day,
    /// The name of the tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
    /// The fee of each month that ends in the period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monthly_fee: Option<Money>,
    /// The free quantities of each month that ends in the period, by meter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub included: Option<BTreeMap<String, Quantity>>,
    /// The prices beyond the included quantities, by meter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overage: Option<BTreeMap<String, Overage>>,
    /// The tax rate in millionths. It also replaces an earlier `tax_note`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tax_ppm: Option<u32>,
    /// The reason why there is no tax. It also replaces an earlier rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tax_note: Option<String>,
}

impl Period {
    /// The period that states all terms of a spec.
    pub(super) fn of(from: Day, spec: &CustomerSpec) -> Self {
        Self {
            from,
            tier: Some(spec.tier.clone()),
            monthly_fee: Some(spec.monthly_fee.unwrap_or_default()),
            included: Some(spec.included.clone()),
            overage: Some(spec.overage.clone()),
            tax_ppm: spec.tax_ppm.or(spec.tax_note.is_none().then_some(0)),
            tax_note: spec.tax_note.clone(),
        }
    }

    /// Replaces the terms that this period states.
    pub(super) fn laid_over(&self, mut spec: CustomerSpec) -> CustomerSpec {
        let Self { tier, monthly_fee, included, overage, tax_ppm, tax_note, .. } = self.clone();
        spec.tier = tier.unwrap_or(spec.tier);
        spec.monthly_fee = monthly_fee.or(spec.monthly_fee);
        spec.included = included.unwrap_or(spec.included);
        spec.overage = overage.unwrap_or(spec.overage);
        if tax_ppm.is_some() || tax_note.is_some() {
            (spec.tax_ppm, spec.tax_note) = (tax_ppm, tax_note);
        }
        spec
    }
}

/// The price of usage beyond a customer's included quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Overage {
    /// The price for `per` units.
    pub price: Money,
    /// The quantity that `price` refers to. It is more than 0.
    #[serde(default = "one")]
    pub per: Quantity,
}

impl Default for CustomerSpec {
    fn default() -> Self {
        Self {
            tier: "bronze".into(),
            tenant: None,
            region: None,
            market: None,
            contract: false,
            budget: None,
            caps: BTreeMap::new(),
            concurrency: None,
            included: BTreeMap::new(),
            overage: BTreeMap::new(),
            terms_from: None,
            monthly_fee: None,
            charges: Vec::new(),
            buyer: None,
            tax_ppm: None,
            tax_note: None,
            terms: Vec::new(),
            deleted_on: None,
        }
    }
}

impl CustomerSpec {
    /// This spec with those of its `terms` applied that have started by `day`. Earlier versions of the object play no
    /// part, so this suits a customer that exists only in a file.
    #[must_use]
    pub fn on(&self, day: Day) -> Self {
        self.terms.iter().filter(|period| period.from <= day).fold(self.clone(), |spec, period| period.laid_over(spec))
    }

    /// Checks the listed periods, and returns the custom tiers that they name. Their meters are no dependencies,
    /// because a past period stays in the list, and would prevent a meter's replacement forever.
    fn check_periods(&self, id: &ObjectId) -> Result<BTreeSet<ObjectId>, String> {
        if self.terms.len() > MAX_PERIODS {
            return Err(format!("terms lists at most {MAX_PERIODS} periods; add further ones with terms_from"));
        }
        if !self.terms.is_sorted_by(|earlier, later| earlier.from < later.from) {
            return Err("list the periods of terms in the order of their days, and each day once".into());
        }
        let mut tiers = BTreeSet::new();
        for period in &self.terms {
            let needs = period.laid_over(Self::default()).needs(id);
            let needs = needs.map_err(|why| format!("the period from {}: {why}", period.from))?;
            tiers.extend(needs.objects.into_iter().filter(|it| it.kind != METER && it.name != self.tier));
        }
        Ok(tiers)
    }

    /// Refuses a period that names an unknown meter, and any change of the periods that start in closed months.
    fn validate_periods(&self, id: &ObjectId, before: Option<&Self>, objects: &dyn Objects) -> Answer {
        let earlier = before.map_or(&[][..], |before| &before.terms);
        let added = || self.terms.iter().filter(|period| !earlier.contains(period));
        for spec in added().map(|period| period.laid_over(Self::default())) {
            for meter in spec.included.keys().chain(spec.overage.keys()).filter(|name| *name != SERVICE_HOURS) {
                let object = ObjectId::new(METER, meter);
                if objects.get(&object)?.is_none() && objects.latest_version(&object)? == 0 {
                    let detail = format!("{id} names meter {}, which does not exist; declare it first", shown(meter));
                    return refuse(Code::MissingReference, detail);
                }
            }
        }
        let open = first_open(objects)?.first_day();
        let removed = earlier.iter().filter(|period| !self.terms.contains(period));
        match added().chain(removed).find(|period| period.from < open) {
            Some(Period { from, .. }) if before.is_some() && !is_uninvoiced(objects, id)? => invalid(format!(
                "{id} adds, changes or removes the period from {from}, in a closed month; keep the earlier periods, \
                 and add one from {open} or later"
            )),
            _ => Ok(()),
        }
    }

    fn validate_deletion(&self, id: &ObjectId, before: Option<Day>, objects: &dyn Objects) -> Answer {
        if self.deleted_on == before {
            return Ok(());
        }
        let held = hold::at(objects.stored(), NOW)?.map(|hold| hold.month.first_day());
        let Some(first) = held.filter(|first| before.is_none_or(|before| before >= *first)) else {
            return invalid(format!(
                "{id} changes deleted_on, which is only for months that are held after a restore; delete the customer \
                 instead, and declare it again if it returns"
            ));
        };
        match self.deleted_on.filter(|day| !(first..=Day::of(objects.time())).contains(day)) {
            Some(day) => invalid(format!("{id} cannot have been deleted on {day}; use a day from {first} to today")),
            None => Ok(()),
        }
    }

    fn check_invoicing(&self) -> Result<(), String> {
        check_amounts(&self.monthly_fee, Quantity::ONE)?;
        self.monthly_fee.into_iter().try_for_each(parties::check_amount)?;
        if self.charges.len() > MAX_CHARGES {
            return Err(format!("a customer has at most {MAX_CHARGES} charges; remove those of closed months"));
        }
        self.charges.iter().try_for_each(Charge::check)?;
        self.buyer.iter().try_for_each(Party::check)?;
        if self.tax_ppm.is_some_and(|ppm| ppm > 1_000_000) {
            return Err("tax is at most 100%".into());
        }
        if self.tax_note.is_some() && self.tax_ppm.is_some_and(|ppm| ppm > 0) {
            return Err("tax_note says why there is no tax; set one of the two to \"\"".into());
        }
        parties::check_texts(&self.tax_note)
    }

    /// Refuses customer terms that could never appear on an invoice: terms or charges for a closed month, and fees in a
    /// cluster without a meter.
    fn validate_invoicing(&self, id: &ObjectId, before: Option<&Self>, objects: &dyn Objects) -> Answer {
        if before.is_some_and(|before| before.terms_from != self.terms_from) && !is_uninvoiced(objects, id)? {
            check_terms_from(id, self.terms_from, objects)?;
        }
        self.validate_periods(id, before, objects)?;
        self.validate_deletion(id, before.and_then(|before| before.deleted_on), objects)?;
        let open = first_open(objects)?;
        let is_new = |charge: &&Charge| before.is_none_or(|before| !before.charges.contains(charge));
        if let Some(Charge { month, .. }) = self.charges.iter().filter(is_new).find(|charge| charge.month < open) {
            return invalid(format!(
                "{id} has a new charge for {month}, which is closed; put it on the invoice of {open}"
            ));
        }
        let has_fee = self.monthly_fee.is_some() || self.terms.iter().any(|period| period.monthly_fee.is_some());
        let charges_more = has_fee || !self.charges.is_empty();
        if charges_more && !is_used(objects.stored())? && objects.all(METER)?.is_empty() {
            return invalid(format!(
                "{id} has a fee or a charge, but invoicing starts with the first meter; declare one"
            ));
        }
        Ok(())
    }
}

impl Declared for CustomerSpec {
    const KIND: &'static str = CUSTOMER;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["terms", "deletedOn"]) {
            return PERIODS_SINCE;
        }
        since_for(spec, &["termsFrom", "monthlyFee", "charges", "buyer", "taxPpm", "taxNote"])
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if customer_name(&id.name)? != id.name {
            return Err("write its name in lower case".into());
        }
        check_amounts(&self.budget, Quantity::ONE)?;
        self.check_invoicing()?;
        self.overage.values().try_for_each(|overage| check_amounts([&overage.price], overage.per))?;
        if self.caps.values().chain(self.included.values()).any(|quantity| quantity.0 < 0) {
            return Err("caps and included quantities cannot be negative".into());
        }
        check_texts(self.region.iter().chain(&self.market), "region and market")?;
        if self.caps.contains_key(SERVICE_HOURS) {
            return Err(format!("caps apply to declared meters, not to {SERVICE_HOURS}; use a budget"));
        }
        let meters: BTreeSet<_> = self.caps.keys().chain(self.included.keys()).chain(self.overage.keys()).collect();
        let declared = meters.into_iter().filter(|name| *name != SERVICE_HOURS);
        let mut objects: Vec<_> = declared.map(|name| ObjectId::new(METER, name)).collect();
        objects.extend(self.tenant.iter().map(|tenant| ObjectId::new("tenant", tenant.as_str())));
        objects.extend(Standard::named(&self.tier).is_none().then(|| ObjectId::new("tier", &self.tier)));
        objects.extend(self.check_periods(id)?);
        Ok(Needs { objects, since: since_of(self), ..Needs::default() })
    }

    /// Checks each customer's invoicing terms, and that no two customers name the same tenant. Otherwise both would pay
    /// for its services, and read each other's invoices.
    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        for Edit { id, before, after } in edits {
            after.iter().try_for_each(|spec| spec.validate_invoicing(id, before.as_ref(), objects))?;
            let Some(tenant) = after.as_ref().and_then(|spec| spec.tenant.as_ref()) else { continue };
            let needing = objects.needing(&ObjectId::new("tenant", tenant.as_str()))?;
            if let Some(other) = needing.iter().filter(|other| other.kind == CUSTOMER && other != id).min() {
                return invalid(format!("{id} and {other} both name tenant {tenant}; give each its own tenant"));
            }
        }
        Ok(())
    }
}
