//! The audit log. These helpers do what each cloud's leader does: derive, verify, vote, and append pages.

mod anchors;
mod order;
mod snapshots;

use super::*;
use tercet_core::audit::{self, CUT, CUT_NAME, Cut, Derivation, Entry, MAX_ADVANCE, Page};
use tercet_core::records::MemoryRecords;
use tercet_core::register::motion::{self, DesiredState};
use tercet_core::state::State;

pub fn at<'a>(register: &'a Register, label: &str) -> (&'a State, &'a MemoryRecords) {
    let (cloud, state) = &register.clouds.clouds[label];
    (state, &cloud.records)
}

/// Makes one cut, lists it at all clouds, and returns its number.
pub fn cut(register: &mut Register) -> u64 {
    register.settle(&NAMES);
    cut_by(register, &NAMES, MAX_ADVANCE).number
}

/// The first of these clouds proposes a cut, the second adopts it, and all list it.
pub fn cut_by(register: &mut Register, labels: &[&str], limit: u64) -> Cut {
    let cut = propose(register, labels[0], limit).cut().clone();
    vote(register, labels[0], &cut);
    register.clouds.exchange(labels);
    assert_eq!(proposals(register, labels[1]).first(), Some(&cut));
    assert_eq!(verify(register, labels[1], &cut), Ok(()));
    vote(register, labels[1], &cut);
    register.settle(labels);
    for label in labels {
        list(register, label, labels);
        assert_eq!(last(register, label), cut, "{label}");
    }
    cut
}

/// Puts a cut with this size and root into the register, for a test that invents its snapshots. No cloud lists it.
fn invent_cut(register: &mut Register, size: u64, root: Hash) {
    let before = audit::latest_cut(at(register, "aws").1).unwrap().unwrap_or_default();
    let mut cut = before.clone();
    cut.number += 1;
    cut.previous = before.hash();
    cut.size = size;
    cut.root = root;

    for label in ["aws", "azure"] {
        vote(register, label, &cut);
        register.settle(&NAMES);
    }
    assert_eq!(audit::latest_cut(at(register, "aws").1).unwrap(), Some(cut));
}

/// Lets `aws` and `azure` agree on a cut, which no block lists yet.
pub fn agree_on_cut(register: &mut Register) {
    let cut = propose(register, "aws", MAX_ADVANCE).cut().clone();
    for label in NAMES {
        vote(register, label, &cut);
        for to in NAMES.into_iter().filter(|to| *to != label) {
            register.clouds.send_log(&id(label), label, to);
        }
    }
    assert_eq!(at(register, "aws").0.register().waiting(), 1);
}

fn last(register: &Register, label: &str) -> Cut {
    audit::last_cut(at(register, label).1).unwrap().map(|it| it.cut).unwrap_or_default()
}

fn draft(register: &Register, label: &str, limit: u64) -> Cut {
    let (state, records) = at(register, label);
    audit::draft(state, records, &last(register, label), limit).unwrap()
}

fn derive(register: &Register, label: &str, cut: &Cut) -> Option<Derivation> {
    let (state, records) = at(register, label);
    let mut derivation = Derivation::new(state, records, &last(register, label), cut).unwrap()?;
    while !derivation.step(state, records).unwrap() {}
    Some(derivation)
}

fn propose(register: &Register, label: &str, limit: u64) -> Derivation {
    derive(register, label, &draft(register, label, limit)).expect("a cloud holds its own heads")
}

fn proposals(register: &Register, label: &str) -> Vec<Cut> {
    let (state, records) = at(register, label);
    let operations = motion::proposals(state, records, CUT, state.now()).unwrap();
    operations.iter().map(|it| serde_json::from_str(it.spec.as_ref().unwrap().get()).unwrap()).collect()
}

fn verify(register: &Register, label: &str, cut: &Cut) -> Result<(), String> {
    let (state, records) = at(register, label);
    audit::objection(state, records, &last(register, label), cut).unwrap().map_or(Ok(()), Err)?;
    if derive(register, label, cut).unwrap().confirms(cut) { Ok(()) } else { Err("another root".into()) }
}

fn vote(register: &mut Register, label: &str, cut: &Cut) {
    let id = ObjectId::new(CUT, CUT_NAME);
    let replaces = register.object(label, CUT, CUT_NAME).map(|known| known.hash(&id));
    let spec = Some(tercet_core::canonical::canonicalise(&serde_json::to_vec(cut).unwrap()).unwrap());
    let wishes = vec![DesiredState { id, replaces, spec, why: String::new(), fresh_ms: motion::LIFE_MS }];
    let at = WallMillis(1_000_000 + register.clouds.passed);
    register.clouds.must(label, Command::Register(register::Command::Move { at, wishes }));
}

fn append(register: &mut Register, label: &str, page: Page) -> Result<Reply, Rejection> {
    register.clouds.apply(label, Command::Audit(audit::Command::Append(page))).0
}

/// Lists every agreed cut at a cloud. Returns how many pages it had to fetch from `peers`.
pub fn list(register: &mut Register, label: &str, peers: &[&str]) -> usize {
    let mut fetched = 0;
    while let Some(next) = audit::unlisted(at(register, label).1).unwrap() {
        let page = match derive(register, label, &next.cut).filter(|derived| *derived.cut() == next.cut) {
            Some(derived) => derived.page(at(register, label).1, next.next).unwrap(),
            None => {
                fetched += 1;
                let stored = |peer: &&str| Page::stored(at(register, peer).1, next.cut.number, next.next).unwrap();
                peers.iter().find_map(stored).expect("a peer has listed it")
            }
        };
        append(register, label, page).unwrap();
    }
    fetched
}

fn entries(register: &Register, label: &str) -> Vec<Entry> {
    audit::entries(at(register, label).1, 0, usize::MAX).unwrap()
}
