//! The register never lets two services share a device's port or overcommit a device, and checks a custom tier's constraints.

use super::cluster::{Cluster, Put, Value, account};
use super::*;
use tercet_core::register::motion::DesiredState;

const MIB: u64 = 1 << 20;

fn service(fields: &Value) -> Value {
    let mut service = fields.clone();
    service["tier"] = json!("bronze");
    service
}

fn on(service: &'static str, device: &str) -> Put<'static> {
    ("placement", service, json!({ "devices": [device] }))
}

/// Device a has 1 GiB and one core, and bank/web takes port 80 and half of both. Device b is empty and unlimited.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let all = [
        ("device", "a", json!({ "cloud": "aws", "memoryBytes": 1024 * MIB, "cpuMilli": 1000 })),
        ("device", "b", json!({ "cloud": "aws" })),
        ("service", "bank/web", service(&json!({ "ports": ["80:8080"], "memoryBytes": 512 * MIB, "cpuMilli": 500 }))),
        on("bank/web", "a"),
    ];
    cluster.must("ann", &all);
    cluster
}

#[test]
fn a_placement_and_an_update_must_fit_beside_the_other_services() {
    let mut cluster = cluster();
    let too_much = [
        (json!({ "ports": ["80:1"] }), "port 80 is taken"),
        (json!({ "memoryBytes": 513 * MIB }), "too little memory is free"),
        (json!({ "cpuMilli": 501 }), "too little CPU is free"),
    ];
    for (fields, why) in &too_much {
        let change = [("service", "shop/web", service(fields)), on("shop/web", "a")];
        cluster.refuses("ann", &change, Code::InvalidRequest, &format!("shop/web does not fit on device a: {why}"));
    }
    let rest = service(&json!({ "ports": ["80:80/udp", "81:8080"], "memoryBytes": 512 * MIB, "cpuMilli": 500 }));
    cluster.must("ann", &[("service", "shop/web", rest), on("shop/web", "a")]);
    for (fields, why) in &too_much {
        let why = format!("would no longer fit on device a: {why}");
        cluster.refuses("ann", &[("service", "shop/web", service(fields))], Code::InvalidRequest, &why);
    }
    // What one change frees, it may use.
    cluster.must("ann", &[("service", "shop/web", service(&too_much[0].0)), on("bank/web", "b")]);
}

