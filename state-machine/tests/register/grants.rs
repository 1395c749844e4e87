//! Routes of tenant administrators, in zones that are granted to their tenants.

use super::cluster::{Cluster, Put, Value, account};
use super::*;
use tercet_core::traffic::MAX_TENANT_ROUTES;

const WWW: &str = "www.apps.example";

fn zone(tenants: &[&str]) -> Put<'static> {
    let records = [("@", "TXT", "x"), ("mail", "TXT", "x"), ("old", "A", "192.0.2.1")];
    let records = records.map(|(name, kind, value)| json!({ "name": name, "type": kind, "value": value }));
    ("zone", "apps.example", json!({ "tenants": tenants, "records": records }))
}

fn route<'a>(host: &'a str, service: &str) -> Put<'a> {
    ("route", host, json!({ "service": service }))
}

/// The tenants shop and bank share a zone. Their administrators are bob and eve.
fn shared() -> Cluster {
    let mut cluster = Cluster::new();
    let person = |name, rights: Value| ("account", name, account(&[name], &[], &rights));
    let all = [
        person("bob", json!({ "shop": "tenant-admin" })),
        person("eve", json!({ "bank": "tenant-admin" })),
        person("otto", json!({ "shop": "operator" })),
        ("service", "shop/web", json!({ "tier": "bronze" })),
        ("service", "bank/web", json!({ "tier": "bronze" })),
        ("zone", "inner.apps.example", json!({ "nameServers": ["dns.apps.example"] })),
        ("endpoint", "lb", json!({ "host": "lb.apps.example", "cloud": "aws", "address": "192.0.2.2" })),
        ("route", "kept.apps.example", json!({})),
        zone(&["shop", "bank"]),
    ];
    cluster.must("ann", &all);
    cluster
}

#[test]
fn a_tenant_administrator_routes_free_hosts_of_a_granted_zone_to_own_services() {
    let mut cluster = shared();
    cluster.refuses("otto", &[route(WWW, "shop/web")], Code::Forbidden, "otto may not");
    cluster.refuses("bob", &[route("a.inner.apps.example", "shop/web")], Code::Forbidden, "bob may not");
    for spec in [json!({ "service": "bank/web" }), json!({ "service": "bank/none" }), json!({ "pin": "aws" })] {
        cluster.refuses("bob", &[("route", WWW, spec)], Code::Forbidden, "must name a service of tenant shop,");
    }
    cluster.refuses("bob", &[("route", WWW, json!({ "servise": "shop/web" }))], Code::InvalidRequest, "servise");
    for label in ["lb", "kept", "mail", "old", "ns", "dns"] {
        let refusal = cluster.apply("bob", &[route(&format!("{label}.apps.example"), "shop/web")]).unwrap_err();
        assert!(refusal.to_string().contains("is taken"), "{label}: {refusal}");
    }
    cluster.must("bob", &[route(WWW, "shop/web"), route("apps.example", "shop/web")]);
    cluster.must("bob", &[("route", WWW, json!({ "service": "shop/web", "pin": "aws", "policy": "adaptive" }))]);
    cluster.refuses("bob", &[("service", "shop/web", Value::Null)], Code::InUse, "apps.example needs service");
}

#[test]
fn a_host_stays_with_its_tenant_even_after_the_route_is_deleted() {
    let mut cluster = shared();
    for put in [route(WWW, "shop/web"), ("route", WWW, Value::Null)] {
        cluster.must("bob", &[put]);
        for attempt in [route(WWW, "bank/web"), ("route", WWW, Value::Null)] {
            let refusal = cluster.apply("eve", &[attempt]).unwrap_err().to_string();
            assert!(refusal.contains("is taken") && !refusal.contains("shop") && !refusal.contains("bob"), "{refusal}");
        }
    }
    cluster.must("bob", &[route(WWW, "shop/web")]);
    cluster.must("ann", &[route(WWW, "bank/web")]);
    cluster.must("eve", &[("route", WWW, Value::Null)]);
}

#[test]
fn a_route_stays_but_passes_to_the_administrators_with_a_revoked_grant_or_a_declared_endpoint() {
    let endpoint = ("endpoint", "www", json!({ "host": WWW, "cloud": "aws", "address": "192.0.2.3" }));
    for put in [zone(&["bank"]), endpoint] {
        let mut cluster = shared();
        cluster.must("bob", &[route(WWW, "shop/web")]);
        cluster.must("ann", &[put]);
        for spec in [json!({ "service": "shop/web", "pin": "gcp" }), Value::Null] {
            assert_eq!(cluster.apply("bob", &[("route", WWW, spec)]).unwrap_err().code(), Code::Forbidden);
        }
        cluster.must("ann", &[("route", WWW, Value::Null)]);
    }
}

#[test]
fn a_tenant_has_a_bounded_number_of_routes() {
    let mut cluster = shared();
    let hosts: Vec<_> = (0..MAX_TENANT_ROUTES).map(|at| format!("h{at}.apps.example")).collect();
    cluster.must("bob", &Vec::from_iter(hosts.iter().map(|host| route(host, "shop/web"))));
    cluster.refuses("bob", &[route(WWW, "shop/web")], Code::TooLarge, "at most 256 routes");
    cluster.must("eve", &[route(WWW, "bank/web")]);
}

#[test]
fn grants_and_policies_need_upgraded_clouds_and_weights_are_the_clouds_own() {
    let mut cluster = Cluster::under_rules(5);
    cluster.must("ann", &[("zone", "apps.example", json!({}))]);
    let puts = [zone(&["shop"]), ("route", WWW, json!({ "policy": "adaptive" }))];
    for (kind, name, spec) in &puts {
        let needs = tercet_core::needs_of(&ObjectId::new(*kind, *name), spec.to_string().as_bytes());
        assert_eq!(needs.unwrap().unwrap().since, 6);
    }
    cluster.upgrade();
    cluster.must("ann", &puts);
    cluster.refuses("ann", &[zone(&["nobody"])], Code::MissingReference, "tenant nobody");
    cluster.refuses("ann", &[("weight", "a", json!({ "halvings": 1 }))], Code::Forbidden, "maintained by the clouds");
}
