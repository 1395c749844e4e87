//! What the register refuses even if two clouds want it.

use super::*;
use tercet_core::billing::pricing::Floor;

#[test]
fn a_step_is_at_most_five_percent_and_seven_days_after_the_last() {
    let mut shop = Shop::new();
    assert_eq!([1_050_001, 949_999, 1_050_000].map(|factor| shop.steps_to(factor)), [false, false, true]);
    shop.wait(6);
    assert!(!shop.steps_to(1_060_000));
    shop.wait(1);
    assert!(shop.steps_to(1_060_000));
}

#[test]
fn steps_add_up_to_at_most_ten_percent_in_thirty_days() {
    let mut shop = Shop::new();
    assert!(shop.steps_to(1_050_000));
    shop.wait(7);
    assert_eq!([1_100_001, 1_100_000].map(|factor| shop.steps_to(factor)), [false, true]);
    shop.wait(22);
    assert!(!shop.steps_to(1_110_000), "30 days earlier, the factor was 1");
    shop.wait(1);
    assert!(shop.steps_to(1_155_000));
}

#[test]
fn nothing_is_automatic_by_default_after_a_stop_or_under_a_contract() {
    let mut shop = Shop::new();
    for policy in [json!({ "autoPricing": false }), json!({}), Value::Null] {
        shop.0.must("ann", &[("pricing", "cluster", policy)]);
        assert!(!shop.steps_to(1_010_000));
    }
    let on = ("pricing", "cluster", json!({ "autoPricing": true }));
    shop.0.must("ann", &[on, ("customer", "code", json!({ "contract": true }))]);
    assert!(!shop.steps_to(1_010_000));
    shop.0.must("ann", &[("customer", "code", json!({}))]);
    assert!(shop.steps_to(1_010_000));
}

#[test]
fn a_policy_can_tighten_the_bounds_and_cannot_widen_them() {
    let mut shop = Shop::new();
    for wider in [json!({ "maxStepPpm": 50_001 }), json!({ "maxChangePpm": 100_001 }), json!({ "daysApart": 6 })] {
        assert!(shop.0.apply("ann", &[("pricing", "cluster", wider)]).is_err());
    }
    shop.0.must("ann", &[("pricing", "cluster", json!({ "autoPricing": true, "maxStepPpm": 10_000 }))]);
    assert_eq!([1_010_001, 1_010_000].map(|factor| shop.steps_to(factor)), [false, true]);
}

#[test]
fn a_price_is_not_lowered_below_its_unit_cost_after_the_multiplier() {
    let mut shop = Shop::new();
    shop.0.must("ann", &[("price", "list", price("2.45"))]);
    assert_eq!([979_999, 980_000].map(|factor| shop.steps_to(factor)), [false, true]);
    shop.wait(7);
    shop.0.must("ann", &[("price", "list", price("9"))]);
    assert_eq!([979_000, 990_000].map(|factor| shop.steps_to(factor)), [false, true], "it may rise towards its cost");
}

#[test]
fn the_floor_pairs_each_price_with_the_cost_of_the_same_usage_from_that_day_on() {
    let floor = |prices: &[Value], customer: Value| {
        let entry = |fields: &Value| {
            let mut entry = json!({ "meter": "tokens", "from": "1970-01-01" });
            entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            serde_json::from_value(entry).unwrap()
        };
        let floor = Floor::new(prices.iter().map(entry).collect(), Day(100));
        floor.factor_ppm(&serde_json::from_value(customer).unwrap(), 2_000)
    };
    let mut prices = vec![json!({ "price": "1000", "per": "1000" }), json!({ "cost": "1" })];
    assert_eq!(floor(&prices, json!({})), 500_000);
    assert_eq!(floor(&prices, json!({ "overage": { "tokens": { "price": "1.25" } } })), 800_000);
    for (entry, expected) in [
        (json!({ "cost": "0.5", "from": "1970-02-01" }), 250_000),
        (json!({ "cost": "1.2", "from": "1971-01-01" }), 600_000),
        (json!({ "cost": "8", "match": { "model": "big" } }), 4_000_000),
        (json!({ "price": "5", "match": { "model": "big" } }), 800_000),
    ] {
        prices.push(entry);
        assert_eq!(floor(&prices, json!({})), expected, "{prices:?}");
    }
}

