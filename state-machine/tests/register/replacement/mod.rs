//! Root updates, and the replacement of a cloud. These helpers fork gcp, and forge what a cloud's keys can sign.

mod blocks;
mod keys;
mod liars_root_key;
mod lies;
mod orders;
mod quarantines;
mod recovery;
mod repeated_keys;
mod successor;

use super::*;
use tercet_core::certificate::Certificate;
use tercet_core::ids::Tag;
use tercet_core::mirrors::{ChunkOutcome, LogChunk};
use tercet_core::state::State;
use tercet_core::transparency::{self, Frontier, Leaf, NoteBody, Open, Predecessor, SignedNote, Verdict, leaf_hash};
use tercet_core::wire::sha256;

const PEERS: [&str; 2] = ["aws", "azure"];

/// The events of [`fork`], and the level that each has once gcp's successor has caught up.
const EVENTS: [(&str, &str, &str); 7] = [
    ("shop", "before", "SEALED"),
    ("shop", "left", "SEALED"),
    ("shop", "right", "SEALED"),
    ("shop", "both", "FINAL REVIEW CONFLICT dissent"),
    ("bank", "with-aws", "FINAL REVIEW"),
    ("bank", "with-azure", "FINAL REVIEW"),
    ("shop", "meanwhile", "SEALED"),
];

/// gcp shows one branch of its log to aws and a longer one to azure, and is convicted. The two go on without it.
fn fork(clouds: &mut Clouds) {
    clouds.submit("gcp", "shop", "before", "A").unwrap();
    clouds.exchange(&NAMES);
    clouds.twin("gcp");
    for (gcp, peer, event, payload) in [("gcp", "aws", "left", "A"), ("gcp-twin", "azure", "right", "B")] {
        let manual = format!("with-{peer}");
        clouds.submit(gcp, "shop", event, payload).unwrap();
        clouds.submit(gcp, "shop", "both", payload).unwrap();
        clouds.submit(gcp, "bank", &manual, payload).unwrap();
        clouds.exchange(&[gcp, peer]);
        for label in [gcp, peer] {
            clouds.decide(label, &manual, payload, Verdict::Confirm).unwrap();
        }
        clouds.exchange(&[gcp, peer]);
    }
    clouds.submit("gcp-twin", "bank", "undecided", "B").unwrap();
    clouds.exchange(&["gcp-twin", "azure"]);
    clouds.submit("aws", "shop", "meanwhile", "A").unwrap();
    clouds.exchange(&PEERS);
    assert_eq!(convicted(clouds), [true, true, false]);
}

fn forked() -> Clouds {
    let mut clouds = Clouds::default();
    fork(&mut clouds);
    clouds
}

/// Replaces a cloud, and lets its successor catch up.
fn replace(clouds: &mut Clouds, label: &str) {
    clouds.replace(label);
    clouds.exchange(&NAMES);
    assert_healthy(clouds);
}

/// Lets gcp's successor open its epoch. The other clouds hear nothing of it.
fn open_unheard(clouds: &mut Clouds) {
    while PEERS.map(|peer| clouds.send(peer, "gcp")).contains(&true) {}
    assert!(state(clouds, "gcp").may_vote());
}

fn state<'a>(clouds: &'a Clouds, label: &str) -> &'a State {
    &clouds.clouds[label].1
}

/// Whether each cloud holds gcp for convicted.
fn convicted(clouds: &Clouds) -> [bool; 3] {
    NAMES.map(|label| state(clouds, label).is_flagged(&id("gcp")))
}

#[track_caller]
fn assert_healthy(clouds: &Clouds) {
    for label in NAMES {
        let state = state(clouds, label);
        assert!(state.may_vote() && clouds.lacking_heads(label).is_empty(), "{label} does not vote, or lacks a log");
        assert_eq!(state.disputes(), [], "{label}");
        for of in NAMES.map(id) {
            assert!(!state.is_flagged(&of) && !state.awaits_successor(&of), "{label} does not count on {of}");
        }
    }
}

