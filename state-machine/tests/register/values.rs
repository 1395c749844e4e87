//! Values: their writers and limits, and when a renewed cloud may serve them.

use super::cluster::{Cluster, Put, Value, account};
use super::*;
use tercet_core::register::value_index;
use tercet_core::rules::VALUES_SINCE;
use tercet_core::values::{BURST, BURST_WINDOW_MS, MAX_TEXT_BYTES, THROTTLED_INTERVAL_MS};

const SYNC: &str = "shop/pg_1/sync";

fn value<'a>(name: &'a str, text: &str) -> [Put<'a>; 1] {
    [("value", name, json!({ "text": text }))]
}

#[test]
fn operators_write_values_of_valid_names_and_sizes_once_the_rules_have_them() {
    let mut cluster = Cluster::under_rules(VALUES_SINCE - 1);
    cluster.refuses("ann", &value(SYNC, "a"), Code::InvalidRequest, "upgrade");
    cluster.upgrade();
    cluster
        .must("ann", &[("account", "bob", account(&["bob"], &[], &json!({ "shop": "operator", "bank": "viewer" })))]);
    cluster.must("bob", &value(SYNC, &"x".repeat(MAX_TEXT_BYTES)));
    cluster.refuses("bob", &value(SYNC, &"x".repeat(MAX_TEXT_BYTES + 1)), Code::TooLarge, "the limit is 32768");
    cluster.refuses("bob", &value("bank/sync", "a"), Code::Forbidden, "operator right");
    for name in ["shop/", "shop/a//b", "shop/a/../b", "shop/a b", "shop/a\0"] {
        cluster.refuses("bob", &value(name, "a"), Code::InvalidRequest, "letters");
    }
}

#[test]
fn the_index_skips_deleted_values_and_counts_their_writes_also_from_before_its_rules() {
    let read = |cluster: &Cluster, prefix: &str| {
        let records = &cluster.0.clouds.clouds["aws"].0.records;
        let prefix = tercet_core::declared::ObjectId::new("value", prefix);
        let existing = value_index::existing_under(records, &prefix, None, 9).unwrap();
        let names = Vec::from_iter(existing.into_iter().map(|(id, _)| id.name)).join(" ");
        value_index::writes(records, &prefix).unwrap().map(|writes| format!("{writes}: {names}"))
    };
    let mut cluster = Cluster::under_rules(VALUES_SINCE);
    ["shop/a/1", "shop/a/2", "shop/a/3"].iter().for_each(|name| cluster.must("ann", &value(name, "x")));
    cluster.must("ann", &[("value", "shop/a/1", Value::Null)]);
    assert_eq!(read(&cluster, "shop/a/"), None);
    cluster.upgrade();
    cluster.must("ann", &value("shop/b", "x"));
    assert_eq!(read(&cluster, "shop/a/").unwrap(), "4: shop/a/2 shop/a/3");
    cluster.must("ann", &[("value", "shop/a/2", Value::Null), ("value", "shop/a/1", json!({}))]);
    assert_eq!(read(&cluster, "shop/").unwrap(), "7: shop/a/1 shop/a/3 shop/b");
    assert_eq!(["shop/a/2", "shop/c/"].map(|prefix| read(&cluster, prefix).unwrap()), ["6: ", "0: "]);
    assert_eq!(read(&cluster, "bank/"), None);
}

#[test]
fn a_late_write_fails_after_any_newer_version_even_with_the_same_text() {
    let mut cluster = Cluster::new();
    cluster.must("ann", &value(SYNC, "a"));
    for (is_deleted, version) in [(false, 2), (true, 4)] {
        let late = cluster.0.change("ann", "aws", &value(SYNC, "late"));
        if is_deleted {
            cluster.must("ann", &[("value", SYNC, Value::Null)]);
        }
        cluster.must("ann", &value(SYNC, "a"));
        let late = cluster.0.submit("gcp", "ann", &late);
        cluster.0.settle(&NAMES);
        assert_eq!(cluster.0.refusal("aws", &late).unwrap().code(), Code::ChangeConflict);
        assert_eq!(cluster.0.object("aws", "value", SYNC).unwrap().version, version);
    }
}

#[test]
fn a_burst_throttles_only_that_value_and_never_a_forced_version_or_a_deletion() {
    let mut cluster = Cluster::new();
    let write = value(SYNC, "a");
    (0..BURST).for_each(|_| cluster.must("ann", &write));
    cluster.refuses("ann", &write, Code::TooFrequent, "one every 5 s");
    cluster.must("ann", &value("shop/other", "a"));

    let forced = [("value", SYNC, json!({ "force": BURST + 1 }))];
    cluster.must("ann", &forced);
    cluster.refuses("ann", &forced, Code::TooFrequent, "");
    cluster.must("ann", &[("value", SYNC, Value::Null)]);
    cluster.refuses("ann", &write, Code::TooFrequent, "");

    cluster.0.clouds.passed += THROTTLED_INTERVAL_MS;
    cluster.must("ann", &write);
    cluster.refuses("ann", &write, Code::TooFrequent, "");
    cluster.0.clouds.passed += BURST_WINDOW_MS;
    (0..3).for_each(|_| cluster.must("ann", &write));
}

#[test]
fn a_renewed_cloud_abstains_until_it_has_executed_what_it_acknowledged() {
    let abstains = |register: &Register, at: &str| {
        let state = &register.clouds.clouds[at].1;
        state.register().may_have_forgotten(state)
    };
    let mut register = Cluster::new().0;
    let change = register.change("ann", "aws", &value(SYNC, "a"));
    register.submit("aws", "ann", &change);
    register.settle(&["aws", "gcp"]);
    register.clouds.lose("gcp");
    assert!(abstains(&register, "gcp"));

    let content = change.content();
    register.clouds.withheld = register.clouds.clouds["aws"].1.tag(&content.tenant, &content.key);
    register.clouds.reopen("gcp");
    NAMES.iter().for_each(|at| register.clouds.introduce_all(at));
    register.clouds.exchange(&NAMES);
    assert!(register.clouds.clouds["gcp"].1.may_vote() && register.object("gcp", "value", SYNC).is_none());
    assert_eq!(NAMES.map(|at| abstains(&register, at)), [false, false, true]);

    register.clouds.withheld = None;
    register.settle(&NAMES);
    assert!(register.object("gcp", "value", SYNC).is_some() && !abstains(&register, "gcp"));
}
