//! The simulation and its command line.

use jepsen::sim::run::{Options, Prepare, run};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

pub fn jepsen(args: &[&str]) -> (bool, String, String) {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen")).args(args).current_dir(folder.path()).output();
    let output = output.expect("the program of this package runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn seeds_hold_every_invariant_and_run_twice_alike() {
    let (good, told, errors) = jepsen(&["sim", "--seeds", "0..2", "--sim-time", "90s", "--twice", "-o", "json"]);
    eprintln!("{errors}");
    assert!(good, "{told}\n{errors}");
    let told: Value = serde_json::from_str(&told).expect("JSON");
    assert_eq!(told["seeds"], 2);
    assert!(told["acknowledged"].as_u64() > Some(20), "{told}");
    assert!(told["commitsAcrossStores"].as_u64() > Some(20), "{told}");
}

#[test]
fn a_convicted_cloud_is_replaced_and_then_another_one_lies() {
    let (good, told, errors) = jepsen(&["sim", "--seeds", "6", "--sim-time", "40s", "-o", "json"]);
    assert!(good, "{told}\n{errors}");
    let told: Value = serde_json::from_str(&told).expect("JSON");
    assert_eq!(told["seedsWithReplacementAfterConviction"], 1, "{told}");
}

#[test]
fn a_campaign_fails_if_too_few_seeds_exercise_an_invariant() {
    // Seed 2 has no audit log, whose invariants are the first of the optional ones.
    let (good, told, errors) = jepsen(&["sim", "--seeds", "2", "--sim-time", "20s", "--min-exercised", "1"]);
    assert!(!good && errors.contains("0 seeds exercised \"honest clouds have the same audit log"), "{told}\n{errors}");
}

#[test]
fn a_replay_tells_its_story_and_keeps_history_and_report() {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let out = folder.path().join("kept");
    let out = out.to_str().expect("a path of letters");
    let (good, story, errors) = jepsen(&["replay", "--seed", "5", "--sim-time", "1m", "--trace", "--out", out]);
    assert!(good, "{errors}");
    // The last one is its last line but for the nodes' ends.
    for told in ["gcp-1 starts", "leads in term", "fault 0", "everything is healed", " records"] {
        assert!(story.contains(told), "no {told:?} in the trace:\n{story}");
    }
    for file in ["history.jsonl", "history.edn", "report.html", "repro.sh"] {
        assert!(folder.path().join("kept").join(file).exists(), "no {file}");
    }
}

#[test]
fn wrong_arguments_are_refused_with_an_example() {
    for (args, hint) in [
        (["sim", "--seeds", "5..5"], "0..200"),
        (["sim", "--sim-time", "10d"], "10m"),
        (["replay", "--seed", "x"], "invalid"),
    ] {
        let (good, _, errors) = jepsen(&args);
        assert!(!good && errors.contains(hint), "{args:?}: {errors}");
    }
}

#[test]
fn a_rollout_ends_once_the_clocks_that_kept_two_clouds_from_hearing_devices_are_corrected() {
    let prepare: Prepare = Box::new(|cluster| {
        for (cloud, by_ms) in [("aws", -1_200_000), ("gcp", 1_200_000)] {
            cluster.seats_of(cloud).iter().for_each(|seat| cluster.with(seat, |place| place.wall.step(by_ms)));
        }
    });
    let (trace, sim_time) = (tempfile::NamedTempFile::new().expect("a temporary file"), Duration::from_secs(60));
    let file = Box::new(trace.reopen().expect("the file exists"));
    // Seed 1 has rollouts.
    let report =
        run(Options { seed: 1, sim_time, trace: Some(file), frames: false, liar: None, prepare: Some(prepare) });
    assert_eq!(jepsen::checker::failures(&report.history), []);
    assert!(std::fs::read_to_string(trace.path()).expect("a trace is text").contains("and is corrected"));
}
