//! What the planner does in particular situations, and how it explains a refusal.

use crate::placement::planner::{CLOUDS, MIB, put};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::services::{Availability, CloudLoss, DeviceId, Fleet, Observed, Planner, Step};

const WEB: &str = "shop/web";

fn set(names: &str) -> BTreeSet<DeviceId> {
    names.chars().map(|name| name.to_string().parse().unwrap()).collect()
}

/// Devices with agents, each dearer than the one before, in distinct networks and power regions.
fn fleet(clouds: &[&str], tier: &Value) -> Fleet {
    let mut fleet = Fleet::default();
    for (at, cloud) in clouds.iter().enumerate() {
        let (name, state) = (&"abcdef"[at..=at], ["NY", "MN", "WA", "TX", "FL", "AK"][at]);
        let tee = ["amd", "intel", "arm"][at % 3];
        let declared = json!({ "asn": at + 1, "tee": tee, "country": "US", "state": state });
        let device = json!({ "cloud": cloud, "agent": format!("shop/{name}"), "costMilli": at, "declared": declared });
        put(&mut fleet, "device", name, &device);
    }
    put(&mut fleet, "tier", "own", tier);
    put(&mut fleet, "service", WEB, &json!({ "tier": "own", "image": "web:1" }));
    fleet
}

fn gold() -> Value {
    json!({ "like": "gold", "evidence": "declared" })
}

fn observed(running: &str, avoid: &str) -> Observed {
    let mut observed = Observed::default();
    observed.running.extend(set(running));
    observed.avoid.extend(set(avoid));
    observed
}

fn step(fleet: &Fleet, without_engine: &str, observed: &Observed) -> Result<Step, String> {
    let availability = Availability::new(set(""), set(without_engine));
    Planner::new(fleet, &availability).step(WEB, observed).map_err(|why| why.to_string())
}

fn place(fleet: &mut Fleet, kind: &str, devices: &str) {
    put(fleet, kind, WEB, &json!({ "devices": set(devices) }));
}

#[test]
fn distinct_clouds_come_before_cost_but_an_existing_placement_stays() {
    let mut fleet = fleet(&["aws", "aws", "aws", "gcp", "gcp", "azure"], &gold());
    assert_eq!(step(&fleet, "", &observed("", "")), Ok(Step::Place(set("aef"))));
    place(&mut fleet, "placement", "abc");
    assert_eq!(step(&fleet, "", &observed("abc", "")), Ok(Step::Stay));
    let losses = serde_json::to_value(CloudLoss::of(&fleet.named(&set("abd")))).unwrap();
    assert_eq!(losses, json!([{ "cloud": "aws", "remaining": 1 }, { "cloud": "gcp", "remaining": 2 }]));
}

#[test]
fn one_changed_network_replaces_one_replica() {
    let mut fleet = fleet(&["aws", "aws", "aws", "aws", "azure", "gcp"], &gold());
    place(&mut fleet, "placement", "abc");
    let declared = json!({ "asn": 1, "tee": "intel", "country": "US", "state": "MN" });
    put(&mut fleet, "device", "b", &json!({ "cloud": "aws", "agent": "shop/b", "costMilli": 1, "declared": declared }));
    assert_eq!(step(&fleet, "", &observed("abc", "")), Ok(Step::Move(set("ace"))));
}

#[test]
fn scaling_down_keeps_the_replica_that_runs() {
    let mut fleet = fleet(&["aws"; 3], &json!({ "like": "bronze" }));
    place(&mut fleet, "placement", "bc");
    assert_eq!(step(&fleet, "", &observed("c", "")), Ok(Step::Move(set("c"))));
    assert_eq!(step(&fleet, "", &observed("", "")), Ok(Step::Move(set("b"))));
}

#[test]
fn a_device_without_an_engine_gets_no_replica_and_one_without_an_agent_is_the_last_resort() {
    let mut fleet = fleet(&["aws"; 2], &json!({ "like": "bronze" }));
    let why = step(&fleet, "ab", &observed("", "")).unwrap_err();
    assert!(why.ends_with("add 1 device; the agent cannot run containers on 2 devices"), "{why}");
    put(&mut fleet, "device", "x", &json!({ "cloud": "aws" }));
    assert_eq!(step(&fleet, "a", &observed("", "")), Ok(Step::Place(set("b"))));
    assert_eq!(step(&fleet, "ab", &observed("", "")), Ok(Step::Place(set("x"))));
    place(&mut fleet, "placement", "a");
    assert_eq!(step(&fleet, "a", &observed("", "")), Ok(Step::Stay), "an engine that restarts moves nothing");
    assert_eq!(step(&fleet, "b", &observed("", "a")), Ok(Step::Stay), "nothing would start on x");
}

