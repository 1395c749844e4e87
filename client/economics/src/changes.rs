//! What to change before a scenario comes true, as a file that `tercet apply` takes. A price is raised if a customer who pays it falls
//! below the margin floor and the price itself, over all its customers, earns less than the floor.

use crate::analysis::{self, Assumptions, Books, LatencyRow};
use crate::figures::{self, percent};
use crate::{routing, wording};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::billing::economics::{Item, MARGIN_FLOOR_PPM, Outcome, ScenarioSpec, Totals};
use tercet_core::billing::{Day, Money, PriceSpec, mul_div_rem};
use tercet_core::declared::MAX_NAME_BYTES;
use tercet_core::quote::escape;

/// New prices are rounded up to this many significant digits.
const DIGITS: u32 = 3;

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Changes {
    pub prices: Vec<PriceChange>,
    /// What the file does to endpoints and routes, one sentence each.
    pub routing: Vec<String>,
    /// The same as data.
    #[serde(skip)]
    pub shifts: Vec<routing::Shift>,
    /// The effect of the new prices, and what no file can do.
    pub advice: Vec<String>,
    /// The total under the scenario at the new prices. Changes in routing are not counted.
    #[serde(serialize_with = "figures::outcome")]
    pub after: Outcome,
    /// TOML. Absent if no object needs to change.
    pub file: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PriceChange {
    /// The price that it follows.
    pub price: String,
    pub before: Money,
    pub after: Money,
    pub change_ppm: i64,
    pub from: Day,
}

impl std::fmt::Display for PriceChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { price, before, after, change_ppm, from } = self;
        write!(f, "Raise {price} from {} to {} (+{}) on {from}.", before.fixed(2), after.fixed(2), percent(*change_ppm))
    }
}

impl Changes {
    /// Everything but the prices.
    pub fn sentences(&self) -> Vec<String> {
        let all = [self.routing.as_slice(), &self.advice].concat();
        if all.is_empty() { vec!["Nothing: no customer falls below a margin of 35 %.".into()] } else { all }
    }
}

pub(crate) fn suggest(
    books: &Books,
    totals: &[Totals],
    scenario: &ScenarioSpec,
    assumptions: &Assumptions,
    latency: &[LatencyRow],
) -> Changes {
    let (mut changes, mut objects, mut raised) = (Changes::default(), Vec::new(), BTreeMap::new());
    for (name, factor) in needed_factors(totals, scenario) {
        let Some((spec, before)) = books.prices.get(name).and_then(|spec| Some((spec, spec.price?))) else { continue };
        let Some(after) = raise(before, factor) else { continue };
        let (latest_name, latest) = latest_like(books, name, spec);
        let planned = latest.price.and_then(|price| price.scale(spec.per.0, latest.per.0)).unwrap_or(before);
        if planned >= after {
            changes.advice.push(format!("{name} needs no change: {latest_name} replaces it from {}.", latest.from));
            raised.insert(name, (planned, before));
            continue;
        }
        // A price that has not started yet is corrected instead of followed.
        let from = latest.from.max(assumptions.from);
        objects.push(match latest.from == from {
            true => price_object(latest_name, latest, after.scale(latest.per.0, spec.per.0).unwrap_or(after), from),
            false => price_object(&new_name(books, name, from), spec, after, from),
        });
        let change_ppm = ((after.0 as f64 / before.0 as f64 - 1.0) * 1e6).round() as i64;
        changes.prices.push(PriceChange { price: name.into(), before, after, change_ppm, from });
        raised.insert(name, (after, before));
    }
    if !books.gaps.is_empty() {
        changes.advice.push("First resolve what is not included in these figures, because it may change them.".into());
    }
    let repriced: Vec<Totals> = totals.iter().map(|it| reprice(it, &raised, assumptions.elasticity)).collect();
    changes.after = analysis::total(&repriced, scenario).unwrap_or_default();
    if !raised.is_empty() {
        let (margin, profit) = (figures::margin(&changes.after), changes.after.profit().unwrap_or_default());
        let profit = format!("{} {}", figures::money(profit), books.currency);
        changes
            .advice
            .push(format!("At the new prices the scenario leaves a margin of {margin} and a profit of {profit}."));
    }
    changes.advice.extend(contracts(books, totals, &changes.prices));
    changes.advice.extend(still_below(&repriced, scenario));
    routing::suggest(books, totals, scenario, latency, &mut changes, &mut objects);
    if !objects.is_empty() {
        let sentences = [wording::question(scenario)].into_iter().chain(changes.routing.iter().cloned());
        let comments: String = sentences.map(|sentence| format!("# {}\n", escape(&sentence))).collect();
        changes.file = Some(format!("{comments}\n{}", objects.join("\n")));
    }
    changes
}

