//! Corrections of closed months, changes of terms, and what an invoice says beside usage.

use super::invoices::{FEBRUARY, JANUARY, MARCH, Shop, price, shown};
use crate::clouds::NAMES;
use crate::register::audit::{at, list};
use crate::register::cluster::Value;
use serde_json::json;
use std::collections::BTreeMap;
use tercet_core::billing::invoices::{self, Invoice};
use tercet_core::billing::rating::Reason;
use tercet_core::billing::{Money, Month};
use tercet_core::rejection::Code::InvalidRequest;

/// In January, 10 free tokens at 75 each and 10 more at 0.6 are charged 6.
fn with_free_usage(rules: u32) -> Shop {
    let mut shop = Shop::with_rules(rules);
    shop.put("price", "big", price("big", "75", "1970-01-01"));
    shop.put("price", "small", price("small", "0.6", "1970-01-01"));
    shop.put("customer", "acme", json!({ "included": { "tokens": 10 } }));
    shop.uses("acme", "01-01", "big", 10);
    shop.uses("acme", "01-02", "small", 10);
    shop.go_to("02-05T00:00");
    shop.count();
    shop.uses("acme", "01-01", "big", -10);
    shop.go_to("03-05T00:00");
    shop.count();
    shop
}

#[test]
fn free_usage_that_is_taken_back_frees_other_usage_and_is_not_refunded() {
    let february = with_free_usage(9).closed("acme", FEBRUARY).unwrap();
    assert_eq!(shown(&february), ["01-01 -10 1 0", "01-02 0 0 -6"]);
    assert!(february.lines.iter().all(|line| line.corrects.as_deref() == Some("acme-1970-01")));
}

#[test]
fn a_renewed_cloud_closes_each_month_under_the_rules_that_it_closed_under() {
    let mut shop = with_free_usage(8);
    assert_eq!(shop.closed("acme", FEBRUARY).unwrap().total, Money::whole(-750));
    shop.cluster.upgrade();
    shop.uses("acme", "01-03", "small", 5);
    shop.go_to("04-05T00:00");
    shop.count();
    let months = [JANUARY, FEBRUARY, MARCH];
    let before = months.map(|month| shop.closed("acme", month).unwrap());
    assert_eq!(before.iter().map(|it| it.total.0).sum::<i128>(), Money::whole(3).0, "the old mistake is made good");
    let clouds = &mut shop.cluster.0.clouds;
    clouds.lose("gcp");
    clouds.reopen("gcp");
    ["aws", "azure"].iter().for_each(|label| clouds.introduce_all(label));
    shop.cluster.0.settle(&NAMES);
    list(&mut shop.cluster.0, "gcp", &["aws", "azure"]);
    shop.count_at("gcp");
    assert_eq!(months.map(|month| shop.closed("acme", month).unwrap()), before);
}

#[test]
fn a_correction_that_exceeds_the_months_usage_is_listed_and_not_credited() {
    let mut shop = Shop::new();
    shop.uses("acme", "01-02", "a", 10);
    shop.go_to("02-05T00:00");
    shop.count();
    let mut after = |tokens| {
        shop.uses("acme", "01-02", "a", tokens);
        shop.count();
        let draft = shop.draft("acme", FEBRUARY);
        (draft.total.to_string(), Vec::from_iter(draft.unpriced.iter().map(|it| (it.quantity.to_string(), it.reason))))
    };
    assert_eq!(after(-7), ("-7".into(), vec![]));
    assert_eq!(after(-7), ("-10".into(), vec![("-4".into(), Reason::ExcessCredit)]));
    assert_eq!(after(7), ("-7".into(), vec![]));
}

