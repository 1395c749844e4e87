//! Linearizability of values: reads at stale nodes in the simulation, and the checker on constructed histories.

use jepsen::checker::{Run, Verdict};
use jepsen::history::{Record, What};
use jepsen::sim::stale_reads::{Case, run};
use jepsen::workload::values::{NAME, Note, Outcome, Request, check};

#[test]
fn an_isolated_follower_and_a_lagging_cloud_serve_no_stale_value() {
    assert_eq!(run(0, Case::IsolatedFollower), Verdict::Holds);
}

#[test]
fn a_deposed_leader_and_a_lagging_cloud_serve_no_stale_value() {
    assert_eq!(run(0, Case::DeposedLeader), Verdict::Holds);
}

#[test]
fn a_renewed_cloud_and_a_lagging_cloud_serve_no_stale_value() {
    assert_eq!(run(0, Case::Renewed), Verdict::Holds);
}

#[test]
fn a_planted_stale_read_is_caught() {
    let verdict = run(0, Case::WithoutBarrier);
    assert!(matches!(&verdict, Verdict::Broken(why) if why.contains("Read { version: 1,")), "{verdict:?}");
}

type Step = (Request, Outcome);

/// The steps of a round are concurrent, and each round starts after the one before has ended.
fn verdict<'a>(rounds: impl IntoIterator<Item = &'a [Step]>) -> &'static str {
    let mut notes = Vec::new();
    for round in rounds {
        let steps = || (0..).zip(round.iter().cloned());
        notes.extend(steps().map(|(client, (request, _))| Note::Invoked { client, name: "sync".into(), request }));
        notes.extend(steps().map(|(client, (_, outcome))| Note::Returned { client, outcome }));
    }
    let (layer, seed, clouds, nodes, liars, version) = Default::default();
    let notes = notes.iter().map(|note| What::Noted { workload: NAME.into(), note: serde_json::json!(note) });
    let all = [What::Run { layer, seed, clouds, nodes, liars, version }].into_iter().chain(notes);
    check(&Run::of(&Vec::from_iter(all.map(|what| Record { time_ns: 0, what }))).unwrap()).name()
}

fn read(version: u64, text: &str) -> Step {
    (Request::Get, Outcome::Read { version, text: Some(text.into()) })
}

fn put(replaces: u64, text: &str) -> Step {
    let request = Request::Write { text: Some(text.into()), version: Some(replaces), force: false };
    (request, Outcome::Written { version: replaces + 1, changed: true })
}

fn unknown(replaces: u64, text: &str) -> Step {
    (Request::Write { text: Some(text.into()), version: None, force: false }, Outcome::Unknown { replaces })
}

#[test]
fn an_old_version_may_be_read_only_during_the_write() {
    let steps = [put(0, "a"), read(1, "a"), put(1, "b"), read(1, "a")];
    assert_eq!((verdict(steps.chunks(2)), verdict(steps.chunks(1))), ("holds", "BROKEN"));
}

#[test]
fn exactly_one_of_two_concurrent_swaps_wins() {
    let loses = |text| (put(0, text).0, Outcome::Conflict);
    assert_eq!(verdict([put(0, "a"), loses("b"), read(1, "a")].chunks(2)), "holds");
    assert_eq!(verdict([put(0, "a"), put(0, "b")].chunks(2)), "BROKEN");
    assert_eq!(verdict([loses("a"), loses("b")].chunks(2)), "BROKEN");
}

#[test]
fn a_version_is_not_reused_after_a_deletion() {
    let delete = Request::Write { text: None, version: None, force: false };
    for (version, expected) in [(3, "holds"), (1, "BROKEN")] {
        let deleted = (delete.clone(), Outcome::Written { version: 0, changed: true });
        let created = (put(0, "b").0, Outcome::Written { version, changed: true });
        assert_eq!(verdict([put(0, "a"), deleted, created, read(version, "b")].chunks(1)), expected);
    }
}

#[test]
fn an_unknown_write_may_take_effect_late_but_not_after_a_newer_version() {
    let then = |steps: [Step; 2]| verdict([[put(0, "a"), unknown(1, "b")], steps].concat().chunks(1));
    assert_eq!(then([read(1, "a"), read(2, "b")]), "holds");
    assert_eq!(then([put(1, "c"), read(2, "c")]), "holds");
    assert_eq!(then([read(2, "b"), read(1, "a")]), "BROKEN");
    assert_eq!(then([put(1, "c"), read(3, "b")]), "BROKEN");
}

#[test]
fn a_stale_read_is_found_at_the_end_of_a_long_concurrent_history() {
    let round = |at: u64| {
        let text = at.to_string();
        [unknown(at, "lost"), put(at, &text), read(at + 1, &text), read(at + 1, &text)]
    };
    let mut steps = Vec::from_iter((0..40).flat_map(round));
    assert_eq!(verdict(steps.chunks(4)), "holds");
    steps.push(read(39, "38"));
    assert_eq!(verdict(steps.chunks(4)), "BROKEN");
}
