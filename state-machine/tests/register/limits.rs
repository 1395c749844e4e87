//! A change that would exceed a stated limit is refused as a whole.

use super::cluster::{Cluster, Value, agent, role, tenant};
use super::*;
use std::ops::Range;

/// Declares the objects `PREFIX<number>`, in changes that fit.
fn declare(cluster: &mut Cluster, kind: &str, prefix: &str, numbers: Range<usize>, spec: &Value) {
    let names: Vec<String> = numbers.map(|number| format!("{prefix}{number}")).collect();
    for names in names.chunks(1_000) {
        cluster.must("ann", &names.iter().map(|name| (kind, name.as_str(), spec.clone())).collect::<Vec<_>>());
    }
}

#[test]
fn each_kind_stops_at_its_limit() {
    let mut cluster = Cluster::new();
    for (kind, prefix, room, spec, text) in [
        ("agent", "shop/a", 256, agent(), "tenant shop may have at most 256 agents"),
        ("role", "shop/r", 1_000, role(), "tenant shop may have at most 1000 roles"),
        ("queue", "shop/q", 10_000, json!({"home": "aws"}), "a cluster may have at most 10000 queues"),
    ] {
        declare(&mut cluster, kind, prefix, 0..room, &spec);
        let (first, extra) = (format!("{prefix}0"), format!("{prefix}x"));
        cluster.refuses("ann", &[(kind, &extra, spec.clone())], Code::TooLarge, text);
        cluster.must("ann", &[(kind, &first, Value::Null), (kind, &extra, spec.clone())]);
        assert_eq!(cluster.apply("ann", &[(kind, "bank/x", spec)]).is_ok(), kind != "queue");
    }
    let (cloud, state) = &cluster.0.clouds.clouds["gcp"];
    let shop = TenantId::new("shop").unwrap();
    assert!(state.lease(&cloud.records, &shop, &"rx".parse().unwrap()).unwrap().is_some());
    assert!(state.agent(&cloud.records, &shop, &"ax".parse().unwrap()).unwrap().is_some());
}

#[test]
fn the_limit_of_tenants_includes_the_two_of_the_register() {
    let mut cluster = Cluster::new();
    declare(&mut cluster, "tenant", "t", 2..9_998, &tenant());
    cluster.refuses("ann", &[("tenant", "extra", tenant())], Code::TooLarge, "at most 9998 tenants");
}

#[test]
fn stored_objects_count_and_can_be_changed_or_deleted_above_the_limit() {
    let mut cluster = Cluster::under_rules(4);
    declare(&mut cluster, "agent", "shop/a", 0..258, &agent());
    cluster.upgrade();
    cluster.must("ann", &[("agent", "shop/a0", Value::Null), ("agent", "shop/a1", agent())]);
    cluster.must("ann", &[("agent", "shop/a1", Value::Null)]);
    cluster.refuses("ann", &[("agent", "shop/a0", agent())], Code::TooLarge, "at most 256");
    cluster.must("ann", &[("agent", "shop/a2", Value::Null)]);
    cluster.must("ann", &[("agent", "shop/a0", agent())]);
}

#[test]
fn an_account_without_rights_cannot_pad_a_change_of_itself() {
    let mut cluster = Cluster::new();
    let own = |token: &str| [("account", "bob", super::cluster::account(&["bob"], &[token], &json!({})))];
    cluster.refuses("bob", &own(&"t".repeat(256)), Code::TooLarge, "at most 255 bytes");
    let signature = RootSignature { cloud: id("aws"), signature: key("bob").sign(b"anything") };
    for (why, roots, code) in [(4_097, 0, Some(Code::TooLarge)), (0, 4, Some(Code::TooLarge)), (4_096, 0, None)] {
        let mut change = cluster.0.change("bob", "aws", &own("laptop"));
        (change.why, change.roots) = ("w".repeat(why), vec![signature.clone(); roots]);
        let change = cluster.0.submit("aws", "bob", &change);
        cluster.0.settle(&NAMES);
        assert_eq!(cluster.0.refusal("gcp", &change).map(|refusal| refusal.code()), code);
    }
}
