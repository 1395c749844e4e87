//! A customer's terms as dated periods.

use super::invoices::{FEBRUARY, JANUARY, MARCH, Shop, price};
use crate::register::audit::at;
use crate::register::cluster::Value;
use serde_json::json;
use tercet_core::billing::pricing::{Figures, ONE};
use tercet_core::billing::rating::{PriceBook, Used};
use tercet_core::billing::{BillingSpec, Day, Money, NOW, Period, Quantity, invoices, ledger};
use tercet_core::rejection::Code::{InvalidRequest, MissingReference};

/// Declares the customer `new` at a time, and returns each of its periods as `first day, tier, fee`.
fn declare(shop: &mut Shop, time: &str, spec: Value) -> Vec<String> {
    shop.go_to(time);
    shop.put("customer", "new", spec);
    let records = at(&shop.cluster.0, "aws").1;
    let periods = invoices::periods_since(records, &PriceBook::read(records, NOW).unwrap(), "new", JANUARY).unwrap();
    let show = |it: Period| format!("{} {} {}", &it.from.to_string()[5..], it.tier.unwrap(), it.monthly_fee.unwrap());
    periods.into_iter().map(show).collect()
}

fn plan(tier: &str, fee: u32, from: Option<&str>) -> Value {
    json!({ "tier": tier, "monthlyFee": fee.to_string(), "termsFrom": from.map(|day| format!("1970-{day}")) })
}

#[test]
fn scheduled_changes_keep_their_days_until_they_are_moved_or_withdrawn() {
    let mut shop = Shop::new();
    declare(&mut shop, "01-01T08:00", plan("bronze", 99, None));
    let mut after = |tier, fee, from| declare(&mut shop, "01-10T08:00", plan(tier, fee, from))[1..].join(", ");
    assert_eq!(after("gold", 99, Some("05-01")), "05-01 gold 99");
    assert_eq!(after("gold", 29, Some("03-01")), "03-01 bronze 29, 05-01 gold 29");
    assert_eq!(after("gold", 39, Some("03-01")), "03-01 bronze 39, 05-01 gold 39");
    assert_eq!(after("gold", 39, Some("04-01")), "04-01 bronze 39, 05-01 gold 39");
    assert_eq!(after("gold", 39, Some("05-01")), "04-01 bronze 39, 05-01 gold 39", "the first file again");
    assert_eq!(after("gold", 99, None), "05-01 gold 99");
    assert_eq!(after("silver", 99, None), "01-11 silver 99, 05-01 gold 99");
    assert_eq!(after("silver", 99, Some("01-05")), "01-05 silver 99, 05-01 gold 99");
}

#[test]
fn backdating_one_term_leaves_another_in_its_later_month() {
    let mut shop = Shop::new();
    declare(&mut shop, "01-01T08:00", plan("bronze", 10, None));
    declare(&mut shop, "01-10T08:00", plan("bronze", 300, Some("02-01")));
    let periods = declare(&mut shop, "02-02T08:00", plan("gold", 300, Some("01-20")));
    assert_eq!(periods, ["01-01 bronze 10", "01-20 gold 10", "02-01 gold 300"]);
}

#[test]
fn an_old_day_dates_no_new_change() {
    let mut shop = Shop::new();
    let multiplier = |milli: u32| json!({ "tiers": { "bronze": milli }, "termsFrom": "1970-01-01" });
    shop.put("billing", "cluster", multiplier(1_000));
    declare(&mut shop, "01-01T08:00", plan("bronze", 20, Some("01-01")));
    assert_eq!(declare(&mut shop, "01-20T08:00", plan("gold", 20, Some("01-01")))[1], "01-21 gold 20");
    declare(&mut shop, "01-22T08:00", plan("silver", 20, None));
    assert_eq!(declare(&mut shop, "01-24T08:00", plan("gold", 20, Some("01-01")))[3], "01-25 gold 20");
    shop.put("billing", "cluster", multiplier(3_000));
    shop.uses("new", "01-02", "a", 10);
    shop.count();
    assert_eq!(shop.draft("new", JANUARY).total, Money::whole(30));
}

#[test]
fn a_contract_has_no_fee_before_it_starts() {
    let mut shop = Shop::new();
    let mut after = |fee, from| declare(&mut shop, "01-10T08:00", plan("gold", fee, from)).join(", ");
    assert_eq!(after(99, None), "01-01 gold 99");
    assert_eq!(after(99, Some("03-01")), "01-01 gold 0, 03-01 gold 99");
    assert_eq!(after(79, None), "01-01 gold 0, 03-01 gold 79");
    shop.put("customer", "other", plan("gold", 5, Some("02-01")));
    shop.go_to("04-05T00:00");
    shop.count();
    let months = |name| invoices::invoiced_months(at(&shop.cluster.0, "aws").1, name).unwrap();
    assert_eq!([months("new"), months("other")], [vec![MARCH], vec![FEBRUARY, MARCH]]);
}

