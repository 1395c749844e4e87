//! A liar's proposals do not keep the other two clouds from finding each other's.

use super::*;
use tercet_core::register::motion::{self, DesiredState, LIFE_MS, Motion};

fn wish(kind: &str) -> DesiredState {
    let spec = Some(br#"{"health":"down"}"#.to_vec());
    DesiredState { id: ObjectId::new(kind, "gcp"), replaces: None, spec, why: String::new(), fresh_ms: 5_000 }
}

fn proposal(kind: &str, name: &str, at: u64) -> Content {
    let spec = to_raw_value(&json!({"health": "down"})).ok();
    let operation = Operation { kind: kind.into(), name: name.into(), replaces: None, spec };
    Motion { at: WallMillis(at), operation, why: String::new() }.content().unwrap()
}

fn propose(register: &mut Register, by: &str, kind: &str, at: u64) {
    let (at, wishes) = (WallMillis(at), vec![wish(kind)]);
    register.clouds.must(by, Command::Register(register::Command::Move { at, wishes }));
    register.settle(&PAIR);
}

#[test]
fn later_dated_proposals_of_the_same_change_hide_none_from_a_vote() {
    let mut register = under_rules(register::RULES);
    let (mut liar, now) = (Liar::new(&register, "gcp"), register.clouds.wall().0);
    (0..40).for_each(|later| liar.vote(&register, proposal("outage", "gcp", now + 100_000 + later)));
    liar.publish(&mut register);
    register.clouds.passed += 10_000;
    propose(&mut register, "aws", "outage", now);
    propose(&mut register, "azure", "outage", now + 1);
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_cloud_writes_its_own_proposal_once_its_vote_for_another_has_carried_nothing() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    for at in PAIR.repeat(2) {
        register.clouds.passed += 1_500;
        let now = register.clouds.wall().0;
        liar.vote(&register, proposal("outage", "gcp", now - LIFE_MS));
        liar.show(&mut register, at);
        propose(&mut register, at, "outage", now);
    }
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_proposed_cut_is_found_although_the_liar_voted_for_it_first() {
    let mut register = under_rules(register::RULES);
    let (mut liar, now) = (Liar::new(&register, "gcp"), register.clouds.wall().0);
    for name in ["gcp"].into_iter().chain(["other"; 9]) {
        liar.vote(&register, proposal("cut", name, now + if name == "gcp" { 0 } else { liar.frontier.size() }));
        liar.show(&mut register, "azure");
    }
    propose(&mut register, "aws", "cut", now);
    let (cloud, state) = &register.clouds.clouds["azure"];
    assert!(motion::proposals(state, &cloud.records, "cut", state.now()).unwrap().iter().any(|it| it.name == "gcp"));
}

/// aws alone proposes an outage, and gcp votes for it after `delay_ms`. Returns the proposal's id.
fn late_vote(register: &mut Register, liar: &mut Liar, delay_ms: u64) -> Hash {
    let at = register.clouds.wall().0;
    propose(register, "aws", "outage", at);
    register.clouds.passed += delay_ms;
    let content = proposal("outage", "gcp", at);
    liar.vote(register, content.clone());
    content.key.id().parse().unwrap()
}

#[test]
fn a_register_that_is_ahead_of_the_clocks_still_executes_proposals() {
    let mut register = under_rules(register::RULES);
    let now = register.clouds.wall().0;
    register.clouds.passed += 3_600_000;
    register.add_account("aws");
    register.settle(&PAIR);
    PAIR.iter().for_each(|at| propose(&mut register, at, "outage", now));
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_vote_on_an_old_proposal_changes_nothing_even_after_a_stop() {
    let day = tercet_core::time::DAY_MS;
    for delay_ms in [LIFE_MS, day] {
        let mut register = under_rules(register::RULES);
        let mut liar = Liar::new(&register, "gcp");
        let id = late_vote(&mut register, &mut liar, delay_ms);

        register.time_to_execute(&PAIR, &id, |register| liar.publish(register));
        assert_eq!(register.object("aws", "outage", "gcp").is_some(), delay_ms == LIFE_MS, "{delay_ms} ms");
    }
}

#[test]
fn the_leader_proves_a_vote_that_only_it_was_shown_and_the_proposal_becomes_final() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    let id = late_vote(&mut register, &mut liar, 0);
    liar.show(&mut register, "aws");

    // Nothing of gcp's log is relayed, and no time passes for another term.
    for [from, to] in [PAIR, ["azure", "aws"]].repeat(4) {
        register.clouds.send_log(&crate::clouds::id(from), from, to);
        register.clouds.send_message(from, to);
    }
    assert!(register.has_executed(&PAIR, &id));

    register.clouds.exchange(&PAIR);
    let (links, key) = (TenantId::new(register::LINKS).unwrap(), register::change::key(register::MOTIONS, &id));
    for at in PAIR {
        let (cloud, state) = &register.clouds.clouds[at];
        assert_eq!(state.level(&cloud.records, &links, &key), Ok(Some(Level::Final)), "{at}");
    }
}

#[test]
fn a_vote_that_a_liar_proves_itself_holds_up_no_change() {
    let mut register = under_rules(register::RULES);
    let now = register.clouds.wall().0;
    for (to, kind) in PAIR.into_iter().zip(["outage", "other"]) {
        propose(&mut register, to, kind, now);

        // gcp votes for it in a log that no correct cloud gets, and has the proof made by a copy that mirrors that log.
        let (mut liar, content) = (Liar::new(&register, "gcp"), proposal(kind, "gcp", now));
        let (ids, copy) = (vec![content.key.id().parse().unwrap()], format!("{to}-twin"));
        register.clouds.twin(to);
        liar.vote(&register, content);
        liar.show(&mut register, &copy);
        let (cloud, state) = &register.clouds.clouds[&copy];
        let proof = register::driver::prove_votes(state, &cloud.records, &id(to), &ids).unwrap().remove(0);

        let other = if to == "aws" { "azure" } else { "aws" };
        assert!(proof.verify(register.at(to), &id(other)).is_some(), "a correct peer could pass it on");
        let votes = Vec::from_iter(proof.verify(register.at(to), &id("gcp")));
        register.clouds.order(to, register::driver::Input::Items { ids, votes });
    }

    let change = register.add_account("aws");
    register.time_to_execute(&PAIR, &change, |_| ());
}

#[test]
fn a_leader_cannot_list_a_proposal_that_only_it_has_voted_for() {
    let mut register = under_rules(register::RULES);
    let (mut liar, content) = (Liar::new(&register, "aws"), proposal("outage", "gcp", register.clouds.wall().0));
    liar.vote(&register, content.clone());
    liar.publish(&mut register);

    let before = register.height("azure");
    let offer = register.offer("aws", "azure", vec![content.key.id().parse().unwrap()]);
    register.clouds.show_message("aws", "azure", &offer);
    register.clouds.exchange(&["azure", "gcp"]);
    assert_eq!((register.height("azure"), register.object("azure", "outage", "gcp")), (before, None));
}

#[test]
fn a_liars_proposals_do_not_raise_its_budget_of_leaves() {
    let mut register = under_rules(register::RULES);
    let epoch = register.at("aws").head(&id("gcp")).unwrap().epoch;
    let before = register.at("aws").leaf_budget(&id("gcp"), &epoch);

    let mut liar = Liar::new(&register, "gcp");
    (0..20).for_each(|number| liar.vote(&register, proposal("outage", "azure", 1_000_000 + number)));
    liar.show(&mut register, "aws");
    assert!(register.at("aws").last_seq() > 20, "the proposals are stored");
    assert_eq!(register.at("aws").leaf_budget(&id("gcp"), &epoch), before);
}

#[test]
fn a_cloud_writes_no_leaves_for_a_liars_proposals() {
    let mut register = under_rules(register::RULES);
    let (mut liar, size) = (Liar::new(&register, "gcp"), register.at("aws").own_size());
    (0..20).for_each(|at| liar.vote(&register, proposal("nothing", "gcp", at)));
    liar.publish(&mut register);
    assert_eq!(register.at("aws").own_size(), size);
}