/// Every cloud gives the events of [`fork`] their expected levels and marks.
#[track_caller]
fn assert_levels(clouds: &Clouds) {
    for (tenant, event, expected) in EVENTS {
        assert_eq!(NAMES.map(|label| level(clouds, label, tenant, event)), [expected; 3], "{event}");
    }
}

/// An event that is submitted to gcp now is SEALED everywhere, and has a certificate.
#[track_caller]
fn assert_seals(clouds: &mut Clouds, event: &str) {
    clouds.submit("gcp", "shop", event, "A").unwrap();
    clouds.exchange(&NAMES);
    assert_eq!(NAMES.map(|label| certified(clouds, label, "shop", event)), [Some(Level::Sealed); 3], "{event}");
    assert_healthy(clouds);
}

/// An event's level and marks.
fn level(clouds: &Clouds, label: &str, tenant: &str, event: &str) -> String {
    clouds.show(label, tenant, event).lines().next().unwrap().to_owned()
}

fn certificate(clouds: &Clouds, label: &str, tenant: &str, event: &str) -> Option<Vec<u8>> {
    let ((cloud, state), content) = (&clouds.clouds[label], clouds.content(tenant, event, ""));
    let built = state.certificate(&cloud.records, &clouds.note(label)?, &content.tenant, &content.key);
    built.unwrap().map(|certificate| certificate.bytes())
}

/// The level that a cloud's certificate proves under the latest trust bundle.
fn certified(clouds: &Clouds, label: &str, tenant: &str, event: &str) -> Option<Level> {
    let bytes = certificate(clouds, label, tenant, event)?;
    Some(Certificate::verify(&bytes, &clouds.trust()).unwrap().level)
}

fn tag(clouds: &Clouds, tenant: &str, event: &str) -> Tag {
    let content = clouds.content(tenant, event, "");
    state(clouds, "aws").tag(&content.tenant, &content.key).unwrap()
}

/// The leaves of a cloud's own current log.
fn leaves(clouds: &Clouds, label: &str) -> Vec<Leaf> {
    (0..state(clouds, label).own_size()).map(|index| clouds.leaf(label, &id(label), index)).collect()
}

/// Whether a cloud has voted on an event in its current epoch.
fn has_voted(clouds: &Clouds, label: &str, tenant: &str, event: &str) -> bool {
    leaves(clouds, label).iter().any(|leaf| matches!(leaf, Leaf::Vote(vote) if vote.tag == tag(clouds, tenant, event)))
}

/// A vote for a content that no cloud holds.
fn invented_vote(tag: Tag) -> Leaf {
    let (content, envelope) = (Hash([1; 32]), Hash([2; 32]));
    Leaf::Vote(transparency::Vote { config: 0, tag, verdict: Verdict::Confirm, content, envelope })
}

/// A whole log of these leaves, under the cloud's current checkpoint after `change`, signed by its node.
fn forge(clouds: &Clouds, label: &str, leaves: Vec<Leaf>, change: impl FnOnce(&mut NoteBody)) -> LogChunk {
    let ((cloud, state), mut frontier) = (&clouds.clouds[label], Frontier::default());
    leaves.iter().for_each(|leaf| frontier.append(leaf_hash(&leaf.bytes())));
    let mut body = NoteBody { size: frontier.size(), root: frontier.root(), ..state.note_body().unwrap() };
    change(&mut body);
    let signatures = vec![body.sign(&format!("{}-1", cloud.id).parse().unwrap(), &cloud.key)];
    let (cloud, epoch, note) = (cloud.id.clone(), body.origin.epoch, SignedNote { body, signatures });
    LogChunk { cloud, epoch, first_index: 0, leaves, note, consistency: Vec::new(), bodies: Vec::new() }
}

/// The cloud's log with further leaves.
fn extended(clouds: &Clouds, label: &str, more: impl IntoIterator<Item = Leaf>) -> LogChunk {
    forge(clouds, label, leaves(clouds, label).into_iter().chain(more).collect(), |_| ())
}