/// The factor in millionths that each price needs.
fn needed_factors<'a>(totals: &'a [Totals], scenario: &ScenarioSpec) -> BTreeMap<&'a str, i64> {
    let (mut earned, mut suspects) = (BTreeMap::<&str, Outcome>::new(), BTreeSet::new());
    for customer in totals {
        let is_below = customer.under(scenario).is_some_and(|outcome| outcome.is_below(MARGIN_FLOOR_PPM));
        let mut alone = customer.clone();
        (alone.credit, alone.decimals) = (Money::ZERO, Money::DECIMALS);
        let paid_ppm = paid_by_fees_ppm(customer, scenario).unwrap_or(0);
        for item in &customer.items {
            alone.items = vec![item.clone()];
            alone.items[0].cost = item.cost.scale(1_000_000 - paid_ppm, 1_000_000).unwrap_or(item.cost);
            let sum = earned.entry(&item.price).or_default();
            *sum = alone.under(scenario).and_then(|outcome| sum.checked_add(outcome)).unwrap_or(*sum);
            suspects.extend(is_below.then_some(item.price.as_str()));
        }
    }
    let thin =
        earned.into_iter().filter(|(name, outcome)| suspects.contains(name) && outcome.is_below(MARGIN_FLOOR_PPM));
    thin.filter_map(|(name, outcome)| Some((name, outcome.factor_for(MARGIN_FLOOR_PPM)?))).collect()
}

/// The share of a customer's cost, in millionths, that its fee and charges pay for while they earn the margin floor.
/// Its prices need to cover only the rest.
fn paid_by_fees_ppm(customer: &Totals, scenario: &ScenarioSpec) -> Option<i128> {
    let mut fees = customer.clone();
    fees.credit = Money::ZERO;
    fees.items.retain(|item| *item == Item::new(Money::ZERO, item.revenue));
    let fees = fees.under(scenario)?;
    let spare = fees.profit()?.checked_sub(fees.revenue.scale(MARGIN_FLOOR_PPM.into(), 1_000_000)?)?;
    Some(mul_div_rem(spare.0, 1_000_000, customer.under(scenario)?.cost.0)?.0.clamp(0, 1_000_000))
}

/// Always above the exact product, which leaves room for the rounding of invoice lines.
fn raise(price: Money, factor_ppm: i64) -> Option<Money> {
    let (exact, _) = mul_div_rem(price.0, factor_ppm.into(), 1_000_000)?;
    let step = 10_i128.pow((exact.checked_ilog10()? + 1).saturating_sub(DIGITS));
    (exact / step + 1).checked_mul(step).map(Money)
}

/// The selling price for the same usage that starts last.
fn latest_like<'a>(books: &'a Books, name: &'a str, spec: &'a PriceSpec) -> (&'a str, &'a PriceSpec) {
    let is_alike = |it: &PriceSpec| it.price.is_some() && it.meter == spec.meter && it.matches == spec.matches;
    let alike = books.prices.iter().filter(|(_, other)| is_alike(other)).map(|(name, other)| (name.as_str(), other));
    alike.max_by_key(|(_, other)| other.from).unwrap_or((name, spec))
}

