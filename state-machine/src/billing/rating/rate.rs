//! Groups one customer's usage into lines, and prices each line once.

use super::book::PriceBook;
use super::history::History;
use super::{Line, LineKind, MILLION, Rated, Reason, SLA_CREDIT, Unpriced, Used};
use crate::billing::calendar::{Day, Month};
use crate::billing::meter::{Dimensions, SERVICE_HOURS};
use crate::billing::money::{Money, Quantity, mul_div, mul_div_rem};
use crate::billing::pricing::Factors;
use crate::billing::{CustomerSpec, PriceSpec};
use std::collections::BTreeMap;

/// The largest amount of a line, 10¹⁸ currency units. Sums of such amounts cannot overflow.
const MAX_AMOUNT: u128 = 10_u128.pow(30);
const THOUSAND: u32 = 1_000;

/// The quantity already counted against a customer's included (free) quantity, by month and meter.
pub(crate) type Allowances = BTreeMap<(Month, String), Quantity>;

/// The prices, terms and options with which one customer's usage is rated.
pub(crate) struct Terms<'a> {
    pub book: &'a PriceBook,
    pub customer: &'a History<CustomerSpec>,
    /// The customer's terms on each day.
    pub terms: &'a History<CustomerSpec>,
    /// The first month that is rated by periods. An earlier one takes its included quantities from `customer`.
    pub periods_from: Month,
    pub factors: &'a Factors,
    /// SLA credits in percent, by month and service.
    pub credits: &'a BTreeMap<(Month, String), u8>,
    /// The maximum number of lines. Usage that would need more stays unpriced.
    pub max_lines: usize,
    /// If set, a line whose total quantity is negative stays unpriced, so that it cannot credit more than was charged.
    pub bounds_credits: bool,
    /// If set, all usage is priced as if it had happened on this day. The actual days of the usage still decide which
    /// lines get the customer's free quantity.
    pub priced_on: Option<Day>,
}

/// Prices a customer's usage, applying the same customer spec on all days.
pub fn rate(book: &PriceBook, customer: &CustomerSpec, factors: &Factors, usage: &[Used]) -> Rated {
    rate_on(None, book, customer, factors, usage)
}

/// Prices a customer's usage like `rate`, but if `priced_on` is set, uses that day's prices and costs for all usage.
pub(crate) fn rate_on(
    priced_on: Option<Day>,
    book: &PriceBook,
    customer: &CustomerSpec,
    factors: &Factors,
    usage: &[Used],
) -> Rated {
    let (customer, credits) = (&History::always(customer.clone()), &BTreeMap::new());
    Terms {
        book,
        customer,
        terms: customer,
        periods_from: Month(0),
        factors,
        credits,
        max_lines: usize::MAX,
        bounds_credits: false,
        priced_on,
    }
    .rate(usage, &mut Allowances::new())
}

/// The key by which usage is grouped into invoice lines. It omits the provider cost, so that an invoice does not reveal
/// when a cost changed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    month: Month,
    meter: &'a str,
    dimensions: &'a Dimensions,
    price_name: Option<&'a str>,
    unit_price: Money,
    per: Quantity,
    tier: &'a str,
    multiplier_milli: u32,
    factor_ppm: u32,
}

