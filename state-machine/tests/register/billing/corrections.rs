//! Corrections of closed months, changes of terms, and what an invoice says beside usage.

use super::invoices::{FEBRUARY, JANUARY, MARCH, Shop, price, shown};
use crate::register::cluster::Value;
use serde_json::json;
use tercet_core::billing::invoices::Invoice;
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
    shop.renew_gcp();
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
        |tier| total_after("01-12T10:00", "customer", "acme", json!({ "tier": tier, "termsFrom": "1970-01-10" }));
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

#[test]
fn a_credit_takes_back_the_unused_discount_and_late_usage_gets_it_again() {
    for rules in [9, 10] {
        let mut shop = Shop::with_rules(rules);
        let discount = json!([{ "month": "1970-01", "text": "Trial", "amount": "-70" }]);
        shop.put("customer", "acme", json!({ "taxPpm": 190_000, "charges": discount }));
        for (tokens, closing) in [(100, "02"), (-20, "03"), (-80, "04"), (90, "05")] {
            shop.uses("acme", "01-02", "a", tokens);
            shop.go_to(&format!("{closing}-05T00:00"));
            shop.count();
        }
        let payable = [0, 1, 2, 3].map(|month| shop.closed("acme", Month(month)).unwrap().payable().to_string());
        let expected =
            if rules == 9 { ["35.7", "-23.8", "-95.2", "107.1"] } else { ["35.7", "-23.8", "-11.9", "23.8"] };
        assert_eq!(payable, expected);
        assert_eq!(shop.report("acme", JANUARY).revenue, Money::whole(20));
    }
}

#[test]
fn imported_history_that_a_discount_waived_is_not_refunded() {
    let mut shop = Shop::new();
    shop.go_to("02-05T00:00");
    shop.count();
    shop.uses("acme", "01-02", "a", 100);
    shop.put("customer", "acme", json!({ "charges": [{ "month": "1970-02", "text": "Trial", "amount": "-100" }] }));
    shop.go_to("03-05T00:00");
    shop.count();
    shop.uses("acme", "01-02", "a", -100);
    shop.count();
    assert_eq!(shown(&shop.draft("acme", MARCH)), ["01-02 -100 1 -100", "02-01 1 0 100"]);
    assert_eq!([JANUARY, FEBRUARY].map(|month| shop.report("acme", month).revenue), [Money::ZERO; 2]);
}

#[test]
fn no_credit_exceeds_the_charges_if_the_discount_is_on_another_invoice() {
    // Each invoice has usage of January, usage of its own month, and a discount.
    for (case, invoices, expected) in [
        ("goodwill", [(100, 0, 0), (0, 0, 70), (-100, 0, 0), (100, 0, 0)], [100, -70, -30, 30]),
        ("waived late usage", [(10, 0, 0), (100, 0, 100), (0, 500, 0), (-110, 0, 0)], [10, 0, 500, -10]),
        ("goodwill beside a credit", [(100, 0, 0), (-100, 0, 70), (0, 50, 0), (0, 0, 80)], [100, -100, 50, -50]),
    ] {
        let mut shop = Shop::new();
        for (month, ((january, own, discount), net)) in (0..).zip(invoices.into_iter().zip(expected)) {
            let charges = json!([{ "month": Month(month), "text": "Sorry", "amount": format!("-{discount}") }]);
            shop.put("customer", "acme", json!({ "taxPpm": 200_000, "charges": charges }));
            shop.uses("acme", "01-02", "a", january);
            shop.uses("acme", &format!("0{}-02", month + 1), "a", own);
            shop.go_to(&format!("0{}-05T00:00", month + 2));
            shop.count();
            let payable = shop.closed("acme", Month(month)).unwrap().payable();
            assert_eq!(payable, Money::whole(net * 12 / 10), "{case}, month {month}");
        }
    }
}
