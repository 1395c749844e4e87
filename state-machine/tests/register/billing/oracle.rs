//! Compares months of random business with an oracle that follows the manual, and shares no code with the rating.
//! Amounts are in cents, and days count from 1970-01-01. `PROPTEST_RNG_SEED` selects other histories.

use super::invoices::{Shop, price};
use crate::clouds::NAMES;
use crate::register::audit::at;
use crate::register::cluster::Value;
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Range;
use tercet_core::billing::rating::LineKind;
use tercet_core::billing::{Money, Month, invoices};

const HISTORIES: u64 = 8;
const METERS: [&str; 2] = ["tokens", "tokens-2"];
/// The first days of the months. Business ends early in the fifth.
const MONTHS: [u32; 7] = [0, 31, 59, 90, 120, 151, 181];

#[test]
fn after_any_usage_corrections_and_changes_the_invoices_add_up_to_rating_each_month_once() {
    #[allow(clippy::disallowed_methods, reason = "it chooses the test's seed, outside the state machine")]
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse::<u64>().unwrap());
    let mut seen = BTreeMap::new();
    for seed in (0..HISTORIES).map(|number| first.wrapping_mul(HISTORIES) + number) {
        println!("history {seed}");
        let mut run = Run::new(seed, &mut seen);
        while run.today < MONTHS[4] {
            run.step();
        }
        run.go_to(MONTHS[5] + 4);
        run.count_and_check();
        assert_eq!(run.oracle.closed.len(), 5);
    }
    assert!(seen.len() == 10 && seen["credit"] > 5, "some cases were never tried: {seen:?}");
}

/// The values are a tier's multiplier, cents, tokens, cents for each token (0 for none), and percent.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Term {
    Tier,
    Fee,
    Included,
    Overage,
    Tax,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Undated,
    /// An undated downgrade.
    Deferred,
    Dated,
    Listed,
}

/// Usage by day, the meter that first counted it, and model.
type Item = (u32, &'static str, &'static str);

#[derive(Default)]
struct Oracle {
    usage: BTreeMap<Item, i64>,
    /// By model and first day.
    prices: BTreeMap<(&'static str, u32), i64>,
    /// Each agreed value with its first day, in the order of agreement.
    agreed: Vec<(Term, u32, i64, Way)>,
    discounts: [i64; 6],
    /// For each closed month: the charges of all months at its closing, and its tax rate.
    closed: Vec<([i64; 6], i64)>,
}

impl Oracle {
    fn value(&self, term: Term, day: u32, with_list: bool) -> i64 {
        let begun = self.agreed.iter().filter(|it| it.0 == term && it.1 <= day && (with_list || it.3 != Way::Listed));
        begun.max_by_key(|it| (it.1, it.3 == Way::Listed)).map_or(i64::from(term == Term::Tier), |it| it.2)
    }

    fn of_month(&self, term: Term, month: usize) -> i64 {
        self.value(term, MONTHS[month + 1] - 1, true)
    }

    fn agree(&mut self, today: u32, (term, from, value, way): (Term, u32, i64, Way)) {
        let is_own = |it: &(Term, u32, i64, Way)| it.0 == term && it.3 != Way::Listed;
        let is_repeated = way == Way::Dated && self.agreed.iter().any(|it| is_own(it) && it.1 == from);
        let withdraws = self.value(term, from, false) == value && !is_repeated;
        if way != Way::Listed {
            let stays = |day, way| day < from || (way == Way::Dated && day > today.max(from) && !withdraws);
            self.agreed.retain(|it| !is_own(it) || stays(it.1, it.3));
        }
        if way == Way::Dated && from <= today {
            self.agreed.sort_by_key(|it| it.1);
            let last = today.min(MONTHS[month_of(from) + 1] - 1);
            let begun =
                self.agreed.iter_mut().filter(|it| it.3 == Way::Undated || (it.3 != Way::Listed && it.1 <= last));
            begun.for_each(|it| it.1 = it.1.min(from));
        }
        self.agreed.push((term, from, value, way));
    }

