//! Updates and drains of a replicated service with a `sync_probe`.

use super::world::{World, id};
use tercet_core::services::DeviceId;
use tercet_core::services::rollout::Pause;

const PROBE: &str = r#","syncProbe":"http://:8008/readiness","deadlineMs":120000"#;

/// Three replicas of this image, whose primary is a.
fn database(image: &str) -> World {
    let mut world = World::with("abc", image, PROBE, 0);
    (world.replicated, world.primary) = (Some(3), Some(id('a')));
    world.run(40);
    world
}

fn alerted(world: &World) -> String {
    world.decision.iter().flat_map(|decision| &decision.out_of_sync).map(DeviceId::as_str).collect()
}

fn is_done(world: &World) -> bool {
    world.running() == "a=v2 b=v2 c=v2" && !world.rollout.is_trial() && world.reason().is_empty()
}

#[test]
fn a_standby_that_stays_out_of_sync_is_named_but_neither_restarted_nor_taken_out_of_dns() {
    let mut world = database("v1");
    world.device('c').is_cut_off = true;
    world.run(25);
    assert_eq!(alerted(&world), "");
    world.run(10);
    assert_eq!(alerted(&world), "c");
    world.run(600);
    assert_eq!((alerted(&world).as_str(), world.stopped.as_str(), world.in_service().count()), ("c", "", 3));
    world.device('c').is_cut_off = false;
    world.run(2);
    assert!(alerted(&world).is_empty() && world.decision.as_ref().unwrap().is_steady);
}

#[test]
fn a_version_that_breaks_replication_is_reverted() {
    for (image, reason, stopped) in [("deaf", "a is not in sync", "bcacab"), ("mute", "b is not in sync", "bb")] {
        let mut world = database("v1");
        world.apply(image, PROBE);
        world.run(250);
        assert_eq!((world.running().as_str(), world.reason()), ("a=v1 b=v1 c=v1", reason));
        assert_eq!((world.stopped.as_str(), alerted(&world).as_str()), (stopped, ""));
    }
}

#[test]
fn the_update_that_repairs_replication_rolls_out() {
    for image in ["deaf", "mute"] {
        let mut world = database(image);
        assert_eq!(alerted(&world), "bc");
        world.apply("v2", PROBE);
        for _ in 0..10 {
            world.run(20);
            // What the repair needs to know outlasts the clouds' leaders.
            world.timers = Default::default();
        }
        assert!(is_done(&world), "{image}: {:#?}", world.rollout);
        assert_eq!((world.stopped.as_str(), alerted(&world).as_str()), ("bca", ""));
    }
}

#[test]
fn the_only_replica_in_sync_is_not_restarted_if_agents_would_promote_a_stale_one() {
    let mut world = database("deaf");
    world.apply("v2", &format!(r#"{PROBE},"role":"db""#));
    world.run(300);
    assert_eq!((world.running().as_str(), world.pause()), ("a=deaf b=v2 c=v2", Some(Pause::OutOfSync)));
}

#[test]
fn a_failover_at_any_time_does_not_revert_an_update() {
    for begun in (0..70).step_by(5) {
        let mut world = database("v1");
        world.apply("v2", PROBE);
        world.run(begun);
        // The primary's machine is gone, but its role and its last report last for another minute.
        world.devices.values_mut().for_each(|device| device.is_cut_off = true);
        for second in 1..=60 {
            world.devices.get_mut(world.primary.as_ref().unwrap()).unwrap().silence_ms = second * 1_000;
            world.run(1);
        }
        let lost = world.primary.take().unwrap();
        world.primary = world.placed.iter().find(|it| **it != lost).cloned();
        world.run(15);
        world.devices.values_mut().for_each(|device| (device.is_cut_off, device.silence_ms) = (false, 0));
        world.run(150);
        assert!(is_done(&world), "{begun}: {:#?}", world.rollout);
    }
}

#[test]
fn an_update_pauses_while_the_old_version_is_out_of_sync_too() {
    let mut world = database("v1");
    world.apply("v2", PROBE);
    world.run(15);
    "bc".chars().for_each(|name| world.device(name).is_cut_off = true);
    world.run(400);
    assert_eq!((world.stopped.as_str(), world.reason(), world.pause()), ("b", "", Some(Pause::OutOfSync)));
    for name in ['c', 'b'] {
        world.device(name).is_cut_off = false;
        world.run(10);
    }
    world.run(90);
    assert!(is_done(&world), "{:#?}", world.rollout);
}

#[test]
fn an_update_spares_the_last_standby_in_sync_unless_it_drops_the_probe() {
    let mut world = database("v1");
    world.device('c').is_cut_off = true;
    world.apply("v2", PROBE);
    world.run(400);
    assert_eq!((world.stopped.as_str(), world.reason(), world.pause()), ("c", "", Some(Pause::OutOfSync)));
    world.apply("v2", "");
    world.run(120);
    assert!(is_done(&world), "{:#?}", world.rollout);
}

#[test]
fn a_drain_stops_a_standby_that_is_out_of_sync_but_no_replica_that_the_data_needs() {
    for (cut_off, drained, stopped) in [("c", 'c', "c"), ("c", 'b', ""), ("c", 'a', ""), ("bc", 'a', "")] {
        let mut world = database("v1");
        cut_off.chars().for_each(|name| world.device(name).is_cut_off = true);
        world.placed.remove(&id(drained));
        world.run(200);
        assert_eq!(world.stopped, stopped, "{cut_off} {drained}");
    }
}