impl Terms<'_> {
    pub fn rate(&self, usage: &[Used], allowances: &mut Allowances) -> Rated {
        let (mut groups, mut left) = (BTreeMap::<Key<'_>, Vec<&Used>>::new(), Vec::new());
        let mut usage = Vec::from_iter(usage);
        usage.sort_by_key(|used| (used.day, &used.meter, &used.dimensions, used.quantity, used.events));
        for used in usage {
            match self.key(used) {
                Ok(key) => groups.entry(key).or_default().push(used),
                Err(reason) => left.push((reason, used)),
            }
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(key, days)| (self.allowance(key), days[0].day));
        let mut rated = Rated::default();
        for (key, days) in groups {
            let line = match rated.lines.len() < self.max_lines {
                _ if self.bounds_credits && is_negative(&days) => Err(Reason::ExcessCredit),
                true => self.line(&key, &days, allowances).ok_or(Reason::Overflow),
                false => Err(Reason::TooManyLines),
            };
            match line {
                Ok(line) => {
                    let credit = self.credit(&line);
                    rated.events += line.events;
                    rated.revenue.0 += line.amount.0;
                    rated.cost.0 += line.cost.unwrap_or_default().0;
                    rated.credits.0 -= credit.as_ref().map_or(0, |credit| credit.amount.0);
                    rated.lines.extend([line].into_iter().chain(credit));
                }
                Err(reason) => left.extend(days.into_iter().map(|used| (reason, used))),
            }
        }
        rated.unpriced = summarise(&left);
        rated.left = left.into_iter().map(|(_, used)| used.clone()).collect();
        rated
    }

    /// An invoice line's month, and the first meter in its meter's chain of replacements. Lines that agree on both
    /// share one free quantity.
    fn allowance<'a>(&'a self, key: &Key<'a>) -> (Month, &'a str) {
        (key.month, self.book.original(key.meter))
    }

    fn key<'a>(&'a self, used: &'a Used) -> Result<Key<'a>, Reason> {
        let (Used { meter, dimensions, .. }, day) = (used, &self.priced_on.unwrap_or(used.day));
        // Usage from before the customer was declared is rated under the terms of the customer's first day.
        let (terms_day, _) = self.customer.on_or_after(*day).ok_or(Reason::NoCustomer)?;
        let customer = self.terms.on(*day).ok_or(Reason::NoCustomer)?;
        let is_hours = meter == SERVICE_HOURS;
        let tier = dimensions.get("tier").filter(|_| is_hours).unwrap_or(&customer.tier);
        let (price_name, unit_price, per, multiplier_milli) = match self.book.term(&customer.overage, meter) {
            Some(overage) => (None, overage.price, overage.per, THOUSAND),
            None => {
                let (name, spec) = self.book.price(meter, dimensions, *day).ok_or(Reason::NoPrice)?;
                let multiplier = self.book.multiplier(tier, terms_day).ok_or(Reason::NoPrice)?;
                (Some(name), spec.price.ok_or(Reason::NoPrice)?, spec.per, multiplier)
            }
        };
        let factor_ppm = if is_hours { MILLION } else { self.factors.on(*day) };
        let month = day.month();
        Ok(Key { month, meter, dimensions, price_name, unit_price, per, tier, multiplier_milli, factor_ppm })
    }

    /// Prices one group of usage as a line, and counts it against the included quantity. On overflow, returns `None`
    /// and leaves `allowances` unchanged.
    fn line(&self, key: &Key<'_>, days: &[&Used], allowances: &mut Allowances) -> Option<Line> {
        let quantity = days.iter().try_fold(Quantity::ZERO, |sum, used| sum.checked_add(used.quantity))?;
        let terms = if key.month < self.periods_from { self.customer } else { self.terms };
        let free = self.book.term(&terms.in_month(key.month)?.included, key.meter).copied().unwrap_or_default();
        let allowance = (key.month, self.book.original(key.meter).to_owned());
        let before = allowances.get(&allowance).copied().unwrap_or_default();
        let after = before.checked_add(quantity)?;
        // The included quantity is used up first, so a negative correction reduces the charged usage before the free
        // usage.
        let free_of = |total: Quantity| total.min(free).max(Quantity::ZERO);
        let mut line = Line {
            kind: if key.meter == SERVICE_HOURS { LineKind::ServiceHours } else { LineKind::Usage },
            meter: key.meter.into(),
            dimensions: key.dimensions.clone(),
            from: days.first()?.day,
            to: days.last()?.day,
            quantity,
            events: days.iter().map(|used| used.events).sum(),
            included: free_of(after).checked_sub(free_of(before))?,
            price_name: key.price_name.map(str::to_owned),
            unit_price: key.unit_price,
            per: key.per,
            tier: key.tier.into(),
            multiplier_ppm: u64::from(key.multiplier_milli) * u64::from(THOUSAND),
            factor_ppm: key.factor_ppm,
            ..Line::default()
        };
        (line.exact, line.amount) = amounts(&line, self.book.settings().decimals())?;
        self.add_cost(&mut line, days);
        if !free.is_zero() {
            allowances.insert(allowance, after);
        }
        Some(line)
    }

    /// Adds the provider, region and cost to a line. A cost that overflows counts as missing, because it must not keep
    /// the usage off the invoice.
    fn add_cost(&self, line: &mut Line, days: &[&Used]) {
        let mut quantities = BTreeMap::<&str, (&PriceSpec, Option<Quantity>)>::new();
        for used in days {
            match self.book.cost(&line.meter, &line.dimensions, self.priced_on.unwrap_or(used.day)) {
                Some((name, spec)) => {
                    let (_, sum) = quantities.entry(name).or_insert((spec, Some(Quantity::ZERO)));
                    *sum = sum.and_then(|sum| sum.checked_add(used.quantity));
                }
                None => line.is_cost_missing = true,
            }
        }
        let cost = quantities.values().try_fold(Money::ZERO, |sum, (spec, quantity)| {
            sum.checked_add(spec.cost?.scale((*quantity)?.0, spec.per.0)?)
        });
        line.cost = cost.filter(|cost| !quantities.is_empty() && cost.0.unsigned_abs() <= MAX_AMOUNT);
        line.is_cost_missing |= line.cost.is_none();
        let day = self.priced_on.unwrap_or(line.to);
        let entries = [PriceBook::cost, PriceBook::price].map(|of| of(self.book, &line.meter, &line.dimensions, day));
        line.provider = entries.iter().flatten().find_map(|(_, spec)| spec.provider.clone());
        line.region = entries.iter().flatten().find_map(|(_, spec)| spec.region.clone());
    }

    /// The SLA credit for a line of service hours.
    fn credit(&self, hours: &Line) -> Option<Line> {
        let service = hours.dimensions.get("service").filter(|_| hours.kind == LineKind::ServiceHours)?;
        let percent = self.credits.get(&(hours.from.month(), service.clone()))?;
        credit(self.book, hours, *percent)
    }
}

