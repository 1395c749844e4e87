//! Every cloud derives the same counters from the audit log and the register.

use crate::clouds::NAMES;
use crate::register::audit::{at, cut, cut_by, list};
use crate::register::cluster::{Cluster, Value};
use crate::register::erasure;
use serde_json::json;
use tercet_core::audit::{self, MAX_ADVANCE};
use tercet_core::billing::{self, By, Counter, MAX_PAGE, MeterSpec, Month, Quantity, Roots, Work};
use tercet_core::cloudevents::from_structured;
use tercet_core::command::{Command, Reply};
use tercet_core::content::Content;
use tercet_core::events::{self, Submission};
use tercet_core::ids::TenantId;
use tercet_core::records::BODIES;
use tercet_core::rejection::Code::{InvalidRequest, MissingReference};
use tercet_core::tenants::{self, Confirm, TenantSignature};
use tercet_core::time::WallMillis;
use tercet_core::transparency::{Frontier, leaf_hash};

/// The clouds' clocks start in this month.
const JANUARY: Month = Month(0);
const TWO: [&str; 2] = ["aws", "azure"];

fn meter(quantity: &str) -> Value {
    json!({ "tenant": "shop", "type": "llm", "quantity": quantity, "by": ["model"] })
}

fn metered() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.must("ann", &[("meter", "input", meter("in"))]);
    cluster
}

/// `changes` replace the attributes of a valid event, and a null removes one.
fn event(id: &str, data: Value, changes: Value) -> Content {
    let mut event = json!({ "specversion": "1.0", "source": "/gateway", "id": id, "type": "llm", "subject": "acme",
        "time": "1970-01-02T10:00:00Z", "data": data });
    let members = event.as_object_mut().unwrap();
    members.extend(changes.as_object().cloned().unwrap_or_default());
    members.retain(|_, value| !value.is_null());
    from_structured(&TenantId::new("shop").unwrap(), event.to_string().as_bytes()).unwrap()
}

fn report(cluster: &mut Cluster, label: &str, id: &str, data: Value, changes: Value) {
    let (content, clouds) = (event(id, data, changes), &mut cluster.0.clouds);
    let signature = Some(TenantSignature::sign(&clouds.fed, &content.hash(), &clouds.tenant_key));
    let submit =
        events::Command::Submit { created_at: WallMillis(1_000), items: vec![Submission { content, signature }] };
    let reply = clouds.must(label, Command::Events(submit));
    assert!(matches!(&reply, Reply::Submitted(receipts) if receipts[0].is_ok()), "{reply:?}");
}

/// Does what the leader does, and returns why it stopped.
fn count(cluster: &mut Cluster, label: &str, limit: u32) -> Work {
    for _ in 0..10_000 {
        let (state, records) = at(&cluster.0, label);
        match billing::work(state, records).unwrap() {
            Work::Due => drop(cluster.0.clouds.must(label, Command::Billing(billing::Command::Count { limit }))),
            other => return other,
        }
    }
    panic!("{label} never finishes counting");
}

fn cut_and_count(cluster: &mut Cluster) -> u64 {
    let number = cut(&mut cluster.0);
    NAMES.iter().for_each(|label| assert_eq!(count(cluster, label, MAX_PAGE), Work::Idle));
    number
}

fn total(cluster: &Cluster, label: &str, meter: &str) -> (u64, String) {
    let total = billing::total(at(&cluster.0, label).1, JANUARY, "acme", meter).unwrap();
    (total.count, total.sum.to_string())
}

/// All counters, and the roots after each listed cut.
fn outcome(cluster: &Cluster, label: &str) -> (Vec<Counter>, Vec<Roots>) {
    let (records, mut counters) = (at(&cluster.0, label).1, Vec::new());
    for month in billing::months_with_usage(records).unwrap() {
        for customer in billing::customers_with_usage(records, By::EventMonth, month, None, 100).unwrap() {
            counters.extend(billing::counters(records, By::EventMonth, month, &customer).unwrap());
        }
    }
    let cuts = 1..=audit::listed(records).unwrap().cut;
    (counters, cuts.map(|cut| billing::roots(records, cut).unwrap().expect("it is counted")).collect())
}

