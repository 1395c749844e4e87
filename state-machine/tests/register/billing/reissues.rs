//! Cancelled invoices, months that are held after a restore, and the descriptions of meters.

use super::invoices::{FEBRUARY, JANUARY, MARCH, Shop, price};
use crate::clouds::NAMES;
use crate::register::audit::{agree_on_cut, at, cut_by, list};
use crate::register::cluster::{Value, account, learn};
use serde_json::json;
use tercet_core::billing::invoices::{self, Invoice};
use tercet_core::billing::{self, Money, Month, NOW, hold, ledger};
use tercet_core::register::RULES;
use tercet_core::rejection::Code::{Forbidden, InvalidRequest, MissingReference};

/// January is closed with 100 and 19 % tax.
fn invoiced() -> Shop {
    let mut shop = Shop::new();
    shop.put("customer", "acme", json!({ "taxPpm": 190_000, "buyer": { "company": "Acne" } }));
    shop.uses("acme", "01-10", "a", 100);
    close(&mut shop, "02");
    shop
}

fn close(shop: &mut Shop, next_month: &str) {
    shop.go_to(&format!("{next_month}-05T00:00"));
    shop.count();
}

fn cancellation(shop: &Shop, month: Month, mut spec: Value) -> Value {
    (spec["customer"], spec["month"]) = (json!("acme"), json!(month));
    spec["invoice"] = json!(shop.closed("acme", month).unwrap().number());
    spec
}

fn cancel(shop: &mut Shop, name: &str, month: Month, changes: Value) -> u64 {
    shop.put("cancellation", name, cancellation(shop, month, changes));
    shop.count()
}

fn revisions(shop: &Shop, month: Month) -> Vec<Invoice> {
    let all = NAMES.map(|label| invoices::revisions(at(&shop.cluster.0, label).1, "acme", month).unwrap());
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
    all[0].clone()
}

fn payable(shop: &Shop, month: Month) -> Vec<String> {
    revisions(shop, month).iter().map(|it| it.payable().to_string()).collect()
}

/// Restores all clouds at `time` from a backup of now, and returns the first cut after that.
fn restore_at(shop: &mut Shop, time: &str) -> u64 {
    restore_without_cut(shop, time);
    shop.count()
}

fn restore_without_cut(shop: &mut Shop, time: &str) {
    let backup = shop.cluster.0.clouds.back_up("aws");
    shop.go_to(time);
    shop.cluster.0.clouds.restore_all(&backup);
    NAMES.iter().for_each(|label| learn(&mut shop.cluster.0, label, RULES));
    shop.cluster.0.settle(&NAMES);
    for label in NAMES {
        list(&mut shop.cluster.0, label, &["aws"]);
    }
}

fn release(shop: &mut Shop, cut: u64) {
    shop.count();
    shop.put("invoice-release", "cluster", json!({ "cut": cut }));
    shop.count();
    shop.renew_gcp();
}

fn totals(shop: &Shop, customer: &str) -> [String; 3] {
    [1, 2, 3].map(|month| shop.closed(customer, Month(month)).map_or("-".into(), |it| it.total.to_string()))
}

fn held(shop: &Shop) -> Option<Month> {
    hold::at(at(&shop.cluster.0, "gcp").1, NOW).unwrap().map(|hold| hold.month)
}

#[test]
fn a_cancellation_appends_a_credit_note_and_a_replacement_and_changes_no_row() {
    let mut shop = invoiced();
    let first = shop.closed("acme", JANUARY).unwrap();
    shop.put("billing", "cluster", json!({ "seller": { "company": "Seller" } }));
    let cut = cancel(&mut shop, "1", JANUARY, json!({ "taxNote": "Reverse charge" }));
    cancel(&mut shop, "2", JANUARY, json!({ "buyer": { "company": "Acme" } }));
    shop.renew_gcp();
    assert_eq!(payable(&shop, JANUARY), ["119", "-119", "100", "-100", "100"]);
    let all = revisions(&shop, JANUARY);
    assert_eq!((&all[0], Some(&all[4])), (&first, shop.closed("acme", JANUARY).as_ref()));
    assert_eq!([&all[1].cancels, &all[2].replaces], [&Some(first.number()); 2]);
    assert_eq!([&all[3].cancels, &all[4].replaces], [&all[2].running_number; 2]);
    assert_eq!([3, 4].map(|at| all[at].buyer.clone().unwrap().company), ["Acne", "Acme"]);
    assert!((1..5).all(|at| all[at].number().starts_with(&format!("00000{}-", at + 1))), "{all:?}");
    let records = at(&shop.cluster.0, "gcp").1;
    let root =
        |revision, cut| ledger::proof_of_revision(records, JANUARY, "acme", revision, cut).unwrap().map(|it| it.root());
    let [before, after] = [cut - 1, cut].map(|cut| billing::roots(records, cut).unwrap().map(|it| it.ledger));
    assert_eq!([0, 1].map(|revision| root(revision, cut - 1)), [before, None]);
    assert_eq!([0, 1, 2, 3].map(|revision| root(revision, cut)), [after, after, after, None]);
}