#[test]
fn a_customer_that_returns_does_not_change_the_month_in_which_it_left() {
    let mut shop = Shop::new();
    declare(&mut shop, "01-01T08:00", json!({ "monthlyFee": "20", "included": { "tokens": 10 } }));
    shop.uses("new", "01-02", "a", 15);
    declare(&mut shop, "01-15T08:00", Value::Null);
    declare(&mut shop, "02-02T08:00", plan("gold", 99, None));
    shop.count();
    assert_eq!([JANUARY, FEBRUARY].map(|month| shop.draft("new", month).total), [25, 99].map(Money::whole));
}

#[test]
fn listed_periods_are_checked_and_those_of_closed_months_stay() {
    let mut shop = Shop::with_rules(9);
    let (gold, fee) =
        (json!({ "from": "1970-01-10", "tier": "gold" }), json!({ "from": "1970-03-01", "monthlyFee": "5" }));
    assert!(shop.cluster.apply("ann", &[("customer", "new", json!({ "terms": [gold] }))]).is_err());
    shop.cluster.upgrade();
    let periods = declare(&mut shop, "01-01T08:00", json!({ "terms": [gold, fee] }));
    assert_eq!(periods, ["01-01 bronze 0", "01-10 gold 0", "03-01 gold 5"]);
    assert_eq!(declare(&mut shop, "02-05T08:00", json!({ "terms": [gold] })), periods[..2]);
    for (terms, code, why) in [
        (json!([fee]), InvalidRequest, "in a closed month"),
        (json!([gold, { "from": "1970-01-31", "tier": "silver" }]), InvalidRequest, "in a closed month"),
        (json!([gold, fee, fee]), InvalidRequest, "each day once"),
        (json!([gold, { "from": "1970-03-01", "monthlyFee": "-1" }]), InvalidRequest, "negative"),
        (json!([gold, { "from": "1970-03-01", "tier": "golf" }]), MissingReference, "golf"),
        (json!([gold, { "from": "1970-03-01", "included": { "token": 1 } }]), MissingReference, "token"),
    ] {
        shop.cluster.refuses("ann", &[("customer", "new", json!({ "terms": terms }))], code, why);
    }
}

#[test]
fn an_upgrade_corrects_the_draft_and_a_closed_month_keeps_its_rules_also_at_a_renewed_cloud() {
    let mut shop = Shop::with_rules(9);
    let included = |tokens: u32, from: &str| json!({ "included": { "tokens": tokens }, "termsFrom": from });
    declare(&mut shop, "01-01T08:00", included(1_000, "1970-01-01"));
    declare(&mut shop, "01-20T08:00", included(100, "1970-02-01"));
    ["01-09", "02-09"].iter().for_each(|day| shop.uses("new", day, "a", 900));
    declare(&mut shop, "02-20T08:00", included(0, "1970-03-01"));
    let cut = shop.count();
    let proof = |shop: &Shop| ledger::proof(at(&shop.cluster.0, "gcp").1, JANUARY, "new", cut).unwrap().unwrap();
    let before = proof(&shop);
    assert_eq!(shop.draft("new", FEBRUARY).total, Money::whole(900));
    shop.cluster.upgrade();
    shop.uses("new", "01-09", "a", 1);
    shop.go_to("03-05T00:00");
    shop.count();
    shop.renew_gcp();
    assert_eq!(proof(&shop), before);
    assert_eq!([JANUARY, FEBRUARY].map(|month| shop.closed("new", month).unwrap().total), [800, 801].map(Money::whole));
    assert_eq!([JANUARY, FEBRUARY].map(|month| shop.report("new", month).revenue), [801, 800].map(Money::whole));
}

#[test]
fn the_optimizer_counts_the_fee_as_revenue() {
    let prices = [("a".to_owned(), serde_json::from_value(price("a", "1.1", "1970-01-01")).unwrap())];
    let usage = [Used::new("tokens", [("model".into(), "a".into())].into(), Day(0), Quantity::whole(100), 1)];
    let customer = serde_json::from_value(plan("bronze", 500, None)).unwrap();
    let figures = Figures::new(&PriceBook::new(prices, BillingSpec::default()), "acme", customer, ONE, &usage, Day(30));
    assert_eq!(figures.outcome().unwrap().revenue, Money::whole(610));
}

#[test]
fn an_undated_downgrade_starts_next_month_and_an_undated_tax_this_month() {
    for (rules, expected) in [(12, ["829", "829"]), (13, ["99", "117.81"])] {
        let mut shop = Shop::with_rules(rules);
        let plan = |fee: &str, included: &str, tax: Option<u32>| json!({ "monthlyFee": fee, "included": { "tokens": included }, "taxPpm": tax });
        declare(&mut shop, "01-01T08:00", plan("99", "1000", None));
        shop.uses("new", "01-01", "a", 900);
        declare(&mut shop, "01-10T08:00", plan("29", "100", None));
        declare(&mut shop, "01-31T08:00", plan("29", "100", Some(190_000)));

        shop.go_to("02-05T00:00");
        shop.count();
        let january = shop.closed("new", JANUARY).unwrap();
        assert_eq!([january.total, january.payable()].map(|it| it.to_string()), expected);
        assert_eq!(shop.draft("new", FEBRUARY).total, Money::whole(29));
    }
}
