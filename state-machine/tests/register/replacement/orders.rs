//! A replacement amid random submissions and deliveries, while a second copy of the predecessor goes on running.

use super::*;

const IDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Submits an event or a change, delivers what one cloud has, or lets time pass. While the clouds are split, aws
/// talks only with gcp, and azure only with gcp's twin.
fn play(register: &mut Register, random: &mut fastrand::Rng, steps: usize, is_split: bool) {
    for _ in 0..random.usize(..steps) {
        let at = random.usize(..4);
        let (at, to) = (LABELS[at], LABELS[if is_split { at ^ 2 } else { random.usize(..4) }]);
        let (event, payload, clouds) = (IDS[random.usize(..6)], ["A", "B"][random.usize(..2)], &mut register.clouds);
        match random.u8(..12) {
            0..2 => drop(clouds.submit(at, "shop", event, payload)),
            2 if state(clouds, at).may_vote() => drop(register.put(at, "ann", "account", event, json!({}))),
            3 => register.pass(at, [1, 600, 3_000][random.usize(..3)]),
            4..7 if id(at) != id(to) => drop(clouds.send_log(&id(at), at, to)),
            _ if id(at) != id(to) => drop(clouds.send(at, to)),
            _ => {}
        }
    }
}

#[test]
fn in_every_order_the_successor_ends_with_the_levels_and_objects_of_its_peers() {
    for seed in 0..12 {
        let (mut random, mut register) = (fastrand::Rng::with_seed(seed), Register::default());
        register.clouds.twin("gcp");
        play(&mut register, &mut random, 100, true);
        play(&mut register, &mut random, 15, false);
        register.clouds.sign_update("gcp", Some(1));
        register.clouds.renew("gcp");
        for peer in PEERS {
            play(&mut register, &mut random, 15, false);
            register.clouds.commit_updates(peer);
            register.clouds.introduce_all(peer);
        }
        play(&mut register, &mut random, 60, false);
        register.settle(&NAMES);
        let last = NAMES[random.usize(..3)];
        match seed % 3 {
            0 => {}
            1 => register.clouds.renew(last),
            _ => register.clouds.replace(last),
        }
        register.settle(&NAMES);
        register.put("gcp", "ann", "account", "last", json!({}));
        register.settle(&NAMES);
        assert_healthy(&register.clouds);
        for event in IDS {
            let levels = NAMES.map(|label| level(&register.clouds, label, "shop", event));
            assert!(levels.iter().all(|level| *level == levels[0]), "seed {seed}, event {event}: {levels:?}");
        }
        assert!(PEERS.iter().all(|peer| table(&register, peer) == table(&register, "gcp")), "seed {seed}");
    }
}