#[test]
fn corrections_before_and_after_a_cancellation_return_only_the_tax_that_was_paid() {
    let mut shop = invoiced();
    shop.uses("acme", "01-10", "a", -40);
    shop.uses("acme", "02-02", "a", 10);
    close(&mut shop, "03");
    cancel(&mut shop, "1", JANUARY, json!({ "buyer": { "company": "Acme" } }));
    assert_eq!(payable(&shop, FEBRUARY), ["-35.7"]);
    cancel(&mut shop, "2", JANUARY, json!({ "taxPpm": 70_000 }));
    assert_eq!(payable(&shop, FEBRUARY), ["-35.7", "35.7", "-30.9"]);
    shop.uses("acme", "01-10", "a", -60);
    close(&mut shop, "04");
    assert_eq!(revisions(&shop, MARCH)[0].lines[0].corrects.as_deref(), Some("acme-1970-01-R4"));
    let all = [JANUARY, FEBRUARY, MARCH].map(|month| revisions(&shop, month)).concat();
    assert_eq!(Money(all.iter().map(|it| it.payable().0).sum()).to_string(), "11.9");
}

#[test]
fn an_invoice_is_cancelled_once_and_a_wrong_cancellation_blocks_no_other() {
    let mut shop = invoiced();
    let good = cancellation(&shop, JANUARY, json!({ "taxPpm": 0 }));
    let with = |field: &str, value: Value| {
        let mut spec = good.clone();
        spec[field] = value;
        spec
    };
    for (name, spec, code, text) in [
        ("01", good.clone(), InvalidRequest, "named 1, 2, 3"),
        ("2", good.clone(), MissingReference, "cancellation 1"),
        ("1", with("month", json!(FEBRUARY)), InvalidRequest, "still open"),
        ("1", with("customer", json!("acne")), InvalidRequest, "never declared"),
        ("1", with("taxPpm", json!(1_000_001)), InvalidRequest, "at most 100%"),
    ] {
        shop.cluster.refuses("ann", &[("cancellation", name, spec)], code, text);
    }
    shop.put("account", "bob", account(&["bob"], &[], &json!({ "shop": "tenant-admin" })));
    shop.cluster.refuses("bob", &[("cancellation", "1", good.clone())], Forbidden, "cancellation");
    for (name, spec) in [("1", with("invoice", json!("other"))), ("2", good.clone()), ("3", good.clone())] {
        shop.put("cancellation", name, spec);
    }
    shop.count();
    assert_eq!(payable(&shop, JANUARY), ["119", "-119", "100"]);
    shop.cluster.refuses("ann", &[("cancellation", "3", Value::Null)], InvalidRequest, "permanent");
}

#[test]
fn after_a_restore_due_months_wait_for_the_lost_usage_and_terms_until_they_are_released() {
    let mut shop = invoiced();
    shop.uses("acme", "02-02", "a", 10);
    shop.count();
    let cut = restore_at(&mut shop, "03-10T00:00");
    assert_eq!((held(&shop), shop.closed("acme", FEBRUARY)), (Some(FEBRUARY), None));
    shop.uses("acme", "02-20", "a", 5);
    shop.uses("acme", "03-02", "a", 1);
    shop.put("price", "later", price("a", "2", "1970-02-15"));
    let charges = json!([{ "month": FEBRUARY, "text": "Setup", "amount": 7 }]);
    shop.put("customer", "acme", json!({ "tier": "gold", "termsFrom": "1970-02-15", "charges": charges }));
    shop.put("customer", "lost", json!({ "monthlyFee": "40", "termsFrom": "1970-02-15" }));
    close(&mut shop, "04");
    assert_eq!((held(&shop), shop.closed("acme", FEBRUARY)), (Some(FEBRUARY), None));
    let release = |cut| [("invoice-release", "cluster", json!({ "cut": cut }))];
    shop.cluster.refuses("ann", &release(cut + 1), InvalidRequest, "no month is held since");
    shop.cluster.must("ann", &release(cut));
    shop.count();
    shop.renew_gcp();
    assert_eq!([FEBRUARY, MARCH].map(|month| shop.closed("acme", month).unwrap().total), [67, 10].map(Money::whole));
    assert_eq!(shop.closed("lost", FEBRUARY).unwrap().total, Money::whole(40));
    shop.count();
    restore_at(&mut shop, "05-10T00:00");
    assert_eq!(held(&shop), Some(MARCH.next()), "the first release does not cover a second restore");
}

