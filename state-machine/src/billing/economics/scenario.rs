//! The kind `scenario`: changes in provider cost and latency, and a penalty, that are applied together.

use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects};
use crate::base::ids::HolderId;
use crate::base::quote::shown;
use crate::base::rejection::{Answer, Code, refuse};
use crate::billing::{CUSTOMER, CustomerSpec, PRICE, PriceSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The kind of the objects whose spec is a `ScenarioSpec`.
pub const SCENARIO: &str = "scenario";
/// The maximum number of scenarios in a cluster.
pub const MAX_SCENARIOS: usize = 64;
/// The maximum number of providers, regions or customers in one field of a scenario.
pub const MAX_SELECTORS: usize = 256;
/// The selector that matches every provider or region in a scenario.
pub const ALL: &str = "all";

const MAX_SELECTOR_BYTES: usize = 128;
const MAX_LISTED: usize = 12;
const MILLION: i64 = 1_000_000;
/// The largest relative change that a scenario may state: +10,000 %.
const MAX_CHANGE_PPM: i64 = 100 * MILLION;

/// A relative change from -100 % to +10,000 %, written as `+30%`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Change(i64);

impl Change {
    /// A relative change in millionths, or `None` if it is not between -100 % and +10,000 %.
    pub fn from_ppm(ppm: i64) -> Option<Self> {
        (-MILLION..=MAX_CHANGE_PPM).contains(&ppm).then_some(Self(ppm))
    }

    /// The relative change in parts per million, such as 300,000 for `+30%`.
    pub fn ppm(self) -> i64 {
        self.0
    }

    /// The change as a multiplier in parts per million, such as 1,300,000 for `+30%`.
    pub fn factor_ppm(self) -> i64 {
        MILLION + self.0
    }
}

impl FromStr for Change {
    type Err = String;

    /// Parses a percentage. The percent sign is required, because a bare 0.3 may mean 30 % or 0.3 %.
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{} is not a percentage; write it like +30% or -2.5%, with at most four decimals", shown(text));
        let number = text.trim().strip_suffix('%').ok_or_else(wrong)?.trim_end();
        let digits = number.strip_prefix(['+', '-', '−']).unwrap_or(number).trim_start();
        let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
        if digits.contains(',') && fraction.len() == 3 {
            return Err(format!(
                "the comma in {} may separate thousands or decimals; use a point, or neither",
                shown(text)
            ));
        }
        let is_number = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        if !is_number || fraction.len() > 4 || whole.len() + fraction.len() == 0 {
            return Err(wrong());
        }
        let sign = if number.starts_with(['-', '−']) { -1 } else { 1 };
        let ppm = format!("{whole}{fraction:0<4}").parse::<i64>().ok();
        ppm.and_then(|ppm| Self::from_ppm(sign * ppm))
            .ok_or_else(|| format!("{} is out of range; a change is between -100% and +10000%", shown(text)))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = format!("{}.{:04}", self.0.abs() / 10_000, self.0.abs() % 10_000);
        write!(f, "{}{}%", if self.0 < 0 { '-' } else { '+' }, number.trim_end_matches('0').trim_end_matches('.'))
    }
}

string_conversions!(Change, str::parse, String);

/// A what-if scenario: changes in provider cost and latency, and a penalty, that apply together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ScenarioSpec {
    /// The relative change in cost, by provider.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub provider_cost: BTreeMap<String, Change>,
    /// The relative change in p95 latency, by region. The region is one that a customer or a price names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub latency: BTreeMap<String, Change>,
    /// The p95 latency before the change in milliseconds, by customer or region. It overrides a measured one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub p95: BTreeMap<String, u32>,
    /// A penalty that is paid back to every customer, in millionths of that customer's revenue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub penalty_ppm: Option<u32>,
}

impl ScenarioSpec {
    /// The scenario's cost change for this provider, or else its cost change for `all` providers.
    pub fn cost_change(&self, provider: Option<&str>) -> Option<Change> {
        most_specific(&self.provider_cost, provider, str::eq_ignore_ascii_case)
    }

    /// The scenario's latency change for the most specific region selector that matches `region`, or else for `all`.
    pub fn latency_change(&self, region: Option<&str>) -> Option<Change> {
        most_specific(&self.latency, region, is_in_region)
    }

    /// The p95 latency in milliseconds that the scenario states for this customer, or else for its region, or for
    /// `all`.
    pub fn stated_p95_ms(&self, customer: &str, region: Option<&str>) -> Option<u32> {
        let own = self.p95.iter().find(|(name, _)| name.eq_ignore_ascii_case(customer));
        own.map(|(_, ms)| *ms).or_else(|| most_specific(&self.p95, region, is_in_region))
    }

