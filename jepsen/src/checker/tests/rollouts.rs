//! Each invariant of rollouts rejects a constructed bad history, and accepts the corrected one.

use super::*;
use serde_json::{Value, json};

fn device(what: &str, device: &str) -> Value {
    json!({ what: { "device": device } })
}

fn answered(devices: &[&str]) -> Value {
    json!({ "answered": { "devices": devices, "took_ms": 0 } })
}

/// Two replicas serve. Then r0 is out of DNS for so many records, of 100 ms each, before the rest happens.
fn history(waited: usize, rest: impl IntoIterator<Item = Value>) -> Vec<What> {
    let serving = [device("healthy", "r0"), device("healthy", "r1"), answered(&["r0", "r1"])];
    let notes = serving.into_iter().chain(vec![answered(&["r1"]); waited]).chain(rest);
    let mut all = good(&[]);
    all.extend(notes.map(|note| What::Noted { workload: "rollouts".into(), note }));
    all
}

#[test]
fn a_stop_within_the_ttl_is_found() {
    holds(history(50, [device("stopped", "r0")]));
    broken(history(40, [device("stopped", "r0")]), "4100 ms after it was in every answer");
    holds(history(0, [device("hung", "r0"), device("stopped", "r0")]));
}

#[test]
fn a_stop_of_the_last_healthy_replica_is_found_unless_another_has_just_hung() {
    let idle = || vec![answered(&[]); 50];
    let both = |between: Vec<Value>| history(0, idle().into_iter().chain(between).chain([device("stopped", "r1")]));
    broken(both(vec![device("stopped", "r0")]), "no other replica was healthy");
    holds(both(vec![device("stopped", "r0"), device("healthy", "r0")]));
    holds(both(vec![device("hung", "r0")]));
    broken(both([vec![device("hung", "r0")], vec![answered(&[]); 600]].concat()), "no other replica was healthy");
}

#[test]
fn an_end_with_mixed_broken_or_missing_replicas_is_found() {
    let ended = |images: &[&str]| history(0, [json!({ "ended": { "images": images } })]);
    holds(ended(&["good:2"; 3]));
    for images in [&["good:1", "good:2", "good:2"][..], &["crash:3"; 3], &["good:2"; 2], &["good:2"; 4]] {
        broken(ended(images), "the last rollout left");
    }
}

#[test]
fn a_stop_beside_a_standby_that_stays_out_of_sync_is_found() {
    let stop = |behind: &str, waited: usize| {
        let replaced = json!({ "replaced": { "device": "r0", "image": null, "was_primary": false } });
        let notes = [device("healthy", "r2"), device("behind", behind)].into_iter();
        history(50, notes.chain(vec![answered(&["r1"]); waited]).chain([replaced, device("stopped", "r0")]))
    };
    holds(stop("r1", 10));
    holds(stop("r0", 600));
    broken(stop("r1", 600), "when r1 was out of sync");
}

#[test]
fn a_deceived_device_is_found() {
    holds(history(0, [device("lied", "r0")]));
    broken(history(0, [device("lied", "r0"), json!({ "deceived": { "what": "r0 took chosen:1" } })]), "chosen:1");
}

#[test]
fn a_rollback_of_the_register_excuses_only_the_stop_that_it_causes() {
    holds(history(0, [device("rolled-back", "r0"), device("stopped", "r0")]));
    broken(
        history(0, [device("rolled-back", "r0"), device("stopped", "r0"), device("stopped", "r1")]),
        "in every answer",
    );
}
