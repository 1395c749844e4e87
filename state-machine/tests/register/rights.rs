//! What tenant administrators and enrolled devices may change.

use super::cluster::{Cluster, Value, account, agent, learn, role};
use super::*;

const ONLY: &str = "only a cluster administrator may";

/// Bob administers tenant shop, and account rack is enrolled for device rack-1.
fn delegated(mut cluster: Cluster) -> Cluster {
    cluster.must(
        "ann",
        &[
            ("account", "bob", account(&["bob"], &[], &json!({"shop": "tenant-admin"}))),
            ("account", "rack", account(&["rack"], &[], &json!({}))),
            ("agent", "shop/rack-1", agent()),
            ("agent", "bank/vault", agent()),
            ("device", "rack-1", device(&json!({}))),
            ("enrolment", "rack-1", json!({"account": "rack"})),
        ],
    );
    cluster
}

fn device(fields: &Value) -> Value {
    let mut spec = json!({"cloud": "aws", "agent": "shop/rack-1", "costMilli": 5});
    spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    spec
}

fn service(network: &str, image: &str) -> Value {
    json!({"tier": "bronze", "network": network, "image": image})
}

#[test]
fn an_enrolled_device_reports_facts_and_nothing_else() {
    let mut cluster = delegated(Cluster::new());
    let facts = json!({"address": "10.0.0.7", "declared": {"asn": 64_500, "country": "DE"}});
    cluster.must("rack", &[("device", "rack-1", device(&facts))]);
    for fields in [
        json!({"agent": "bank/vault"}),
        json!({"agent": "bank/missing"}),
        json!({"costMilli": 0}),
        json!({"declared": {"compliance": ["PCI-DSS"]}}),
        json!({"drained": true}),
    ] {
        cluster.refuses("rack", &[("device", "rack-1", device(&fields))], Code::Forbidden, ONLY);
    }
    cluster.refuses("rack", &[("device", "rack-1", Value::Null)], Code::Forbidden, ONLY);
    cluster.must("ann", &[("device", "rack-1", Value::Null)]);
    cluster.refuses("rack", &[("device", "rack-1", json!({"cloud": "aws"}))], Code::Forbidden, ONLY);
}

#[test]
fn a_tenant_administrator_neither_places_services_nor_controls_a_device() {
    let mut cluster = delegated(Cluster::new());
    let placed = json!({"devices": ["rack-1"]});
    cluster.must("bob", &[("service", "shop/web", service("bridge", "web:1")), ("agent", "shop/db", agent())]);
    cluster.refuses("bob", &[("placement", "shop/web", placed.clone())], Code::Forbidden, "a cluster administrator");
    cluster.refuses("bob", &[("move", "shop/web", placed.clone())], Code::Forbidden, "maintained by the clouds");
    cluster.must("ann", &[("placement", "shop/web", placed)]);
    cluster.refuses("bob", &[("placement", "shop/web", Value::Null)], Code::Forbidden, "a cluster administrator");
    cluster.refuses("bob", &[("agent", "shop/rack-1", agent())], Code::Forbidden, "reports for a device");
}

#[test]
fn host_networking_needs_a_cluster_administrator_and_nobody_joins_another_container() {
    let mut cluster = delegated(Cluster::new());
    for network in ["host", "container:bank.pay", "ns:/proc/1/ns/net", "3f2a9c"] {
        cluster.refuses("bob", &[("service", "shop/web", service(network, "web:1"))], Code::Forbidden, ONLY);
    }
    let joins = service("container:bank.pay", "web:1");
    cluster.refuses("ann", &[("service", "shop/web", joins)], Code::InvalidRequest, "is not allowed");
    cluster.must("ann", &[("service", "shop/web", service("host", "web:1"))]);
    cluster.refuses("bob", &[("service", "shop/web", service("host", "other:1"))], Code::Forbidden, ONLY);
    for network in ["bridge", "none", "shop-net"] {
        cluster.must("bob", &[("service", "shop/web", service(network, "web:2"))]);
    }
}

#[test]
fn stored_services_keep_their_network_and_can_still_be_placed_and_deleted() {
    let mut cluster = delegated(Cluster::under_rules(4));
    let stored = [("service", "shop/a", service("host", "a:1")), ("service", "shop/b", service("container:x", "b:1"))];
    cluster.must("bob", &stored);
    cluster.upgrade();
    let placed = json!({"devices": ["rack-1"]});
    cluster.must("ann", &[("placement", "shop/a", placed), ("service", "shop/b", service("container:x", "b:2"))]);
    cluster.must("bob", &[("service", "shop/a", Value::Null)]);
}