    /// Rates a month once, without its discount. The included quantity goes to the lines in the order of their first days.
    fn charged(&self, month: usize) -> i64 {
        let mut lines = Vec::<(_, i64, i64)>::new();
        for (&(day, meter, model), tokens) in self.usage.range((MONTHS[month], "", "")..(MONTHS[month + 1], "", "")) {
            let ((_, since), listed) = self.prices.range(..=(model, day)).next_back().unwrap();
            let [tier, overage] = [Term::Tier, Term::Overage].map(|term| self.value(term, day, true));
            let key = (meter, model, tier, overage, (overage == 0).then_some(since));
            match lines.iter_mut().find(|line| line.0 == key) {
                Some(line) => line.2 += tokens,
                None => lines.push((key, if overage > 0 { overage } else { listed * tier }, *tokens)),
            }
        }
        let mut free = self.of_month(Term::Included, month);
        let mut owed = self.of_month(Term::Fee, month);
        for (_, each, tokens) in lines {
            owed += (tokens - free).max(0) * each;
            free = (free - tokens).max(0);
        }
        owed
    }

    fn charges(&self) -> [i64; 6] {
        std::array::from_fn(|month| self.charged(month))
    }

    /// Each month's charges, less the part of its discount that finds something to offset.
    fn owed(&self) -> [i64; 6] {
        let (now, mut before, mut rules) = (self.charges(), [0; 6], Vec::new());
        for month in 0..6 {
            let mut then = self.closed.get(month).map_or(now, |it| it.0);
            then[month + 1..].fill(0);
            let [was, is] = [before, then].map(|charges| self.offset(charges, &rules).0);
            let billed: [i64; 6] = std::array::from_fn(|it| (is[it] - was[it]).max(0));
            rules.push((month, month..month + 1, i64::MAX));
            rules.extend((0..month).map(|late| (month, late..late + 1, billed[late])));
            rules.push((month, 0..month, (self.discounts[month] - billed.iter().sum::<i64>()).max(0)));
            before = then;
        }
        let given = self.offset(now, &rules).1;
        std::array::from_fn(|month| now[month] - given[month])
    }

    /// Each rule lets a month's discount offset some months, up to a limit. Returns what is left, and what is given.
    fn offset(&self, mut left: [i64; 6], rules: &[(usize, Range<usize>, i64)]) -> ([i64; 6], [i64; 6]) {
        let mut given = [0; 6];
        for (month, months, limit) in rules.iter().cloned() {
            let mut part = limit.min(self.discounts[month] - given[month]).min(left[months.clone()].iter().sum());
            given[month] += part;
            for charge in &mut left[months] {
                (*charge, part) = ((*charge - part).max(0), (part - *charge).max(0));
            }
        }
        (left, given)
    }
}

struct Run<'a> {
    random: fastrand::Rng,
    shop: Shop,
    oracle: Oracle,
    today: u32,
    meter: &'static str,
    /// The customer's own fields by `Term`, its `terms_from`, the last day that it had there, and its `terms`.
    fields: [i64; 5],
    terms_from: Option<u32>,
    last_given: Option<u32>,
    listed: BTreeMap<u32, Value>,
    /// The rows of an export. Each one's position is its event's id.
    rows: Vec<(Item, i64)>,
    cancellations: u32,
    seen: &'a mut BTreeMap<&'static str, u32>,
}

impl<'a> Run<'a> {
    fn new(seed: u64, seen: &'a mut BTreeMap<&'static str, u32>) -> Self {
        let mut shop = Shop::new();
        shop.put("price", "b", price("b", "0.07", "1970-01-01"));
        shop.put("billing", "cluster", json!({ "tiers": { "silver": 2_000 }, "seller": { "company": "Seller" } }));
        Self {
            random: fastrand::Rng::with_seed(seed),
            shop,
            oracle: Oracle { prices: [(("a", 0), 100), (("b", 0), 7)].into(), ..Oracle::default() },
            today: 0,
            meter: METERS[0],
            fields: [1, 0, 0, 0, 0],
            terms_from: None,
            last_given: None,
            listed: BTreeMap::new(),
            rows: Vec::new(),
            cancellations: 0,
            seen,
        }
    }