#[test]
fn clouds_agree_whatever_their_page_size_and_however_late_they_count() {
    let mut cluster = metered();
    for round in 0..4 {
        match round {
            1 => cluster.must("ann", &[("meter", "output", meter("out"))]),
            2 => cluster.must("ann", &[("meter", "input", Value::Null)]),
            3 => cluster.must("ann", &[("meter", "input", meter("in"))]),
            _ => {}
        }
        for n in 0..6 {
            let data = json!({ "in": 10, "out": if n == 4 { "?" } else { "0.5" }, "model": format!("m{}", n % 3) });
            let subject = if n == 5 { "acme-2" } else { "acme" };
            report(&mut cluster, NAMES[n % 3], &format!("{round}-{n}"), data, json!({ "subject": subject }));
        }
        cut(&mut cluster.0);
        count(&mut cluster, "aws", MAX_PAGE);
    }
    count(&mut cluster, "azure", 1);
    let clouds = &mut cluster.0.clouds;
    clouds.lose("gcp");
    clouds.reopen("gcp");
    TWO.iter().for_each(|label| clouds.introduce_all(label));
    cluster.0.settle(&NAMES);
    list(&mut cluster.0, "gcp", &TWO);
    assert_eq!(billing::roots(at(&cluster.0, "gcp").1, 1), Ok(None));
    count(&mut cluster, "gcp", 7);
    for label in NAMES {
        let totals = ["input", "output"].map(|meter| total(&cluster, label, meter));
        assert_eq!(totals, [(20, "200".into()), (16, "8".into())], "{label}");
        assert_eq!(outcome(&cluster, label), outcome(&cluster, "aws"), "{label}");
    }
    let roots = outcome(&cluster, "aws").1;
    assert!(roots.len() == 4 && roots.windows(2).all(|pair| pair[0].usage != pair[1].usage));
}

#[test]
fn erased_usage_counts_alike_before_its_erasure_after_it_and_on_a_renewed_cloud() {
    let mut cluster = metered();
    let events = [("good", json!(7)), ("bad", json!("jane-doe")), ("kept", json!(100))];
    for (id, quantity) in &events {
        report(
            &mut cluster,
            "aws",
            id,
            json!({ "in": quantity, "out": 1, "prompt": format!("{id}-prompt") }),
            Value::Null,
        );
    }
    cut(&mut cluster.0);
    count(&mut cluster, "aws", MAX_PAGE);
    assert!(erasure::stores(&cluster.0, "aws", "jane-doe"));
    for id in ["good", "bad"] {
        let content = event(id, json!({}), Value::Null);
        let tag = at(&cluster.0, "aws").0.tag(&content.tenant, &content.key).unwrap();
        erasure::order(&mut cluster.0, "aws", &tag);
    }
    cluster.0.settle(&NAMES);
    // aws counts for this meter while it still holds the events, and must not read them.
    cluster.must("ann", &[("meter", "output", meter("out"))]);
    cut(&mut cluster.0);
    count(&mut cluster, "aws", MAX_PAGE);
    erasure::work_everywhere(&mut cluster.0);
    erasure::renew(&mut cluster.0, "gcp");
    list(&mut cluster.0, "gcp", &TWO);
    erasure::work_everywhere(&mut cluster.0);
    for label in NAMES {
        assert_eq!(count(&mut cluster, label, MAX_PAGE), Work::Idle, "{label}");
        let totals = ["input", "output"].map(|meter| total(&cluster, label, meter));
        assert_eq!(totals, [(2, "107".into()), (1, "1".into())], "{label}");
        assert_eq!(outcome(&cluster, label), outcome(&cluster, "aws"), "{label}");
        let malformed = billing::malformed(at(&cluster.0, label).1, None, 10).unwrap();
        assert_eq!(Vec::from_iter(malformed.iter().map(|it| it.key.id())), ["(erased)"], "{label}");
        let stored = ["good-prompt", "jane-doe", "kept-prompt"].map(|text| erasure::stores(&cluster.0, label, text));
        assert_eq!(stored, [false, false, true], "{label}");
    }
}

