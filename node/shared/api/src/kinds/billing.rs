//! Meters, prices, customers, and the settings of billing.

use super::Type::{Amount, Bool, Date, Factor, Integer, List, Map, Name, Percent, Table, Text};
use super::{Field, Kind, Scope, Spec, Transition};
use serde_json::Value;
use std::collections::BTreeMap;
use tercet_core::billing::{self, BillingSpec, CustomerSpec, Day, MeterSpec, PriceSpec, Quantity};

pub const KINDS: &[Kind] = &[BILLING, METER, PRICE, CUSTOMER];

const BILLING: Kind = Kind::of::<BillingSpec>(
    billing::BILLING,
    Scope::Single(billing::SETTINGS),
    "The currency, the tier multipliers and the seller of all invoices.",
)
.fields(&[
    Field::new("currency", Text, "An ISO 4217 code. It cannot change once a price exists.").default("USD"),
    Field::new("tiers", Map(&Factor), "Multipliers that replace a tier's own: bronze 1.0, silver 2.5, gold 5.0."),
    Field::new(
        "terms_from",
        Date,
        "The day of an open month, or a later one, from which changed tiers apply. By default tomorrow.",
    ),
    Field::new("seller", Table(PARTY), "Your company. With it, invoices get a running number and a due date."),
    Field::new("number_prefix", Text, "The text before the running number.").example("INV-"),
    Field::new("due_days", Integer, "The days between an invoice's issue and its due date.").implied("30"),
    Field::new("note", Text, "A paragraph below the total, such as your bank account."),
])
.normalize(normalize)
.on_change(terms_effects);

/// The fields of a customer and of `billing` that start on `terms_from`.
const TERMS: [&str; 7] = ["tier", "included", "overage", "monthlyFee", "taxPpm", "taxNote", "tiers"];
const TERMS_FROM: &str = "termsFrom";

pub(super) const PARTY: &[Field] = &[
    Field::new("company", Text, "The legal name.").required(),
    Field::new("address", List(&Text), "The lines of the postal address."),
    Field::new("tax_id", Text, "The VAT number or another tax id."),
];

const CHARGE: &[Field] = &[
    Field::new("month", Text, "The open or future month whose invoice gets the line.").required().example("2026-11"),
    Field::new("text", Text, "What the line says.").required(),
    Field::new("amount", Amount, "Before tax. A discount is negative.").required(),
];

const METER: Kind =
    Kind::of::<MeterSpec>(billing::METER, Scope::Cluster, "Counts usage events by customer. Immutable.")
        .fields(&[
            Field::new("type", Text, "The CloudEvents type that it counts.").required().example("llm.request"),
            Field::new(
                "quantity",
                Text,
                "The field of the event's data that it sums. Without it, each event counts as 1.",
            )
            .example("usage.prompt_tokens"),
            Field::new("by", List(&Text), "The fields that prices can match, such as the model.").example("model"),
            Field::new("optional", Bool, "Skip an event that lacks the quantity, instead of listing it as malformed."),
            Field::new("tenant", Name, "The tenant whose events it reads. Whoever submits there writes the bills.")
                .required()
                .example("default"),
            Field::new(
                "replaces",
                Name,
                "Another meter. It stops, and this one starts there, so no event counts twice.",
            ),
            Field::new("recount", Bool, "Count the events again that another meter has counted, and charge for them."),
        ])
        .on_change(meter_effects)
        .on_delete("its counters stay, and it stops counting after the next cut");

const PRICE: Kind =
    Kind::of::<PriceSpec>(billing::PRICE, Scope::Cluster, "What a meter's usage sells for and costs, from a day on.")
        .fields(&[
            Field::new("meter", Name, "The meter whose usage it prices.").required().example("input-tokens"),
            Field::new("match", Map(&Text), "The dimensions that usage must have. The longest match wins."),
            Field::new("provider", Name, "Who charges the cost.").example("openai"),
            Field::new("region", Name, "Where the provider serves it.").example("eu"),
            Field::new("per", Amount, "The quantity that cost and price are for.").default("1"),
            Field::new("cost", Amount, "What the provider charges.").example("0.0025"),
            Field::new("price", Amount, "What a customer pays, before the tier's multiplier.").example("0.004"),
            Field::new("from", Date, "The first day, in UTC. A closed month keeps the prices that it was invoiced at.")
                .required(),
        ])
        .normalize(normalize)
        .on_change(price_effects);

