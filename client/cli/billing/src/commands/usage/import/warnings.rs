//! Warns of usage that an import leaves without a meter or a price, and of the customers that `--drop-missing` does not change.

use super::check::entry::has_source;
use super::events::Totals;
use super::options::{BY_ZEROS, Import, MAX_NAMED};
use crate::commands::invoice::lines::item;
use crate::commands::usage::counted::{self, Days, Parts};
use std::collections::{BTreeMap, BTreeSet};
use tercet::terminal::grouped;
use tercet_cli_apply::declared::Cluster;
use tercet_core::billing::rating::PriceBook;
use tercet_core::billing::{BillingSpec, CUSTOMER, CustomerSpec, METER, MeterSpec, PRICE, PriceSpec};
use tercet_core::ids::TenantId;

/// The most customers and audit log entries that are searched for a warning about customers that a file lacks.
const MAX_ABSENT_CUSTOMERS: usize = 1_000;
const MAX_ABSENT_ENTRIES: u64 = 100_000;

pub(super) async fn about(cluster: &Cluster<'_>, totals: &Totals, total: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    if total == 0 {
        warnings.push("the file has no rows".into());
    } else if totals.unmetered > 0 {
        let events = grouped(totals.unmetered);
        warnings
            .push(format!("no meter reads {events} of the events; they count once one does. See `tercet get meter`"));
    }

    // Only an administrator sees the meters by name, and all customers and prices.
    if !cluster.specs::<MeterSpec>(METER).await.is_ok_and(|meters| !meters.is_empty()) {
        return warnings;
    }
    let Ok(declared) = cluster.specs::<CustomerSpec>(CUSTOMER).await else { return warnings };
    let mut unknown = Vec::from_iter(totals.customers.iter().filter(|name| !declared.contains_key(*name)).cloned());
    if !unknown.is_empty()
        && let Ok(all) = cluster.client.agreed_objects(CUSTOMER, true).await
    {
        let names = BTreeSet::from_iter(all.iter().map(|it| it.name.as_str()));
        let deleted = Vec::from_iter(unknown.extract_if(.., |name| names.contains(name.as_str())));
        warnings
            .extend(listed(deleted).map(|it| format!("a deleted customer is charged only up to its last day: {it}")));
    }
    warnings.extend(listed(unknown).map(|it| format!("usage stays unpriced until its customer is declared: {it}")));
    if let Ok(prices) = cluster.specs::<PriceSpec>(PRICE).await {
        let items = without_price(totals, &PriceBook::new(prices, BillingSpec::default()), &declared);
        let advice = "check the spelling against `tercet get price`, or declare a price";
        warnings.extend(listed(items).map(|it| format!("no price matches {it}; {advice}")));
    }
    warnings
}

/// Names the customers that have usage of the file's source and days, and no row in it. They may have their own files, so their usage stays.
pub(super) async fn absent_customers(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    command: &Import,
    event_type: &str,
    totals: &Totals,
) -> Option<String> {
    let days = totals.first_day.zip(totals.last_day)?;
    let declared = cluster.specs::<CustomerSpec>(CUSTOMER).await.unwrap_or_default();
    let absent = declared.keys().filter(|name| !totals.customers.contains(*name));
    let absent = Days::from_iter(absent.map(|name| (name.clone(), days)));
    let mut sums = BTreeMap::<_, i128>::new();
    let search = async {
        let parts = Parts::of(&cluster.client, tenant, Some(&absent).filter(|it| it.len() <= MAX_ABSENT_CUSTOMERS)?);
        let parts = parts.await.ok().filter(|it| it.entries() <= MAX_ABSENT_ENTRIES && !declared.is_empty())?;
        let read = parts.read(&cluster.client, tenant, false, |page| {
            for event in counted::contents(tenant, page.events).filter(|it| has_source(command, it)) {
                let read = page
                    .meters
                    .iter()
                    .filter(|it| it.event_type == event_type)
                    .filter_map(|it| it.read(&event).ok()?);
                for it in read.filter(|it| absent.contains_key(&it.customer) && (days.0..=days.1).contains(&it.day)) {
                    *sums.entry(it.customer).or_default() += it.quantity.0;
                }
            }
        });
        read.await.ok()
    };
    let names = match search.await {
        Some(()) => format!(": {}", listed(sums.into_iter().filter(|it| it.1 != 0).map(|it| it.0))?),
        _ => String::new(),
    };
    Some(format!("customers that are not in the file keep their usage{names}; {BY_ZEROS}"))
}

/// Lists the file's usage that has no price, unless every customer in the file has an overage price for it.
fn without_price(totals: &Totals, book: &PriceBook, declared: &BTreeMap<String, CustomerSpec>) -> Vec<String> {
    let has_overage = |meter: &str| {
        totals.customers.iter().all(|name| declared.get(name).is_some_and(|it| it.overage.contains_key(meter)))
    };
    let mut items = Vec::new();
    for ((meter, dimensions), day) in &totals.items {
        if book.price(meter, dimensions, *day).is_none() && !has_overage(meter) {
            items.push(format!("{} on {day}", item(meter, dimensions)));
        }
    }
    items
}

/// The first few names. `None` if there are none.
fn listed(names: impl IntoIterator<Item = String>) -> Option<String> {
    let mut names = Vec::from_iter(names.into_iter().take(MAX_NAMED + 1));
    if let Some(last) = names.get_mut(MAX_NAMED) {
        *last = "...".into();
    }
    (!names.is_empty()).then(|| names.join(", "))
}
