//! For any order of votes, audits, duplicates and lies, honest clouds reach the same levels, no level ever regresses,
//! and no honest cloud is accused.

use crate::clouds::{Clouds, NAMES, id};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::certificate::Certificate;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::rules::{DOUBLE_VOTES_SINCE, RULES};
use tercet_core::transparency::Verdict;

#[derive(Debug, Clone)]
enum Step {
    Submit {
        at: usize,
        event: u8,
        payload: u8,
    },
    Decide {
        at: usize,
        event: u8,
        confirm: bool,
    },
    Send {
        from: usize,
        to: usize,
    },
    Relay {
        log: usize,
        via: usize,
        to: usize,
    },
    /// Two clouds find out that they hold different histories of one log.
    Compare {
        from: usize,
        to: usize,
    },
    /// Bodies and proofs alone, ahead of the notes that go with them.
    Proofs {
        from: usize,
        to: usize,
    },
    /// What the liar told one, alone.
    Testimony {
        from: usize,
        to: usize,
    },
}

/// Clouds 0 to 2, and 3 for gcp's twin where there is one.
fn step(labels: usize) -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..labels, 0..4_u8, 0..3_u8).prop_map(|(at, event, payload)| Step::Submit { at, event, payload }),
        1 => (0..labels, 4..6_u8, any::<bool>()).prop_map(|(at, event, confirm)| Step::Decide { at, event, confirm }),
        4 => (0..labels, 0..labels).prop_map(|(from, to)| Step::Send { from, to }),
        3 => (0..3_usize, 0..labels, 0..labels).prop_map(|(log, via, to)| Step::Relay { log, via, to }),
        1 => (0..labels, 0..labels).prop_map(|(from, to)| Step::Compare { from, to }),
        1 => (0..labels, 0..labels).prop_map(|(from, to)| Step::Proofs { from, to }),
        1 => (0..labels, 0..labels).prop_map(|(from, to)| Step::Testimony { from, to }),
    ]
}

fn label(at: usize) -> &'static str {
    ["aws", "azure", "gcp", "gcp-twin"][at]
}

fn run(clouds: &mut Clouds, steps: &[Step]) {
    let mut levels = BTreeMap::new();
    for step in steps {
        take(clouds, step);
        levels_never_go_back(clouds, &mut levels);
    }
}

fn take(clouds: &mut Clouds, step: &Step) {
    match *step {
        // Ids 4 and 5 belong to a tenant that confirms by hand.
        Step::Submit { at, event, payload } => {
            let _ = clouds.submit(label(at), "shop", &event.to_string(), &payload.to_string());
            let _ = clouds.submit(label(at), "bank", &(4 + event % 2).to_string(), "X");
        }
        Step::Decide { at, event, confirm } => {
            let verdict = if confirm { Verdict::Confirm } else { Verdict::RejectOperator };
            let _ = clouds.decide(label(at), &event.to_string(), "X", verdict);
        }
        Step::Send { from, to } if id(label(from)) != id(label(to)) => {
            clouds.send(label(from), label(to));
        }
        Step::Relay { log, via, to } if id(NAMES[log]) != id(label(to)) && via != to => {
            clouds.send_log(&id(NAMES[log]), label(via), label(to));
        }
        Step::Compare { from, to } if id(label(from)) != id(label(to)) => {
            clouds.investigate(label(from), label(to));
        }
        Step::Proofs { from, to } if id(label(from)) != id(label(to)) => {
            clouds.send_rest(label(from), label(to));
        }
        Step::Testimony { from, to } if id(label(from)) != id(label(to)) => {
            clouds.send_testimony(label(from), label(to));
        }
        _ => {}
    }
}

/// No level falls. QUARANTINED rises to FINAL only when a lying cloud votes again.
fn levels_never_go_back(clouds: &Clouds, seen: &mut BTreeMap<(String, String, String), Level>) {
    for (label, (cloud, state)) in &clouds.clouds {
        for (tenant, event) in all_events() {
            let key = EventKey::new("", &event).unwrap();
            let level = state.level(&cloud.records, &TenantId::new(tenant).unwrap(), &key).unwrap();
            let Some(level) = level else { continue };
            let before = seen.insert((label.clone(), tenant.to_string(), event.clone()), level);
            let kept = before.is_none_or(|before| before <= level);
            assert!(kept, "{event} at {label} fell from {before:?} to {level:?}");
        }
    }
}

fn all_events() -> impl Iterator<Item = (&'static str, String)> {
    (0..4).map(|event| ("shop", event.to_string())).chain((4..6).map(|event| ("bank", event.to_string())))
}

fn standing(clouds: &Clouds, label: &str, tenant: &str, event: &str) -> String {
    let (cloud, state) = &clouds.clouds[label];
    let key = EventKey::new("", event).unwrap();
    match state.event(&cloud.records, &TenantId::new(tenant).unwrap(), &key).unwrap() {
        None => "unknown".into(),
        Some(view) => format!("{:?} {:?} {:?}", view.record.level, view.record.marks, view.record.settled),
    }
}

