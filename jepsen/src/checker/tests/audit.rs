//! Each invariant of the audit log rejects a constructed bad history, and accepts the corrected one.

use super::*;
use serde_json::{Value, json};

fn entries(ids: &[&str]) -> Value {
    (0..).zip(ids).map(|(position, id)| json!({ "position": position, "id": id, "content": "x" })).collect()
}

fn ended(at: &str, ids: &[&str], digest: &str) -> Value {
    let (digests, confirmed) = ([digest.repeat(64)], json!({ "a": "x", "b": "x", "other": "y" }));
    json!({ "ended": { "at": at, "entries": entries(ids), "digests": digests, "confirmed": confirmed } })
}

fn history<const N: usize>(notes: [Value; N]) -> Vec<What> {
    good(&[]).into_iter().chain(notes.map(|note| What::Noted { workload: "audit".into(), note })).collect()
}

#[test]
fn clouds_that_differ_in_order_or_snapshots_are_found() {
    let beside = |other| history([ended("aws", &["a", "b"], "1"), other]);
    holds(beside(ended("gcp", &["a", "b"], "1")));
    broken(beside(ended("gcp", &["b", "a"], "1")), "different audit logs");
    broken(beside(ended("gcp", &["a", "b"], "2")), "different snapshots");
}

#[test]
fn an_entry_that_moved_after_it_was_read_is_found() {
    let after =
        |id| history([json!({ "read": { "at": "aws", "entries": entries(&[id]) } }), ended("aws", &["a", "b"], "1")]);
    holds(after("a"));
    broken(after("b"), "served b at position 0");
}

#[test]
fn a_missing_repeated_or_unconfirmed_entry_is_found() {
    let listing = |ids: &[&str]| history([json!({ "owed": ["a", "b"] }), ended("aws", ids, "1")]);
    holds(listing(&["b", "a"]));
    broken(listing(&["a"]), "lacks it");
    broken(listing(&["a", "b", "a"]), "lists a twice");
    broken(listing(&["a", "b", "other"]), "not FINAL");
    broken(listing(&["a", "b", "unknown"]), "not FINAL");
}
