//! Placement: the search gives the same result as brute force, and levels match their definition.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // A test may take time, and read files.

mod examples;
mod hard;
mod plain;
mod planner;
mod pools;

use plain::{Plain, for_each_set};
use pools::{Random, Toy, gold, name, place, pools, random_pool, random_rule};
use std::collections::BTreeSet;
use tercet_core::alerts::Severity;
use tercet_core::ids::CloudId;
use tercet_core::services::{
    Attribute, Country, Demand, Device, DeviceId, Evidence, Judgement, Known, Level, Region, RegionTable, Request,
    Rule, STEPS, Vendor, choose,
};

#[test]
fn what_is_chosen_equals_what_trying_everything_finds() {
    let (mut placed, mut refused) = (0, 0);
    for number in 0..pools() {
        let random = &mut Random(number);
        let rule = random_rule(random);
        let mut pool = random_pool(random, &rule);
        let expected = Plain::new(&rule).best(&pool);
        // The order in which devices come must not matter.
        let by = random.below(pool.len() as u64) as usize;
        pool.rotate_left(by);
        let found = place(&pool, &rule);
        match expected {
            Some(devices) => {
                assert_eq!(found, Ok((devices, true)), "pool {number}: {rule:?} {pool:?}");
                placed += 1;
            }
            None => {
                found.expect_err("nothing fits");
                refused += 1;
            }
        }
    }
    assert!(placed > pools() / 5 && refused > pools() / 10, "{placed} placed, {refused} refused");
}

#[test]
fn a_judgement_is_what_the_definition_says() {
    let mut kept = 0;
    for number in 0..pools() * 4 {
        let random = &mut Random(number);
        let rule = random_rule(random);
        let set: Vec<Toy> = (0..u64::from(rule.replicas)).map(|id| Toy::random(random, id, 6)).collect();
        let devices: Vec<Device> = set.iter().map(Toy::device).collect();
        let judgement = rule.judge(&devices.iter().collect::<Vec<_>>());
        let keeps = Plain::new(&rule).keeps(&set.iter().collect::<Vec<_>>());
        assert_eq!(judgement.missing.is_empty(), keeps, "set {number}: {rule:?} {:?} {set:?}", judgement.missing);
        // What keeps its rule never alarms, and what breaks it does.
        assert_eq!(judgement.severity.is_none(), keeps, "set {number}");
        kept += u64::from(keeps);
    }
    assert!(kept > pools() / 4, "only {kept} sets kept their rule");
}

#[test]
fn what_is_in_the_way_is_the_least_and_what_to_add_helps() {
    let (mut refused, mut helped) = (0, 0);
    for number in 0..pools() / 10 {
        let random = &mut Random(number ^ 0xbad);
        let rule = random_rule(random);
        let pool: Vec<Toy> = (0..1 + random.below(6)).map(|id| Toy::random(random, id, 3)).collect();
        let Err(obstacle) = place(&pool, &rule) else { continue };
        refused += 1;
        let devices: Vec<Device> = pool.iter().map(Toy::device).collect();
        let missing =
            |set: &[&Toy]| rule.judge(&set.iter().map(|toy| &devices[toy.id as usize]).collect::<Vec<_>>()).missing;
        let mut least = usize::MAX;
        for size in 1..=usize::from(rule.replicas) {
            let all: Vec<&Toy> = pool.iter().collect();
            for_each_set(&all, size, &mut Vec::new(), &mut |set| {
                // Two devices of one machine are one.
                let machines: Vec<u8> = set.iter().filter_map(|toy| toy.machine).collect();
                if machines.iter().collect::<BTreeSet<_>>().len() == machines.len() {
                    least = least.min(missing(set).len());
                }
            });
        }
        assert_eq!(obstacle.in_the_way.len(), least, "pool {number}: {obstacle} {rule:?} {pool:?}");
        let nearest: Vec<&Toy> = pool.iter().filter(|toy| obstacle.nearest.contains(&name(toy.id))).collect();
        assert_eq!(missing(&nearest), obstacle.in_the_way, "pool {number}");

        let Some(add) = &obstacle.add else {
            // After the loss of any vendor three of four remain: that takes more vendors than there are.
            assert_eq!((rule.level, rule.replicas), (Level::GoldStrict, 4), "pool {number}: {obstacle}");
            continue;
        };
        let new = (0..add.count).map(|index| {
            let mut device = Device::new(name(900 + index as u64), CloudId::new("gcp").unwrap());
            let network = (0..7).find(|asn| index == 0 && !add.not_in_networks.contains(asn));
            device.network = Some(Known::verified(network.unwrap_or(1000 + index as u32)));
            device.vendor = add.vendors.get(index).map(|vendor| Known::verified(*vendor));
            let regions = (0..6).map(|region| Region::new(format!("R{region}")).unwrap());
            let region = regions.into_iter().find(|region| index == 0 && !add.not_in_power_regions.contains(region));
            let region = region.unwrap_or_else(|| Region::new(format!("N{index}")).unwrap());
            device.power_region = Some(Known::verified(region.into()));
            let countries = ["US", "CA", "DE", "FR", "JP", "AU", "BR", "IN", "KR", "ZA", "CL"];
            let countries = countries.map(|country| Country::new(country).unwrap());
            let country = countries[if index == 0 { 0 } else { 6 + index }..].iter();
            device.country = country.copied().find(|of| !add.not_in_countries.contains(of)).map(Known::verified);
            device.compliance.clone_from(&rule.compliance);
            device
        });
        let more: Vec<Device> = devices.iter().cloned().chain(new).collect();
        let nobody = BTreeSet::new();
        let request = Request { rule: &rule, running: &nobody, unusable: &nobody, steps: STEPS };
        choose(&more, &request).unwrap_or_else(|left| panic!("pool {number}: {obstacle}; {left} {more:?}"));
        helped += 1;
    }
    assert!(refused > pools() / 50 && helped > pools() / 200, "{refused} refused, {helped} helped");
}

