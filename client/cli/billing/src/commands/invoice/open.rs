//! The open months: which they are, and what the usage of closed months adds to their invoices.

use crate::commands::usage::counted::AT_ONCE;
use futures::stream::{StreamExt, iter};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet::OneCloud;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::money::money;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::billing::pricing::{ADJUSTMENT, AdjustmentSpec, Factors};
use tercet_core::billing::rating::{LineKind, PriceBook, Used, rate};
use tercet_core::billing::{
    BILLING, CUSTOMER, CustomerSpec, Day, Dimensions, METER, MeterSpec, Money, Month, PRICE, PriceSpec, Quantity,
    SETTINGS,
};
use tercet_core::content::Content;
use tercet_core::time::WallMillis;

/// The most months of single customers that are priced. Each takes a request.
const MAX_PRICED: usize = 2_000;

/// One customer's usage of a month, by meter, dimensions and day.
type Sums = BTreeMap<(String, Dimensions, Day), Quantity>;

/// Usage of closed months that is about to be counted.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Late {
    pub invoice_month: Month,
    pub quantities: BTreeMap<String, Quantity>,
    /// The estimated net amount, by customer. Only administrators can read prices.
    amounts: BTreeMap<String, Money>,
    currency: Option<String>,
    #[serde(skip)]
    first_month: Option<Month>,
    #[serde(skip)]
    usage: BTreeMap<(String, Month), Sums>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Months {
    /// The month in which invoicing began, and the earliest one that is open.
    first: Option<Month>,
    pub open: Month,
}

/// `None` until a meter has counted a cut.
pub async fn months(cluster: &Cluster<'_>) -> Result<Option<Months>, Failure> {
    let read = |cloud: OneCloud| async move {
        Ok(cloud.metering().await?.map(|it| Some(Months { first: it.first_month, open: it.open_month? })))
    };
    Ok(cluster.client.quorum("the open month", read).await?.into_inner())
}

/// For a command without `--month`: two months are open on days 1 to 4, and it shows only one.
pub fn name_other(globals: &Globals, shown: Month) {
    if let Some(other) = other(shown, tercet::clock::now()) {
        globals.tell(&format!("note: this is {shown}, and {other} is open too; --month {other} selects it"));
    }
}

fn other(shown: Month, now: WallMillis) -> Option<Month> {
    [Month::of(now), Month::open_at(now)].into_iter().find(|month| *month != shown)
}

impl Late {
    pub fn new(months: Months) -> Self {
        Self { invoice_month: months.open, first_month: months.first, ..Self::default() }
    }

    /// Whether usage from before the first invoiced month may be charged. Only an administrator can see that its meter has no price.
    pub async fn charges_history(&self, cluster: &Cluster<'_>) -> bool {
        let early = self.usage.iter().filter(|((_, month), _)| Some(*month) < self.first_month).flat_map(|it| it.1);
        let meters = BTreeSet::from_iter(early.filter(|(_, sum)| **sum > Quantity::ZERO).map(|((meter, ..), _)| meter));
        if meters.is_empty() {
            return false;
        }

        let is_admin = cluster.specs::<MeterSpec>(METER).await.is_ok_and(|all| !all.is_empty());
        let has_price = |all: BTreeMap<String, PriceSpec>| all.values().any(|it| meters.contains(&it.meter));
        let has_overage = |all: BTreeMap<String, CustomerSpec>| {
            all.values().any(|it| !it.terms.is_empty() || it.overage.keys().any(|meter| meters.contains(meter)))
        };
        !is_admin
            || cluster.specs(PRICE).await.map_or(true, has_price)
            || cluster.specs(CUSTOMER).await.map_or(true, has_overage)
    }