#[test]
fn usage_that_was_read_ahead_is_counted_without_its_body() {
    let mut cluster = metered();
    cut_and_count(&mut cluster);
    for label in NAMES {
        report(&mut cluster, label, label, json!({ "in": 7 }), Value::Null);
    }
    cut(&mut cluster.0);
    let clouds = &mut cluster.0.clouds;
    clouds.clouds.get_mut("aws").unwrap().0.records.0.retain(|key, _| key[0] != BODIES);
    clouds.must("aws", Command::Billing(billing::Command::Count { limit: MAX_PAGE }));
    assert_eq!(total(&cluster, "aws", "input"), (3, "21".into()));
}

/// The fixture compares the rows after every command. Large payloads end a page early, unless they are erased.
#[test]
fn a_replica_that_has_read_ahead_writes_the_same_rows_as_one_that_just_started() {
    let mut cluster = metered();
    let names = Vec::from_iter((0..63).map(|n| format!("other-{n}")));
    let other = |name| json!({ "tenant": "shop", "type": name });
    cluster.must("ann", &Vec::from_iter(names.iter().map(|name| ("meter", name.as_str(), other(name)))));
    cut_and_count(&mut cluster);
    for round in 0..3 {
        for (n, quantity) in ["5", "7", "11", "-2", "many"].into_iter().enumerate() {
            let data = json!({ "in": quantity, "out": 1, "model": n % 2, "text": "x".repeat(25_000) });
            report(&mut cluster, NAMES[n % 3], &format!("{round}-{n}"), data, Value::Null);
            cluster.0.settle(&NAMES);
        }
        if round == 2 {
            cluster.must("ann", &[("meter", "a-later-one", meter("out"))]);
        }
        cut(&mut cluster.0);
        if round == 1 {
            for content in ["1-0", "1-1", "1-2"].map(|id| event(id, json!({}), Value::Null)) {
                let tag = at(&cluster.0, "aws").0.tag(&content.tenant, &content.key).unwrap();
                erasure::order(&mut cluster.0, "aws", &tag);
            }
            cluster.0.settle(&NAMES);
            erasure::work_everywhere(&mut cluster.0);
        }
        cluster.0.clouds.buffers = true;
        assert_eq!(count(&mut cluster, "aws", MAX_PAGE), Work::Idle);
        cluster.0.clouds.buffers = false;
    }
    let totals = ["input", "a-later-one"].map(|meter| total(&cluster, "aws", meter));
    assert_eq!(totals, [(12, "63".into()), (12, "12".into())]);
}

#[test]
fn usage_that_precedes_its_meter_and_its_customer_is_counted_once() {
    let mut cluster = Cluster::new();
    for label in TWO {
        report(&mut cluster, label, "sent-twice", json!({ "in": 7 }), Value::Null);
    }
    cut_and_count(&mut cluster);
    assert_eq!(billing::progress(at(&cluster.0, "aws").1), Ok(Default::default()), "unused billing stores nothing");
    cluster.must("ann", &[("meter", "input", meter("in"))]);
    cut_and_count(&mut cluster);
    assert_eq!(total(&cluster, "gcp", "input"), (1, "7".into()));
    assert_eq!(outcome(&cluster, "gcp").1[0], Roots::default());
}

#[test]
fn a_deleted_meter_counts_the_usage_that_preceded_its_deletion() {
    let mut cluster = metered();
    cut_and_count(&mut cluster);
    report(&mut cluster, "aws", "before", json!({ "in": 7 }), Value::Null);
    cluster.must("ann", &[("meter", "input", Value::Null)]);
    cut_and_count(&mut cluster);
    report(&mut cluster, "aws", "after", json!({ "in": 100 }), Value::Null);
    cut_and_count(&mut cluster);
    for label in NAMES {
        assert_eq!(total(&cluster, label, "input"), (1, "7".into()), "{label}");
    }
}

