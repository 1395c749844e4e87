//! ACME challenges: who may present one for which host, and who deletes it.

use super::cluster::{Cluster, Put, Value, account};
use super::*;
use tercet_core::traffic::MAX_CHALLENGES;

const WWW: &str = "www.apps.example";
const VALUE: &str = "LoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0";

fn challenge<'a>(name: &'a str, host: &str) -> Put<'a> {
    ("challenge", name, json!({ "host": host, "value": VALUE, "lifetimeMs": 60_000 }))
}

fn zone(tenants: &[&str], records: &[(&str, &str, &str)]) -> Put<'static> {
    let records = records.iter().map(|(name, kind, value)| json!({ "name": name, "type": kind, "value": value }));
    ("zone", "apps.example", json!({ "tenants": tenants, "records": Vec::from_iter(records) }))
}

fn route<'a>(host: &'a str, service: &str) -> Put<'a> {
    ("route", host, json!({ "service": service }))
}

/// Bob administers the tenant shop, to which the apex and `WWW` are routed. The zone is granted to nobody.
fn routed() -> Cluster {
    let mut cluster = Cluster::new();
    let person = |name, rights: Value| ("account", name, account(&[name], &[], &rights));
    let all = [
        person("bob", json!({ "shop": "tenant-admin" })),
        person("eve", json!({ "bank": "tenant-admin" })),
        person("otto", json!({ "shop": "operator" })),
        ("service", "shop/web", json!({ "tier": "bronze" })),
        ("service", "bank/web", json!({ "tier": "bronze" })),
        zone(&[], &[]),
        route(WWW, "shop/web"),
        route("apps.example", "shop/web"),
    ];
    cluster.must("ann", &all);
    cluster
}

#[test]
fn only_the_tenant_of_a_hosts_route_presents_its_challenges() {
    let mut cluster = routed();
    cluster.must("bob", &[challenge("shop/a", WWW), challenge("shop/b", WWW)]);
    cluster.refuses("otto", &[challenge("shop/c", WWW)], Code::Forbidden, "otto may not");
    cluster.refuses("eve", &[("challenge", "shop/a", Value::Null)], Code::Forbidden, "eve may not");
    cluster.refuses("eve", &[challenge("bank/a", WWW)], Code::Forbidden, "no route sends");
    for host in ["free.apps.example", "a.www.apps.example", "other.example"] {
        cluster.refuses("bob", &[challenge("shop/c", host)], Code::Forbidden, "no route sends");
    }
    cluster.must("ann", &[challenge("shop/c", "free.apps.example"), route(WWW, "bank/web")]);
    cluster.refuses("bob", &[challenge("shop/a", WWW)], Code::Forbidden, "no route sends");
    cluster.must("bob", &[("challenge", "shop/a", Value::Null)]);
}

#[test]
fn a_tenant_presents_no_challenge_that_would_validate_the_names_of_others() {
    let endpoint = json!({ "host": "lb.www.apps.example", "cloud": "aws", "address": "192.0.2.1" });
    for (host, put) in [
        ("apps.example", zone(&[], &[])),
        ("apps.example", zone(&["shop", "bank"], &[])),
        (WWW, zone(&[], &[("db.www", "A", "192.0.2.1")])),
        (WWW, route("pay.www.apps.example", "bank/web")),
        (WWW, ("endpoint", "lb", endpoint)),
        (WWW, ("zone", "eu.www.apps.example", json!({}))),
    ] {
        let mut cluster = routed();
        cluster.must("ann", &[put]);
        cluster.refuses("bob", &[challenge("shop/a", host)], Code::Forbidden, "names below");
        cluster.must("ann", &[challenge("shop/a", host)]);
    }
    let mut cluster = routed();
    cluster.must("ann", &[zone(&["shop"], &[("mail", "A", "192.0.2.1")])]);
    cluster.must("bob", &[challenge("shop/a", "apps.example")]);
}

#[test]
fn a_challenge_that_is_malformed_hidden_or_in_the_way_of_a_wildcard_is_refused() {
    let mut cluster = routed();
    let records = [("*", "CNAME", "www"), ("eu", "NS", "ns.test"), ("_acme-challenge.old", "CNAME", "acme.test")];
    cluster.must("ann", &[zone(&[], &records)]);
    for (host, code, why) in [
        ("other.example", Code::MissingReference, "in no declared zone"),
        ("*.apps.example", Code::InvalidRequest, "not a valid DNS name"),
        ("a.eu.apps.example", Code::InvalidRequest, "the NS record of eu.apps.example"),
        ("old.apps.example", Code::InvalidRequest, "the CNAME record"),
        ("any.apps.example", Code::InvalidRequest, "would stop *.apps.example from answering"),
    ] {
        cluster.refuses("ann", &[challenge("shop/a", host)], code, why);
    }
    for (field, value, why) in [("value", json!("v=spf1 +all"), "43 letters"), ("lifetimeMs", json!(0), "lifetime")] {
        let mut put = challenge("shop/a", WWW);
        put.2[field] = value;
        cluster.refuses("ann", &[put], Code::InvalidRequest, why);
    }
    cluster.must("ann", &[challenge("shop/a", WWW), challenge("shop/b", "apps.example")]);
}

#[test]
fn two_clouds_delete_a_challenge_but_never_create_one() {
    let mut cluster = routed();
    let (kind, name, spec) = challenge("shop/a", WWW);
    let exists = |cluster: &Cluster| cluster.0.object("azure", kind, name).is_some_and(|it| it.spec.is_some());
    cluster.0.want(&["aws", "gcp"], kind, name, &spec);
    assert!(!exists(&cluster));
    cluster.must("bob", &[(kind, name, spec)]);
    cluster.0.want(&["aws"], kind, name, &Value::Null);
    assert!(exists(&cluster));
    cluster.0.want(&["gcp"], kind, name, &Value::Null);
    assert!(!exists(&cluster));
}

#[test]
fn challenges_need_rules_9_and_a_tenant_has_a_bounded_number() {
    let mut cluster = Cluster::under_rules(8);
    cluster.must("ann", &[zone(&[], &[])]);
    cluster.refuses("ann", &[challenge("shop/a", WWW)], Code::InvalidRequest, "kind of objects");
    cluster.upgrade();
    let names = Vec::from_iter((0..MAX_CHALLENGES).map(|number| format!("shop/c{number}")));
    cluster.must("ann", &Vec::from_iter(names.iter().map(|name| challenge(name, WWW))));
    cluster.refuses("ann", &[challenge("shop/a", WWW)], Code::TooLarge, "at most 256 challenges");
}