#[test]
fn credits_in_parts_return_exactly_the_tax_that_was_paid() {
    let mut shop = Shop::new();
    shop.put("price", "a", price("a", "0.01", "1970-01-01"));
    shop.put("customer", "acme", json!({ "taxPpm": 200_000 }));
    for (tokens, closing) in [(27_916, "02"), (-6_833, "03"), (-6_833, "04"), (-14_250, "05")] {
        shop.uses("acme", "01-02", "a", tokens);
        shop.go_to(&format!("{closing}-05T00:00"));
        shop.count();
    }
    let payable = [0, 1, 2, 3].map(|month| shop.closed("acme", Month(month)).unwrap().payable().to_string());
    assert_eq!(payable, ["334.99", "-81.99", "-82", "-171"]);
}

#[test]
fn new_terms_start_tomorrow_unless_the_change_names_another_open_day() {
    let mut shop = Shop::new();
    shop.go_to("01-10T08:00");
    ["01-09", "01-10", "01-11", "01-15", "01-16"].iter().for_each(|day| shop.uses("acme", day, "a", 10));
    shop.count();
    let mut total_after = |time: &str, kind: &str, name: &str, spec: Value| {
        shop.go_to(time);
        shop.put(kind, name, spec);
        shop.draft("acme", JANUARY).total.to_string()
    };
    assert_eq!(total_after("01-10T09:00", "customer", "acme", json!({ "tier": "gold" })), "170");
    assert_eq!(
        total_after("01-12T09:00", "customer", "acme", json!({ "tier": "silver", "termsFrom": "1970-01-10" })),
        "110"
    );
    let mut same_day =
        |tier| total_after("01-13T09:00", "customer", "acme", json!({ "tier": tier, "termsFrom": "1970-01-10" }));
    assert_eq!([same_day("bronze"), same_day("silver")], ["50", "110"]);
    assert_eq!(total_after("01-14T09:00", "customer", "acme", json!({ "tier": "gold" })), "160");
    assert_eq!(total_after("01-14T10:00", "billing", "cluster", json!({})), "160");
    assert_eq!(total_after("01-15T09:00", "billing", "cluster", json!({ "tiers": { "gold": 1000 } })), "120");
    shop.go_to("02-05T00:00");
    let backdated = json!({ "tier": "bronze", "termsFrom": "1970-01-31" });
    shop.cluster.refuses("ann", &[("customer", "acme", backdated)], InvalidRequest, "in a closed month");
}

#[test]
fn an_invoice_has_a_running_number_parties_and_tax_and_a_credit_note_returns_the_tax_that_was_paid() {
    let mut shop = Shop::new();
    let seller = json!({ "company": "Seller GmbH", "address": ["Ring 1", "10115 Berlin"], "taxId": "DE1" });
    shop.put("billing", "cluster", json!({ "seller": seller, "numberPrefix": "INV-", "dueDays": 14 }));
    let discount = json!([{ "month": "1970-01", "text": "Welcome", "amount": "-5.5" }]);
    let terms = json!({ "buyer": { "company": "Acme" }, "taxPpm": 190_000, "monthlyFee": "20", "charges": discount });
    shop.put("customer", "acme", terms);
    shop.put("customer", "idle", json!({}));
    shop.put("customer", "zed", json!({ "taxNote": "Reverse charge" }));
    ["acme", "zed"].iter().for_each(|name| shop.uses(name, "01-02", "a", 100));
    shop.go_to("02-02T00:00");
    shop.put("customer", "february", json!({ "monthlyFee": "1" }));
    shop.put("customer", "acme", json!({ "taxPpm": 70_000, "charges": discount }));
    assert_eq!(shop.draft("acme", JANUARY).running_number, None);
    shop.go_to("02-05T00:00");
    shop.count();
    shop.uses("acme", "01-02", "a", -40);
    shop.uses("acme", "02-03", "a", 10);
    shop.go_to("03-05T00:00");
    shop.count();
    let all = [("acme", JANUARY), ("zed", JANUARY), ("acme", FEBRUARY), ("february", FEBRUARY)];
    let all = all.map(|(name, month)| shop.closed(name, month).unwrap());
    assert_eq!(all.each_ref().map(|it| it.number()[..11].to_owned()), [1, 2, 3, 4].map(|n| format!("INV-00000{n}-")));
    let [january, reverse_charge, credit_note, _] = all;
    let sums = |it: &Invoice| {
        let taxes = Vec::from_iter(it.taxes.iter().map(|tax| (tax.rate_ppm, tax.amount)));
        format!("{} {taxes:?} {}", it.total, it.payable())
    };
    assert_eq!((sums(&january), json!(january.due)), ("114.5 [(190000, 21.76)] 136.26".into(), json!("1970-02-19")));
    assert_eq!((sums(&reverse_charge), json!(reverse_charge.seller)), ("100 [] 100".into(), seller));
    assert_eq!(sums(&credit_note), "-30 [(70000, 0.7), (190000, -7.6)] -36.9");
    assert_eq!(credit_note.lines[0].corrects, Some(january.number()));
    shop.cluster.refuses(
        "ann",
        &[("customer", "zed", json!({ "charges": discount }))],
        InvalidRequest,
        "which is closed",
    );
    shop.cluster.refuses("ann", &[("billing", "cluster", json!({}))], InvalidRequest, "would get gaps");
    let both = json!({ "taxPpm": 190_000, "taxNote": "Reverse charge" });
    shop.cluster.refuses("ann", &[("customer", "zed", both)], InvalidRequest, "why there is no tax");
}

