//! A change whose secret never arrives expires, and clouds that disagree about that still execute the same links.

use super::cluster::Cluster;
use super::*;

/// Submits a change at aws that names a secret which no cloud holds.
fn incomplete(cluster: &mut Cluster) -> Hash {
    let secret = secret_content(&[4; 32]).key.id().to_owned();
    cluster.0.put("aws", "ann", "agent", "shop/late", json!({ "secret": secret }))
}

fn waiting(cluster: &Cluster) -> [usize; 3] {
    NAMES.map(|at| cluster.0.clouds.clouds[at].1.register().waiting())
}

fn pass(cluster: &mut Cluster, ms: u64) {
    cluster.0.clouds.passed += ms;
    NAMES.iter().for_each(|at| cluster.0.pass(at, 0));
}

#[test]
fn a_change_whose_secret_never_arrives_expires() {
    let mut cluster = Cluster::new();
    let change = incomplete(&mut cluster);
    cluster.0.clouds.exchange(&NAMES);
    pass(&mut cluster, register::MAX_WAIT_MS - 10_000);
    assert_eq!(waiting(&cluster), [1; 3]);
    assert!(NAMES.iter().all(|at| cluster.0.clouds.clouds[*at].1.register().due().is_some()), "nothing would wake it");
    pass(&mut cluster, 10_000);
    assert_eq!((waiting(&cluster), cluster.0.progress("gcp", &change)), ([0; 3], None));
    assert!(NAMES.iter().all(|at| cluster.0.clouds.clouds[*at].1.register().due().is_none()));
}

#[test]
fn what_waited_under_older_rules_expires_after_the_upgrade() {
    let mut cluster = Cluster::under_rules(8);
    incomplete(&mut cluster);
    cluster.0.clouds.exchange(&NAMES);
    pass(&mut cluster, 2 * register::MAX_WAIT_MS);
    assert_eq!(waiting(&cluster), [1; 3]);
    cluster.upgrade();
    cluster.0.clouds.exchange(&NAMES);
    assert_eq!(waiting(&cluster), [0; 3]);
}

#[test]
fn a_complete_change_outlasts_an_outage() {
    let mut cluster = Cluster::new();
    let change = cluster.0.put("aws", "ann", "account", "eve", json!({}));
    pass(&mut cluster, 2 * register::MAX_WAIT_MS);
    cluster.0.settle(&NAMES);
    assert_eq!(cluster.0.refusal("gcp", &change), None);
}

#[test]
fn a_change_that_expired_at_two_clouds_is_executed_by_all_if_the_third_lists_it() {
    let mut cluster = Cluster::new();
    let change = incomplete(&mut cluster);
    cluster.0.clouds.exchange(&["aws", "azure"]);
    pass(&mut cluster, register::MAX_WAIT_MS);
    cluster.0.clouds.exchange(&NAMES);
    assert_eq!(waiting(&cluster).iter().sum::<usize>(), 1);
    cluster.0.submit_content("gcp", "ann", secret_content(&[4; 32]));
    cluster.0.settle(&NAMES);
    assert_eq!(NAMES.map(|at| cluster.0.refusal(at, &change)), [None, None, None]);
}
