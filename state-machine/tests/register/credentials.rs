//! A key or token belongs to exactly one account, and a revoked token stays revoked.

use super::cluster::{Cluster, Put, Value, account};
use super::*;

fn holds<'a>(name: &'a str, keys: &[&str], tokens: &[&str]) -> Put<'a> {
    ("account", name, account(keys, tokens, &json!({})))
}

fn both(owner: &str) -> [Option<String>; 2] {
    [Some(owner.to_owned()), Some(owner.to_owned())]
}

#[test]
fn an_account_cannot_claim_the_credentials_of_another() {
    let mut cluster = Cluster::new();
    cluster.must("ann", &[holds("ann", &["ann"], &["ann"])]);
    let key_as_token = json!({"keys": [key("bob").public()], "tokens": {"t": {"hash": key("ann").public()}}});
    for claim in
        [holds("bob", &["bob", "ann"], &[]), holds("bob", &["bob"], &["ann"]), ("account", "bob", key_as_token)]
    {
        cluster.refuses("bob", &[claim], Code::InUse, "belongs to another account");
    }
    cluster.refuses("ann", &[holds("copy", &[], &["ann"])], Code::InUse, "belongs to account ann");
    cluster.refuses("ann", &[holds("x", &["new"], &[]), holds("y", &["new"], &[])], Code::InUse, "account x");
    assert_eq!(cluster.owners("ann"), both("ann"));
}

#[test]
fn an_administrator_takes_back_a_key_that_was_claimed_before_its_owner_existed() {
    let mut cluster = Cluster::new();
    cluster.must("bob", &[holds("bob", &["bob", "carl"], &[])]);
    cluster.refuses("ann", &[holds("carl", &["carl"], &["carl"])], Code::InUse, "remove it from bob in the same file");
    cluster.must("ann", &[holds("carl", &["carl"], &["carl"]), holds("bob", &["bob"], &[])]);
    assert_eq!(cluster.owners("carl"), both("carl"));
}

#[test]
fn an_account_can_be_renamed_and_a_deleted_one_returns_without_its_tokens() {
    let mut cluster = Cluster::new();
    cluster.must("ann", &[holds("ci", &["ci"], &["ci"])]);
    cluster.must("ann", &[holds("build", &["ci"], &["ci"]), ("account", "ci", Value::Null)]);
    assert_eq!(cluster.owners("ci"), both("build"));
    cluster.must("ann", &[("account", "build", Value::Null)]);
    cluster.refuses("bob", &[holds("bob", &["bob", "ci"], &[])], Code::InUse, "belongs to another account");
    cluster.refuses("ann", &[holds("build", &["ci"], &["ci"])], Code::InvalidRequest, "was revoked");
    cluster.must("ann", &[holds("build", &["ci"], &[])]);
    assert_eq!(cluster.owners("ci"), [Some("build".into()), None]);
}

#[test]
fn a_token_that_was_revoked_before_the_upgrade_stays_revoked() {
    let mut cluster = Cluster::under_rules(4);
    cluster.must("ann", &[holds("ci", &[], &["leaked"])]);
    cluster.must("ann", &[holds("ci", &[], &[])]);
    cluster.upgrade();
    for name in ["ci", "other"] {
        cluster.refuses("ann", &[holds(name, &[], &["leaked"])], Code::InvalidRequest, "token \"leaked\" was revoked");
    }
}

#[test]
fn credentials_that_were_stolen_before_the_upgrade_return_to_their_owner() {
    for is_still_listed in [true, false] {
        let mut cluster = Cluster::under_rules(4);
        cluster.must("ann", &[holds("ann", &["ann"], &["ann"])]);
        cluster.must("bob", &[holds("bob", &["bob", "ann"], &["ann"])]);
        assert_eq!(cluster.owners("ann"), both("bob"), "stored links execute as they did");
        if !is_still_listed {
            cluster.must("bob", &[holds("bob", &["bob"], &[])]);
        }
        cluster.upgrade();
        cluster.must("ann", &[holds("carl", &[], &[])]);
        // Writing the account again does not renew the claim.
        assert_eq!(cluster.apply("bob", &[holds("bob", &["bob", "ann"], &["ann", "bob"])]).is_ok(), is_still_listed);
        assert_eq!(cluster.owners("ann"), both("ann"));
    }
}

#[test]
fn a_key_that_an_administrator_assigned_before_the_upgrade_beats_an_earlier_claim() {
    let mut cluster = Cluster::under_rules(4);
    cluster.must("bob", &[holds("bob", &["bob", "carl"], &[])]);
    cluster.must("ann", &[holds("carl", &["carl"], &[])]);
    cluster.upgrade();
    cluster.must("carl", &[holds("carl", &["carl"], &["carl"])]);
    assert_eq!(cluster.owners("carl"), both("carl"));
}