#[test]
fn a_counter_commits_to_its_events_and_can_be_read_as_of_each_cut() {
    let (mut cluster, mut tree, mut expected) = (metered(), Frontier::default(), vec![Vec::new()]);
    cut_and_count(&mut cluster);
    for quantity in [5, 0, -2, 4] {
        if quantity != 0 {
            let content = event(&quantity.to_string(), json!({ "in": quantity }), Value::Null);
            let tag = at(&cluster.0, "aws").0.tag(&content.tenant, &content.key).unwrap();
            report(&mut cluster, "aws", content.key.id(), json!({ "in": quantity }), Value::Null);
            cut_and_count(&mut cluster);
            let position = audit::position(at(&cluster.0, "aws").1, &tag).unwrap().unwrap();
            tree.append(leaf_hash(&[&position.to_be_bytes()[..], &Quantity::whole(quantity).0.to_be_bytes()].concat()));
        } else {
            cut_and_count(&mut cluster);
        }
        expected.push(outcome(&cluster, "aws").0);
        assert_eq!(expected.last().unwrap()[0].root, tree.root());
    }
    assert_eq!(total(&cluster, "aws", "input"), (3, "7".into()));
    for (cut, expected) in (1..).zip(expected) {
        assert_eq!(billing::counters_at(at(&cluster.0, "aws").1, JANUARY, "acme", cut), Ok(expected), "cut {cut}");
    }
}

#[test]
fn a_meter_reads_events_as_people_write_them_or_says_what_is_wrong() {
    let read = |meter: Value, data: Value, changes: Value| {
        let usage = serde_json::from_value::<MeterSpec>(meter).unwrap().read(&event("1", data, changes));
        match usage {
            Ok(Some(it)) => format!("{} {} {} {:?}", it.customer, it.day, it.quantity, it.dimensions),
            Ok(None) => "skipped".into(),
            Err(why) => why,
        }
    };
    let (one, none) = (json!({ "in": 1 }), Value::Null);
    for (data, changes, expected) in [
        (
            json!({ "IN": " 1.50", "Model": "GPT" }),
            json!({ "subject": "ACME" }),
            r#"acme 1970-01-02 1.5 {"model": "GPT"}"#,
        ),
        (json!({ "in": 1e-7, "IN": 2 }), json!({ "model": "a" }), r#"acme 1970-01-02 0.0000001 {"model": "a"}"#),
        (one.clone(), json!({ "time": "1970-02-01T01:00:00+02:00" }), "acme 1970-01-31 1 {}"),
        (one.clone(), json!({ "type": "other" }), "skipped"),
        (one.clone(), json!({ "subject": null }), "it has no subject"),
        (one.clone(), json!({ "subject": "a/b" }), "is not a customer's name"),
        (one.clone(), json!({ "time": null }), "it has no time"),
        (json!({ "In": 1, "IN": 2 }), none.clone(), "has both"),
        (json!({ "in": null }), none.clone(), "has no field \"in\""),
        (json!({ "in": "1,5" }), none.clone(), "is not a decimal number"),
        (json!({ "in": true }), none.clone(), "is not a decimal number"),
        (json!({ "in": "1e19" }), none.clone(), "at most"),
        (json!({ "in": 1e-12 }), none.clone(), "more than 9 decimals"),
        (json!({ "in": 1, "model": ["a"] }), none.clone(), "expected a single value"),
        (json!([1]), none.clone(), "not a JSON object"),
    ] {
        let found = read(meter("in"), data, changes);
        assert!(found.contains(expected), "{found}, expected {expected}");
    }
    assert_eq!(read(meter("usage.in"), json!({ "Usage": { "In": 3 } }), none.clone()), "acme 1970-01-02 3 {}");
    assert_eq!(read(json!({ "tenant": "shop", "type": "llm" }), none.clone(), none.clone()), "acme 1970-01-02 1 {}");
    assert_eq!(read(json!({ "tenant": "bank", "type": "llm" }), none.clone(), none.clone()), "skipped");
    assert_eq!(
        read(json!({ "tenant": "shop", "type": "llm", "quantity": "x", "optional": true }), one, none),
        "skipped"
    );
}

#[test]
fn malformed_usage_is_listed_and_blocks_nothing() {
    let mut cluster = metered();
    report(&mut cluster, "aws", "bad", json!({ "in": "many" }), Value::Null);
    report(&mut cluster, "aws", "good", json!({ "in": 3 }), Value::Null);
    cut_and_count(&mut cluster);
    let records = at(&cluster.0, "gcp").1;
    let listed = billing::malformed(records, None, 10).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.key.id())), ["bad"]);
    assert_eq!(billing::malformed(records, Some((listed[0].position, "input")), 10), Ok(Vec::new()));
    assert_eq!(billing::malformed_of(records, JANUARY, "acme", 10), Ok(listed));
    assert_eq!(total(&cluster, "gcp", "input"), (1, "3".into()));
}

