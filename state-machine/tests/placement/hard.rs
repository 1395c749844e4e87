//! Device pools in which a placement is hard to find, and the cost of searching a million devices.

use crate::placement::pools::{Random, gold, pools};
use std::collections::BTreeSet;
use std::time::Instant;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::services::{
    Country, Device, DeviceId, Evidence, Known, Level, Region, RegionTable, Regions, Request, Rule, STEPS, Vendor,
    choose,
};

/// What of a hard pool stays the same for all its devices.
struct Terrain {
    networks: u64,
    regions: u64,
    countries: u64,
    /// One in so many devices is not of the first vendor.
    rare: u64,
    /// Networks and countries hang on the power region.
    is_tied: bool,
}

impl Terrain {
    fn random(random: &mut Random) -> Self {
        let (networks, regions, countries) = (3 + random.below(30), 2 + random.below(11), 1 + random.below(8));
        Self { networks, regions, countries, rare: 1 + random.below(40), is_tied: random.one_in(2) }
    }

    fn device(&self, random: &mut Random, index: u64) -> Device {
        let region = random.below(self.regions);
        let other = if random.one_in(6) { random.below(self.regions) } else { region };
        let network = if self.is_tied { region * 2 + random.below(3) } else { random.below(self.networks) };
        let vendor = if random.one_in(self.rare) { random.below(3) } else { 0 };
        let country = if self.is_tied { region % self.countries } else { random.below(self.countries) };
        located(index, network, vendor, [region, other], country, random.below(100))
    }
}

fn located(index: u64, network: u64, vendor: u64, regions: [u64; 2], country: u64, cost: u64) -> Device {
    let [one, other] = regions.map(|region| Region::new(format!("R{region}")).unwrap());
    let country = ["US", "CA", "DE", "FR", "JP", "AU", "BR", "IN"][country as usize];
    let mut device = Device::new(DeviceId::new(format!("d-{index}")).unwrap(), CloudId::new("aws").unwrap());
    device.network = Some(Known::verified(network as u32));
    device.vendor = Some(Known::verified(Vendor::ALL[vendor as usize]));
    device.power_region = Some(Known::verified(Regions::either(one, other)));
    device.country = Some(Known::verified(Country::new(country).unwrap()));
    device.cost_milli = cost;
    device
}

fn hard_rule(random: &mut Random) -> Rule {
    let level = [Level::Enhanced, Level::Gold, Level::GoldStrict][random.below(3) as usize];
    Rule { level, replicas: 3 + random.below(7) as u8, ..gold(Evidence::Verified) }
}

/// Up to nine replicas among many devices of few sorts, where one placement is known to be there.
#[test]
fn a_placement_that_is_there_is_found() {
    for number in 0..pools() / 15 {
        let random = &mut Random(number ^ 0x517e);
        let mut rule = hard_rule(random);
        // Four replicas that survive any vendor take four vendors.
        rule.replicas += u8::from(rule.replicas == 4);
        let replicas = u64::from(rule.replicas);
        let terrain =
            Terrain { networks: replicas + 3, regions: replicas + 1, countries: 8, ..Terrain::random(random) };
        let mut devices: Vec<Device> = (0..random.below(600)).map(|index| terrain.device(random, index)).collect();
        let first = random.below(3);
        devices.extend((0..replicas).map(|index| {
            located(1000 + index, index + 3, (index + first) % 3, [index + 1; 2], (index * 3) % 8, 100 + index)
        }));
        let nobody = BTreeSet::new();
        let found = choose(&devices, &Request { rule: &rule, running: &nobody, unusable: &nobody, steps: 0 });
        let names = found.unwrap_or_else(|obstacle| panic!("pool {number}, {rule:?}: {obstacle}")).devices;
        let chosen: Vec<&Device> = devices.iter().filter(|device| names.contains(&device.id)).collect();
        assert_eq!(rule.judge(&chosen).missing, [], "pool {number}");
    }
}

/// How long this thread has had a processor.
fn processor_ms() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<u64>().unwrap() / 1_000_000
}

fn memory_kib(what: &str) -> u64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    text.lines().find_map(|line| line.strip_prefix(what)).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

