//! Confirmers in the simulation, beside the other workloads, and their checkers on constructed histories.

use jepsen::checker::{Run, Verdict, check};
use jepsen::history::{Record, What};
use jepsen::sim::cluster::{CLOUDS, key_of};
use jepsen::sim::run::{Options, run};
use jepsen::sim::swarm::Lie;
use jepsen::workload::confirmers::workload;
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn outsiders_and_a_liar_try_to_decide_and_every_invariant_of_confirmers_holds() {
    for liar in [None, Some(Lie::TwoContents)] {
        let sim_time = Duration::from_secs(15);
        let history = run(Options { seed: 4, sim_time, trace: None, frames: false, liar, prepare: None }).history;
        for judged in check(&history) {
            let is_own = workload().check().iter().any(|(name, _)| *name == judged.invariant);
            // So short a run may be rejected for having too few events.
            let is_wrong = judged.verdict.fails() && judged.verdict.name() != "REJECTED";
            assert!(!is_wrong && (judged.verdict.holds() || !is_own), "{liar:?}: {judged:?}");
        }
        let has_note = |is: &dyn Fn(&Value) -> bool| {
            history.iter().any(|record| matches!(&record.what, What::Noted { note, .. } if is(note)))
        };
        for outsider in ["removed", "other-cloud", "submitter", "unsigned", "replay"] {
            assert!(has_note(&|note| note["answered"]["by"] == outsider), "{liar:?}: no try of {outsider}");
        }
        assert_eq!(has_note(&|note| note["forged"].is_object()), liar.is_some());
    }
}

fn hash() -> String {
    "01".repeat(32)
}

fn decision(cloud: &str) -> Value {
    let decision = json!({
        "event": { "source": "", "id": "last" }, "tag": hash(), "contentHash": hash(), "cloud": cloud,
        "verdict": "confirm", "reason": "", "account": cloud, "at": 0,
    });
    json!({ "decision": decision, "key": key_of(cloud).public(), "signature": "00".repeat(64) })
}

/// A FINAL event at aws, with the votes and the decisions of these clouds.
fn event(votes: &[&str], decisions: &[&str]) -> Value {
    let vote = |cloud| json!({ "cloud": cloud, "verdict": "confirm", "contentHash": hash(), "epoch": "", "index": 0, "auditedBy": [] });
    json!({
        "at": "aws", "id": "last", "tag": hash(), "is_pending": false, "confirmed": hash(),
        "votes": Vec::from_iter(votes.iter().map(vote)),
        "decisions": Vec::from_iter(decisions.iter().copied().map(decision)),
    })
}

/// Why the invariants fail, if the confirmers of `signers` have signed before the note.
fn failures(liars: &[&str], signers: &[&str], note: Value) -> String {
    let signed = signers.iter().map(|cloud| json!({ "signed": { "by": "confirmer", "signed": decision(cloud) } }));
    let notes = signed.chain([note]).map(|note| What::Noted { workload: "confirmers".into(), note });
    let (layer, seed, clouds, nodes, version) = Default::default();
    let liars = liars.iter().map(|liar| (*liar).to_owned()).collect();
    let all = [What::Run { layer, seed, clouds, nodes, liars, version }].into_iter().chain(notes);
    let history = Vec::from_iter(all.map(|what| Record { time_ns: 0, what }));
    let run = Run::of(&history).expect("it begins with its run");
    let verdicts = workload().check().iter().map(|(_, check)| check(&run)).filter(Verdict::fails);
    verdicts.filter_map(|verdict| verdict.why().map(ToOwned::to_owned)).collect()
}

#[track_caller]
fn holds(failures: &str) {
    assert_eq!(failures, "");
}

#[track_caller]
fn broken(failures: &str, why: &str) {
    assert!(failures.contains(why), "{failures}");
}

const TWO: &[&str] = &["aws", "gcp"];

#[test]
fn only_a_liar_votes_without_its_confirmer() {
    let shown = |votes| json!({ "shown": event(votes, &["aws"]) });
    holds(&failures(&[], TWO, shown(TWO)));
    holds(&failures(&["gcp"], &["aws"], shown(TWO)));
    broken(&failures(&[], &["aws"], shown(TWO)), "that its confirmer did not sign");
    broken(&failures(&[], &["aws"], shown(&["aws"])), "too few decisions");
    let accepted = json!({ "answered": { "at": "aws", "by": "removed", "id": "last", "is_accepted": true } });
    broken(&failures(&[], &[], accepted), "accepted an outsider's decision");
}

#[test]
fn a_stored_decision_that_no_confirmer_signed_is_found() {
    broken(&failures(&["gcp"], &["aws"], json!({ "shown": event(TWO, TWO) })), "stores a forged decision for gcp");
}

#[test]
fn a_missing_decision_a_missed_event_and_an_incomplete_erasure_are_found() {
    let ended = |events: Value, ordered: Value| {
        let ended = json!({
            "at": "aws", "honest": CLOUDS, "events": events, "decisions": [format!("{}/aws", hash())],
            "accepted": [decision("aws")["decision"]], "ordered": ordered,
        });
        failures(&[], TWO, json!({ "ended": ended }))
    };
    holds(&ended(json!([event(TWO, TWO)]), json!([])));
    broken(&ended(json!([event(TWO, &["aws"])]), json!([])), "without its decision");
    broken(&ended(json!([event(&["gcp"], &["gcp"])]), json!([])), "lacks the decision of aws");
    let mut missed = event(&["gcp"], &["gcp"]);
    (missed["is_pending"], missed["confirmed"]) = (json!(true), Value::Null);
    broken(&ended(json!([missed]), json!([])), "still waits at aws");
    broken(&ended(json!([event(TWO, TWO)]), json!([hash()])), "has not erased last");
    broken(&ended(json!([]), json!([hash()])), "whose event is erased or unknown");
}
