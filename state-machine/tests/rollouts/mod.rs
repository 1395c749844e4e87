//! The rollout rule, with simulated devices. `world.rs` checks the safety of every step; these tests check where the steps lead.

mod replicated;
mod sync;
mod world;

use tercet_core::services::DeviceId;
use tercet_core::services::rollout::{Pause, Stage};
use world::{World, id};

fn three() -> World {
    World::new("abc", "v1", 0)
}

fn avoided(world: &World) -> String {
    world.decision.iter().flat_map(|decision| &decision.avoid).map(DeviceId::as_str).collect()
}

#[test]
fn replicas_are_replaced_one_at_a_time_or_as_parallel_allows_but_never_all() {
    for (more, fewest) in [("", 2), (r#","parallel":2"#, 1), (r#","parallel":9"#, 1)] {
        let mut world = three();
        world.apply("v2", more);
        world.run(90);
        assert_eq!((world.running().as_str(), world.fewest), ("a=v2 b=v2 c=v2", fewest), "{more}");
        assert_eq!((world.rollout.stable.as_ref().unwrap().version, world.in_service().count()), (2, 3));
    }
}

#[test]
fn a_failed_version_is_reverted_with_its_reason_and_retried_only_after_a_change() {
    for (image, reason, fewest) in [
        ("crash", "a: the container is not healthy (exit code 3)", 2),
        ("typo", "a: manifest unknown", 3),
        ("slow", "a did not become healthy within the deadline of 40 s", 2),
    ] {
        let mut world = three();
        world.apply(image, r#","deadlineMs":40000"#);
        world.run(100);
        assert_eq!((world.running().as_str(), world.reason(), world.fewest), ("a=v1 b=v1 c=v1", reason, fewest));
        let reverted = world.rollout.clone();
        world.run(900);
        assert_eq!((world.device('b').starts, &world.rollout), (1, &reverted));
        world.apply("v3", "");
        world.run(90);
        assert_eq!((world.running().as_str(), world.reason()), ("a=v3 b=v3 c=v3", ""));
    }
}

#[test]
fn a_version_that_fails_in_mid_rollout_of_another_reverts_to_the_last_complete_one() {
    let mut world = three();
    world.apply("v2", "");
    world.run(35);
    assert_eq!(world.running(), "a=v2 b=v2 c=v1");
    world.apply("crash", "");
    world.run(120);
    assert_eq!((world.running().as_str(), world.device('c').starts), ("a=v1 b=v1 c=v1", 1));
}

#[test]
fn a_change_that_leaves_the_container_as_it_is_restarts_nothing() {
    let mut world = three();
    world.apply("v1", r#","minHealthyMs":1000"#);
    world.run(60);
    assert_eq!((world.rollout.stable.as_ref().unwrap().version, world.fewest), (2, 3));
    assert!(world.devices.values().all(|device| device.starts <= 1));
}

#[test]
fn a_first_version_that_never_works_fails_and_is_replaced_everywhere_at_once() {
    let mut world = World::new("abc", "crash", 0);
    assert!(world.reason().contains("exit code 3") && world.rollout.stable.is_none());
    world.apply("v2", "");
    world.run(3);
    assert_eq!((world.running().as_str(), world.reason()), ("a=v2 b=v2 c=v2", ""));
}

#[test]
fn a_first_version_that_works_is_reverted_to_although_it_was_overtaken_before_it_became_stable() {
    let mut world = three();
    world.rollout.stable = None;
    world.apply("crash", "");
    world.run(60);
    assert_eq!(world.running(), "a=v1 b=v1 c=v1");
    assert_eq!(world.rollout.target.version, 1);
}

#[test]
fn an_unhealthy_replica_is_updated_first() {
    let mut world = three();
    world.device('c').hangs = true;
    world.apply("v2", "");
    world.run(20);
    assert_eq!(world.running(), "a=v1 b=v1 c=v2");
    world.run(70);
    assert_eq!((world.running().as_str(), world.fewest), ("a=v2 b=v2 c=v2", 2));
}

#[test]
fn a_dead_device_does_not_hold_up_a_rollout_and_is_updated_when_it_returns() {
    let mut world = three();
    world.device('a').is_dead = true;
    world.apply("v2", "");
    world.run(60);
    assert_eq!((world.running().as_str(), world.rollout.is_trial()), ("a=v1 b=v2 c=v2", false));
    world.device('a').is_dead = false;
    world.run(30);
    assert_eq!(world.running(), "a=v2 b=v2 c=v2");
}

#[test]
fn a_replica_returns_to_dns_if_the_others_die_while_it_waits_for_the_ttl() {
    let mut world = three();
    world.apply("v2", r#","deadlineMs":60000"#);
    world.run(3);
    assert_eq!(world.rollout.stage(&id('a')), Some(Stage::Leaving));
    "bc".chars().for_each(|name| world.device(name).is_dead = true);
    world.run(100);
    assert_eq!((world.rollout.stage(&id('a')), world.device('a').starts), (Some(Stage::Serving), 1));
    assert_eq!(world.reason(), "no other healthy replica could take over from a within the deadline of 60 s");
}

#[test]
fn a_single_replica_waits_for_a_spare_device_and_is_replaced_in_place_without_one() {
    let mut world = World::new("a", "v1", 0);
    world.has_spare = true;
    world.apply("v2", "");
    world.run(20);
    assert_eq!((world.running().as_str(), avoided(&world).as_str()), ("a=v1", "a"));
    world.has_spare = false;
    world.run(20);
    assert_eq!((world.running().as_str(), world.rollout.is_trial()), ("a=v2", false));
}

#[test]
fn a_replica_that_is_no_longer_placed_serves_until_its_successor_does() {
    let mut world = three();
    world.placed = "bcd".chars().map(id).collect();
    world.run(30);
    assert_eq!((world.running().as_str(), world.fewest), ("b=v1 c=v1 d=v1", 3));
}

#[test]
fn a_replica_that_keeps_failing_is_avoided_unless_all_do() {
    let mut world = three();
    world.device('b').hangs = true;
    world.run(20);
    assert_eq!(avoided(&world), "");
    world.run(20);
    assert_eq!(avoided(&world), "b");
    "ac".chars().for_each(|name| world.device(name).hangs = true);
    world.run(40);
    assert_eq!((avoided(&world).as_str(), world.decision.as_ref().unwrap().all_fail), ("", true));
    "abc".chars().for_each(|name| world.device(name).hangs = false);
    world.run(40);
    assert!(world.rollout.failing.is_empty());
}

#[test]
fn a_version_is_paused_and_not_blamed_while_the_old_one_fails_too() {
    for (placed, running) in [("ab", "a=v2 b=v1"), ("abc", "a=v2 b=v1 c=v1")] {
        let mut world = World::new(placed, "v1", 0);
        world.apply("v2", r#","deadlineMs":40000"#);
        world.run(14);
        world.failing = vec!["v2"];
        world.run(4);
        world.failing = vec!["v1", "v2"];
        world.run(300);
        assert_eq!(
            (world.running().as_str(), world.reason(), world.pause()),
            (running, "", Some(Pause::SharedFailure))
        );
        world.failing = vec!["v1"];
        world.run(40);
        assert!(!world.running().contains("v1") && !world.rollout.is_trial(), "{:#?}", world.rollout);
        assert_eq!((world.reason(), world.pause()), ("", None));
    }
}

#[test]
fn a_version_that_still_fails_once_the_old_one_has_recovered_is_reverted() {
    let mut world = three();
    world.failing = vec!["v1", "v2"];
    world.apply("v2", "");
    world.run(60);
    assert_eq!((world.running().as_str(), world.reason()), ("a=v2 b=v2 c=v1", ""));
    world.failing = vec!["v2"];
    world.run(130);
    assert_eq!((world.running().as_str(), world.reason()), ("a=v1 b=v1 c=v1", "a: the container is not healthy"));
}

#[test]
fn a_secret_that_has_worked_is_not_reverted_when_all_replicas_fail_during_the_last_step() {
    let mut world = World::new("ab", "v1", 0);
    world.set_secret(1);
    world.run(60);
    world.set_secret(2);
    world.run(34);
    let replicas = Vec::from_iter(world.rollout.replicas.values().map(|it| (it.revision.secrets["db"], it.stage)));
    assert_eq!(replicas, [(2, Stage::Serving), (2, Stage::Updating)]);
    world.failing = vec!["v1"];
    world.run(60);
    world.failing.clear();
    world.run(20);
    assert_eq!((world.reason(), world.rollout.stable.as_ref().unwrap().secrets["db"]), ("", 2));
}

#[test]
fn any_sequence_of_versions_faults_moves_and_leaders_ends_with_one_version_everywhere() {
    for seed in 0..60 {
        let mut world = World::new("abc", "v1", seed);
        world.lag = world.below(60);
        for event in 0..25 {
            let name = char::from(b'a' + world.below(5) as u8);
            match world.below(8) {
                0..=2 => {
                    let image = ["v", "v", "v", "crash", "typo", "slow"][world.below(6) as usize];
                    let more = format!(r#","parallel":{},"minHealthyMs":3000,"deadlineMs":30000"#, 1 + world.below(3));
                    world.apply(&format!("{image}{event}"), &more);
                }
                3 => world.device(name).is_dead ^= true,
                4 => world.device(name).hangs ^= true,
                5 if world.placed.len() > 2 && world.placed.remove(&id(name)) => {}
                5 | 6 => drop(world.placed.insert(id(name))),
                _ => world.timers[event % 2] = Default::default(),
            }
            let seconds = world.below(15);
            world.run(seconds);
        }
        world.devices.values_mut().for_each(|device| (device.is_dead, device.hangs) = (false, false));
        world.run(300);
        let image = world.image(world.rollout.target.version);
        let everywhere: Vec<String> = world.placed.iter().map(|name| format!("{name}={image}")).collect();
        assert_eq!(world.running(), everywhere.join(" "), "seed {seed}: {:#?}", world.rollout);
        assert!(world.in_service().eq(&world.placed) && !world.rollout.is_trial(), "seed {seed}: {:#?}", world.rollout);
    }
}