/// Pools in which it is hard to find anything. Prints those that took longest.
#[test]
#[ignore = "it measures; run it alone on a quiet machine"]
fn hard_pools_are_solved_soon() {
    let mut slowest = Vec::new();
    for number in 0..pools() {
        let random = &mut Random(number ^ 0x4a4d);
        let (rule, terrain) = (hard_rule(random), Terrain::random(random));
        let devices: Vec<Device> = (0..10 + random.below(1_000)).map(|index| terrain.device(random, index)).collect();
        let nobody = BTreeSet::new();
        let start = processor_ms();
        let found = choose(&devices, &Request { rule: &rule, running: &nobody, unusable: &nobody, steps: STEPS });
        let found = found.map(|placement| placement.optimal).map_err(|obstacle| obstacle.is_certain);
        slowest.push((processor_ms() - start, number, rule.level, rule.replicas, devices.len(), found));
    }
    slowest.sort_by_key(|slow| std::cmp::Reverse(slow.0));
    let ended = |end| slowest.iter().filter(|slow| slow.5 == end).count();
    let [best, good, none, given_up] = [Ok(true), Ok(false), Err(true), Err(false)].map(ended);
    println!("best {best}, good {good}, none {none}, given up {given_up}");
    for replicas in 3..=9 {
        let times: Vec<u64> = slowest.iter().filter(|slow| slow.3 == replicas).map(|slow| slow.0).collect();
        println!("{replicas} replicas: {} ms at half, {} ms at most", times[times.len() / 2], times[0]);
    }
    slowest.iter().take(8).for_each(|slow| println!("{slow:?}"));
}

/// What `cargo test --test core placement:: -- --ignored --nocapture` prints.
#[test]
#[ignore = "it measures; run it alone on a quiet machine"]
fn a_million_devices_are_gone_through_in_a_blink() {
    let (states, vendors) = (["NY", "MN", "WA", "TX", "FL", "OH", "IL", "CA", "AK"], Vendor::ALL);
    let world = ["DE", "FR", "SE", "GB", "IE", "JP", "KR", "BR", "IN", "SG", "AU", "ZA", "NO", "PL", "ES", "IT"];
    let table = RegionTable::default();
    let places: Vec<_> = states.iter().map(|state| table.locate("US", Some(state)).unwrap()).collect();
    let world: Vec<_> =
        world.iter().map(|country| table.locate(country, None).unwrap()).chain(places.clone()).collect();
    type Cost = fn(&mut Random, u64) -> u64;
    let pools: [(&str, &[_], Cost); 5] = [
        ("the world, random costs", &world, |random, _| random.below(100_000)),
        ("the world, one cost", &world, |_, _| 0),
        ("one country, random costs", &places, |random, _| random.below(100_000)),
        ("one country, one cost", &places, |_, _| 0),
        ("one country, each cheaper than the last", &places, |_, index| 1_000_000 - index),
    ];
    for (what, places, cost) in pools {
        let random = &mut Random(7);
        let devices: Vec<Device> = (0..1_000_000_u64)
            .map(|index| {
                let place = &places[random.below(places.len() as u64) as usize];
                let mut device =
                    Device::new(DeviceId::new(format!("d-{index:07}")).unwrap(), CloudId::new("aws").unwrap());
                device.network = Some(Known::verified(random.below(5_000) as u32));
                device.vendor = Some(Known::verified(vendors[random.below(3) as usize]));
                device.power_region = place.power.map(Known::verified);
                device.country = Some(Known::verified(place.country));
                device.hardware = (index % 1000 == 0).then_some(Hash([(index % 251) as u8; 32]));
                device.cost_milli = cost(random, index);
                device
            })
            .collect();
        let nobody = BTreeSet::new();
        for (tier, level, replicas) in
            [("gold", Level::Gold, 3), ("five", Level::Gold, 5), ("strict", Level::GoldStrict, 3)]
        {
            let rule = Rule { level, replicas, ..gold(Evidence::Verified) };
            let request = Request { rule: &rule, running: &nobody, unusable: &nobody, steps: STEPS };
            // Forgets the peak of memory so far.
            std::fs::write("/proc/self/clear_refs", "5").unwrap();
            let before = memory_kib("VmRSS:");
            let times: Vec<String> = (0..3)
                .map(|_| {
                    let (wall, processor) = (Instant::now(), processor_ms());
                    std::hint::black_box(choose(&devices, &request)).ok();
                    format!("{} ({})", wall.elapsed().as_millis(), processor_ms() - processor)
                })
                .collect();
            let memory = memory_kib("VmHWM:").saturating_sub(before);
            let end = match choose(&devices, &request) {
                Ok(placement) => format!("optimal: {}", placement.optimal),
                Err(obstacle) => obstacle.to_string(),
            };
            println!("{what}, {tier}: {} ms (of a processor), {memory} KiB, {end}", times.join(", "));
        }
    }
}