#[test]
fn a_missing_body_pauses_one_cloud_until_it_arrives() {
    let mut cluster = metered();
    let side = Command::Tenants(tenants::Command::Put(cluster.0.clouds.tenant("side", Confirm::Auto)));
    TWO.iter().for_each(|label| drop(cluster.0.clouds.must(label, side.clone())));
    cluster.0.clouds.submit("aws", "side", "unknown-to-gcp", "1").unwrap();
    report(&mut cluster, "aws", "1", json!({ "in": 3 }), Value::Null);
    cut(&mut cluster.0);
    assert_eq!(count(&mut cluster, "aws", MAX_PAGE), Work::Idle);
    assert!(matches!(count(&mut cluster, "gcp", MAX_PAGE), Work::Paused { .. }));
    assert_eq!(billing::roots(at(&cluster.0, "gcp").1, 1), Ok(None));
    cluster.0.clouds.must("gcp", side);
    cluster.0.settle(&NAMES);
    assert_eq!(count(&mut cluster, "gcp", MAX_PAGE), Work::Idle);
    assert_eq!(outcome(&cluster, "gcp"), outcome(&cluster, "aws"));
}

#[test]
fn late_usage_keeps_its_own_month_and_goes_on_the_open_invoice() {
    let mut cluster = metered();
    report(&mut cluster, "aws", "in-time", json!({ "in": 1 }), Value::Null);
    cut_and_count(&mut cluster);
    cluster.0.clouds.passed += JANUARY.closes_at().0;
    cut_and_count(&mut cluster);
    report(&mut cluster, "aws", "late", json!({ "in": 2 }), Value::Null);
    cut_and_count(&mut cluster);
    let sums = |by, month| {
        let counters = billing::counters(at(&cluster.0, "gcp").1, by, month, "acme").unwrap();
        Vec::from_iter(counters.iter().map(|counter| counter.sum.to_string()))
    };
    assert_eq!(sums(By::EventMonth, JANUARY), ["1", "2"]);
    assert_eq!([sums(By::InvoiceMonth, JANUARY), sums(By::InvoiceMonth, JANUARY.next())], [["1"], ["2"]]);
}

#[test]
fn a_cloud_whose_cut_is_rolled_back_counts_again() {
    let mut cluster = metered();
    report(&mut cluster, "aws", "first", json!({ "in": 1 }), Value::Null);
    cut_and_count(&mut cluster);
    cluster.0.clouds.twin("gcp");
    for (honest, liar, quantity) in [("aws", "gcp", 10), ("azure", "gcp-twin", 100)] {
        report(&mut cluster, liar, liar, json!({ "in": quantity }), Value::Null);
        cluster.0.settle(&[honest, liar]);
        cut_by(&mut cluster.0, &[honest, liar], MAX_ADVANCE);
        count(&mut cluster, honest, MAX_PAGE);
        assert_eq!(total(&cluster, honest, "input"), (2, (quantity + 1).to_string()));
    }
    cluster.0.settle(&TWO);
    for label in TWO {
        list(&mut cluster.0, label, &TWO);
    }
    cut_by(&mut cluster.0, &TWO, MAX_ADVANCE);
    for label in TWO {
        count(&mut cluster, label, 1);
        assert_eq!(total(&cluster, label, "input"), (3, "111".into()), "{label}");
    }
    assert_eq!(outcome(&cluster, "aws"), outcome(&cluster, "azure"));
}

