//! Secrets of services: who sets them, which clouds hold their values, and how services name them.

use super::cluster::{Cluster, Value, account, agent};
use super::erasure::{renew, stores, work_everywhere};
use super::*;
use tercet_core::register::values;
use tercet_core::secrets::{MAX_VALUE_BYTES, SaltedValue};

/// Submits a value at aws, and returns the spec that names it.
fn upload(cluster: &mut Cluster, secret: &str, value: &str) -> Value {
    let salted = SaltedValue::new([cluster.0.written; 32], value.as_bytes()).unwrap();
    let (event, spec) = values::event(secret, &salted).unwrap();
    cluster.0.submit_content("aws", "ann", event);
    json!(spec)
}

fn set(cluster: &mut Cluster, secret: &str, value: &str) -> Value {
    let spec = upload(cluster, secret, value);
    cluster.must("ann", &[("secret", secret, spec.clone())]);
    spec
}

fn value(cluster: &Cluster, at: &str, secret: &str, version: u64) -> Option<String> {
    let (cloud, state) = &cluster.0.clouds.clouds[at];
    let value = values::value(state, &cloud.records, secret, version).unwrap();
    value.map(|value| String::from_utf8_lossy(value.value()).into_owned())
}

/// Lets ten seconds pass, with all clouds connected.
fn wait(cluster: &mut Cluster) {
    for _ in 0..10 {
        cluster.0.clouds.exchange(&NAMES);
        NAMES.iter().for_each(|at| cluster.0.pass(at, 333));
    }
}

#[test]
fn a_value_reaches_a_cloud_that_was_away_and_one_that_is_renewed() {
    let mut cluster = Cluster::new();
    set(&mut cluster, "shop/db", "first");
    let spec = upload(&mut cluster, "shop/db", "second");
    cluster.0.put("aws", "ann", "secret", "shop/db", spec);
    cluster.0.settle(&["aws", "azure"]);
    assert_eq!(NAMES.map(|at| value(&cluster, at, "shop/db", 2).is_some()), [true, true, false]);
    cluster.0.settle(&NAMES);
    assert_eq!(value(&cluster, "gcp", "shop/db", 2).as_deref(), Some("second"));

    cluster.0.clouds.lose("aws");
    cluster.0.clouds.reopen("aws");
    ["azure", "gcp"].iter().for_each(|at| cluster.0.clouds.introduce_all(at));
    wait(&mut cluster);
    let held = [1, 2, 3].map(|version| value(&cluster, "aws", "shop/db", version));
    assert_eq!(held, [Some("first".into()), Some("second".into()), None]);
}

#[test]
fn a_change_waits_for_its_value_and_holds_up_no_other() {
    let mut cluster = Cluster::new();
    let (event, spec) = values::event("shop/db", &SaltedValue::new([1; 32], b"late").unwrap()).unwrap();
    let change = cluster.0.put("aws", "ann", "secret", "shop/db", json!(spec));
    let other = cluster.0.put("aws", "ann", "account", "eve", json!({}));
    wait(&mut cluster);
    assert_eq!(cluster.0.progress("gcp", &change), Some(Progress::Waiting));
    assert_eq!(cluster.0.refusal("gcp", &other), None);
    cluster.0.submit_content("azure", "ann", event);
    cluster.0.settle(&NAMES);
    assert_eq!(value(&cluster, "gcp", "shop/db", 1).as_deref(), Some("late"));
}

#[test]
fn naming_the_value_of_another_secret_gives_nothing() {
    let mut cluster = Cluster::new();
    let spec = set(&mut cluster, "bank/db", "vault");
    let copies = [
        cluster.0.put("aws", "ann", "secret", "shop/db", spec.clone()),
        cluster.0.put("aws", "ann", "agent", "shop/spy", json!({ "secret": spec["valueId"] })),
        cluster.0.put("aws", "ann", "secret", "shop/key", json!({ "valueId": agent()["secret"] })),
    ];
    wait(&mut cluster);
    assert!(copies.iter().all(|change| cluster.0.progress("gcp", change) == Some(Progress::Waiting)));
    assert_eq!(value(&cluster, "gcp", "shop/db", 1), None);
}

#[test]
fn only_an_administrator_of_its_tenant_sets_or_deletes_a_secret() {
    let mut cluster = Cluster::new();
    let rights = [
        ("vic", json!({ "shop": "viewer" })),
        ("otto", json!({ "shop": "operator" })),
        ("banker", json!({ "bank": "tenant-admin" })),
        ("tina", json!({ "shop": "tenant-admin" })),
    ];
    cluster.must("ann", &rights.map(|(name, rights)| ("account", name, account(&[name], &[], &rights))));
    for spec in [upload(&mut cluster, "shop/db", "hunter2"), Value::Null] {
        let put = [("secret", "shop/db", spec)];
        ["vic", "otto", "banker"].iter().for_each(|by| cluster.refuses(by, &put, Code::Forbidden, "tenant-admin"));
        cluster.must("tina", &put);
    }
}

