//! Computes the price floor: the smallest price factor at which no price is below its unit cost.

use super::adjustment::{MAX_FACTOR, ONE};
use crate::billing::rating::{History, PriceBook};
use crate::billing::{CustomerSpec, Day, Dimensions, Money, PriceSpec, Quantity, mul_div_rem};

/// The price list from a given day on, used to compute the lowest price factor at which a customer's prices cover their
/// costs. Every entry counts, because a customer may start to use any of them.
#[derive(Debug, Clone)]
pub struct Floor {
    /// The price entries, sorted by name, because the name decides between matching entries of equal precedence.
    prices: Vec<PriceSpec>,
    from: Day,
    /// The highest ratio of provider cost to list price for any usage, in millionths.
    ratio_ppm: i128,
}

impl Floor {
    /// Finds the highest ratio of cost to price from day `from` on. `prices` must be sorted by name.
    pub fn new(prices: Vec<PriceSpec>, from: Day) -> Self {
        let (floor, mut highest) = (Self { prices, from, ratio_ppm: 0 }, 0);
        for sold in floor.prices.iter().filter(|it| it.price.is_some()) {
            for bought in floor.costs(&sold.meter).filter(|bought| overlap(sold, bought)) {
                let ratio_ppm = ratio_ppm(bought, sold.price.unwrap_or_default(), sold.per);
                if ratio_ppm > highest && floor.meet(sold, bought) {
                    highest = ratio_ppm;
                }
            }
        }
        Self { ratio_ppm: highest, ..floor }
    }

    /// The smallest price factor, in millionths, at which this customer's prices cover their unit costs.
    pub fn factor_ppm(&self, customer: &CustomerSpec, multiplier_milli: u32) -> u32 {
        let overage = customer.overage.iter().flat_map(|(meter, overage)| {
            let current = self.costs(meter).filter(|it| self.wins(it, &it.matches, it.from, |it| it.cost));
            current.map(|bought| ratio_ppm(bought, overage.price, overage.per))
        });
        // The tier's multiplier does not apply to overage prices.
        let listed = rounded_up(self.ratio_ppm, 1_000, multiplier_milli.into()).unwrap_or(i128::MAX);
        overage.fold(listed, i128::max).min(MAX_FACTOR.into()) as u32
    }

    /// The smallest price factor that covers the unit costs in all of a customer's periods that have not ended.
    pub(super) fn factor_in(&self, book: &PriceBook, periods: &History<CustomerSpec>) -> u32 {
        let factor = |(day, terms): (Day, &CustomerSpec)| {
            // An overage price also applies to the meters that have replaced its own.
            let overage = |it: &PriceSpec| Some((it.meter.clone(), *book.term(&terms.overage, &it.meter)?));
            let terms = &CustomerSpec { overage: self.prices.iter().filter_map(overage).collect(), ..terms.clone() };
            let multiplier = book.multiplier(&terms.tier, day).min(book.multiplier(&terms.tier, Day(u32::MAX)));
            self.factor_ppm(terms, multiplier.unwrap_or_default())
        };
        periods.since(self.from).map(factor).max().unwrap_or(MAX_FACTOR)
    }

    fn costs<'a>(&'a self, meter: &'a str) -> impl Iterator<Item = &'a PriceSpec> {
        self.prices.iter().filter(move |it| it.cost.is_some() && it.meter == meter)
    }

    /// Whether any usage gets its selling price from the price entry `sold` and its cost from the entry `bought`. It
    /// suffices to test usage with only the dimensions that the two match, on the first day on which both apply.
    fn meet(&self, sold: &PriceSpec, bought: &PriceSpec) -> bool {
        let dimensions: Dimensions = sold.matches.clone().into_iter().chain(bought.matches.clone()).collect();
        let day = sold.from.max(bought.from);
        self.wins(sold, &dimensions, day, |it| it.price) && self.wins(bought, &dimensions, day, |it| it.cost)
    }

    fn wins(&self, entry: &PriceSpec, usage: &Dimensions, day: Day, amount: fn(&PriceSpec) -> Option<Money>) -> bool {
        let rivals = self.prices.iter().filter(|it| it.meter == entry.meter && amount(it).is_some());
        rivals.filter(|it| it.applies(usage, day.max(self.from))).max_by_key(|it| it.rank()) == Some(entry)
    }
}

fn overlap(a: &PriceSpec, b: &PriceSpec) -> bool {
    a.matches.iter().all(|(name, value)| b.matches.get(name).is_none_or(|other| other == value))
}

/// The ratio of cost to price in millionths, rounded up. It is 0 for a price of zero, which no factor can lower.
fn ratio_ppm(bought: &PriceSpec, price: Money, per: Quantity) -> i128 {
    let cost = rounded_up(bought.cost.unwrap_or_default().0, per.0, bought.per.0);
    if price.is_zero() { 0 } else { cost.and_then(|cost| rounded_up(cost, ONE.into(), price.0)).unwrap_or(i128::MAX) }
}

fn rounded_up(a: i128, b: i128, divisor: i128) -> Option<i128> {
    mul_div_rem(a, b, divisor).and_then(|(quotient, rest)| quotient.checked_add((rest != 0).into()))
}
