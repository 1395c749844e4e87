//! What the register accepts as a snapshot, proofs from a real log, and the rehashing of stored bodies.

use super::*;
use crate::register::cluster::Cluster;
use tercet_core::audit::bundle::{self, Bundle, Proven, Unproven};
use tercet_core::audit::rehash::{Fault, Row};
use tercet_core::audit::schedule;
use tercet_core::audit::snapshot::{self, NO_PREVIOUS, SNAPSHOT, Snapshot};
use tercet_core::certificate::Certificate;
use tercet_core::records::BODIES;
use tercet_core::transparency::{Verdict, empty_root};

/// Two clouds vote to put this under a number, or to delete it. Returns what stands there afterwards.
fn carry(register: &mut Register, number: u64, wanted: Option<&Snapshot>) -> Option<Snapshot> {
    let id = snapshot::id_of(number);
    let replaces = register.object("aws", &id.kind, &id.name).map(|known| known.hash(&id));
    let spec = wanted.map(|wanted| json!(wanted).to_string().into_bytes());
    let wish = DesiredState { id, replaces, spec, why: String::new(), fresh_ms: 5_000 };
    // A proposal that is repeated at the same time would be the same one.
    register.clouds.passed += 1;
    for cloud in ["aws", "gcp"] {
        let (at, wishes) = (WallMillis(1_000_000 + register.clouds.passed), vec![wish.clone()]);
        register.clouds.must(cloud, Command::Register(register::Command::Move { at, wishes }));
        register.settle(&NAMES);
    }
    snapshot::get(&register.clouds.clouds["azure"].0.records, number).unwrap()
}

fn first(cluster: &Cluster) -> Snapshot {
    let root = Hash([1; 32]);
    Snapshot {
        federation: cluster.0.clouds.fed,
        number: 1,
        previous: NO_PREVIOUS,
        cut: 1,
        time: WallMillis(1_000_000),
        cuts_root: root,
        log_size: 5,
        log_root: root,
        usage_root: root,
        ledger_root: root,
    }
}

fn after(it: &Snapshot) -> Snapshot {
    Snapshot { number: it.number + 1, previous: it.digest(), cut: it.cut + 1, log_size: it.log_size + 5, ..it.clone() }
}

#[test]
fn snapshots_form_one_chain_that_not_even_two_clouds_can_change() {
    let mut cluster = Cluster::new();
    let one = first(&cluster);
    let two = after(&one);
    (1..=5).for_each(|number| invent_cut(&mut cluster.0, 5 * number, one.log_root));
    cluster.refuses("ann", &[("snapshot", "1", json!(one))], Code::Forbidden, "maintained by the clouds");
    assert_eq!(carry(&mut cluster.0, 2, Some(&two)), None, "a gap");
    assert_eq!(carry(&mut cluster.0, 1, Some(&one)), Some(one.clone()));
    assert_eq!(carry(&mut cluster.0, 1, Some(&Snapshot { log_size: 4, ..one.clone() })), Some(one.clone()));
    assert_eq!(carry(&mut cluster.0, 1, None), Some(one));
    for wrong in [
        Snapshot { previous: Hash([2; 32]), ..two.clone() },
        Snapshot { cut: 1, ..two.clone() },
        Snapshot { log_size: 4, ..two.clone() },
    ] {
        assert_eq!(carry(&mut cluster.0, 2, Some(&wrong)), None, "{wrong:?}");
    }
    let mut next = two;
    while next.number <= 5 {
        assert_eq!(carry(&mut cluster.0, next.number, Some(&next)).as_ref(), Some(&next));
        let records = &cluster.0.clouds.clouds["aws"].0.records;
        assert_eq!(snapshot::latest(records).unwrap().as_ref(), Some(&next));
        let covering = snapshot::first(records, |it| it.log_size > 17).unwrap();
        assert_eq!(covering.map(|it| it.number), (next.number >= 4).then_some(4));
        next = after(&next);
    }
}

#[test]
fn a_snapshot_of_a_cut_that_was_rolled_back_is_refused() {
    let mut cluster = Cluster::new();
    let rolled_back = first(&cluster);
    assert_eq!(carry(&mut cluster.0, 1, Some(&rolled_back)), None, "no cut has taken its place yet");

    let current = Snapshot { log_root: Hash([2; 32]), ..rolled_back.clone() };
    invent_cut(&mut cluster.0, current.log_size, current.log_root);
    let later = Snapshot { time: WallMillis(1_000_001), ..rolled_back };
    assert_eq!(carry(&mut cluster.0, 1, Some(&later)), None);
    assert_eq!(carry(&mut cluster.0, 1, Some(&current)), Some(current));
}

#[test]
fn only_administrators_request_snapshots_and_an_interval_divides_a_day() {
    let mut cluster = Cluster::new();
    let every = |minutes: u64| [("audit", "cluster", json!({ "snapshotEveryMs": minutes * 60_000 }))];
    for minutes in [0, 5, 7 * 60, 48 * 60] {
        cluster.refuses("ann", &every(minutes), Code::InvalidRequest, "divide a day");
    }
    cluster.refuses("bob", &every(60), Code::Forbidden, "administrator");
    cluster.refuses(
        "bob",
        &[("snapshot-request", "cluster", json!({ "serial": 1 }))],
        Code::Forbidden,
        "administrator",
    );
    cluster.must("ann", &every(60));
}