/// The line that takes a percentage off a line of service hours.
pub(crate) fn credit(book: &PriceBook, hours: &Line, percent: u8) -> Option<Line> {
    let mut line = Line {
        kind: LineKind::Credit,
        meter: SLA_CREDIT.into(),
        dimensions: hours.dimensions.clone(),
        from: hours.from,
        to: hours.to,
        quantity: Quantity::whole(percent.min(100).into()),
        unit_price: Money(-hours.amount.0),
        per: Quantity::whole(100),
        tier: hours.tier.clone(),
        multiplier_ppm: MILLION.into(),
        factor_ppm: MILLION,
        ..Line::default()
    };
    (line.exact, line.amount) = amounts(&line, book.settings().decimals())?;
    Some(line)
}

fn is_negative(days: &[&Used]) -> bool {
    days.iter().fold(0_i128, |sum, used| sum.saturating_add(used.quantity.0)) < 0
}

/// Computes a line's amount to 12 decimals, and rounded to the currency's minor unit. Both are rounded from the true
/// quotient, so nothing is rounded twice (PROTOCOL.md section 22, "Invoices").
fn amounts(line: &Line, decimals: u32) -> Option<(Money, Money)> {
    let charged = line.quantity.checked_sub(line.included)?.0;
    let scale = i128::from(line.multiplier_ppm / u64::from(THOUSAND)) * i128::from(line.factor_ppm);
    let (price, per) = (line.unit_price.0.checked_mul(scale)?, line.per.0.checked_mul((THOUSAND * MILLION).into())?);
    let (quotient, remainder) = mul_div_rem(charged, price, per).filter(|it| it.0.unsigned_abs() <= MAX_AMOUNT)?;
    let step = 10_i128.pow(Money::DECIMALS - decimals);
    // A truncated quotient can look like a rounding tie when the exact amount is not one. Adding half of the last
    // digit's unit, with the remainder's sign, breaks such a false tie, and is too small to cross a rounding boundary.
    let nudge = if mutant!(InvoiceRoundsHalfUp) { quotient.signum() } else { remainder.signum() };
    let exact = mul_div(charged, price, per)?;
    let doubled = if mutant!(InvoiceRoundedTwice) { 2 * exact } else { 2 * quotient + nudge };
    Some((Money(exact), Money(mul_div(doubled, 1, 2 * step)? * step)))
}

fn summarise(left: &[(Reason, &Used)]) -> Vec<Unpriced> {
    let mut sums = BTreeMap::new();
    for &(reason, Used { meter, dimensions, day, quantity, events }) in left {
        let sum = sums.entry((day.month(), meter, dimensions, reason)).or_insert_with(|| {
            let (meter, dimensions) = (meter.clone(), dimensions.clone());
            Unpriced { meter, dimensions, from: *day, to: *day, quantity: Quantity::ZERO, events: 0, reason }
        });
        (sum.from, sum.to) = (sum.from.min(*day), sum.to.max(*day));
        sum.quantity.0 = sum.quantity.0.saturating_add(quantity.0);
        sum.events += events;
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::billing::declared::BillingSpec;

    #[test]
    fn usage_beyond_the_last_line_is_left_for_the_next_invoice() {
        let price = PriceSpec { price: Some(Money::ONE), ..PriceSpec::new("tokens", Day(0)) };
        let book = &PriceBook::new([("any".to_owned(), price)], BillingSpec::default());
        let (customer, factors) = (&History::always(CustomerSpec::default()), &Factors::default());
        let usage = [("c", 0), ("a", 2), ("b", 1), ("a", 3)].map(|(model, day)| {
            Used::new("tokens", [("model".into(), model.into())].into(), Day(day), Quantity::ONE, 1)
        });
        let terms = Terms {
            book,
            customer,
            terms: customer,
            periods_from: Month(0),
            factors,
            credits: &BTreeMap::new(),
            max_lines: 2,
            bounds_credits: false,
            priced_on: None,
        };
        let rated = terms.rate(&usage, &mut Allowances::new());
        assert_eq!((rated.revenue, rated.unpriced[0].reason), (Money::whole(2), Reason::TooManyLines));
        assert_eq!(rated.left, [usage[1].clone(), usage[3].clone()], "the oldest usage is charged first");
    }
}