fn agree_after_a_lie(clouds: &Clouds) -> Result<(), TestCaseError> {
    for (tenant, event) in all_events() {
        let [aws, azure] = ["aws", "azure"].map(|label| standing(clouds, label, tenant, &event));
        let seen = ["aws", "azure"].map(|label| clouds.show(label, tenant, &event)).join("\n");
        prop_assert_eq!(aws, azure, "{}", seen);
    }
    Ok(())
}

#[test]
fn an_event_that_one_of_two_votes_quarantines_is_quarantined_at_both_honest_clouds() {
    use Step::{Decide, Send, Submit};
    let three_contents: &[Step] = &[
        Submit { at: 0, event: 0, payload: 1 },
        Submit { at: 2, event: 0, payload: 2 },
        Submit { at: 3, event: 0, payload: 0 },
        Send { from: 2, to: 0 },
        Send { from: 3, to: 1 },
    ];
    let two_rejections: &[Step] = &[
        Submit { at: 1, event: 0, payload: 0 },
        Decide { at: 1, event: 4, confirm: false },
        Submit { at: 3, event: 0, payload: 0 },
        Decide { at: 3, event: 4, confirm: true },
        Submit { at: 2, event: 2, payload: 0 },
        Decide { at: 2, event: 4, confirm: false },
        Send { from: 3, to: 1 },
        Send { from: 2, to: 0 },
    ];

    for (steps, tenant, event) in [(three_contents, "shop", "0"), (two_rejections, "bank", "4")] {
        // Rules 12 leave it PENDING at the cloud that audited the other vote, until the upgrade.
        for (rules, at_azure) in [(RULES, "QUARANTINED"), (DOUBLE_VOTES_SINCE - 1, "PENDING")] {
            let mut clouds = Clouds::under_rules(rules);
            clouds.twin("gcp");
            run(&mut clouds, steps);
            clouds.exchange(&["aws", "azure"]);
            assert!(clouds.show("aws", tenant, event).starts_with("QUARANTINED"), "{tenant}");
            assert!(clouds.show("azure", tenant, event).starts_with(at_azure), "{tenant}");

            clouds.adopt(RULES);
            agree_after_a_lie(&clouds).unwrap();
        }
    }
}

/// Whether a cloud issues a certificate of the event, with what the other one answers about it; `None` below FINAL.
fn is_certified(clouds: &Clouds, [label, other]: [&str; 2], tenant: &str, event: &str) -> Option<bool> {
    let (cloud, state) = &clouds.clouds[label];
    let (tenant, key) = (TenantId::new(tenant).unwrap(), EventKey::new("", event).unwrap());
    state.level(&cloud.records, &tenant, &key).unwrap().filter(|level| *level >= Level::Final)?;
    let (there, theirs) = &clouds.clouds[other];
    let tag = theirs.tag(&tenant, &key).expect("the tenant is known");
    let bodies = theirs.bodies(&there.records, &[tag]).unwrap();
    let testimony = theirs.full_testimony(&there.records, &tag).unwrap();
    let note = clouds.note(label).expect("its epoch is open");
    let certificate = state.certificate_from(&cloud.records, &note, &tenant, &key, &bodies, &testimony).unwrap();
    if let Some(certificate) = &certificate {
        Certificate::verify(&certificate.bytes(), &clouds.trust()).expect("what is issued verifies");
    }
    Some(certificate.is_some())
}

/// gcp runs twice. Both honest clouds issue the same certificates, and those of all that either called FINAL before it
/// convicted gcp. Only what the conviction itself makes FINAL may have none: gcp can show its vote in one history and its
/// audits in another. Of two FINAL contents, only one is the event's.
fn certificates_survive_a_lie(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut clouds = Clouds::default();
    clouds.twin("gcp");
    let mut relied_on = BTreeSet::new();
    let marks = |clouds: &Clouds, label: &str, tenant: &str, event: &str| {
        let (cloud, state) = &clouds.clouds[label];
        let view = state.event(&cloud.records, &TenantId::new(tenant).unwrap(), &EventKey::new("", event).unwrap());
        view.unwrap().map(|view| (view.record.level, view.record.marks))
    };
    for step in steps {
        take(&mut clouds, step);
        for label in ["aws", "azure"].into_iter().filter(|label| !clouds.clouds[*label].1.is_flagged(&id("gcp"))) {
            let is_final = |(tenant, event): &(&str, String)| {
                marks(&clouds, label, tenant, event).is_some_and(|(level, _)| level >= Level::Final)
            };
            relied_on.extend(all_events().filter(is_final));
        }
    }
    clouds.exchange(&["aws", "azure"]);
    for (tenant, event) in all_events() {
        let certified = [["aws", "azure"], ["azure", "aws"]].map(|pair| is_certified(&clouds, pair, tenant, &event));
        let seen = ["aws", "azure"].map(|label| clouds.show(label, tenant, &event)).join("\n");
        prop_assert_eq!(certified[0], certified[1], "{}\n{}", event, seen);
        let conflict = marks(&clouds, "aws", tenant, &event).is_some_and(|(_, marks)| marks.conflict);
        if relied_on.contains(&(tenant, event.clone())) && !conflict {
            prop_assert_eq!(certified[0], Some(true), "{}\n{}", event, seen);
        }
    }
    Ok(())
}