#[test]
fn a_refusal_does_not_name_an_object_that_its_author_cannot_see() {
    let mut cluster = delegated(Cluster::new());
    let route = json!({"service": "shop/web"});
    let web = ("service", "shop/web", service("bridge", "web:1"));
    cluster.must("ann", &[web, ("zone", "a.example", json!({})), ("route", "secret.a.example", route)]);
    let delete = [("service", "shop/web", Value::Null)];
    cluster.refuses("ann", &delete, Code::InUse, "route secret.a.example needs");
    cluster.refuses("bob", &delete, Code::InUse, "in use by an object outside your tenants");
}

#[test]
fn a_change_that_names_an_unknown_secret_blocks_no_other() {
    let mut register = Cluster::new().0;
    let stuck = register.put("aws", "bob", "agent", "shop/x", json!({"secret": Hash([3; 32])}));
    for at in 0..3 {
        register.clouds.exchange(&NAMES);
        NAMES.iter().for_each(|label| register.pass(label, 1_000));
        let change = register.put("aws", "ann", "account", &format!("a{at}"), json!({}));
        NAMES.iter().for_each(|label| register.pass(label, 200));
        register.clouds.exchange(&NAMES);
        assert_eq!(register.refusal("gcp", &change), None);
    }
    assert_eq!(register.progress("gcp", &stuck), Some(Progress::Waiting));
}

#[test]
fn a_right_on_a_role_and_a_prefix_changes_only_those_values() {
    let mut cluster = Cluster::new();
    let rights = json!({"role:shop/pg": "operator", "value:shop/pg/*": "operator", "value:shop/all/*": "viewer"});
    cluster.must("ann", &[("role", "shop/pg", role()), ("account", "pg", account(&["pg"], &[], &rights))]);
    let text = || json!({"text": "a"});
    cluster.must("pg", &[("value", "shop/pg/sync", text())]);
    cluster.must("pg", &[("value", "shop/pg/sync", Value::Null)]);
    cluster.must("ann", &[("value", "shop/all/x", text())]);
    for put in [
        ("value", "shop/pg2/sync", text()),
        ("value", "shop/pg", text()),
        ("value", "bank/pg/sync", text()),
        ("value", "shop/all/x", Value::Null),
        ("role", "shop/pg", Value::Null),
        ("agent", "shop/pg", agent()),
        ("account", "pg", account(&["pg"], &[], &json!({"value:shop/*": "operator"}))),
    ] {
        cluster.refuses("pg", &[put], Code::Forbidden, "pg may not change");
    }
}

#[test]
fn a_right_on_an_object_needs_rules_10_and_a_valid_target() {
    let mut cluster = Cluster::under_rules(4);
    let with = |target: &str, right: &str| [("account", "pg", account(&["pg"], &[], &json!({ target: right })))];
    NAMES.iter().for_each(|at| learn(&mut cluster.0, at, 9));
    cluster.refuses("ann", &with("value:shop/*", "operator"), Code::MissingReference, "upgrade every node");
    cluster.upgrade();
    for target in ["role:shop/*", "role:pg", "value:shop/pg", "value:shop*", "value:*/pg*", "secret:shop/db"] {
        cluster.refuses("ann", &with(target, "viewer"), Code::InvalidRequest, target);
    }
    cluster.refuses("ann", &with("value:shop/*", "tenant-admin"), Code::InvalidRequest, "viewer or operator");
    cluster.refuses("ann", &with("role:shop/typo", "operator"), Code::MissingReference, "role shop/typo");
    cluster.must("ann", &with("value:shop/*", "operator"));
}

#[test]
fn a_right_on_a_queue_needs_rules_11_and_changes_no_object() {
    let mut cluster = Cluster::under_rules(4);
    let with = |target: &str, right: &str| [("account", "pg", account(&["pg"], &[], &json!({ target: right })))];
    NAMES.iter().for_each(|at| learn(&mut cluster.0, at, 10));
    cluster.must("ann", &[("queue", "shop/jobs", json!({"home": "aws"}))]);
    cluster.refuses("ann", &with("queue:shop/jobs", "operator"), Code::InvalidRequest, "write `role:TENANT/NAME`, or");
    cluster.upgrade();
    cluster.refuses("ann", &with("queue:shop/*", "operator"), Code::InvalidRequest, "write `queue:TENANT/NAME`");
    cluster.refuses("ann", &with("queue:shop/jobs", "tenant-admin"), Code::InvalidRequest, "viewer or operator");
    cluster.refuses("ann", &with("queue:shop/typo", "operator"), Code::MissingReference, "queue shop/typo");
    cluster.must("ann", &with("queue:shop/jobs", "operator"));
    for put in [
        ("queue", "shop/jobs", json!({"home": "gcp"})),
        ("queue", "shop/jobs", Value::Null),
        ("value", "shop/sqs/jobs", json!({"text": "{}"})),
    ] {
        cluster.refuses("pg", &[put], Code::Forbidden, "pg may not change");
    }
}
