//! An event stays provable when a cloud that has confirmed it is renewed or replaced.

use super::audit::at;
use super::*;
use tercet_core::certificate::Certificate;
use tercet_core::mirrors;
use tercet_core::transparency::Verdict;

const RULES_BEFORE: u32 = 11;

/// Three clouds on these rules, of which gcp has confirmed the event `p1` of a manual tenant.
fn half_confirmed(rules: u32) -> Register {
    let mut register = Register::under_rules(rules);
    register.clouds.submit("aws", "bank", "p1", "900").unwrap();
    register.clouds.exchange(&NAMES);
    confirm(&mut register, "gcp");
    register
}

fn confirm(register: &mut Register, label: &str) {
    register.clouds.decide(label, "p1", "900", Verdict::Confirm).unwrap();
    register.clouds.exchange(&NAMES);
}

fn renew(register: &mut Register, label: &str) {
    register.clouds.renew(label);
    register.clouds.exchange(&NAMES);
}

fn names(register: &Register) -> (TenantId, EventKey) {
    let content = register.clouds.content("bank", "p1", "900");
    (content.tenant, content.key)
}

fn record(register: &Register, label: &str) -> events::EventRecord {
    let ((state, records), (tenant, key)) = (at(register, label), names(register));
    state.event(records, &tenant, &key).unwrap().unwrap().record
}

/// The level that each cloud's certificate proves.
fn proven(register: &Register) -> [Option<Level>; 3] {
    let (tenant, key) = names(register);
    NAMES.map(|label| {
        let (state, records) = at(register, label);
        let certificate = state.certificate(records, &register.clouds.note(label)?, &tenant, &key).unwrap()?;
        Some(Certificate::verify(&certificate.bytes(), &register.clouds.trust()).unwrap().level)
    })
}

fn is_waiting(register: &Register) -> [bool; 3] {
    NAMES.map(|label| at(register, label).0.is_waiting(&record(register, label)))
}

const SEALED: [Option<Level>; 3] = [Some(Level::Sealed); 3];

#[test]
fn a_half_confirmed_event_gets_a_certificate_however_often_its_voter_is_renewed() {
    for renewals in [1, 7] {
        let mut register = half_confirmed(register::RULES);
        (0..renewals).for_each(|_| renew(&mut register, "gcp"));
        confirm(&mut register, "aws");

        assert_eq!(proven(&register), SEALED, "after {renewals} renewals");
        assert_eq!(is_waiting(&register), [false; 3]);
        assert!(NAMES.iter().all(|label| !at(&register, label).0.is_flagged(&id("gcp"))));
    }
}

#[test]
fn a_vote_is_repeated_when_its_body_comes_back_late() {
    let mut register = half_confirmed(register::RULES);
    register.clouds.withheld = Some(record(&register, "aws").tag);
    renew(&mut register, "gcp");
    assert!(at(&register, "gcp").0.may_vote());
    assert_eq!(record(&register, "aws").votes.len(), 1);

    register.clouds.withheld = None;
    register.clouds.exchange(&NAMES);
    confirm(&mut register, "aws");
    assert_eq!(proven(&register), SEALED);
}

#[test]
fn an_event_that_is_sent_again_during_a_recovery_keeps_its_certificate_when_its_first_envelope_is_lost() {
    let mut register = half_confirmed(register::RULES);
    confirm(&mut register, "aws");
    assert_eq!(proven(&register), SEALED);

    // Each cloud in turn loses the body, and gets the event from its client before a peer returns it.
    register.clouds.withheld = Some(record(&register, "aws").tag);
    for label in NAMES {
        renew(&mut register, label);
        register.clouds.submit(label, "bank", "p1", "900").unwrap();
        register.clouds.exchange(&NAMES);
    }

    // azure has not voted, so its node asks the others for an envelope.
    assert_eq!(proven(&register), [Some(Level::Sealed), None, Some(Level::Sealed)]);
}

#[test]
fn a_half_confirmed_event_gets_a_certificate_after_a_restore_of_all_clouds() {
    let mut register = half_confirmed(register::RULES);
    let backup = register.clouds.back_up("aws");
    register.clouds.restore_all(&backup);
    register.clouds.exchange(&NAMES);

    confirm(&mut register, "azure");
    assert_eq!(proven(&register), SEALED);
}

#[test]
fn no_vote_is_repeated_that_a_certificate_does_not_need() {
    let mut register = half_confirmed(register::RULES);
    confirm(&mut register, "aws");
    for label in ["gcp", "aws", "gcp"] {
        renew(&mut register, label);
        assert_eq!(NAMES.map(|label| record(&register, label).votes.len()), [2; 3], "after the renewal of {label}");
    }
}

#[test]
fn an_event_that_lost_its_certificate_under_older_rules_gets_it_at_the_switch() {
    let mut register = half_confirmed(RULES_BEFORE);
    renew(&mut register, "gcp");
    confirm(&mut register, "aws");
    assert_eq!((record(&register, "aws").level, proven(&register)), (Level::Sealed, [None; 3]));

    register.clouds.adopt(register::RULES);
    let backlog = mirrors::Command::Ingest { chunks: Vec::new(), bodies: Vec::new() };
    register.clouds.must("gcp", Command::Mirrors(backlog));
    register.clouds.exchange(&NAMES);
    assert_eq!(proven(&register), SEALED);
}

#[test]
fn after_a_replacement_the_event_waits_for_the_third_cloud_whose_vote_gives_the_certificate() {
    let mut register = half_confirmed(register::RULES);
    register.clouds.replace("gcp");
    register.clouds.exchange(&NAMES);
    confirm(&mut register, "aws");
    assert!(record(&register, "azure").level >= Level::Final);
    assert_eq!((proven(&register), is_waiting(&register)), ([None; 3], [false, true, false]));

    confirm(&mut register, "azure");
    assert_eq!((proven(&register), is_waiting(&register)), (SEALED, [false; 3]));
}

#[test]
fn an_event_that_was_provable_before_a_replacement_waits_for_nobody() {
    let mut register = half_confirmed(register::RULES);
    confirm(&mut register, "aws");
    register.clouds.replace("gcp");
    register.clouds.exchange(&NAMES);

    assert_eq!(is_waiting(&register), [false; 3]);
    assert!(proven(&register)[0].is_some());
}
