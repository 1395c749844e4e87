//! Under rules 5, a kind or field of rules 6 gets the verdict that a program of rules 5 gives.

use super::cluster::{Cluster, account, learn};
use super::upgrade::{change, rules};
use super::*;

/// All clouds have learnt `rules`. Bob administers the tenant shop, and eve operates it.
fn cluster(rules: u32) -> Cluster {
    let mut cluster = Cluster::under_rules(rules);
    cluster.must(
        "ann",
        &[
            ("account", "bob", account(&["bob"], &[], &json!({"shop": "tenant-admin"}))),
            ("account", "eve", account(&["eve"], &[], &json!({"shop": "operator"}))),
        ],
    );
    cluster
}

fn code(cluster: &mut Cluster, by: &str, name: &str, spec: serde_json::Value) -> Option<Code> {
    cluster.apply(by, &[("service", name, spec)]).err().map(|refusal| refusal.code())
}

#[test]
fn a_field_of_rules_6_is_as_invalid_under_rules_5_as_an_unknown_field() {
    let cases = [
        ("ann", "shop/a", "bridge", None),
        ("bob", "shop/b", "bridge", None),
        ("bob", "shop/c", "host", Some(Code::Forbidden)),
        ("eve", "shop/d", "bridge", Some(Code::Forbidden)),
        ("bob", "bank/e", "bridge", Some(Code::Forbidden)),
    ];
    let (mut old, mut new) = (cluster(5), cluster(6));
    for (by, name, network, under_6) in cases {
        let spec = |field: &str| json!({"tier": "bronze", "network": network, field: 5_000});
        let unknown = code(&mut old, by, name, spec("noSuchField"));
        assert_eq!(unknown, Some(if name == "bank/e" { Code::Forbidden } else { Code::InvalidRequest }));
        assert_eq!(code(&mut old, by, name, spec("stopGraceMs")), unknown, "{by} {name}");
        assert_eq!(code(&mut new, by, name, spec("stopGraceMs")), under_6, "{by} {name}");
    }
    assert_eq!((rules(&old.0, "aws"), rules(&new.0, "aws")), (5, 6));
}

#[test]
fn links_name_rules_6_only_after_the_raft_log_says_so() {
    let mut register = cluster(5).0;
    change(&mut register, &NAMES, "a");
    assert_eq!(NAMES.map(|at| rules(&register, at)), [5; 3]);
    NAMES.iter().for_each(|at| learn(&mut register, at, 6));
    assert_eq!(change(&mut register, &NAMES, "b"), 0);
    assert_eq!(NAMES.map(|at| rules(&register, at)), [6; 3]);
}

#[test]
fn the_register_goes_on_under_rules_5_while_only_one_cloud_has_learnt_6() {
    for clouds in [&NAMES[..], &["aws", "azure"], &["aws", "gcp"], &["gcp", "aws"]] {
        let mut register = cluster(5).0;
        learn(&mut register, clouds[0], 6);
        assert!(change(&mut register, clouds, "a") <= 3_500, "{clouds:?}");
        assert!(change(&mut register, clouds, "b") <= 500, "{clouds:?}");
        assert!(clouds.iter().all(|at| rules(&register, at) == 5));
    }
}

#[test]
fn two_clouds_go_on_under_rules_6_and_the_third_catches_up() {
    let mut register = cluster(5).0;
    ["aws", "azure"].iter().for_each(|at| learn(&mut register, at, 6));
    change(&mut register, &NAMES, "a");
    assert_eq!(NAMES.map(|at| rules(&register, at)), [6, 6, 5]);
    learn(&mut register, "gcp", 6);
    register.settle(&NAMES);
    assert_eq!(table(&register, "gcp"), table(&register, "aws"));
}
