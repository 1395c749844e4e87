//! Receipts, schedules, and a cloud's attempts to anchor.

use super::*;
use tercet_core::audit::anchors::{self, Attempt, Block, Method, Observation, RECEIPT, Receipt, Schedule, Stage, Step};
use tercet_core::audit::snapshot::{self, SNAPSHOT, Snapshot};

const TWO: [&str; 2] = ["aws", "gcp"];

fn want(register: &mut Register, clouds: &[&str], id: ObjectId, spec: Option<&impl serde::Serialize>) {
    let replaces = register.object("aws", &id.kind, &id.name).map(|known| known.hash(&id));
    let spec = spec.map(|spec| tercet_core::canonical::canonicalise(&serde_json::to_vec(spec).unwrap()).unwrap());
    let wish = DesiredState { id, replaces, spec, why: String::new(), fresh_ms: motion::LIFE_MS };
    for cloud in clouds {
        let (at, wishes) = (WallMillis(1_000_000 + register.clouds.passed), vec![wish.clone()]);
        register.clouds.must(cloud, Command::Register(register::Command::Move { at, wishes }));
        register.settle(&NAMES);
    }
}

/// Three clouds with one snapshot at the start of each of these days.
fn with_snapshots(days: &[&str]) -> Register {
    let (mut register, none) = (Register::default(), Hash([0; 32]));
    let mut previous = none;
    for (day, number) in days.iter().zip(1..) {
        let (federation, time) = (register.clouds.fed, WallMillis::from_rfc3339(&format!("{day}T00:00:00Z")).unwrap());
        let [cuts_root, usage_root, ledger_root] = [none; 3];
        let log_root = tercet_core::transparency::empty_root();
        invent_cut(&mut register, 0, log_root);
        let snapshot = Snapshot {
            federation,
            number,
            previous,
            cut: number,
            time,
            cuts_root,
            log_size: 0,
            log_root,
            usage_root,
            ledger_root,
        };
        want(&mut register, &TWO, ObjectId::new(SNAPSHOT, number.to_string()), Some(&snapshot));
        previous = snapshot.digest();
    }
    register
}

fn records(register: &Register) -> &MemoryRecords {
    at(register, "aws").1
}

fn receipt(register: &Register, method: Method, number: u64) -> Receipt {
    let digest = snapshot::get(records(register), number).unwrap().unwrap().digest();
    Receipt::new(method, number, digest, WallMillis(7), b"proof".to_vec())
}

fn step(register: &mut Register, number: u64, step: Step) -> Vec<Attempt> {
    let digest = receipt(register, Method::Bitcoin, number).digest;
    let command = anchors::Command { method: Method::Bitcoin, snapshot: number, digest, step };
    register.clouds.must("aws", Command::Anchors(command.into()));
    anchors::open_attempts(records(register), Method::Bitcoin).unwrap()
}

#[test]
fn a_receipt_needs_two_clouds_and_its_snapshot_and_never_changes() {
    let mut register = with_snapshots(&["2027-01-01"]);
    let good = receipt(&register, Method::Rfc3161, 1);
    let stored = |register: &Register| anchors::receipts_of(records(register), 1).unwrap();
    let (mut foreign, mut other) = (good.clone(), good.clone());
    (foreign.digest, other.proof) = (Hash([1; 32]), b"other".to_vec());

    want(&mut register, &TWO, foreign.id(), Some(&foreign));
    want(&mut register, &TWO, ObjectId::new(RECEIPT, "bitcoin.0000000001"), Some(&good));
    let forged = register.put("aws", "ann", RECEIPT, &good.id().name, json!(good));
    want(&mut register, &["aws"], good.id(), Some(&good));
    assert!(register.refusal("aws", &forged).is_some());
    assert_eq!(stored(&register), []);

    want(&mut register, &["gcp"], good.id(), Some(&good));
    want(&mut register, &TWO, good.id(), Some(&other));
    want(&mut register, &TWO, good.id(), None::<&Receipt>);
    assert_eq!(stored(&register), [good]);
}