#[test]
fn a_drain_stops_no_container_in_favour_of_a_device_without_an_agent() {
    let mut fleet = fleet(&["aws"; 3], &json!({ "like": "bronze", "replicas": 2 }));
    put(&mut fleet, "device", "x", &json!({ "cloud": "aws" }));
    place(&mut fleet, "placement", "ab");
    let step = |fleet: &Fleet, unusable: &str, running: &str| {
        let availability = Availability::new(set(unusable), set(""));
        Planner::new(fleet, &availability).step(WEB, &observed(running, "")).map_err(|why| why.to_string())
    };
    assert_eq!(step(&fleet, "bc", "a"), Ok(Step::Move(set("ax"))), "a dead device has no container to lose");
    put(&mut fleet, "device", "b", &json!({ "cloud": "aws", "agent": "shop/b", "drained": true }));
    assert_eq!(step(&fleet, "b", "ab"), Ok(Step::Move(set("ac"))));
    for running in ["ab", "a"] {
        let why = step(&fleet, "bc", running).unwrap_err();
        assert!(why.contains("add 1 device"), "{why}");
    }
}

#[test]
fn a_service_leaves_the_devices_on_which_it_fails_as_far_as_it_can() {
    let mut fleet = fleet(&["aws"; 4], &json!({ "like": "bronze", "replicas": 2 }));
    place(&mut fleet, "placement", "ab");
    assert_eq!(step(&fleet, "", &observed("b", "a")), Ok(Step::Move(set("bc"))));
    assert_eq!(step(&fleet, "", &observed("", "abc")), Ok(Step::Move(set("bd"))));
    assert_eq!(step(&fleet, "", &observed("b", "acd")), Ok(Step::Stay));
    place(&mut fleet, "move", "bc");
    assert_eq!(step(&fleet, "", &observed("b", "a")), Ok(Step::Stay));
    assert_eq!(step(&fleet, "", &observed("b", "ac")), Ok(Step::Move(set("bd"))));
    assert_eq!(step(&fleet, "", &observed("bc", "a")), Ok(Step::Place(set("bc"))));
    assert_eq!(step(&fleet, "", &observed("ab", "")), Ok(Step::EndMove));
}

#[test]
fn a_spare_has_room_and_an_engine() {
    let mut fleet = fleet(&["aws"; 4], &json!({ "like": "bronze" }));
    for (service, device) in [(WEB, "a"), ("bank/web", "b")] {
        put(&mut fleet, "service", service, &json!({ "tier": "own", "image": "web:1", "ports": ["80"] }));
        put(&mut fleet, "placement", service, &json!({ "devices": [device] }));
    }
    let spare = |without_engine: &str| {
        let availability = Availability::new(set(""), set(without_engine));
        Planner::new(&fleet, &availability).spare(WEB, &"a".parse().unwrap(), &Observed::default())
    };
    assert_eq!([spare(""), spare("c"), spare("cd")], ["c".parse().ok(), "d".parse().ok(), None]);
}

#[test]
fn a_refusal_names_the_cloud_to_avoid_and_the_port_that_is_taken() {
    let mut fleet = fleet(&["aws", "aws", "gcp", "azure"], &json!({ "like": "bronze", "replicas": 3, "minClouds": 3 }));
    for service in [WEB, "bank/web"] {
        put(&mut fleet, "service", service, &json!({ "tier": "own", "ports": ["80:8080"] }));
    }
    put(&mut fleet, "placement", "bank/web", &json!({ "devices": ["d"] }));
    assert_eq!(
        step(&fleet, "", &observed("", "")).unwrap_err(),
        "no placement meets the requirements; in the best one, the devices span only 2 of the 3 required clouds; add 1 device, \
         not in cloud aws or gcp; port 80 is taken on 1 device"
    );
    put(&mut fleet, "tier", "own", &json!({ "like": "bronze", "replicas": 2, "minCountries": 2 }));
    let why = step(&fleet, "", &observed("", "")).unwrap_err();
    assert!(why.contains("only 1 of the 2 required countries; add 1 device, not in US"), "{why}");
}

