//! Refuses a scenario that names a provider, region or customer without usage. A typo would otherwise look like good news.

use std::collections::BTreeSet;
use tercet_core::billing::economics::{ALL, ScenarioSpec, Totals, is_in_region};
use tercet_core::quote::{escape, shown};

const MIN_SIMILARITY: f64 = 0.5;
const MAX_LISTED: usize = 12;

pub(crate) fn check(customers: &[Totals], scenario: &ScenarioSpec) -> Result<(), String> {
    scenario.check()?;
    let items = || customers.iter().flat_map(|customer| &customer.items);
    let providers: BTreeSet<&str> = items().filter_map(|item| item.provider.as_deref()).collect();
    let of_customers = customers.iter().filter_map(|customer| customer.region.as_deref());
    let regions: BTreeSet<&str> = of_customers.chain(items().filter_map(|item| item.region.as_deref())).collect();
    let names: BTreeSet<&str> = customers.iter().map(|customer| customer.name.as_str()).collect();
    let is_region = |selector: &str| regions.iter().any(|region| is_in_region(selector, region));
    let is_in = |known: &BTreeSet<&str>, selector: &str| known.iter().any(|name| name.eq_ignore_ascii_case(selector));

    if let Some(provider) = named(scenario.provider_cost.keys()).find(|it| !is_in(&providers, it)) {
        let advice = advice(provider, &providers, "no price of this usage names a provider");
        return Err(format!("no priced usage has the provider {}; {advice}", shown(provider)));
    }
    if let Some(region) = named(scenario.latency.keys()).find(|it| !is_region(it)) {
        let advice = advice(region, &regions, "no customer or price of this usage has a `region`");
        return Err(format!("no usage is in the region {}; {advice}", shown(region)));
    }
    if let Some(name) = named(scenario.p95.keys()).find(|it| !is_region(it) && !is_in(&names, it)) {
        let advice = advice(name, &(&regions | &names), "there are none");
        return Err(format!(
            "a p95 is stated for {}, which is no region or customer with usage; {advice}",
            shown(name)
        ));
    }
    if !scenario.p95.is_empty() && scenario.latency.is_empty() {
        return Err("a stated p95 needs a change in latency; add one, such as --latency eu=+20%".into());
    }
    if !scenario.latency.is_empty() && customers.iter().all(|customer| customer.target_ms.is_none()) {
        return Err(
            "no customer has a tier with a latency target; state the penalty instead, such as --penalty 10%".into()
        );
    }
    Ok(())
}

fn named<'a>(selectors: impl Iterator<Item = &'a String>) -> impl Iterator<Item = &'a str> {
    selectors.map(String::as_str).filter(|selector| !selector.eq_ignore_ascii_case(ALL))
}

fn advice(selector: &str, known: &BTreeSet<&str>, if_none: &str) -> String {
    let selector = selector.to_lowercase();
    let score = |name: &str| match name.to_lowercase() {
        name if selector.starts_with(&name) || name.starts_with(&selector) => 0.9,
        name => strsim::normalized_damerau_levenshtein(&selector, &name),
    };
    let scored = known.iter().map(|name| (score(name), name)).filter(|(score, _)| *score >= MIN_SIMILARITY);
    match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((_, best)) => format!("did you mean `{}`?", escape(best)),
        None if known.is_empty() => format!("{if_none}, so select everything with `{ALL}`"),
        None => {
            let listed: Vec<_> = known.iter().take(MAX_LISTED).map(|name| escape(name)).collect();
            format!(
                "use `{ALL}` or one of {}{}",
                listed.join(", "),
                if known.len() > MAX_LISTED { ", ..." } else { "" }
            )
        }
    }
}