#[test]
fn a_receipt_covers_earlier_snapshots_and_each_schedule_is_due_in_its_next_period() {
    // A Saturday, a Sunday twice, a Monday, and the first of the next year.
    let mut register = with_snapshots(&["2026-12-26", "2026-12-27", "2026-12-27", "2026-12-28", "2027-01-01"]);
    let due =
        |anchored| Schedule::ALL.map(|it| it.due(records(&register), anchored).unwrap().map_or(0, |it| it.number));
    assert_eq!([0, 1, 2, 4, 5].map(due), [[1, 1, 1, 1, 0], [2, 2, 4, 5, 0], [3, 4, 4, 5, 0], [5, 5, 0, 5, 0], [0; 5]]);

    for (method, number) in [(Method::Bitcoin, 1), (Method::Bitcoin, 4), (Method::Ethereum, 2), (Method::Rfc3161, 5)] {
        let receipt = receipt(&register, method, number);
        want(&mut register, &TWO, receipt.id(), Some(&receipt));
    }
    let covering =
        |number| Vec::from_iter(anchors::covering(records(&register), number).unwrap().iter().map(|it| it.snapshot));
    assert_eq!([1, 2, 3, 5, 6].map(covering), [vec![5, 1, 2], vec![5, 4, 2], vec![5, 4], vec![5], vec![]]);
    let latest =
        Method::ALL.map(|method| anchors::latest_receipt(records(&register), method).unwrap().map(|it| it.snapshot));
    assert_eq!(latest, [Some(5), None, Some(4), Some(2)]);
}

#[test]
fn a_cloud_commits_to_one_transaction_for_a_snapshot() {
    let mut register = with_snapshots(&["2027-01-01"; 4]);
    let (begin, commit) = (|at| Step::Begin(WallMillis(at)), |bytes: &str| Step::Commit(bytes.into()));
    step(&mut register, 1, begin(10));
    // The first attempt has signed nothing, so the second replaces it, and a late signature finds nothing.
    step(&mut register, 2, begin(20));
    let open = step(&mut register, 1, commit("late"));
    assert!(matches!(&open[..], [Attempt { snapshot: 2, since: WallMillis(10), committed: None, .. }]), "{open:?}");

    step(&mut register, 2, commit("first"));
    step(&mut register, 2, begin(30));
    step(&mut register, 2, commit("of a former leader"));
    let open = step(&mut register, 3, begin(40));
    assert_eq!(Vec::from_iter(open.iter().map(|it| it.committed.as_deref())), [Some(&b"first"[..]), None]);
    assert_eq!(anchors::open_attempts(at(&register, "gcp").1, Method::Bitcoin).unwrap(), []);

    let receipt = receipt(&register, Method::Bitcoin, 4);
    want(&mut register, &TWO, receipt.id(), Some(&receipt));
    assert_eq!(step(&mut register, 4, begin(50)), []);
    assert_eq!(anchors::attempt(records(&register), Method::Bitcoin, 4).unwrap(), None);
}

#[test]
fn an_attempt_is_reorganised_until_it_is_in_another_block() {
    let block = |hash| Block { height: 9, hash: Hash([hash; 32]) };
    let confirmed = Observation::Confirmed { block: Some(block(2)), proof: vec![1], time: WallMillis(7) };
    let history = [
        (Observation::Refused("down".into()), Stage::Pending, 0),
        (Observation::Accepted, Stage::Submitted, 0),
        (Observation::Included(block(1)), Stage::Submitted, 0),
        (Observation::Failed("down".into()), Stage::Submitted, 0),
        (Observation::Refused("fee too low".into()), Stage::Reorganised, 1),
        (Observation::Accepted, Stage::Reorganised, 1),
        (confirmed, Stage::Confirmed, 1),
        (Observation::Included(block(3)), Stage::Submitted, 2),
    ];
    let mut attempt = Attempt::new(Method::Bitcoin, 1, Hash([0; 32]), WallMillis(0));
    for (observation, stage, reorganisations) in history {
        attempt = attempt.after(&observation);
        assert_eq!((attempt.stage, attempt.reorganisations), (stage, reorganisations), "{observation:?}");
        assert_eq!(attempt.receipt().is_some(), stage == Stage::Confirmed);
    }
}
