//! Clouds that have ordered blocks as events go on in terms, and no input reaches the old protocol afterwards.

use super::*;
use crate::register::cluster::learn;
use tercet_core::position::Unavailable;
use tercet_core::register::motion::DesiredState;

#[test]
fn a_change_that_was_in_force_stays_so_with_any_two_clouds() {
    for (rules, away) in [2, 10, 12].into_iter().flat_map(|rules| NAMES.map(|away| (rules, away))) {
        let mut register = under_rules(rules);
        let change = register.add_account("aws");
        register.clouds.send("aws", "azure");
        register.clouds.send("azure", "aws");
        let outcome = register.progress("aws", &change);
        assert!(matches!(outcome, Some(Progress::Done(_))), "rules {rules}");

        register.clouds.adopt(register::RULES);
        let pair = Vec::from_iter(NAMES.into_iter().filter(|name| *name != away));
        let later = register.add_account(pair[0]);
        register.time_to_execute(&pair, &later, |_| ());
        register.seal();

        for at in NAMES {
            assert_eq!(register.progress(at, &change), outcome, "rules {rules}, without {away}, at {at}");
            assert_eq!(register.prove(at, &change), Err(Unavailable::Legacy));
            assert!(register.prove(at, &later).is_ok());
        }
    }
}

#[test]
fn a_renewed_cloud_fetches_the_legacy_blocks_as_ancestors() {
    let mut register = under_rules(12);
    register.want(&PAIR, "outage", "gcp", &json!({ "health": "down" }));
    register.clouds.adopt(register::RULES);
    register.clouds.renew("gcp");

    let change = register.add_account("aws");
    register.time_to_execute(&NAMES, &change, |_| ());
    assert_eq!(table(&register, "gcp"), table(&register, "aws"));
}

#[test]
fn no_cloud_votes_for_a_legacy_block_or_executes_one_on_a_quorums_votes() {
    let mut register = under_rules(12);
    NAMES.iter().for_each(|at| learn(&mut register, at, register::RULES));
    register.run_for(&NAMES, 2_000);
    let change = register.add_account("azure");
    let (size, head) = (register.at("azure").own_size(), register.at("azure").register().head());

    // Both other clouds vote for a valid block, and audit each other.
    let (number, block) = register.next_block("azure");
    let block = Block { changes: vec![change], time: register.clouds.wall(), rules: 12, ..block }.content(number);
    for name in ["aws", "gcp"] {
        let mut liar = Liar::new(&register, name);
        liar.vote(&register, block.clone());
        liar.publish(&mut register);
    }

    let spec = Some(br#"{"health":"down"}"#.to_vec());
    let wish =
        DesiredState { id: ObjectId::new("outage", "gcp"), replaces: None, spec, why: String::new(), fresh_ms: 1 };
    let answer = register::Command::Answer { at: register.clouds.wall(), wishes: vec![(WallMillis(1), wish)] };
    register.clouds.must("azure", Command::Register(answer));
    register.run_for(&["azure"], 60_000);

    assert_eq!((register.at("azure").own_size(), register.at("azure").register().head()), (size, head));
}