    fn go_to(&mut self, day: u32) {
        self.today = day;
        self.shop.go_to(&format!("{}T08:00", date(day)));
    }

    fn saw(&mut self, case: &'static str) {
        *self.seen.entry(case).or_default() += 1;
    }

    fn step(&mut self) {
        let today = self.today + self.random.u32(1..=4);
        self.go_to(today);
        let (month, model, earlier) = (month_of(today), ["a", "b"][self.random.usize(..2)], self.random.u32(..=today));
        self.uses(today, model);
        match self.random.u8(..20) {
            0 if self.meter == METERS[0] => self.replace_meter(),
            // A new price, or a correction of this month's.
            1 if month > 0 => {
                let cents = self.random.i64(1..100);
                self.oracle.prices.insert((model, MONTHS[month]), cents);
                for meter in &METERS[..=usize::from(self.meter == METERS[1])] {
                    put_price(&mut self.shop, meter, (model, MONTHS[month]), cents);
                }
            }
            2..=4 => {
                let first = if self.random.bool() { month } else { 0 };
                let owed: i64 = self.oracle.owed()[first..=month].iter().sum();
                self.oracle.discounts[month] += owed.max(0) * self.random.i64(50..150) / 100;
                self.shop.put("customer", "acme", self.customer());
            }
            5..=8 => {
                let items = self.oracle.usage.iter().filter(|(item, _)| month_of(item.0) == month_of(earlier));
                for (item, tokens) in Vec::from_iter(items.map(|(item, tokens)| (*item, *tokens))) {
                    let taken = self.random.i64(-tokens / 2..=2 * tokens).min(tokens);
                    if taken > 0 {
                        self.add_row(item, -taken);
                    }
                }
            }
            9..=11 => self.import_again(),
            12..=13 if !self.oracle.closed.is_empty() => self.cancel(),
            _ => self.uses(earlier, model),
        }
        if self.random.bool() {
            self.change_terms();
        }
        if self.random.u8(..3) == 0 {
            self.count_and_check();
        }
    }

    fn uses(&mut self, day: u32, model: &'static str) {
        // The oracle could not tell which meter a correction belongs to, if both had counted that day.
        if self.meter == METERS[0] || !self.oracle.usage.contains_key(&(day, METERS[0], model)) {
            let tokens = self.random.i64(1..200);
            self.add_row((day, self.meter, model), tokens);
        }
    }

    fn add_row(&mut self, item: Item, tokens: i64) {
        *self.oracle.usage.entry(item).or_default() += tokens;
        self.rows.push((item, tokens));
        self.send(self.rows.len() - 1, "aws");
    }

    fn send(&mut self, row: usize, cloud: &str) {
        let ((day, _, model), tokens) = self.rows[row];
        self.shop.reports_as(&format!("row-{row}"), cloud, "acme", &date(day), model, tokens);
    }

    /// Sends the latest rows again. If the last one has grown, its old quantity is taken back.
    fn import_again(&mut self) {
        self.saw("repeated import");
        self.shop.cluster.0.settle(&NAMES);
        let cloud = NAMES[self.random.usize(..3)];
        (self.rows.len().saturating_sub(6)..self.rows.len()).for_each(|row| self.send(row, cloud));
        if self.random.bool() {
            self.saw("grown row");
            let ((item, tokens), more) = (self.rows[self.rows.len() - 1], self.random.i64(1..50));
            self.add_row(item, tokens + more);
            self.add_row(item, -tokens);
        }
    }

    fn replace_meter(&mut self) {
        self.count_and_check();
        self.meter = METERS[1];
        let spec = json!({ "tenant": "shop", "type": "llm", "quantity": "n", "by": ["model"], "replaces": METERS[0] });
        let change =
            [("meter", METERS[0], Value::Null), ("meter", METERS[1], spec), ("customer", "acme", self.customer())];
        self.shop.cluster.must("ann", &change);
        self.oracle.prices.iter().for_each(|(key, cents)| put_price(&mut self.shop, METERS[1], *key, *cents));
    }