#[test]
fn nobody_backdates_a_step_or_rewrites_the_history() {
    let mut shop = Shop::new();
    shop.wait(10);
    assert!(shop.steps_to(1_050_000));
    shop.wait(10);
    let (stored, today) = (shop.factors(NOW).adjustment(), shop.today());
    for automatic in [true, false] {
        let starting = |day: u32| stored.with(Step::new(Day(day), 1_060_000, automatic));
        let (mut forgets, mut edits) = (starting(today.0 + 1), starting(today.0 + 1));
        forgets.steps.remove(0);
        edits.steps[0].factor_ppm = 1_040_000;
        for spec in [starting(today.0), starting(today.0 + 3), forgets, edits, shop.next(1_060_000, !automatic)] {
            assert!(!if automatic { shop.by_clouds(&spec) } else { shop.by_administrator(&spec) }, "{spec:?}");
        }
    }
    shop.0.refuses("ann", &[("adjustment", "code", Value::Null)], Code::InvalidRequest, "cannot be deleted");
    assert!(!shop.moved(&["aws", "gcp"], "adjustment", "code", &Value::Null));
}

#[test]
fn an_administrator_goes_beyond_the_bounds_and_the_clouds_leave_that_alone_for_thirty_days() {
    let mut shop = Shop::new();
    assert!(shop.steps_to(1_050_000));
    assert!(shop.by_administrator(&shop.next(ONE, false)));
    assert_eq!(shop.factors(NOW).on(shop.today().next()), ONE, "a step that is taken back in time never applies");
    assert!(shop.by_administrator(&shop.next(3 * ONE, false)));
    shop.wait(40);
    assert!(shop.by_administrator(&shop.next(3_010_000, false)));
    shop.wait(29);
    assert!(!shop.steps_to(3_020_000));
    shop.wait(1);
    assert!(shop.steps_to(3_020_000));
}

#[test]
fn a_day_keeps_its_factor_after_its_step_has_left_the_object() {
    let (mut shop, mut heights) = (Shop::new(), Vec::new());
    for step in 1..=8 {
        assert!(shop.steps_to(ONE + step * 10_000));
        heights.push(shop.0.0.object("aws", "adjustment", "code").unwrap().height);
        shop.wait(12);
    }
    let stored = shop.0.0.object("aws", "adjustment", "code").unwrap().spec.unwrap();
    assert_eq!(serde_json::from_slice::<AdjustmentSpec>(&stored).unwrap().steps.len(), 3);
    for (taken, height) in (1..).zip(heights) {
        let factors = shop.factors(height);
        for day in 0..120_u32 {
            assert_eq!(factors.on(Day(day)), ONE + day.div_ceil(12).min(taken) * 10_000, "day {day}, {taken} steps");
        }
    }
}

#[test]
fn a_lying_cloud_changes_no_price_and_two_clouds_change_nothing_but_the_factor() {
    let mut shop = Shop::new();
    let (honest, lie) = (json!(shop.next(1_020_000, true)), json!(shop.next(950_000, true)));
    assert!(!shop.moved(&["gcp", "gcp"], "adjustment", "code", &lie));
    assert!(!shop.moved(&["aws"], "adjustment", "code", &honest));
    assert!(!shop.moved(&["gcp"], "adjustment", "code", &lie));
    for (kind, name, spec) in [
        ("pricing", "cluster", json!({ "autoPricing": true, "lowMarginPpm": 600_000 })),
        ("customer", "code", json!({ "tier": "gold" })),
        ("price", "list", price("0")),
        ("pricing-decision", "code.price", json!({ "verdict": "approved", "change": "" })),
        ("adjustment", "nobody", honest.clone()),
    ] {
        assert!(!shop.moved(&["aws", "gcp"], kind, name, &spec), "{kind}");
    }
    assert!(shop.moved(&["aws", "azure"], "adjustment", "code", &honest));
}

#[test]
fn the_administrator_of_a_customers_tenant_changes_no_price() {
    let mut shop = Shop::new();
    shop.0.must("ann", &[("account", "bob", account(&["bob"], &[], &json!({ "bank": "tenant-admin" })))]);
    let (cut, rejected) = (json!(shop.next(500_000, false)), json!({ "verdict": "rejected", "change": "" }));
    for put in [
        ("adjustment", "code", cut.clone()),
        ("pricing", "cluster", json!({})),
        ("pricing-decision", "code.price", rejected.clone()),
    ] {
        shop.0.refuses("bob", &[put], Code::Forbidden, "cluster administrator");
    }
    for put in [
        ("adjustment", "bank/code", cut),
        ("pricing", "bank/x", json!({})),
        ("pricing-decision", "bank/code.price", rejected),
    ] {
        for by in ["bob", "ann"] {
            assert!(shop.0.apply(by, std::slice::from_ref(&put)).is_err(), "{put:?}");
        }
    }
}

#[test]
fn a_cut_must_cover_the_unit_costs_in_a_scheduled_period_too() {
    let mut shop = Shop::new();
    let terms = json!([{ "from": "1970-03-01", "tier": "bronze" }]);
    shop.0.must("ann", &[("customer", "code", json!({ "tier": "silver", "terms": terms }))]);
    assert!(!shop.steps_to(960_000));
    shop.0.must("ann", &[("customer", "code", json!({ "tier": "silver" }))]);
    assert!(shop.steps_to(960_000));
}
