//! Replay of the logs of one, two or three clouds that adopted rules 5.

use super::cluster::{Cluster, learn};
use super::*;

pub fn rules(register: &Register, at: &str) -> u32 {
    let (cloud, state) = &register.clouds.clouds[at];
    state.register().last_link(&cloud.records).unwrap().unwrap().rules
}

/// Makes a change at the first cloud while no cloud learns anything. Returns the milliseconds until it is in force there.
pub fn change(register: &mut Register, clouds: &[&str], name: &str) -> u64 {
    let change = register.put(clouds[0], "ann", "account", name, json!({}));
    for waited in (0..20_000).step_by(100) {
        register.clouds.exchange(clouds);
        if register.progress(clouds[0], &change) != Some(Progress::Waiting) {
            assert_eq!(register.refusal(clouds[0], &change), None);
            return waited;
        }
        register.clouds.passed += 100;
        for cloud in clouds {
            let at = WallMillis(1_000_000 + register.clouds.passed);
            register.clouds.must(cloud, Command::Register(register::Command::Go { at }));
        }
    }
    panic!("the register is stuck at {clouds:?}");
}

#[test]
fn links_name_rules_5_only_after_the_raft_log_says_so() {
    let mut cluster = Cluster::under_rules(4);
    assert_eq!(rules(&cluster.0, "aws"), 2, "a replayed log writes the links that it wrote");
    NAMES.iter().for_each(|at| learn(&mut cluster.0, at, 5));
    assert_eq!(change(&mut cluster.0, &NAMES, "a"), 0);
    assert_eq!(NAMES.map(|at| rules(&cluster.0, at)), [5; 3]);
}

#[test]
fn one_upgraded_cloud_delays_one_change_and_the_register_goes_on_under_the_old_rules() {
    for clouds in [&NAMES[..], &["aws", "azure"], &["aws", "gcp"], &["gcp", "aws"]] {
        let mut register = Cluster::under_rules(4).0;
        learn(&mut register, clouds[0], 5);
        assert!(change(&mut register, clouds, "a") <= 3_500, "{clouds:?}");
        assert!(change(&mut register, clouds, "b") <= 500, "{clouds:?}");
        assert!(clouds.iter().all(|at| rules(&register, at) == 2));
    }
}

#[test]
fn two_upgraded_clouds_go_on_and_the_third_catches_up_after_its_upgrade() {
    let mut register = Cluster::under_rules(4).0;
    ["aws", "azure"].iter().for_each(|at| learn(&mut register, at, 5));
    for name in ["a", "b", "c"] {
        change(&mut register, &NAMES, name);
    }
    assert_eq!(NAMES.map(|at| rules(&register, at)), [5, 5, 2]);
    // Whatever the third cloud writes meanwhile, the rules do not go down again.
    register.put("gcp", "ann", "account", "d", json!({}));
    register.clouds.passed += 5_000;
    let at = WallMillis(1_000_000 + register.clouds.passed);
    register.clouds.must("gcp", Command::Register(register::Command::Go { at }));
    change(&mut register, &NAMES, "e");
    assert_eq!(NAMES.map(|at| rules(&register, at)), [5, 5, 2]);
    learn(&mut register, "gcp", 5);
    register.settle(&NAMES);
    assert!(register.object("gcp", "account", "d").is_some());
    assert_eq!(table(&register, "gcp"), table(&register, "aws"));
}