    fn cancel(&mut self) {
        self.saw("cancellation");
        self.count_and_check();
        let (month, percent) = (self.random.usize(..self.oracle.closed.len()), self.random.i64(26..50));
        let invoice = self.shop.closed("acme", Month(month as u32)).unwrap();
        let spec = json!({ "customer": "acme", "month": invoice.month, "invoice": invoice.number(), "taxPpm": percent * 10_000 });
        self.cancellations += 1;
        self.shop.put("cancellation", &self.cancellations.to_string(), spec);
        self.oracle.closed[month].1 = percent;
        self.count_and_check();
    }

    fn change_terms(&mut self) {
        let (today, random) = (self.today, &mut self.random);
        let (term, value) = match random.u8(..5) {
            0 => (Term::Tier, [1, 2, 5][random.usize(..3)]),
            1 => (Term::Fee, random.i64(0..4) * 999),
            2 => (Term::Included, random.i64(0..300)),
            3 => (Term::Overage, random.i64(-40..60).max(0)),
            _ => (Term::Tax, random.i64(0..26)),
        };
        let day = random.u32(MONTHS[month_of(today.saturating_sub(4))]..today + 45);
        let next_month = MONTHS[month_of(today) + 1];
        let undated = match term {
            Term::Included if value < self.oracle.value(term, next_month - 1, false) => (next_month, Way::Deferred),
            Term::Included | Term::Tax => ((today + 1).min(next_month - 1), Way::Undated),
            _ => (today + 1, Way::Undated),
        };
        let (from, way) = match random.u8(..6) {
            0 => (day, Way::Listed),
            _ if self.fields[term as usize] == value || self.last_given == Some(day) => return,
            1 => {
                self.terms_from = None;
                undated
            }
            2 | 3 => match self.terms_from {
                Some(scheduled) if scheduled > today => (scheduled, Way::Dated),
                old => {
                    old.iter().for_each(|_| self.saw("old day"));
                    undated
                }
            },
            _ => {
                self.saw(if day > today { "future day" } else { "past day" });
                (self.terms_from, self.last_given) = (Some(day), Some(day));
                (day, Way::Dated)
            }
        };
        if way == Way::Listed {
            self.saw("listed period");
            let period = self.listed.entry(day).or_insert(json!({ "from": format!("1970-{}", date(day)) }));
            write(period, self.meter, term, value);
        } else {
            self.fields[term as usize] = value;
        }
        println!("day {today}: {term:?} is {value} from day {from}, {way:?}");
        self.oracle.agree(today, (term, from, value, way));
        let open = self.oracle.closed.len();
        let earlier = |shop: &Shop| {
            let draft = |month| (month >= open).then(|| shop.draft("acme", Month(month as u32)));
            Vec::from_iter((0..month_of(from)).map(|it| (shop.report("acme", Month(it as u32)), draft(it))))
        };
        let before = earlier(&self.shop);
        self.shop.put("customer", "acme", self.customer());
        assert_eq!(earlier(&self.shop), before, "a change altered a month before its day");
    }

    fn customer(&self) -> Value {
        let discounts = (0..).zip(self.oracle.discounts).skip(self.oracle.closed.len()).filter(|it| it.1 > 0);
        let charge = |(month, cents)| json!({ "month": Month(month), "text": "Discount", "amount": format!("-{}", amount(cents)) });
        let mut spec = json!({
            "termsFrom": self.terms_from.map(|day| format!("1970-{}", date(day))),
            "terms": Vec::from_iter(self.listed.values()),
            "charges": Vec::from_iter(discounts.map(charge)),
        });
        let terms = [Term::Tier, Term::Fee, Term::Included, Term::Overage, Term::Tax].into_iter().zip(self.fields);
        terms.filter(|it| it.1 > 0).for_each(|(term, value)| write(&mut spec, self.meter, term, value));
        spec
    }

