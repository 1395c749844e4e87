//! A tier that a customer names does not exist for other tenants.

use super::cluster::{Cluster, Value, account};
use super::*;

#[test]
fn only_an_administrator_puts_a_service_on_the_tier_of_another_customer() {
    let mut cluster = Cluster::new();
    let tier = |name| ("tier", name, json!({ "like": "bronze" }));
    let service = |name, tier: &str| [("service", name, json!({ "tier": tier }))];
    cluster.must("ann", &[("account", "bob", account(&["bob"], &[], &json!({ "shop": "tenant-admin" })))]);
    let absent = cluster.apply("bob", &service("shop/web", "deal")).unwrap_err();
    let customers = [
        ("customer", "acme", json!({ "tenant": "shop", "tier": "ours" })),
        ("customer", "rival", json!({ "tenant": "bank", "tier": "deal" })),
    ];
    cluster.must("ann", &[&[tier("deal"), tier("ours"), tier("open")][..], &customers].concat());
    assert_eq!(cluster.apply("bob", &service("shop/web", "deal")), Err(absent.clone()));
    cluster.must("bob", &service("shop/web", "ours"));
    cluster.must("bob", &service("shop/web", "open"));
    assert_eq!(cluster.apply("bob", &service("shop/web", "deal")), Err(absent.clone()));

    cluster.must("ann", &service("shop/web", "deal"));
    cluster.must("bob", &[("service", "shop/web", json!({ "tier": "deal", "image": "web:2" }))]);
    cluster.must("bob", &[("service", "shop/web", Value::Null)]);
    assert_eq!(cluster.apply("bob", &service("shop/web", "deal")), Err(absent));
}