#[test]
fn before_rules_9_a_day_that_has_begun_keeps_its_price() {
    let mut cluster = Cluster::under_rules(8);
    cluster.must("ann", &[("meter", "input", meter("in"))]);
    cluster.0.clouds.passed += "1970-01-10".parse::<billing::Day>().unwrap().start().0;
    let price = |price: &str, day: u8, matches: Value| json!({ "meter": "input", "price": price, "from": format!("1970-01-{day:02}"), "match": matches });
    let (any, large) = (json!({}), json!({ "model": "large" }));
    cluster.must("ann", &[("price", "large", price("2", 5, large.clone()))]);
    cluster.must("ann", &[("price", "fallback", price("1", 6, any.clone()))]);
    cluster.must("ann", &[("price", "large-before", price("3", 1, large.clone()))]);
    for (name, spec, why) in [
        ("large", price("9", 5, large.clone()), "is in force since 1970-01-05"),
        ("large", price("2", 20, large.clone()), "is in force"),
        ("large", Value::Null, "is in force"),
        ("today", price("9", 10, large.clone()), "`from = 1970-01-11` or later"),
        ("small", price("9", 1, json!({ "model": "small" })), "would replace price fallback"),
        ("typo", price("9", 20, json!({ "modle": "small" })), "counts by [\"model\"]"),
        ("negative", price("-1", 20, any), "cannot be negative"),
    ] {
        cluster.refuses("ann", &[("price", name, spec)], InvalidRequest, why);
    }
    cluster.must("ann", &[("price", "next", price("9", 11, large.clone()))]);
    cluster.refuses(
        "ann",
        &[("price", "twin", price("8", 11, large.clone()))],
        InvalidRequest,
        "the same meter, match and from",
    );
    cluster.refuses(
        "ann",
        &[("price", "next", price("9", 9, large.clone()))],
        InvalidRequest,
        "would replace price large",
    );
    let mut with_cost = price("2", 5, large);
    with_cost["cost"] = "1".into();
    cluster.must("ann", &[("price", "next", Value::Null), ("price", "large", with_cost)]);
}

#[test]
fn a_price_can_be_corrected_until_a_month_has_closed_with_it() {
    let mut cluster = metered();
    let go_to =
        |cluster: &mut Cluster, day: &str| cluster.0.clouds.passed = day.parse::<billing::Day>().unwrap().start().0;
    let price = |price: &str, from: &str| json!({ "meter": "input", "price": price, "from": from });
    go_to(&mut cluster, "1970-03-10");
    for spec in [price("2500000", "1970-01-01"), Value::Null, price("25", "1970-01-02"), price("2.5", "1970-01-01")] {
        cluster.must("ann", &[("price", "p", spec)]);
    }
    go_to(&mut cluster, "1970-04-10");
    for (name, spec, why) in [
        ("p", price("3", "1970-01-01"), "is in force since 1970-01-01"),
        ("p", Value::Null, "`from = 1970-04-01` or later"),
        ("q", price("3", "1970-03-31"), "would replace price p in a closed month"),
    ] {
        cluster.refuses("ann", &[("price", name, spec)], InvalidRequest, why);
    }
    for spec in [price("30", "1970-04-01"), price("3", "1970-04-01")] {
        cluster.must("ann", &[("price", "q", spec)]);
    }
    cluster.refuses("ann", &[("price", "q", price("3", "1970-03-01"))], InvalidRequest, "would replace price p");
}