/// So many devices that they are thinned out on the way.
#[test]
fn large_pools_are_no_different() {
    for number in 0..3 {
        let random = &mut Random(number ^ 0x1a46e);
        let rule = Rule { replicas: 2, ..random_rule(random) };
        let rule = if rule.level >= Level::Gold { Rule { level: Level::Enhanced, ..rule } } else { rule };
        let pool: Vec<Toy> = (0..1_400).map(|id| Toy::random(random, id, 6)).collect();
        let best = Plain::new(&rule).best(&pool).expect("something fits");
        assert_eq!(place(&pool, &rule), Ok((best, true)), "pool {number}: {rule:?}");
    }
    // Dearer ones of the same sort never help where no two may share a network.
    for number in 0..pools() / 100 {
        let random = &mut Random(number ^ 0xc0b1e5);
        let rule = Rule { replicas: 3 + random.below(3) as u8, ..gold(Evidence::Verified) };
        let mut pool: Vec<Toy> =
            (0..12).map(|id| Toy { machine: None, runs: false, ..Toy::random(random, id, 6) }).collect();
        let best = Plain::new(&rule).best(&pool);
        for id in 12..4_000 {
            let like = pool[random.below(12) as usize].clone();
            pool.push(Toy { id, cost: like.cost + 10 + random.below(1_000), ..like });
        }
        let by = random.below(4_000) as usize;
        pool.rotate_left(by);
        assert_eq!(place(&pool, &rule).ok(), best.map(|best| (best, true)), "pool {number}: {rule:?}");
    }
}

/// A device in a state of the US, with what was declared of it.
fn declared(id: &str, asn: u32, vendor: Vendor, state: &str) -> Device {
    let place = RegionTable::default().locate("US", Some(state)).unwrap();
    let mut device = Device::new(DeviceId::new(id).unwrap(), CloudId::new("aws").unwrap());
    device.network = Some(Known::declared(asn));
    device.vendor = Some(Known::declared(vendor));
    device.power_region = place.power.map(|regions| Known::declared(regions).with_confidence(place.confidence));
    device.interconnection = place.interconnection.map(Known::declared);
    device.country = Some(Known::declared(place.country));
    device
}

fn three_states() -> Vec<Device> {
    vec![
        declared("nyc-1", 14671, Vendor::Amd, "NY"),
        declared("msp-1", 2313, Vendor::Intel, "MN"),
        declared("sea-1", 209, Vendor::Amd, "WA"),
    ]
}

fn judge(rule: &Rule, devices: &[Device]) -> Judgement {
    rule.judge(&devices.iter().collect::<Vec<_>>())
}

#[test]
fn three_states_are_gold_if_declarations_are_trusted() {
    let judgement = judge(&gold(Evidence::Declared), &three_states());
    assert_eq!((judgement.level, &judgement.missing[..], judgement.severity), (Level::Gold, &[][..], None));
    assert_eq!(judgement.rests_on, Some(Evidence::Declared));
    assert_eq!((judgement.score.vendor, judgement.score.country, judgement.score.total), (666, 333, 800));
    let remaining = |attribute| judgement.losses.iter().find(|loss| loss.attribute == attribute).unwrap();
    assert_eq!(remaining(Attribute::Network).remaining, 2);
    assert_eq!(
        (remaining(Attribute::Vendor).remaining, remaining(Attribute::Vendor).group.as_deref()),
        (1, Some("amd"))
    );
    assert_eq!(remaining(Attribute::Country).remaining, 0);
    assert_eq!(remaining(Attribute::Interconnection).group.as_deref(), Some("EASTERN"));

    let judgement = judge(&gold(Evidence::Verified), &three_states());
    assert_eq!(judgement.level, Level::Enhanced);
    let [miss] = judgement.missing[..] else { panic!("{:?}", judgement.missing) };
    assert_eq!((miss.demand, miss.has, miss.needs), (Demand::Evidence, 0, 3));
    assert_eq!(judgement.severity, Some(Severity::Critical));
}