#[test]
fn of_two_motions_for_one_port_only_the_first_takes_effect() {
    let mut cluster = cluster();
    let web = service(&json!({ "ports": ["443"] }));
    cluster.must("ann", &[("service", "shop/one", web.clone()), ("service", "shop/two", web)]);
    let wanted = [("placement", "shop/one"), ("move", "shop/two")];
    let wishes = wanted.map(|(kind, name)| {
        let spec = Some(br#"{"devices":["b"]}"#.to_vec());
        DesiredState { id: ObjectId::new(kind, name), replaces: None, spec, why: String::new(), fresh_ms: 5_000 }
    });
    for cloud in ["aws", "gcp"] {
        let (at, wishes) = (WallMillis(1_000_000 + cluster.0.clouds.passed), wishes.to_vec());
        cluster.0.clouds.must(cloud, Command::Register(register::Command::Move { at, wishes }));
        cluster.0.settle(&NAMES);
    }
    let in_force = NAMES.map(|at| wanted.map(|(kind, name)| cluster.0.object(at, kind, name).is_some()));
    assert!(in_force[0][0] != in_force[0][1] && in_force == [in_force[0]; 3], "{in_force:?}");
}

#[test]
fn a_device_cannot_shrink_below_what_is_reserved() {
    let mut cluster = cluster();
    let device = |memory: u64, cpu: u32| {
        [("device", "a", json!({ "cloud": "aws", "memoryBytes": memory * MIB, "cpuMilli": cpu }))]
    };
    cluster.refuses("ann", &device(511, 500), Code::InvalidRequest, "its services reserve 512MiB of memory");
    cluster.refuses("ann", &device(512, 499), Code::InvalidRequest, "its services reserve 0.5 CPU");
    cluster.must("ann", &device(512, 500));
}

#[test]
fn only_administrators_and_the_device_set_capacity_and_no_refusal_names_another_tenant() {
    let mut cluster = cluster();
    let accounts =
        [("viewer", json!({ "shop": "viewer" })), ("admin", json!({ "shop": "tenant-admin" })), ("rack", json!({}))];
    let mut all: Vec<Put<'_>> =
        accounts.iter().map(|(name, rights)| ("account", *name, account(&[*name], &[], rights))).collect();
    all.extend([
        ("enrolment", "b", json!({ "account": "rack" })),
        ("service", "shop/web", service(&json!({}))),
        on("shop/web", "a"),
    ]);
    cluster.must("ann", &all);
    let device = |name| [("device", name, json!({ "cloud": "aws", "cpuMilli": 8000 }))];
    let tier = [("tier", "own", json!({ "like": "gold", "minClouds": 3 }))];
    for author in ["viewer", "admin", "rack"] {
        cluster.refuses(author, &device("a"), Code::Forbidden, "");
        cluster.refuses(author, &tier, Code::Forbidden, "");
    }
    cluster.must("rack", &device("b"));
    let update = [("service", "shop/web", service(&json!({ "ports": ["80"] })))];
    cluster.refuses("viewer", &update, Code::Forbidden, "");
    let refusal = cluster.apply("admin", &update).unwrap_err().to_string();
    assert!(refusal.contains("port 80 is taken") && !refusal.contains("bank"), "{refusal}");
}

#[test]
fn a_placement_must_meet_the_constraints_of_its_tier() {
    let mut cluster = cluster();
    let all = [
        ("device", "c", json!({ "cloud": "gcp" })),
        ("tier", "apart", json!({ "like": "bronze", "replicas": 2, "maxPerCloud": 1 })),
        ("service", "shop/web", json!({ "tier": "apart" })),
    ];
    cluster.must("ann", &all);
    let placed = |other: &str| [("placement", "shop/web", json!({ "devices": ["a", other] }))];
    cluster.refuses("ann", &placed("b"), Code::InvalidRequest, "2 devices share one cloud, but the limit is 1");
    cluster.must("ann", &placed("c"));
}

#[test]
fn capacity_and_constraints_need_rules_6() {
    for (kind, spec, is_new) in [
        ("device", json!({ "cloud": "aws" }), false),
        ("device", json!({ "cloud": "aws", "cpuMilli": null }), true),
        ("tier", json!({ "like": "gold" }), false),
        ("tier", json!({ "like": "gold", "minClouds": 2 }), true),
    ] {
        let needs = tercet_core::needs_of(&ObjectId::new(kind, "a"), spec.to_string().as_bytes()).unwrap().unwrap();
        assert_eq!(needs.since == 6, is_new, "{spec}");
    }
}

#[test]
fn a_service_with_senseless_ports_volumes_or_times_is_refused() {
    let needs = |fields: &Value| {
        tercet_core::needs_of(&ObjectId::new("service", "shop/web"), service(fields).to_string().as_bytes()).unwrap()
    };
    let many = |count: u32, text: fn(u32) -> String| (1..=count).map(text).collect::<Vec<_>>();
    for (fields, why) in [
        (json!({ "ports": ["80:1", "80:2"] }), "device port 80 is published twice"),
        (json!({ "ports": many(33, |at| at.to_string()) }), "at most 32 ports"),
        (json!({ "ports": ["80"], "network": "host" }), "with network \"host\""),
        (json!({ "ports": ["80"], "network": "None" }), "with network \"None\""),
        (json!({ "ports": ["80:8080"], "probe": "http://:80/" }), "container port 80, which is not published"),
        (json!({ "ports": ["53/udp"], "probe": "tcp://:53" }), "not published over TCP"),
        (json!({ "volumes": ["a:/data", "b:/data/"] }), "mounted twice"),
        (json!({ "volumes": ["a:/data"], "secretFiles": { "/data": "db" } }), "/data"),
        (json!({ "volumes": ["a:/run/tercet/x"] }), "reserved"),
        (json!({ "volumes": many(17, |at| format!("a:/{at}")) }), "at most 16 volumes"),
        (json!({ "memoryBytes": 256 }), "with a unit"),
        (json!({ "cpuMilli": 0 }), "between 0.01 and"),
        (json!({ "parallel": 0 }), "between 1 and 9"),
        (json!({ "stopGraceMs": 3_600_001 }), "stop_grace must be at most 1h"),
        (json!({ "deadlineMs": 999 }), "at least 1s"),
        (json!({ "deadlineMs": 5_000, "minHealthyMs": 5_000 }), "longer than min_healthy"),
    ] {
        let refused = needs(&fields).expect_err(why);
        assert!(refused.contains(why), "{refused}");
    }
    needs(&json!({ "ports": ["80:8080", "80:8080/udp", "81:8080"], "probe": "http://:8080/", "stopGraceMs": 0 }))
        .unwrap();
    needs(&json!({ "network": "host", "probe": "http://:8080/" })).unwrap();
}
