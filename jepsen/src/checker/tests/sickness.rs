//! A sick cloud that nobody notices, or that stops the service.

use super::*;
use crate::checker::sickness::{NAME, Note, PAUSE_LIMIT_MS, VERDICT_LIMIT_MS, Work};

/// A good history, followed by a fault in which these notes repeat for longer than both limits.
fn sick(notes: &[Note]) -> Vec<What> {
    let noted = |note: &Note| What::Noted { workload: NAME.into(), note: serde_json::to_value(note).unwrap() };
    let mut all = good(&[]);
    all.push(noted(&Note::Began { fault: "hung-cloud-disks".into(), owed: vec![Work::Final, Work::Delivered] }));
    // Records are 100 ms apart.
    all.extend(notes.iter().cycle().take(VERDICT_LIMIT_MS.max(PAUSE_LIMIT_MS) as usize / 100 + 10).map(noted));
    all.push(noted(&Note::Ended));
    all
}

fn verdict(is_healthy: bool) -> Note {
    Note::Verdict { at: "aws".into(), is_healthy }
}

#[test]
fn a_healthy_verdict_is_found_unless_events_are_sealed() {
    use {Note::Done, Work::*};
    holds(sick(&[Done(Final), Done(Delivered), verdict(false)]));
    holds(sick(&[Done(Final), Done(Delivered), Done(Sealed), verdict(true)]));
    broken(sick(&[Done(Final), Done(Delivered), verdict(true)]), "aws says healthy after nothing was SEALED");
}

#[test]
fn a_service_that_stops_beside_a_sick_cloud_is_found() {
    broken(sick(&[Note::Done(Work::Final), verdict(false)]), "nothing was Delivered");
    broken(sick(&[Note::Done(Work::Delivered), verdict(false)]), "nothing was Final");
}
