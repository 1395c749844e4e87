//! The register after all three clouds were restored from one backup.

use super::*;
use tercet_core::rules::REISSUES_SINCE;
use tercet_core::time::DAY_MS;

#[test]
fn clouds_that_have_only_their_own_votes_back_order_nothing() {
    let mut register = Register::default();
    for name in ["a0", "a1", "a2"] {
        register.put("azure", "ann", "account", name, json!({}));
        register.settle(&["azure", "gcp"]);
    }
    register.settle(&NAMES);
    let objects = table(&register, "aws");
    let first_epochs = register.clouds.openings.clone();
    register.clouds.restore_all(&register.clouds.back_up("aws"));

    // Each gets the closings and its own old log, which is enough to open its epoch.
    for (label, opening) in NAMES.into_iter().zip(first_epochs).skip(1) {
        let clouds = &mut register.clouds;
        for other in NAMES.into_iter().filter(|other| *other != label) {
            clouds.send_log(&id(other), other, label);
        }
        let (aws, state) = &clouds.clouds["aws"];
        let note = state.note_in(&id(label), &opening.id(&clouds.fed)).unwrap();
        let chunk = state.log_chunk(&aws.records, &id(label), 0, note).unwrap().unwrap();
        clouds.ingest(label, chunk);
        clouds.send_rest("aws", label);
        let state = &clouds.clouds[label].1;
        assert!(state.may_vote() && state.register().waiting() > 0, "{label} has changes to order");
        (0..5).for_each(|_| register.pass(label, 20_000));
        register.clouds.work(label);
        let statements = register.clouds.message(label).report.statements;
        assert!(statements.iter().all(|it| it.statement.block().is_none()), "{label} offers or accepts a block");
    }

    register.settle(&NAMES);
    assert!(NAMES.iter().all(|at| table(&register, at) == objects));
    let change = register.put("gcp", "ann", "account", "a3", json!({}));
    register.settle(&["azure", "gcp"]);
    assert_eq!(register.refusal("azure", &change), None);
}

#[test]
fn one_cloud_cannot_give_the_first_block_after_a_restore_an_old_number_or_day() {
    for old in ["nothing", "number", "day"] {
        let mut register = Register::under_rules(REISSUES_SINCE);
        register.clouds.passed += DAY_MS;
        let change = register.change("ann", "aws", &[("account", "cat", json!({}))]).content();
        let id: Hash = change.key.id().parse().unwrap();
        let written_at = WallMillis(if old == "day" { DAY_MS - 1 } else { DAY_MS });
        let write = |register: &mut Register| {
            let signature = Some(TenantSignature::sign(&register.clouds.fed, &change.hash(), &key("ann")));
            let items = vec![Submission { content: change.clone(), signature }];
            let size = register.clouds.clouds["aws"].1.own_size();
            register.clouds.must("aws", Command::Events(events::Command::Submit { created_at: written_at, items }));
            assert_eq!(register.clouds.clouds["aws"].1.own_size(), size + 2, "aws votes for the change and its block");
        };
        if old == "number" {
            write(&mut register);
        }
        register.clouds.restore_all(&register.clouds.back_up("aws"));
        register.clouds.exchange(&NAMES);
        if old != "number" {
            write(&mut register);
            register.clouds.exchange(&NAMES);
        }
        register.settle(&NAMES[1..]);
        let Some(Progress::Done(outcome)) = register.progress("gcp", &id) else { panic!("old {old}: not executed") };
        assert_eq!(outcome.time == written_at, old == "nothing", "old {old}: whether the block of aws is in force");
        assert!(outcome.time.0 >= DAY_MS && outcome.place.number >> 32 == 3, "old {old}: {outcome:?}");
    }
}