#[test]
fn neither_a_restore_before_a_month_is_due_nor_one_renewed_cloud_holds_it() {
    let mut shop = invoiced();
    shop.uses("acme", "02-02", "a", 10);
    shop.count();
    restore_at(&mut shop, "03-04T00:00");
    shop.renew_gcp();
    close(&mut shop, "03");
    assert_eq!((held(&shop), payable(&shop, FEBRUARY)), (None, vec!["11.9".to_owned()]));
}

#[test]
fn a_month_is_held_even_if_the_first_cut_after_the_restore_has_only_older_votes() {
    for is_agreed in [true, false] {
        let mut shop = invoiced();
        (0..3).for_each(|_| shop.uses("acme", "02-02", "a", 10));
        shop.cluster.0.settle(&NAMES);
        if is_agreed {
            // An older proposal would be refused.
            shop.go_to("03-09T23:59");
            agree_on_cut(&mut shop.cluster.0);
        }
        restore_without_cut(&mut shop, "03-10T00:00");
        assert_eq!(held(&shop), None, "votes from before the restore make no cut");
        assert_eq!(cut_by(&mut shop.cluster.0, &NAMES, 1).heads.len(), NAMES.len(), "a backlog fills the cut");
        shop.count();
        shop.renew_gcp();
        assert_eq!((held(&shop), shop.closed("acme", FEBRUARY)), (Some(FEBRUARY), None));
    }
}

#[test]
fn lost_creations_and_deletions_of_customers_are_dated_while_months_are_held() {
    let mut shop = invoiced();
    let spec = |fee: u32, field: &str, day: &str| json!({ "monthlyFee": fee, field: format!("1970-{day}") });
    let refuses = |shop: &mut Shop, day, text| {
        shop.cluster.refuses("ann", &[("customer", "kept", spec(40, "deletedOn", day))], InvalidRequest, text);
    };
    ["gone", "back", "kept"].iter().for_each(|name| shop.put("customer", name, json!({ "monthlyFee": 40 })));
    refuses(&mut shop, "02-05", "only for months that are held");
    restore_without_cut(&mut shop, "05-10T00:00");
    shop.put("customer", "new", spec(10, "termsFrom", "02-15"));
    let cut = shop.count();
    shop.put("customer", "new", spec(20, "termsFrom", "04-01"));
    ["01-31", "05-11"].into_iter().for_each(|day| refuses(&mut shop, day, "from 1970-02-01 to today"));
    for (name, day) in [("gone", "02-20"), ("back", "02-20"), ("kept", "02-20"), ("kept", "03-01")] {
        shop.put("customer", name, spec(40, "deletedOn", day));
    }
    ["gone", "back"].iter().for_each(|name| shop.put("customer", name, Value::Null));
    ["03-10", "04-10"].iter().for_each(|day| shop.put("customer", "back", spec(7, "termsFrom", day)));
    ["02-20", "02-21"].iter().for_each(|day| shop.uses("gone", day, "a", 1));
    release(&mut shop, cut);
    let expected = [["41", "-", "-"], ["40", "-", "7"], ["40", "40", "-"], ["10", "10", "20"]];
    assert_eq!(["gone", "back", "kept", "new"].map(|name| totals(&shop, name)), expected);
    refuses(&mut shop, "05-01", "only for months that are held");
}

/// From February 10 on, `acme` pays 24 a day for the service `shop/web`.
fn hosting() -> Shop {
    let mut shop = invoiced();
    let device = json!({ "cloud": "aws", "declared": { "asn": 73, "tee": "amd", "country": "US", "state": "WA" } });
    shop.put("device", "sea-1", device);
    shop.put("tier", "plain", json!({ "like": "bronze", "evidence": "declared", "priceMilli": 1000 }));
    shop.put("price", "hours", json!({ "meter": "service-hours", "price": "1", "from": "1970-02-01" }));
    shop.put("service", "shop/web", json!({ "tier": "plain" }));
    shop.put("placement", "shop/web", json!({ "devices": ["sea-1"] }));
    shop.go_to("02-10T00:00");
    shop.put("customer", "acme", json!({ "tenant": "shop", "taxPpm": 190_000 }));
    shop.count();
    shop
}