    /// Refuses a scenario whose values are out of range. This check does not depend on any usage.
    pub fn check(&self) -> Result<(), String> {
        check_selectors("provider_cost", &self.provider_cost)?;
        check_selectors("latency", &self.latency)?;
        check_selectors("p95", &self.p95)?;
        if self.penalty_ppm.is_some_and(|ppm| i64::from(ppm) > MILLION) {
            return Err("a penalty is at most 100% of the revenue".into());
        }
        Ok(())
    }
}

impl Declared for ScenarioSpec {
    const KIND: &'static str = SCENARIO;
    const SINCE: u32 = crate::audit::SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        HolderId::new(&id.name).map_err(|_| "use only lowercase letters, digits and '-' in its name")?;
        self.check()?;
        if self.provider_cost.is_empty() && self.latency.is_empty() && self.penalty_ppm.is_none() {
            return Err("it changes nothing; give it a provider_cost, a latency or a penalty".into());
        }
        Ok(Needs::default())
    }

    /// Refuses providers and regions that no price or customer has. A mistyped one would select nothing, and the
    /// scenario would never raise a warning.
    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        let (mut providers, mut regions) = (BTreeSet::new(), BTreeSet::new());
        for price in objects.all(PRICE)?.values().filter_map(|spec| serde_json::from_slice::<PriceSpec>(spec).ok()) {
            providers.extend(price.provider);
            regions.extend(price.region);
        }
        if edits.iter().any(|edit| edit.after.as_ref().is_some_and(|spec| !spec.latency.is_empty())) {
            let customers = objects.all(CUSTOMER)?.into_values();
            regions.extend(customers.filter_map(|spec| serde_json::from_slice::<CustomerSpec>(&spec).ok()?.region));
        }
        for Edit { id, after, .. } in edits {
            let Some(spec) = after else { continue };
            check_known(id, &spec.provider_cost, &providers, str::eq_ignore_ascii_case, "price has the provider")?;
            check_known(id, &spec.latency, &regions, is_in_region, "price or customer is in the region")?;
        }
        Ok(())
    }
}

/// Whether `region` is `selector` or a part of it: `eu` selects `EU` and `eu-west-1`, but not `europe`.
pub fn is_in_region(selector: &str, region: &str) -> bool {
    region
        .split_at_checked(selector.len())
        .is_some_and(|(head, rest)| head.eq_ignore_ascii_case(selector) && (rest.is_empty() || rest.starts_with('-')))
}

/// The value under the longest key that matches the provider or region `name`, or else the value under [`ALL`].
fn most_specific<T: Copy>(
    values: &BTreeMap<String, T>,
    name: Option<&str>,
    selects: fn(&str, &str) -> bool,
) -> Option<T> {
    let selecting = values.iter().filter(|(selector, _)| name.is_some_and(|name| selects(selector, name)));
    let all = || values.iter().find(|(selector, _)| selector.eq_ignore_ascii_case(ALL));
    selecting.max_by_key(|(selector, _)| selector.len()).or_else(all).map(|(_, value)| *value)
}

fn check_known(
    id: &ObjectId,
    changes: &BTreeMap<String, Change>,
    known: &BTreeSet<String>,
    selects: fn(&str, &str) -> bool,
    what: &str,
) -> Answer {
    let is_known = |it: &str| it.eq_ignore_ascii_case(ALL) || known.iter().any(|name| selects(it, name));
    let Some(unknown) = changes.keys().find(|selector| !is_known(selector)) else { return Ok(()) };
    let choices: Vec<_> = known.iter().take(MAX_LISTED).map(String::as_str).chain([ALL]).map(shown).collect();
    let detail = format!("{id}: no {what} {}; use one of {}", shown(unknown), choices.join(", "));
    refuse(Code::InvalidRequest, detail)
}

fn check_selectors<T>(field: &str, values: &BTreeMap<String, T>) -> Result<(), String> {
    if values.len() > MAX_SELECTORS {
        return Err(format!("{field} may have at most {MAX_SELECTORS} entries"));
    }
    for (at, name) in values.keys().enumerate() {
        if name.is_empty() || name.len() > MAX_SELECTOR_BYTES {
            return Err(format!("each name in {field} must have 1 to {MAX_SELECTOR_BYTES} bytes"));
        }
        if values.keys().take(at).any(|earlier| earlier.eq_ignore_ascii_case(name)) {
            return Err(format!("{field} names {} twice; remove one", shown(name)));
        }
    }
    Ok(())
}
