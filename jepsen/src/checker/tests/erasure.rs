//! Each invariant of erasure rejects a constructed bad history, and accepts the corrected one.

use super::*;
use serde_json::{Value, json};

fn noted(note: Value) -> What {
    What::Noted { workload: "erasure".into(), note }
}

fn gone() -> What {
    noted(json!({ "gone": { "at": "aws", "event": 1 } }))
}

fn held(at: &str) -> What {
    noted(json!({ "held": { "at": at, "event": 1, "how": "returned" } }))
}

fn history(whats: impl IntoIterator<Item = What>) -> Vec<What> {
    let mut all = good(&[]);
    before_healing(&mut all, whats);
    all
}

#[test]
fn a_payload_that_returns_is_found_unless_its_cloud_lost_its_state_in_between() {
    holds(history([held("aws"), gone(), held("gcp")]));
    broken(history([gone(), held("aws")]), "returned the payload of event 1");
    let loss = |cloud| [began(2, LOST_STATE, &[cloud]), proven(2), What::FaultEnded { number: 2 }];
    holds(history([gone()].into_iter().chain(loss("aws")).chain([held("aws")])));
    broken(history([gone()].into_iter().chain(loss("gcp")).chain([held("aws")])), "after it was gone");
    broken(history(loss("aws").into_iter().chain([gone(), held("aws")])), "after it was gone");
}

#[test]
fn a_payload_on_a_clean_disk_and_a_missing_bystander_are_found() {
    let kept = |is_held: bool| noted(json!({ "kept": { "at": "aws", "event": 3, "is_held": is_held } }));
    holds(history([gone(), kept(true)]));
    broken(history([gone(), kept(false)]), "which nobody erased");
    broken(history([noted(json!({ "on-disk": { "node": "aws-2", "event": 1 } }))]), "its disk has the payload");
}