    pub fn add(&mut self, event: &Content, meters: &[(String, MeterSpec)]) {
        let read = meters.iter().filter_map(|(name, meter)| Some((name, meter.read(event).ok()??)));
        for (name, it) in read.filter(|(_, it)| it.day.month() < self.invoice_month && !it.quantity.is_zero()) {
            let sums = self.usage.entry((it.customer, it.day.month())).or_default();
            let day = sums.entry((name.clone(), it.dimensions, it.day)).or_default();
            for sum in [day, self.quantities.entry(name.clone()).or_default()] {
                sum.0 = sum.0.saturating_add(it.quantity.0);
            }
        }
    }

    /// Rates each month with and without the usage, at the terms of its last day. Without all the answers, it gives no amount.
    pub async fn estimate(&mut self, cluster: &Cluster<'_>) -> Option<()> {
        let prices = cluster.specs(PRICE).await.ok().filter(|it| !it.is_empty() && self.usage.len() <= MAX_PRICED)?;
        let book = PriceBook::new(prices, cluster.specs(BILLING).await.ok()?.remove(SETTINGS).unwrap_or_default());
        let book =
            cluster.specs("tier").await.ok()?.into_iter().fold(book, |book, (name, it)| book.with_tier(name, it));
        let adjustments = cluster.specs::<AdjustmentSpec>(ADJUSTMENT).await.ok()?;
        let mut customers = cluster.specs::<CustomerSpec>(CUSTOMER).await.ok()?;
        self.usage.retain(|(name, _), _| customers.contains_key(name));
        let reports = iter(self.usage.keys()).map(|(name, month)| {
            cluster.client.quorum("the usage", move |cloud| async move { cloud.usage_report(name, Some(*month)).await })
        });
        let (mut reports, mut amounts) = (reports.buffered(AT_ONCE), BTreeMap::<_, Money>::new());
        for ((name, month), added) in &self.usage {
            let (report, terms) = (reports.next().await?.ok()?.into_inner(), customers.get_mut(name)?);
            if let Some(it) =
                report.terms.iter().rfind(|it| it.from.month() <= *month).or(report.terms.first()).cloned()
            {
                (terms.tier, terms.included, terms.overage) = (it.tier?, it.included?, it.overage?);
            }
            let factors = adjustments.get(name).map_or_else(Factors::default, |it| {
                Factors::flat(
                    it.steps
                        .iter()
                        .rfind(|step| step.from.month() <= *month)
                        .map_or(it.base_ppm, |step| step.factor_ppm),
                )
            });
            let lines = report.lines.into_iter().filter(|line| line.kind == LineKind::Usage);
            let mut usage = Vec::from_iter(lines.map(|it| Used::new(it.meter, it.dimensions, it.from, it.quantity, 0)));
            let before = rate(&book, terms, &factors, &usage).revenue;
            usage.extend(added.iter().map(|((meter, by, day), sum)| Used::new(meter, by.clone(), *day, *sum, 0)));
            amounts.entry(name.clone()).or_default().0 +=
                rate(&book, terms, &factors, &usage).revenue.0.max(0) - before.0;
        }
        self.currency = (!amounts.is_empty()).then(|| book.settings().currency.clone());
        self.amounts = amounts;
        Some(())
    }

    pub fn text(&self) -> String {
        let quantities =
            self.quantities.iter().map(|(meter, sum)| format!("{} {meter}", output::decimal(&sum.to_string())));
        let (quantities, month) = (Vec::from_iter(quantities).join(", "), self.invoice_month);
        let total = Money(self.amounts.values().fold(0, |sum, it| sum.saturating_add(it.0)));
        let amount =
            self.currency.as_ref().map(|it| format!(", about {} {it} before tax", output::decimal(&money(total, it))));
        format!(
            "usage of closed months is charged on the invoices for {month}: {quantities}{}",
            amount.unwrap_or_default()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_month_is_open_on_days_one_to_four() {
        let [fourth, fifth] = [4, 5].map(|day| Day::new(2027, 1, day).unwrap().start());
        let (january, december) = (Month::of(fourth), Month::of(fourth).previous());
        let others = [other(december, fourth), other(january, fourth), other(january, fifth)];
        assert_eq!(others, [Some(january), Some(december), None]);
    }
}