const OVERAGE: &[Field] = &[
    Field::new("price", Amount, "The price beyond the included quantity. The tier's multiplier does not apply.")
        .required(),
    Field::new("per", Amount, "The quantity that the price is for.").implied("1"),
];

const PERIOD: &[Field] = &[
    Field::new("from", Date, "The period's first day, in UTC. A term that it leaves out stays as it was.").required(),
    Field::new("tier", Name, "The tier whose multiplier applies to the period's usage.").example("gold"),
    Field::new("monthly_fee", Amount, "The fee of each month that ends in the period. 0 ends the fee."),
    Field::new("included", Map(&Amount), "All free quantities of each month that ends in the period, by meter."),
    Field::new("overage", Map(&Table(OVERAGE)), "All prices beyond the included quantities, by meter."),
    Field::new("tax", Percent, "The tax of each month that ends in the period.").example("19%"),
    Field::new("tax_note", Text, "Says why there is no tax.").example("Reverse charge"),
];

const CUSTOMER: Kind =
    Kind::of::<CustomerSpec>(billing::CUSTOMER, Scope::Cluster, "A customer, whom usage events name as their subject.")
        .fields(&[
            Field::new("tier", Name, "The tier whose multiplier applies to its prices.").default("bronze"),
            Field::new("tenant", Name, "The tenant whose services are billed, and whose viewers read the invoices."),
            Field::new("region", Name, "Where the customer is.").example("eu"),
            Field::new("market", Name, "Its market tier, such as self-serve or enterprise.").example("enterprise"),
            Field::new("contract", Bool, "Its prices never change automatically."),
            Field::new("budget", Amount, "The month's net charge, with the fee, at which `tercet usage check` refuses it."),
            Field::new(
                "caps",
                Map(&Amount),
                "The monthly quantity at which `tercet usage check` refuses it, by meter.",
            ),
            Field::new("concurrency", Integer, "The number of running jobs at which `tercet usage check` refuses it."),
            Field::new("included", Map(&Amount), "The free quantity of each month, by meter."),
            Field::new("overage", Map(&Table(OVERAGE)), "The price beyond the included quantity, by meter."),
            Field::new("monthly_fee", Amount, "Charged in full for each month in which the customer exists."),
            Field::new("charges", List(&Table(CHARGE)), "Manual lines, such as a setup fee or a discount."),
            Field::new("buyer", Table(PARTY), "The company that the invoice goes to."),
            Field::new("tax", Percent, "The tax on the net amount.").example("19%"),
            Field::new("tax_note", Text, "Says why there is no tax.").example("Reverse charge"),
            Field::new(
                "terms_from",
                Date,
                "The day of an open month, or a later one, from which a changed tier, fee, included quantity, overage or tax applies. By default tomorrow.",
            ),
            Field::new("terms", List(&Table(PERIOD)), "Dated periods, which replace those terms from their first days on."),
            Field::new("deleted_on", Date, "Only in held months: the day of a deletion that the restore has lost."),
        ])
        .normalize(normalize)
        .on_change(terms_effects)
        .loses(dropped_terms);

/// Names of dimensions, meters and tiers are stored in lower case, and currencies in upper case.
fn normalize(spec: &mut Spec) {
    for (field, value) in spec {
        match value {
            Value::Object(map) if !["seller", "buyer"].contains(&field.as_str()) => {
                *map =
                    std::mem::take(map).into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
            }
            Value::Array(periods) if field == "terms" => {
                periods.iter_mut().filter_map(Value::as_object_mut).for_each(normalize);
                periods.sort_by_key(|period| period["from"].as_str().map(str::to_owned));
            }
            Value::String(code) if field == "currency" => *code = code.trim().to_ascii_uppercase(),
            _ => {}
        }
    }
}

