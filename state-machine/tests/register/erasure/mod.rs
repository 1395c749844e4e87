//! Erasure and retention. These helpers do what each cloud's leader does: erase what is due, and ask the others about missing bodies.

mod requests;
mod retention;

pub use retention::{expire_all, keep};

use crate::register::audit::at;
use crate::register::cluster::Cluster;
use crate::register::*;
use tercet_core::erasure::{self, Holding, Progress};
use tercet_core::ids::Tag;

fn shop() -> TenantId {
    TenantId::new("shop").unwrap()
}

/// Each event's payload is this, followed by its id.
const PERSONAL: &str = "personal-data-of-";

fn payload(event: &str) -> String {
    format!("\"{PERSONAL}{event}\"")
}

/// Submits an event and lets all clouds seal it.
fn sealed(cluster: &mut Cluster, tenant: &str, event: &str) -> Tag {
    let tag = cluster.0.clouds.submit("aws", tenant, event, &payload(event)).unwrap().tag;
    cluster.0.clouds.exchange(&NAMES);
    tag
}

/// Orders an event of `shop` to be erased, as ann.
pub fn order(register: &mut Register, label: &str, tag: &Tag) -> Hash {
    register.put(label, "ann", erasure::ERASURE, &format!("shop/{tag}"), json!({}))
}

/// One cloud erases what is due. `peers` answer for the bodies that it lacks.
pub fn work(register: &mut Register, label: &str, peers: &[&str]) {
    for _ in 0..100 {
        let (state, records) = at(register, label);
        let mut commands = erasure::expiring(records).unwrap();
        commands.extend(erasure::due((state, state.queues()), records, &mut None).unwrap());
        let agreed = |tag: Tag| {
            let holding = |peer: &&str| erasure::holding(at(register, peer).0, at(register, peer).1, &tag).unwrap();
            let answers: Vec<Holding> = peers.iter().map(holding).collect();
            Some((tag, erasure::agreed_marker(&answers)?.clone()))
        };
        let markers: Vec<_> =
            erasure::unexplained(state, records, &mut None).unwrap().into_iter().filter_map(agreed).collect();
        commands.extend((!markers.is_empty()).then_some(erasure::Command::Adopt { markers }));
        if commands.is_empty() {
            return;
        }
        commands.into_iter().for_each(|command| drop(register.clouds.must(label, Command::Erasure(command))));
    }
    panic!("{label} never finishes erasing");
}

fn others(label: &str) -> Vec<&'static str> {
    NAMES.into_iter().filter(|other| *other != label).collect()
}

/// All clouds execute what waits, see that the others did, and erase.
pub fn work_everywhere(register: &mut Register) {
    register.seal();
    NAMES.iter().for_each(|label| work(register, label, &others(label)));
}

/// A cloud loses its state, and gets back what the others have.
pub fn renew(register: &mut Register, label: &str) {
    register.clouds.lose(label);
    register.clouds.reopen(label);
    others(label).iter().for_each(|other| register.clouds.introduce_all(other));
    register.settle(&NAMES);
}

/// Whether any row of a cloud contains these bytes.
pub fn stores(register: &Register, label: &str, needle: impl AsRef<[u8]>) -> bool {
    let ((state, records), needle) = (at(register, label), needle.as_ref());
    let mut rows = records.0.clone().into_iter().chain(state.hot_rows());
    rows.any(|(key, value)| [key, value].iter().any(|bytes| bytes.windows(needle.len()).any(|part| part == needle)))
}

/// Which of the three clouds store an event's payload.
fn holders(cluster: &Cluster, event: &str) -> [bool; 3] {
    NAMES.map(|label| stores(&cluster.0, label, payload(event)))
}

fn progress(cluster: &Cluster, label: &str, tag: &Tag) -> Progress {
    let (state, records) = at(&cluster.0, label);
    erasure::progress_of((state, state.queues()), records, &shop(), tag).unwrap()
}

/// The marker that all three clouds have.
fn marker(cluster: &Cluster, tag: &Tag) -> erasure::Marker {
    let markers = NAMES.map(|label| erasure::marker(at(&cluster.0, label).1, tag).unwrap());
    assert!(markers.iter().all(|marker| *marker == markers[0]), "{markers:?}");
    markers[0].clone().expect("it is erased")
}

fn assert_nobody_is_accused(cluster: &Cluster) {
    NAMES.iter().for_each(|label| assert!(at(&cluster.0, label).0.evidence_ids().is_empty(), "{label}"));
}