#[test]
fn a_refusal_says_what_is_in_the_way_and_what_to_add() {
    let place = |devices: &[Device], rule: &Rule| {
        let nobody = BTreeSet::new();
        choose(devices, &Request { rule, running: &nobody, unusable: &nobody, steps: STEPS })
    };
    let mut devices = three_states();
    assert!(place(&devices, &gold(Evidence::Declared)).is_ok_and(|placement| placement.optimal));
    let refused = place(&devices, &gold(Evidence::Verified)).expect_err("nothing is verified").to_string();
    assert!(
        refused.starts_with(
            "no placement meets the requirements; in the best one, 0 of 3 devices are verified; add 3 devices"
        ),
        "{refused}"
    );

    // Massachusetts is on New York's grid.
    devices[2] = declared("bos-1", 209, Vendor::Amd, "MA");
    let refused = place(&devices, &gold(Evidence::Declared)).expect_err("two share a grid").to_string();
    assert_eq!(
        refused,
        "no placement meets the requirements; in the best one, 2 devices share one power region, but the limit is 1; \
         add 1 device with trusted hardware from amd or arm or intel, not in network 209 or 2313, not in power region \
         MRO or NPCC"
    );
}

/// `tercet service plan -o json` prints them, and programs read that.
#[test]
fn answers_keep_their_names_in_json() {
    let (rule, nobody) = (gold(Evidence::Verified), BTreeSet::new());
    let request = Request { rule: &rule, running: &nobody, unusable: &nobody, steps: STEPS };
    let refused = serde_json::to_value(choose(&three_states(), &request).expect_err("nothing is verified")).unwrap();
    let judged = serde_json::to_value(judge(&rule, &three_states())).unwrap();
    let names = |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ");
    assert_eq!(names(&refused), "add inTheWay isCertain nearest");
    assert_eq!(names(&refused["add"]), "count notInCountries notInNetworks notInPowerRegions vendors");
    assert_eq!(refused["inTheWay"], serde_json::json!([{ "demand": "evidence", "has": 0, "needs": 3 }]));
    assert_eq!(names(&judged), "level losses missing restsOn score severity");
    assert_eq!(judged["losses"][0], serde_json::json!({ "attribute": "network", "group": "AS209", "remaining": 2 }));
    assert_eq!(names(&judged["score"]), "country network powerRegion total vendor");
}

#[test]
fn a_service_stays_where_it_is_unless_something_is_better() {
    let mut devices = three_states();
    devices.push(declared("aaa-1", 7018, Vendor::Amd, "FL"));
    let rule = gold(Evidence::Declared);
    let place = |devices: &[Device], running: &[&str], unusable: &[&str]| {
        let set = |names: &[&str]| names.iter().map(|name| DeviceId::new(name).unwrap()).collect::<BTreeSet<_>>();
        let (running, unusable) = (set(running), set(unusable));
        let placement = choose(devices, &Request { rule: &rule, running: &running, unusable: &unusable, steps: STEPS });
        placement.unwrap().devices.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(place(&devices, &[], &[]), ["aaa-1", "msp-1", "nyc-1"]);
    assert_eq!(place(&devices, &["msp-1", "nyc-1", "sea-1"], &[]), ["msp-1", "nyc-1", "sea-1"]);
    assert_eq!(place(&devices, &["msp-1", "nyc-1", "sea-1"], &["sea-1"]), ["aaa-1", "msp-1", "nyc-1"]);
    devices[2].cost_milli = 1;
    assert_eq!(place(&devices, &["msp-1", "nyc-1", "sea-1"], &[]), ["aaa-1", "msp-1", "nyc-1"]);
}

/// Where most of a state's power is made, by region: public figures that are no part of the project.
#[test]
fn regions_of_states_are_those_of_most_of_their_power_plants() {
    let Some(path) = tercet_needs::shared("geo/nerc_state_shares.json") else { return };
    let text = std::fs::read_to_string(path).unwrap();
    let shares: serde_json::Value = serde_json::from_str(&text).unwrap();
    for (state, regions) in shares["states"].as_object().unwrap() {
        let place = RegionTable::default().locate("US", Some(state)).unwrap();
        let power = place.power.unwrap();
        let share: f64 = power.iter().filter_map(|region| regions[region.as_str()].as_f64()).sum();
        let largest =
            regions.as_object().unwrap().iter().max_by(|a, b| a.1.as_f64().unwrap().total_cmp(&b.1.as_f64().unwrap()));
        assert!(
            power.iter().any(|region| region.as_str() == largest.unwrap().0),
            "{state} is in {power}, not in {regions}"
        );
        assert!(
            share * 1000.0 >= f64::from(place.confidence),
            "{state}: {power} has {share}, claimed {}",
            place.confidence
        );
    }
}