#[test]
fn a_tier_with_constraints_that_nothing_can_meet_is_refused() {
    for (constraint, value, why) in [
        ("minNetworks", 6, "min_networks must be between 1 and 5"),
        ("minCountries", 0, "min_countries must be between 1 and 5"),
        ("minClouds", 4, "min_clouds must be between 1 and 3"),
        ("maxPerVendor", 1, "max_per_vendor must be at least 2"),
        ("maxPerNetwork", 0, "max_per_network must be at least 1"),
        ("minConfidencePermille", 1001, "between 0 and 1"),
    ] {
        let tier = json!({ "like": "bronze", "replicas": 5, constraint: value }).to_string();
        let refused = Fleet::default().put(&ObjectId::new("tier", "own"), Some(tier.as_bytes())).unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn gold_in_one_network_is_critical() {
    let mut fleet = fleet(&["aws"; 3], &gold());
    fleet.devices.values_mut().for_each(|device| device.network.as_mut().unwrap().value = 7);
    let rule = fleet.rule(&fleet.services[WEB]).unwrap();
    assert_eq!(fleet.judge(&rule, &set("abc")).severity, Some(Severity::Critical));
}

/// Places so many services on twelve devices of different cost, and returns how many each device got.
fn spread(services: usize) -> Vec<usize> {
    let mut fleet = Fleet::default();
    for at in 0..12 {
        let device = json!({ "cloud": CLOUDS[at % 3], "costMilli": at, "memoryBytes": 100_000 * MIB });
        put(&mut fleet, "device", &format!("d-{at}"), &device);
    }
    put(&mut fleet, "tier", "three", &json!({ "like": "bronze", "replicas": 3 }));
    for at in 0..services {
        let service = json!({ "tier": "three", "memoryBytes": 8 * MIB, "ports": [(at + 1).to_string()] });
        put(&mut fleet, "service", &format!("shop/s-{at}"), &service);
    }
    let (availability, start) = (Availability::default(), Instant::now());
    let (mut planner, mut hosted) = (Planner::new(&fleet, &availability), BTreeMap::<DeviceId, usize>::new());
    for name in fleet.services.keys() {
        let Ok(Step::Place(devices)) = planner.step(name, &Observed::default()) else { panic!("{name} is not placed") };
        planner.reserve(name, &devices);
        devices.into_iter().for_each(|device| *hosted.entry(device).or_default() += 1);
    }
    println!("{services} services: {:?}", start.elapsed());
    hosted.into_values().collect()
}

#[test]
fn ten_thousand_services_are_spread_evenly() {
    assert_eq!(spread(1_000), [250; 12]);
    assert_eq!(spread(10_000), [2_500; 12]);
}

#[test]
fn one_device_without_a_successor_blocks_no_other_repair_and_a_dead_one_goes_before_a_drained_one() {
    let mut fleet = fleet(&["aws", "azure", "gcp", "aws"], &gold());
    put(&mut fleet, "placement", WEB, &json!({ "devices": set("abc") }));
    let step = |fleet: &Fleet, unusable: &str, running: &str| {
        let availability = Availability::new(set(unusable), BTreeSet::new());
        Planner::new(fleet, &availability).step(WEB, &observed(running, "")).ok()
    };
    assert_eq!(step(&fleet, "ab", "ac"), Some(Step::Move(set("acd"))));
    assert_eq!(step(&fleet, "ab", "bc"), Some(Step::Move(set("bcd"))));

    put(&mut fleet, "move", WEB, &json!({ "devices": set("bcd") }));
    assert_eq!(step(&fleet, "ab", "bc"), None, "the obstacle is reported while d starts");
    assert_eq!(step(&fleet, "ab", "bcd"), Some(Step::Place(set("bcd"))));
    assert_eq!(step(&fleet, "abd", "bc"), Some(Step::EndMove));
    assert_eq!(step(&fleet, "", "abc"), Some(Step::EndMove));
}