fn meter_effects(change: &Transition<'_>) -> Vec<String> {
    const RECOUNTED: &str =
        "earlier events of this type are counted again unless erased, and its prices charge them on the open invoice";
    const NEW: &str =
        "the audit log starts if it is off, and earlier events of this type are counted too unless erased";
    let effect = |spec: &Spec| match spec.get("replaces") {
        Some(old) => format!("it counts from where meter {} stopped", super::text(old)),
        None => (if spec.contains_key("recount") { RECOUNTED } else { NEW }).into(),
    };
    change.after.filter(|_| change.before.is_none()).map(effect).into_iter().collect()
}

/// A day that an earlier change left behind must not date new terms that do not ask for it. The multipliers of
/// `billing` have no periods, so they keep a future day.
pub(super) fn drop_leftover_day(stored: &mut Spec, given: &Spec, today: Day) {
    let is_past = |day: &Value| day.as_str().and_then(|day| day.parse::<Day>().ok()) <= Some(today);
    let is_changed = |field: &str| given.get(field).is_some_and(|new| new != stored.get(field).unwrap_or(&Value::Null));
    if TERMS.into_iter().any(is_changed)
        && stored.get(TERMS_FROM).is_some_and(|day| is_past(day) || !is_changed("tiers"))
    {
        stored.remove(TERMS_FROM);
    }
}

/// Whether an edit of a customer lowers a free quantity.
pub fn lowers_included(before: Option<&Spec>, after: Option<&Spec>) -> bool {
    let included =
        |spec: &Spec| serde_json::from_value::<BTreeMap<String, Quantity>>(spec.get("included")?.clone()).ok();
    let Some((before, after)) = before.and_then(included).zip(after.map(|it| included(it).unwrap_or_default())) else {
        return false;
    };
    before.iter().any(|(meter, old)| after.get(meter).copied().unwrap_or_default() < *old)
}

fn terms_effects(change: &Transition<'_>) -> Vec<String> {
    let is_changed = TERMS.iter().any(|field| change.updated(field).is_some());
    let day = change.after.and_then(|spec| spec.get(TERMS_FROM)?.as_str());
    let effect = match day {
        Some(day) if change.updated(TERMS_FROM).is_some() => {
            format!("the terms apply from {day}, unless that is an old day that was given before")
        }
        None if lowers_included(change.before, change.after) => {
            "the lower included quantities start next month, and so does a changed fee".into()
        }
        None if is_changed && TERMS.iter().all(|field| *field == "included" || change.updated(field).is_none()) => {
            "the included quantities apply to the whole current month".into()
        }
        Some(day) if is_changed => {
            format!("the new terms start tomorrow, or on {day} if that day is still to come or was given today")
        }
        None if is_changed => {
            "the new terms start tomorrow at the earliest, and a tax this month; to correct earlier days, set `terms_from`".into()
        }
        _ => return Vec::new(),
    };
    vec![effect]
}

/// A file's `terms` replace the stored list. A term is kept if its period still sets it, or a new period has its value.
fn dropped_terms(change: &Transition<'_>) -> Vec<String> {
    let periods = |spec: &Spec| spec.get("terms").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some((before, after)) = change.before.map(periods).zip(change.after.map(periods)) else { return Vec::new() };
    let is_new = |period: &Value| before.iter().all(|old| old["from"] != period["from"]);

    let mut losses = Vec::new();
    for old in &before {
        let is_kept = |field: &Field| {
            let (name, value) = (field.wire(), &old[field.wire()]);
            let keeps = |new: &Value| {
                if new["from"] == old["from"] { !new[&name].is_null() } else { is_new(new) && new[&name] == *value }
            };
            value.is_null() || after.iter().any(keeps)
        };
        let dropped = Vec::from_iter(PERIOD[1..].iter().filter(|field| !is_kept(field)).map(|field| field.name));
        if !dropped.is_empty() {
            losses.push(format!("the period from {} loses its {}", super::text(&old["from"]), dropped.join(", ")));
        }
    }
    losses
}

fn price_effects(change: &Transition<'_>) -> Vec<String> {
    let effect = "reports show the new cost for past days too; to keep those, add a price with a later `from`";
    change.updated("cost").map(|_| effect.into()).into_iter().collect()
}