#[test]
fn a_meter_that_stands_in_for_another_continues_it_or_says_that_it_counts_again() {
    let mut cluster = metered();
    let with = |quantity: &str, field: &str, value: Value| {
        let mut spec = meter(quantity);
        spec[field] = value;
        spec
    };
    let uses = |cluster: &mut Cluster, id: &str, n: u32| report(cluster, "aws", id, json!({ "in": n }), Value::Null);
    uses(&mut cluster, "counted", 1);
    cut_and_count(&mut cluster);
    cluster.refuses("ann", &[("meter", "new", meter("IN"))], InvalidRequest, "that meter input has counted");
    uses(&mut cluster, "before-the-deletion", 10);
    cluster.must("ann", &[("meter", "input", Value::Null)]);
    cluster.refuses("ann", &[("meter", "new", meter("other"))], InvalidRequest, "`replaces = \"input\"`");
    cluster.refuses(
        "ann",
        &[("meter", "new", with("in", "replaces", json!("inptu")))],
        InvalidRequest,
        "never a meter",
    );
    // This one is replaced before it has counted anything.
    cluster.must("ann", &[("meter", "typo", with("ni", "replaces", json!("input")))]);
    cluster.must("ann", &[("meter", "typo", Value::Null), ("meter", "new", with("in", "replaces", json!("typo")))]);
    cluster.refuses("ann", &[("meter", "input", meter("in"))], InvalidRequest, "was replaced by typo");
    cluster.refuses(
        "ann",
        &[("meter", "twin", with("in", "replaces", json!("input")))],
        InvalidRequest,
        "one successor",
    );
    cluster.must("ann", &[("meter", "again", with("in", "recount", json!(true)))]);
    uses(&mut cluster, "afterwards", 100);
    cut(&mut cluster.0);
    for (label, limit) in [("aws", 1), ("gcp", MAX_PAGE)] {
        count(&mut cluster, label, limit);
        assert_eq!(["input", "typo", "new", "again"].map(|it| total(&cluster, label, it).1), ["1", "0", "110", "111"]);
    }
    assert_eq!(outcome(&cluster, "aws"), outcome(&cluster, "gcp"));
}

#[test]
fn a_correction_goes_to_the_replaced_meter_that_counted_its_usage() {
    let mut cluster = metered();
    let mut successor = meter("billable");
    successor["replaces"] = json!("input");
    report(&mut cluster, "aws", "old", json!({ "in": 150, "billable": 120 }), Value::Null);
    cut_and_count(&mut cluster);
    cluster.must("ann", &[("meter", "new", successor)]);
    cluster.refuses("ann", &[("meter", "new", Value::Null)], InvalidRequest, "delete that first");
    for (id, data, expected) in [
        ("new", json!({ "in": 12, "billable": 10 }), ["150", "10"]),
        ("less-of-new", json!({ "in": -2, "billable": -1 }), ["150", "9"]),
        ("less-of-old", json!({ "in": -100, "billable": -80 }), ["50", "9"]),
        ("in-the-new-form", json!({ "billable": -50 }), ["0", "9"]),
    ] {
        report(&mut cluster, "aws", id, data, Value::Null);
        cut_and_count(&mut cluster);
        assert_eq!(["input", "new"].map(|it| total(&cluster, "aws", it).1), expected, "{id}");
    }
}

#[test]
fn meters_the_currency_and_a_tenants_customer_are_fixed() {
    let mut cluster = metered();
    let price = json!({ "meter": "input", "price": "1", "from": "1970-01-01" });
    cluster.must("ann", &[("billing", "cluster", json!({ "currency": "EUR" })), ("price", "all", price)]);
    cluster.must("ann", &[("customer", "acme", json!({ "tenant": "bank" }))]);
    for (kind, name, spec, why) in [
        ("meter", "input", meter("out"), "a meter never changes"),
        ("meter", "other", json!({ "type": "llm" }), "names tenant default, which does not exist"),
        ("price", "other", json!({ "meter": "inptu", "cost": "1", "from": "1970-01-01" }), "names meter \"inptu\""),
        ("billing", "cluster", Value::Null, "price all is in EUR"),
        ("customer", "other", json!({ "tenant": "bank" }), "both name tenant bank"),
        ("customer", "other", json!({ "tier": "platinum" }), "names tier platinum"),
        ("customer", "other", json!({ "caps": { "inptu": "1" } }), "names meter inptu"),
    ] {
        let code = if why.starts_with("names") { MissingReference } else { InvalidRequest };
        cluster.refuses("ann", &[(kind, name, spec)], code, why);
    }
    // Its price does not hold it.
    cluster.must("ann", &[("meter", "input", Value::Null)]);
}