#[test]
fn charges_correct_the_hours_of_a_service_whose_deletion_a_restore_has_lost() {
    let delete = ["placement", "service"].map(|kind| (kind, "shop/web", Value::Null));
    let (mut original, mut restored) = (hosting(), hosting());
    original.go_to("02-20T12:00");
    original.cluster.must("ann", &delete);
    close(&mut original, "03");

    let cut = restore_at(&mut restored, "03-10T00:00");
    restored.cluster.must("ann", &delete);
    let charges = [(FEBRUARY, 8 * 24 + 12), (MARCH, 9 * 24)]
        .map(|(month, hours)| json!({ "month": month, "text": "Deleted", "amount": format!("-{hours}") }));
    restored.put("customer", "acme", json!({ "tenant": "shop", "taxPpm": 190_000, "charges": charges }));
    release(&mut restored, cut);
    close(&mut restored, "05");
    assert_eq!(totals(&restored, "acme"), ["252", "0", "-"]);
    assert_eq!(payable(&restored, FEBRUARY), payable(&original, FEBRUARY));
}

#[test]
fn a_customer_has_no_service_hours_after_its_lost_deletion_even_if_it_returns() {
    let mut shop = hosting();
    let cut = restore_at(&mut shop, "03-10T00:00");
    shop.put("customer", "acme", json!({ "tenant": "shop", "deletedOn": "1970-02-20" }));
    shop.put("customer", "acme", Value::Null);
    release(&mut shop, cut);
    assert_eq!(shop.draft("acme", MARCH).unpriced, []);
    shop.go_to("03-20T00:00");
    shop.put("customer", "acme", json!({}));
    close(&mut shop, "05");
    assert_eq!(totals(&shop, "acme"), ["264", "-", "-"]);
}

#[test]
fn a_correction_in_a_held_month_turns_no_discount_into_a_credit() {
    for (discount, expected) in [(70, ["0", "20", "-"]), (130, ["-30", "0", "-"])] {
        let mut shop = invoiced();
        let charges = json!([{ "month": FEBRUARY, "text": "Sorry", "amount": format!("-{discount}") }]);
        shop.put("customer", "acme", json!({ "charges": charges }));
        let cut = restore_at(&mut shop, "03-10T00:00");
        [100, -60, -40].into_iter().for_each(|tokens| shop.uses("acme", "02-02", "a", tokens));
        release(&mut shop, cut);
        shop.uses("acme", "02-02", "a", 90);
        close(&mut shop, "04");
        assert_eq!(totals(&shop, "acme"), expected);
    }
}

#[test]
fn a_node_refuses_each_cancellation_that_counting_would_skip() {
    let mut shop = invoiced();
    shop.uses("acme", "02-02", "a", 10);
    close(&mut shop, "03");
    let [january, february] = [JANUARY, FEBRUARY].map(|month| cancellation(&shop, month, json!({ "taxPpm": 0 })));
    let refusal = |shop: &mut Shop, all: &[(&str, &Value)]| {
        let puts = Vec::from_iter(all.iter().map(|&(name, spec)| ("cancellation", name, spec.clone())));
        let change = shop.cluster.0.change("ann", "aws", &puts);
        let refusals = invoices::check_cancellations(at(&shop.cluster.0, "aws").1, &[change]).unwrap();
        refusals[0].as_ref().map(ToString::to_string).unwrap_or_default()
    };
    assert_eq!(refusal(&mut shop, &[("1", &february), ("2", &january)]), "");
    assert!(refusal(&mut shop, &[("1", &january), ("2", &january)]).contains("may replace"));
    assert!(refusal(&mut shop, &[("2", &january)]).contains("needs cancellation 1"));
    shop.put("cancellation", "1", january.clone());
    assert!(refusal(&mut shop, &[("2", &february)]).contains("may replace"));
    shop.count();
    assert!(refusal(&mut shop, &[("2", &january)]).contains("not the invoice in force"));
    assert_eq!(refusal(&mut shop, &[("2", &february)]), "");
}

#[test]
fn a_line_has_the_description_that_its_meter_had_when_the_month_closed() {
    let described = |meter, text: &str| [("meter-description", meter, json!({ "text": text }))];
    let mut shop = invoiced();
    shop.cluster.refuses("ann", &described("token", "Tokens"), MissingReference, "meter token");
    shop.put("account", "bob", account(&["bob"], &[], &json!({ "shop": "tenant-admin" })));
    shop.cluster.refuses("bob", &described("tokens", "Tokens"), Forbidden, "meter-description");
    shop.uses("acme", "02-02", "a", 10);
    shop.count();
    shop.cluster.must("ann", &described("tokens", "Input tokens"));
    shop.put("meter", "tokens", Value::Null);
    close(&mut shop, "03");
    shop.cluster.must("ann", &described("tokens", "Other"));
    shop.renew_gcp();
    let texts = [JANUARY, FEBRUARY].map(|month| revisions(&shop, month)[0].lines[0].text.clone());
    assert_eq!((texts, payable(&shop, FEBRUARY)), ([None, Some("Input tokens".into())], vec!["11.9".to_owned()]));
}