#[test]
fn a_service_needs_its_secrets_and_keeps_them_from_being_deleted() {
    let mut cluster = Cluster::new();
    set(&mut cluster, "bank/db", "vault");
    let services = [
        json!({ "tier": "bronze", "secrets": { "DB_PASSWORD": "db" } }),
        json!({ "tier": "bronze", "secretFiles": { "/run/secrets/db": "db" } }),
        json!({ "tier": "bronze", "registrySecret": "db" }),
    ];
    for service in services {
        let put = [("service", "shop/web", service)];
        cluster.refuses("ann", &put, Code::MissingReference, "tercet secret set shop/db --file -");
        set(&mut cluster, "shop/db", "hunter2");
        cluster.must("ann", &put);
        let delete = ("secret", "shop/db", Value::Null);
        cluster.refuses("ann", std::slice::from_ref(&delete), Code::InUse, "service shop/web needs secret shop/db");
        cluster.must("ann", &[delete, ("service", "shop/web", Value::Null)]);
    }
}

#[test]
fn deleting_a_secret_erases_all_its_values_for_good() {
    let mut cluster = Cluster::new();
    let [(first, one), (_, two), (_, other)] =
        [("shop/db", "a"), ("shop/db", "b"), ("shop/mail", "c")].map(|(name, text)| {
            let salted = SaltedValue::new([cluster.0.written; 32], text.as_bytes()).unwrap();
            (set(&mut cluster, name, text), values::event(name, &salted).unwrap().0.payload)
        });
    let readable = |cluster: &Cluster, at| {
        [("shop/db", 1), ("shop/db", 2), ("shop/mail", 1)]
            .map(|(name, version)| value(cluster, at, name, version).is_some())
    };
    assert_eq!(readable(&cluster, "gcp"), [true; 3]);
    cluster.must("ann", &[("secret", "shop/db", Value::Null)]);
    let rollback = [("secret", "shop/db", first)];
    cluster.refuses("ann", &rollback, Code::MissingReference, "was erased");
    work_everywhere(&mut cluster.0);
    renew(&mut cluster.0, "gcp");
    work_everywhere(&mut cluster.0);
    cluster.refuses("ann", &rollback, Code::MissingReference, "was erased");
    set(&mut cluster, "shop/db", "third-password");
    work_everywhere(&mut cluster.0);
    for at in NAMES {
        assert_eq!(readable(&cluster, at), [false, false, true], "{at}");
        assert_eq!(value(&cluster, at, "shop/db", 4).as_deref(), Some("third-password"));
        assert_eq!([&one, &two, &other].map(|payload| stores(&cluster.0, at, payload)), [false, false, true], "{at}");
    }
}

#[test]
fn a_deletion_under_older_rules_erases_nothing() {
    let mut cluster = Cluster::under_rules(7);
    let spec = set(&mut cluster, "shop/db", "hunter2");
    cluster.must("ann", &[("secret", "shop/db", Value::Null)]);
    cluster.upgrade();
    work_everywhere(&mut cluster.0);
    cluster.must("ann", &[("secret", "shop/db", spec)]);
    assert_eq!(value(&cluster, "gcp", "shop/db", 3).as_deref(), Some("hunter2"));
}

#[test]
fn variables_paths_and_names_are_checked() {
    let many: BTreeMap<_, _> = (0..65).map(|at| (format!("V{at}"), "db")).collect();
    for (mut service, error) in [
        (json!({ "secrets": { "A=B": "db" } }), "not a variable name"),
        (json!({ "secrets": { "1A": "db" } }), "not a variable name"),
        (json!({ "secrets": { "": "db" } }), "not a variable name"),
        (json!({ "secrets": { "A": "db" }, "env": ["A=1"] }), "both env and secrets"),
        (json!({ "secrets": { "A": "bank/db" } }), "without its tenant"),
        (json!({ "registrySecret": "shop:Hunter2" }), "never its value"),
        (json!({ "secrets": many }), "at most 64"),
        (json!({ "secretFiles": { "run/db": "db" } }), "not a file's path"),
        (json!({ "secretFiles": { "/run/../etc/passwd": "db" } }), "not a file's path"),
        (json!({ "secretFiles": { "/a": "db", "/a/b": "db" } }), "as a directory"),
        (json!({ "secretFiles": { "/a": "db" }, "volumes": ["v:/a/b"] }), "as a directory"),
    ] {
        service["tier"] = "bronze".into();
        let needs = tercet_core::needs_of(&ObjectId::new("service", "shop/web"), service.to_string().as_bytes());
        let refusal = needs.unwrap().unwrap_err();
        assert!(refusal.contains(error) && !refusal.contains("Hunter2"), "{service}: {refusal}");
    }
}

#[test]
fn a_value_is_bounded_and_its_id_depends_on_the_salt() {
    let sizes = [0, 1, MAX_VALUE_BYTES, MAX_VALUE_BYTES + 1];
    assert_eq!(sizes.map(|bytes| SaltedValue::new([0; 32], &vec![0; bytes]).is_ok()), [false, true, true, false]);
    let id = |salt| values::event("shop/db", &SaltedValue::new([salt; 32], b"hunter2").unwrap()).unwrap().1.value_id;
    assert_ne!(id(1), id(2));
}
