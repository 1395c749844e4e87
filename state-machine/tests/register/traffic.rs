//! Validation of zones, endpoints and routes.

use super::cluster::{Cluster, Put, Value, account};
use super::*;

fn zone(records: &[&str]) -> Put<'static> {
    let record = |line: &&str| {
        let words: Vec<_> = line.splitn(3, ' ').collect();
        json!({ "name": words[0], "type": words[1], "value": words[2] })
    };
    ("zone", "shop.example", json!({ "records": records.iter().map(record).collect::<Vec<_>>() }))
}

fn endpoint(name: &'static str, label: &str, address: &str) -> Put<'static> {
    ("endpoint", name, json!({ "host": format!("{label}.shop.example"), "cloud": "aws", "address": address }))
}

#[test]
fn a_record_that_name_servers_refuse_or_misread_is_refused() {
    let mut cluster = Cluster::new();
    for (record, why) in [
        ("build_box A 192.0.2.9", "build_box.shop.example A: an address needs a valid host name"),
        ("db- AAAA ::1", "valid host name"),
        ("_s._tcp SRV 0 0 80 my_db", "the target"),
        ("www.shpo.example. A 192.0.2.1", "outside the zone"),
        ("a A ::1", "not an IPv4 address"),
        ("@ CNAME a.test", "apex"),
        ("a PTR a.test", "not supported"),
        ("@ MX mail.test", "a preference and a host name"),
        ("@ MX 10 192.0.2.1", "a preference and a host name"),
        ("a_b MX 10 mail.test", "valid host name"),
        ("@ CAA issue ca.test", "flags, a tag and a value"),
        ("@ NS ns.test", "`name_servers`"),
        ("* NS ns.test", "cannot be delegated"),
        ("a NS 192.0.2.1", "host name of a name server"),
        ("a.* TXT x", "whole first label"),
        ("*.a_b A 192.0.2.1", "valid host name"),
        ("*.example. A 192.0.2.1", "outside the zone"),
    ] {
        cluster.refuses("ann", &[zone(&[record])], Code::InvalidRequest, why);
    }
    cluster.must("ann", &[zone(&["_dmarc TXT x", "a.shop.example. a 192.0.2.1", "_s._tcp SRV 0 0 0 .", "@. TXT x"])]);
    cluster.refuses("ann", &[endpoint("a", "www", "lb")], Code::InvalidRequest, "not a full host name");
    cluster.refuses("ann", &[endpoint("a", "www-", "192.0.2.1")], Code::InvalidRequest, "not a valid host name");
}

#[test]
fn mail_authority_delegation_and_wildcard_records_need_rules_9() {
    let mut cluster = Cluster::under_rules(8);
    let records = ["@ MX 10 mail", "none MX 0 .", "@ CAA 0 issue \"ca.test\"", "eu NS ns.eu", "* A 192.0.2.1"];
    for record in &records[..4] {
        let why = "this type is not supported; write A, AAAA, CNAME, TXT, SRV or HTTPS";
        cluster.refuses("ann", &[zone(&[record])], Code::InvalidRequest, why);
    }
    cluster.refuses("ann", &[zone(&records[4..])], Code::InvalidRequest, "an address needs a valid host name");
    cluster.upgrade();
    cluster.must("ann", &[zone(&records)]);
}

#[test]
fn a_delegation_and_a_host_within_it_are_refused_in_either_order_unless_the_host_has_its_own_zone() {
    let mut cluster = Cluster::new();
    cluster.must("ann", &[zone(&["eu NS ns.test"]), endpoint("a", "www.us", "::1")]);
    for (put, why) in [
        (zone(&["us NS ns.test"]), "would hide endpoint a"),
        (endpoint("b", "www.eu", "::1"), "delegates eu.shop.example"),
        (("route", "eu.shop.example", json!({})), "delegates eu.shop.example"),
    ] {
        cluster.refuses("ann", &[put], Code::InvalidRequest, why);
    }
    cluster.must("ann", &[("zone", "eu.shop.example", json!({})), endpoint("b", "www.eu", "::1")]);
}

#[test]
fn a_host_and_a_record_that_it_would_hide_are_refused_in_either_order() {
    let mut cluster = Cluster::new();
    let records = ["mail TXT x", "old A 192.0.2.1"];
    cluster.must("ann", &[zone(&records), endpoint("lb", "www", "lb.cloud.test"), endpoint("ip", "mail", "::1")]);
    for (put, why) in [
        (zone(&["www TXT x"]), "endpoint lb answers for this name"),
        (zone(&["mail A 192.0.2.1"]), "endpoint ip answers for this name"),
        (endpoint("ip", "mail", "lb.cloud.test"), "hide the TXT record of mail.shop.example"),
        (endpoint("new", "old", "::1"), "hide the A record"),
        (("route", "old.shop.example", json!({})), "hide the A record"),
        (("zone", "www.shop.example", json!({})), "endpoint lb would be a CNAME"),
    ] {
        cluster.refuses("ann", &[put], Code::InvalidRequest, why);
    }
    cluster.must("ann", &[zone(&records[..1]), endpoint("new", "old", "192.0.2.1")]);
}

#[test]
fn a_zone_is_deleted_only_with_the_endpoints_and_routes_that_have_no_other() {
    let mut cluster = Cluster::new();
    let (inner, route) = ("eu.shop.example", "www.eu.shop.example");
    let gone = |kind, name| (kind, name, Value::Null);
    let all = [zone(&[]), ("zone", inner, json!({})), endpoint("a", "www.eu", "::1"), ("route", route, json!({}))];
    cluster.must("ann", &all);
    cluster.must("ann", &[gone("zone", inner)]);
    let all = [gone("zone", "shop.example"), gone("endpoint", "a"), gone("route", route)];
    cluster.refuses("ann", &all[..1], Code::InUse, "endpoint a is still in this zone");
    cluster.refuses("ann", &all[..2], Code::InUse, "route www.eu.shop.example is still in this zone");
    cluster.must("ann", &all);
}

#[test]
fn bad_records_that_were_stored_before_the_upgrade_block_no_change() {
    let mut cluster = Cluster::under_rules(4);
    let records = ["build_box A 192.0.2.9", "www A 192.0.2.1", "new TXT x"];
    cluster.must("ann", &[zone(&records[..2]), endpoint("old", "www", "::1")]);
    cluster.upgrade();
    let pin = ("route", "www.shop.example", json!({ "pin": "aws" }));
    for put in [zone(&records), endpoint("old", "www", "::2"), endpoint("new", "www", "::3"), pin] {
        cluster.must("ann", &[put]);
    }
    cluster.refuses("ann", &[zone(&["other_box A 192.0.2.9"])], Code::InvalidRequest, "valid host name");
}

#[test]
fn only_cluster_administrators_declare_zones_endpoints_and_routes() {
    let mut cluster = Cluster::new();
    cluster.must("ann", &[("account", "bob", account(&["bob"], &[], &json!({ "*": "tenant-admin" }))), zone(&[])]);
    for put in [zone(&["a TXT x"]), endpoint("a", "www", "::1"), ("route", "www.shop.example", json!({}))] {
        assert_eq!(cluster.apply("bob", &[put]).unwrap_err().code(), Code::Forbidden);
    }
}
