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
fn a_queue_that_is_declared_on_one_side_of_a_fork_loses_no_message() {
    // In this run, twins fork a cloud under the workload of the queues.
    let (good, told, errors) = jepsen(&["sim", "--seeds", "700399", "--sim-time", "50s", "-o", "json"]);
    assert!(good, "{told}{errors}");
    let told: Value = serde_json::from_str(&told).unwrap();
    assert_eq!(told["seedsWithReplacementAfterConviction"], 1, "{told}");
}

#[test]
fn a_campaign_fails_if_too_few_seeds_exercise_an_invariant() {
    // Seed 2 has no audit log, whose invariants are the first of the optional ones.
    let (good, told, errors) = jepsen(&["sim", "--seeds", "2", "--sim-time", "20s", "--min-exercised", "1"]);
    assert!(
        !good && told.contains("FAIL: 0 seeds exercised \"honest clouds have the same audit log"),
        "{told}\n{errors}"
    );
}

#[test]
fn chosen_faults_take_effect_and_the_run_says_so_in_a_few_lines() {
    let faults = "kill-node,isolate-cloud,disk-full";
    let (good, told, errors) = jepsen(&["sim", "--seeds", "60", "--sim-time", "30s", "--faults", faults, "--report"]);
    assert!(good && errors.is_empty() && told.lines().count() <= 20, "{told}\n{errors}");
    let injected = told.lines().find(|line| line.starts_with("faults")).expect("a line of faults");
    assert!(faults.split(',').all(|fault| injected.contains(fault)), "{told}");
    assert!(told.contains("sim-60/report.html") && told.lines().last().unwrap().starts_with("PASS: "), "{told}");
}

#[test]
fn a_run_that_proves_nothing_says_so_last_and_fails() {
    let (good, told, errors) = jepsen(&["sim", "--seeds", "60", "--sim-time", "1s"]);
    assert!(!good && told.lines().last().unwrap().starts_with("FAIL: the run proves nothing"), "{told}\n{errors}");
}

#[cfg(feature = "mutants")]
#[test]
fn a_failure_has_its_first_cause_on_top_and_its_command_repeats_it_with_the_state() {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_jepsen"));
    let shell = |command: &str| {
        let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let output =
            Command::new("sh").args(["-c", command]).env("PATH", path).current_dir(folder.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };

    let told = shell("TERCET_MUTANT=QuorumOfOne jepsen sim --seeds 60 --sim-time 15s");
    let lines = Vec::from_iter(told.lines());
    assert!(lines.len() <= 20 && lines[1].starts_with("cause") && lines[lines.len() - 1].starts_with("FAIL"), "{told}");

    let again = shell(lines.iter().find_map(|line| line.strip_prefix("repeat")).expect("a command"));
    for part in [lines[1], lines[2], "clock +", "register: height", "audited by", "alert"] {
        assert!(again.contains(part), "no {part:?} in:\n{again}");
    }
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
        (["sim", "--faults", "crash"], "kill-leader"),
        (["sim", "--faults=ring", "--liar=mutate"], "leave out --faults"),
        (["sim", "--faults=lost-state", "--liar=twins"], "promises nothing"),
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