/// What the customer owes, worked out from the changes alone. Amounts are in cents, and days count from 1970-01-01.
#[derive(Default)]
struct Oracle {
    /// By day, the meter that first counted it, and model.
    usage: BTreeMap<(u32, &'static str, &'static str), i64>,
    /// By model and first day.
    prices: BTreeMap<(&'static str, u32), i64>,
    /// By first day.
    multipliers: BTreeMap<u32, i64>,
    /// By first month.
    included: BTreeMap<usize, i64>,
}

const METERS: [&str; 2] = ["tokens", "tokens-2"];
const MONTHS: [u32; 7] = [0, 31, 59, 90, 120, 151, 181];

fn date(day: u32) -> String {
    let month = MONTHS.iter().rposition(|first| *first <= day).unwrap();
    format!("{:02}-{:02}", month + 1, day - MONTHS[month] + 1)
}

impl Oracle {
    /// The included quantity goes to the lines in the order of their first days.
    fn owed(&self, month: usize) -> i64 {
        let mut lines = Vec::<((&str, &str, u32, i64, i64), i64)>::new();
        for (&(day, meter, model), tokens) in self.usage.range((MONTHS[month], "", "")..(MONTHS[month + 1], "", "")) {
            let ((_, since), cents) = self.prices.range(..=(model, day)).next_back().unwrap();
            let key = (meter, model, *since, *cents, *self.multipliers.range(..=day).next_back().unwrap().1);
            match lines.iter_mut().find(|line| line.0 == key) {
                Some(line) => line.1 += tokens,
                None => lines.push((key, *tokens)),
            }
        }
        let mut free = *self.included.range(..=month).next_back().unwrap().1;
        let charge = |((.., cents, multiplier), tokens): ((&str, &str, u32, i64, i64), i64)| {
            let included = tokens.min(free);
            free -= included;
            (tokens - included) * cents * multiplier
        };
        lines.into_iter().map(charge).sum()
    }
}

/// Declares one price for each of these meters.
fn put_price(shop: &mut Shop, meters: &[&str], (model, from): (&str, u32), cents: i64) {
    for meter in meters {
        let mut spec = price(model, &format!("{}.{:02}", cents / 100, cents % 100), &format!("1970-{}", date(from)));
        spec["meter"] = json!(meter);
        shop.put("price", &format!("{meter}-{model}-{from}"), spec);
    }
}

#[test]
fn after_any_usage_corrections_and_changes_the_invoices_add_up_to_rating_each_month_once() {
    let mut credits = 0;
    for seed in 0..6 {
        let (mut random, mut shop, mut oracle) = (fastrand::Rng::with_seed(seed), Shop::new(), Oracle::default());
        shop.put("price", "b", price("b", "0.07", "1970-01-01"));
        (oracle.prices, oracle.multipliers) = ([(("a", 0), 100), (("b", 0), 7)].into(), [(0, 1)].into());
        oracle.included.insert(0, 0);
        let (mut today, mut customer, mut meter) = (0, json!({}), METERS[0]);
        let replaced_on = random.u32(..MONTHS[3]);
        while today < MONTHS[4] {
            today += random.u32(1..=5);
            shop.go_to(&format!("{}T08:00", date(today)));
            let month = MONTHS.iter().rposition(|first| *first <= today).unwrap();
            let (day, model) = (random.u32(..=today), ["a", "b"][random.usize(..2)]);
            match random.u8(..10) {
                _ if today >= replaced_on && meter == METERS[0] => {
                    shop.count();
                    meter = METERS[1];
                    customer["included"] = json!({ meter: oracle.included.values().last() });
                    let spec = json!({ "tenant": "shop", "type": "llm", "quantity": "n", "by": ["model"], "replaces": METERS[0] });
                    let change = [
                        ("meter", METERS[0], Value::Null),
                        ("meter", meter, spec),
                        ("customer", "acme", customer.clone()),
                    ];
                    shop.cluster.must("ann", &change);
                    oracle.prices.iter().for_each(|(key, cents)| put_price(&mut shop, &[meter], *key, *cents));
                }
                0 => {
                    let (tier, multiplier) = [("bronze", 1), ("gold", 5)][random.usize(..2)];
                    customer["tier"] = json!(tier);
                    oracle.multipliers.insert(today + 1, multiplier);
                }
                1 => {
                    let tokens = random.i64(0..300);
                    customer["included"] = json!({ meter: tokens });
                    oracle.included.insert(month, tokens);
                }
                // A new price, or a correction of this month's.
                2 if month > 0 => {
                    let (cents, from) = (random.i64(1..100), MONTHS[month]);
                    put_price(&mut shop, &METERS[..=usize::from(meter == METERS[1])], (model, from), cents);
                    oracle.prices.insert((model, from), cents);
                }
                3..=5 if !oracle.usage.is_empty() => {
                    let at = random.usize(..oracle.usage.len());
                    let (&(day, _, model), tokens) = oracle.usage.iter_mut().nth(at).unwrap();
                    let taken = random.i64(0..=*tokens);
                    *tokens -= taken;
                    shop.uses("acme", &date(day), model, -taken);
                }
                // The oracle could not tell which meter a correction of such a day belongs to.
                _ if meter == METERS[1] && oracle.usage.contains_key(&(day, METERS[0], model)) => {}
                _ => {
                    let tokens = random.i64(1..200);
                    *oracle.usage.entry((day, meter, model)).or_default() += tokens;
                    shop.uses("acme", &date(day), model, tokens);
                }
            }
            shop.put("customer", "acme", customer.clone());
            if random.bool() {
                shop.count();
            }
        }
        shop.go_to("06-05T00:00");
        shop.count();
        let mut charged = [0; 5];
        for month in invoices::invoiced_months(at(&shop.cluster.0, "aws").1, "acme").unwrap() {
            for line in shop.closed("acme", month).unwrap().lines {
                let Month(own) = line.from.month();
                charged[own as usize] += (line.amount.0 * 100 / Money::ONE.0) as i64;
                credits += u32::from(line.amount < Money::ZERO);
            }
            assert!(charged.iter().all(|cents| *cents >= 0), "seed {seed}: {month} credits more than was charged");
        }
        assert_eq!(charged, [0, 1, 2, 3, 4].map(|month| oracle.owed(month)), "seed {seed}");
    }
    assert!(credits > 5, "only {credits} credits were tried");
}