/// `NAME-2027-01`. A month that the name already ends in is replaced.
fn new_name(books: &Books, name: &str, from: Day) -> String {
    let own_month = books.prices.get(name).map(|spec| format!("-{}", spec.from.month())).unwrap_or_default();
    let stem: String = name.strip_suffix(&own_month).unwrap_or(name).chars().take(MAX_NAME_BYTES - 16).collect();
    let first = format!("{stem}-{}", from.month());
    let mut names = [first.clone()].into_iter().chain((2..).map(|number| format!("{first}-{number}")));
    names.find(|name| !books.prices.contains_key(name)).unwrap_or_default()
}

/// It has no cost, because the scenario's cost is only supposed. The cost that is declared stays in force.
fn price_object(name: &str, spec: &PriceSpec, price: Money, from: Day) -> String {
    let mut lines =
        vec!["[[price]]".into(), format!("name = {}", quoted(name)), format!("meter = {}", quoted(&spec.meter))];
    if !spec.matches.is_empty() {
        let table = spec.matches.iter().map(|(name, value)| (name.clone(), value.as_str().into()));
        lines.push(format!("match = {}", toml::Value::Table(table.collect())));
    }
    lines.extend(spec.provider.iter().map(|provider| format!("provider = {}", quoted(provider))));
    lines.extend(spec.region.iter().map(|region| format!("region = {}", quoted(region))));
    lines.extend([format!("per = \"{}\"", spec.per), format!("price = \"{price}\""), format!("from = \"{from}\"\n")]);
    lines.join("\n")
}

pub(crate) fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// `raised` has the new and the old amount of each price.
fn reprice(customer: &Totals, raised: &BTreeMap<&str, (Money, Money)>, elasticity: f64) -> Totals {
    let mut customer = customer.clone();
    for item in &mut customer.items {
        let Some((after, before)) = raised.get(item.price.as_str()) else { continue };
        let factor = after.0 as f64 / before.0 as f64;
        let volume = factor.powf(-elasticity);
        let revenue = Money((item.revenue.0 as f64 * factor * volume) as i128);
        item.revenue = revenue.round(customer.decimals).unwrap_or(revenue);
        item.cost = item.cost.scale((volume * 1e6).round() as i128, 1_000_000).unwrap_or(item.cost);
    }
    customer
}

fn contracts(books: &Books, totals: &[Totals], prices: &[PriceChange]) -> Option<String> {
    let is_affected = |it: &&Totals| it.items.iter().any(|item| prices.iter().any(|change| change.price == item.price));
    let has_contract = |it: &&Totals| books.customers.get(&it.name).is_some_and(|spec| spec.contract);
    let names: Vec<String> = totals.iter().filter(has_contract).filter(is_affected).map(|it| it.name.clone()).collect();
    let advice = || {
        format!(
            "The new prices also apply to customers with a contract; renegotiate first with {}.",
            wording::some(&names)
        )
    };
    (!names.is_empty()).then(advice)
}

fn still_below(totals: &[Totals], scenario: &ScenarioSpec) -> Option<String> {
    let outcomes = totals.iter().filter_map(|customer| Some((&customer.name, customer.under(scenario)?)));
    let mut below: Vec<_> = outcomes.filter(|(_, outcome)| outcome.is_below(MARGIN_FLOOR_PPM)).collect();
    below.sort_by_key(|(_, outcome)| outcome.margin_ppm());
    if let ([_], [(_, outcome)]) = (totals, &below[..])
        && let Some(factor) = outcome.factor_for(MARGIN_FLOOR_PPM)
    {
        return Some(format!(
            "To reach {}, charge {} more.",
            wording::exact(MARGIN_FLOOR_PPM),
            percent(factor - 1_000_000)
        ));
    }
    let needs = |(name, outcome): &(&String, Outcome)| match outcome.factor_for(MARGIN_FLOOR_PPM) {
        Some(factor) => format!("{name} (+{})", percent(factor - 1_000_000)),
        None if outcome.revenue.0 <= 0 => format!("{name} (pays nothing)"),
        None => format!("{name} (no price makes up for the penalty)"),
    };
    let (names, floor) = (below.iter().map(needs).collect::<Vec<_>>(), wording::exact(MARGIN_FLOOR_PPM));
    (!names.is_empty())
        .then(|| format!("To reach {floor}, charge more or use a higher tier for {}.", wording::some(&names)))
}