/// gcp's later note ends behind what one of the honest clouds holds of its log, or in a history that only the other mirrors.
#[test]
fn a_certificate_that_one_honest_cloud_can_prove_alone_is_issued_by_both() {
    use Step::{Decide, Relay, Send, Submit};
    let orders: [&[Step]; 3] = [
        &[
            Submit { at: 2, event: 0, payload: 1 },
            Submit { at: 3, event: 3, payload: 1 },
            Send { from: 2, to: 1 },
            Send { from: 3, to: 1 },
            Send { from: 1, to: 2 },
            Submit { at: 0, event: 0, payload: 2 },
            Decide { at: 2, event: 4, confirm: false },
            Send { from: 2, to: 1 },
        ],
        &[
            Submit { at: 3, event: 3, payload: 1 },
            Relay { log: 2, via: 3, to: 0 },
            Submit { at: 2, event: 3, payload: 2 },
            Send { from: 2, to: 0 },
            Send { from: 0, to: 3 },
            Submit { at: 3, event: 1, payload: 1 },
            Submit { at: 1, event: 3, payload: 2 },
            Send { from: 3, to: 0 },
        ],
        &[
            Send { from: 1, to: 2 },
            Submit { at: 3, event: 1, payload: 1 },
            Submit { at: 0, event: 1, payload: 0 },
            Send { from: 3, to: 1 },
            Submit { at: 1, event: 0, payload: 0 },
            Send { from: 1, to: 3 },
            Send { from: 2, to: 1 },
            Send { from: 3, to: 1 },
        ],
    ];
    for steps in orders {
        certificates_survive_a_lie(steps).unwrap();
    }
}

/// 96 orders for each promise: three eighths of what `PROPTEST_CASES` says, or of its default.
fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    ProptestConfig { cases: config.cases * 3 / 8, failure_persistence: None, ..config }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_table_of_events_in_flight_changes_no_reply_fact_or_row(steps in (3..=4_usize).prop_flat_map(|labels| prop::collection::vec(step(labels), 1..30))) {
        let mut clouds = Clouds::buffering(RULES);
        clouds.twin("gcp");
        for (number, step) in steps.iter().enumerate() {
            // Most of the steps' own events get several contents, and leave the table.
            clouds.submit(label(number % 3), "shop", &format!("regular-{number}"), "1").unwrap();
            take(&mut clouds, step);
        }
        clouds.exchange(&["aws", "azure"]);
    }

    #[test]
    fn honest_clouds_agree_in_every_order(steps in prop::collection::vec(step(3), 1..60)) {
        let mut clouds = Clouds::default();
        run(&mut clouds, &steps);
        clouds.exchange(&NAMES);
        for (tenant, event) in all_events() {
            let all = NAMES.map(|label| clouds.show(label, tenant, &event));
            prop_assert_eq!(&all[0], &all[1]);
            prop_assert_eq!(&all[1], &all[2]);
        }
        for label in NAMES {
            prop_assert!(clouds.clouds[label].1.evidence_ids().is_empty(), "an honest cloud was accused");
            for log in NAMES {
                let heads = NAMES.map(|at| clouds.clouds[at].1.head(&id(log)));
                prop_assert_eq!(&heads[0], &heads[1]);
                prop_assert_eq!(&heads[1], &heads[2]);
            }
        }
    }

    #[test]
    fn honest_clouds_agree_although_one_cloud_runs_twice(steps in prop::collection::vec(step(4), 1..60)) {
        let mut clouds = Clouds::default();
        clouds.twin("gcp");
        run(&mut clouds, &steps);
        clouds.exchange(&["aws", "azure"]);
        for label in ["aws", "azure"] {
            let (cloud, state) = &clouds.clouds[label];
            prop_assert!(!state.is_flagged(&id("aws")) && !state.is_flagged(&id("azure")), "an honest cloud is flagged");
            for evidence in state.evidence(&cloud.records).unwrap() {
                prop_assert_eq!(evidence.verify(&clouds.genesis, &clouds.openings), Ok(()));
            }
        }
        agree_after_a_lie(&clouds)?;
    }

    #[test]
    fn honest_clouds_issue_the_same_certificates(steps in prop::collection::vec(step(4), 1..60)) {
        certificates_survive_a_lie(&steps)?;
    }

    #[test]
    fn two_conflicting_finals_always_convict(steps in prop::collection::vec(step(4), 1..60)) {
        let mut clouds = Clouds::default();
        clouds.twin("gcp");
        run(&mut clouds, &steps);
        clouds.exchange(&["aws", "azure"]);
        for (tenant, event) in all_events() {
            for label in ["aws", "azure"] {
                let (cloud, state) = &clouds.clouds[label];
                let key = EventKey::new("", &event).unwrap();
                let view = state.event(&cloud.records, &TenantId::new(tenant).unwrap(), &key).unwrap();
                if view.is_some_and(|view| view.record.marks.conflict) {
                    prop_assert!(state.is_flagged(&id("gcp")), "a conflict without a proof of who lied");
                }
            }
        }
    }
}