#[test]
fn every_changed_byte_of_a_stored_body_is_found_and_named() {
    let mut clouds = Clouds::default();
    clouds.submit("aws", "shop", "order-1", "5").unwrap();
    clouds.exchange(&NAMES);
    let (fed, content) = (clouds.fed, clouds.content("shop", "order-1", "5"));
    let (cloud, state) = clouds.clouds.get_mut("gcp").unwrap();
    let secret = &state.tenant(&content.tenant).unwrap().secret;
    let entry =
        Entry { tag: secret.tag(&fed, &content.tenant, &content.key), content: secret.salted_content(&content.hash()) };
    assert_eq!(Row::stored(state, &cloud.records, &entry).unwrap().check(&fed), Ok(()));

    let (key, body) =
        cloud.records.0.iter().find(|(key, _)| key[0] == BODIES).map(|(k, v)| (k.clone(), v.clone())).unwrap();
    let mut found = Vec::new();
    for at in 0..body.len() {
        let mut changed = body.clone();
        changed[at] ^= 1 << (at % 8);
        cloud.records.0.insert(key.clone(), changed);
        let row = Row::stored(state, &cloud.records, &entry).unwrap();
        found.push(row.check(&fed).err().unwrap_or_else(|| panic!("byte {at} of {} may change", body.len())));
        assert_eq!(row.event.unwrap().key, content.key);
    }
    for fault in [Fault::Unreadable, Fault::Envelope, Fault::Content, Fault::Signature] {
        assert!(found.contains(&fault), "{fault:?} in {found:?}");
    }
    cloud.records.0.remove(&key);
    assert_eq!(Row::stored(state, &cloud.records, &entry).unwrap().check(&fed), Err(Fault::Missing));
}

fn certificate(register: &Register, tenant: &str, key: &EventKey) -> Certificate {
    let ((state, records), note) = (at(register, "aws"), register.clouds.note("aws").unwrap());
    state.certificate(records, &note, &TenantId::new(tenant).unwrap(), key).unwrap().unwrap()
}

/// The certificate of an event that aws and gcp confirm, at indexes that are about ten apart.
fn confirmed_apart(register: &mut Register) -> Certificate {
    for other in 0..10 {
        register.clouds.submit("gcp", "shop", &format!("early-{other}"), "1").unwrap();
    }
    for label in ["aws", "gcp"] {
        register.clouds.submit(label, "bank", "held", "1").unwrap();
        register.clouds.decide(label, "held", "1", Verdict::Confirm).unwrap();
    }
    register.settle(&NAMES);
    certificate(register, "bank", &EventKey::new("", "held").unwrap())
}

/// Cuts four leaves at a time, with a snapshot after each cut, until a bundle proves something about the certificate.
fn first_proof(register: &mut Register, held: &Certificate) -> Proven {
    for _ in 0..20 {
        let cut = cut_by(register, &NAMES, 4).number;
        let (state, records) = at(register, "aws");
        assert_eq!(bundle::prove(records, held, None).unwrap(), Err(Unproven::TooNew));
        let due = audit::cut(records, cut).unwrap().unwrap();
        let next = schedule::next(state, records, &due, empty_root(), empty_root()).unwrap();
        carry(register, next.number, Some(&next)).unwrap();
        let Ok((snapshot, subject)) = bundle::prove(at(register, "azure").1, held, None).unwrap() else { continue };
        assert_eq!(snapshot, next);
        let motion = register.object("aws", SNAPSHOT, &next.number.to_string()).unwrap().change;
        let certificate =
            certificate(register, register::LINKS, &register::change::key(register::MOTIONS, &motion)).bytes();
        let bundle =
            Bundle { federation: next.federation, certificate, subject, later: Vec::new(), receipts: Vec::new() };
        return Bundle::verify(&bundle.bytes(), &register.clouds.trust()).unwrap().subject;
    }
    panic!("no snapshot proves anything");
}

#[test]
fn a_certificate_yields_inclusion_from_its_own_history_and_omission_from_a_rewritten_one() {
    let (mut honest, mut rewritten) = (Register::default(), Register::default());
    let held = confirmed_apart(&mut honest);
    assert!(matches!(first_proof(&mut honest, &held), Proven::Event { .. }));
    for other in 0..30 {
        rewritten.clouds.submit("aws", "shop", &format!("other-{other}"), "1").unwrap();
    }
    rewritten.settle(&NAMES);
    let proven = first_proof(&mut rewritten, &held);
    assert!(matches!(proven, Proven::Omission { cuts: [first, last], .. } if last >= first + 2), "{proven:?}");
}

#[test]
fn a_vote_that_was_convicted_before_a_cut_contained_it_is_no_omission() {
    let mut register = Register::default();
    let held = confirmed_apart(&mut register);
    register.clouds.twin("gcp");
    for (liar, payload, to) in [("gcp", "1", "aws"), ("gcp-twin", "2", "azure")] {
        register.clouds.submit(liar, "shop", "lie", payload).unwrap();
        register.clouds.send_log(&id("gcp"), liar, to);
    }
    register.settle(&["aws", "azure"]);
    cut_by(&mut register, &["aws", "azure"], MAX_ADVANCE);
    assert_eq!(bundle::prove(at(&register, "aws").1, &held, None).unwrap(), Err(Unproven::Convicted(id("gcp"))));
}