    /// Adds up all issued documents and the drafts, by the month that each line and tax is for.
    fn count_and_check(&mut self) {
        self.shop.count();
        for month in self.oracle.closed.len()..month_of(self.today.saturating_sub(4)) {
            self.oracle.closed.push((self.oracle.charges(), self.oracle.of_month(Term::Tax, month)));
        }
        let (mut net, mut tax, mut total, mut numbers) = ([0; 6], [0; 6], 0, BTreeMap::new());
        let documents = (0..6).flat_map(|month| match (month as usize) < self.oracle.closed.len() {
            true => invoices::revisions(at(&self.shop.cluster.0, "aws").1, "acme", Month(month)).unwrap(),
            false => vec![self.shop.draft("acme", Month(month))],
        });
        for invoice in Vec::from_iter(documents) {
            assert_eq!(numbers.insert(invoice.number(), invoice.month), None);
            total += cents(invoice.total);
            assert!(total >= 0, "up to {}, more is credited than was charged", invoice.number());
            for line in &invoice.lines {
                net[line.from.month().0 as usize] += cents(line.amount);
                match line.kind {
                    _ if line.corrects.is_none() || invoice.revision > 0 || self.today < MONTHS[5] => {}
                    LineKind::Manual if self.oracle.owed()[line.from.month().0 as usize] < 0 => {
                        self.saw("adjusted goodwill")
                    }
                    LineKind::Manual => self.saw("adjusted discount"),
                    _ if line.amount < Money::ZERO => self.saw("credit"),
                    _ => {}
                }
            }
            for it in &invoice.taxes {
                tax[it.corrects.as_ref().map_or(invoice.month, |number| numbers[number]).0 as usize] +=
                    cents(it.amount);
            }
        }
        let revenue = [0, 1, 2, 3, 4, 5].map(|month| cents(self.shop.report("acme", Month(month)).revenue));
        assert_eq!(net, self.oracle.owed(), "day {}", self.today);
        assert_eq!((revenue, revenue.iter().sum::<i64>()), (net, total), "margins differ from the invoices");
        for (month, (_, percent)) in self.oracle.closed.iter().enumerate() {
            assert!(net[..=month].iter().sum::<i64>() >= 0, "month {month} is credited more than was charged");
            assert!((tax[month] * 100 - net[month] * percent).abs() <= 50, "month {month} has the wrong tax");
            assert!(self.shop.closed("acme", Month(month as u32)).is_some());
        }
    }
}

fn write(spec: &mut Value, meter: &str, term: Term, value: i64) {
    match (term, value) {
        (Term::Tier, 1) => spec["tier"] = json!("bronze"),
        (Term::Tier, 2) => spec["tier"] = json!("silver"),
        (Term::Tier, _) => spec["tier"] = json!("gold"),
        (Term::Fee, _) => spec["monthlyFee"] = json!(amount(value)),
        (Term::Included, _) => spec["included"] = json!({ meter: value }),
        (Term::Overage, 0) => spec["overage"] = json!({}),
        (Term::Overage, _) => spec["overage"] = json!({ meter: { "price": amount(value) } }),
        (Term::Tax, _) => spec["taxPpm"] = json!(value * 10_000),
    }
}

fn put_price(shop: &mut Shop, meter: &str, (model, from): (&str, u32), cents: i64) {
    let mut spec = price(model, &amount(cents), &format!("1970-{}", date(from)));
    spec["meter"] = json!(meter);
    shop.put("price", &format!("{meter}-{model}-{from}"), spec);
}

fn month_of(day: u32) -> usize {
    MONTHS.iter().rposition(|first| *first <= day).unwrap()
}

fn date(day: u32) -> String {
    format!("{:02}-{:02}", month_of(day) + 1, day - MONTHS[month_of(day)] + 1)
}

fn amount(cents: i64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn cents(money: Money) -> i64 {
    (money.0 * 100 / Money::ONE.0) as i64
}
