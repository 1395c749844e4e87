//! A liar's proposals do not keep the other two clouds from finding each other's.

use super::*;
use tercet_core::register::motion::{self, DesiredState, LIFE_MS, Motion};

const PAIR: [&str; 2] = ["aws", "azure"];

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
fn later_dated_proposals_of_the_same_change_hide_none_from_a_vote_or_an_answer() {
    let mut register = under_rules(register::RULES);
    let (mut liar, now) = (Liar::new(&register, "gcp"), register.wall_clock().0);
    (0..40).for_each(|later| liar.vote(&register, proposal("outage", "gcp", now + 100_000 + later)));
    liar.publish(&mut register);
    register.clouds.passed += 10_000;
    propose(&mut register, "aws", "outage", now);
    let (cloud, state) = &register.clouds.clouds["azure"];
    assert_eq!(wish("outage").unanswered(state, &cloud.records, state.now()), Ok(Some(WallMillis(now))));
    propose(&mut register, "azure", "outage", now + 1);
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_cloud_writes_its_own_proposal_once_its_vote_for_another_has_carried_nothing() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    for at in PAIR.repeat(2) {
        register.clouds.passed += 1_500;
        let now = register.wall_clock().0;
        liar.vote(&register, proposal("outage", "gcp", now - LIFE_MS));
        liar.show(&mut register, at);
        propose(&mut register, at, "outage", now);
    }
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_proposed_cut_is_found_although_the_liar_voted_for_it_first() {
    let mut register = under_rules(register::RULES);
    let (mut liar, now) = (Liar::new(&register, "gcp"), register.wall_clock().0);
    for name in ["gcp"].into_iter().chain(["other"; 9]) {
        liar.vote(&register, proposal("cut", name, now + if name == "gcp" { 0 } else { liar.frontier.size() }));
        liar.show(&mut register, "azure");
    }
    propose(&mut register, "aws", "cut", now);
    let (cloud, state) = &register.clouds.clouds["azure"];
    assert!(motion::proposals(state, &cloud.records, "cut", state.now()).unwrap().iter().any(|it| it.name == "gcp"));
}

#[test]
fn reports_of_an_overdue_change_make_the_leader_write_but_not_without_end() {
    let mut register = under_rules(register::RULES);
    let change = register.add_account("aws");
    register.settle(&PAIR);
    let mut liar = Liar::new(&register, "gcp");
    let heights = [0, 35, 10].map(|rounds| {
        for _ in 0..rounds {
            register.clouds.passed += 2_500;
            liar.vote(&register, proposal("overdue", &change.to_string(), register.wall_clock().0));
            liar.publish(&mut register);
            register.run_for(&PAIR, STEP_MS);
        }
        register.at("aws").register().head().results.height
    });
    assert!(heights[0] < heights[1] && heights[1] == heights[2], "{heights:?}");
}

/// aws alone proposes an outage, and gcp votes for it after `delay_ms`. Returns the proposal's id.
fn late_vote(register: &mut Register, liar: &mut Liar, delay_ms: u64) -> Hash {
    let at = register.wall_clock().0;
    propose(register, "aws", "outage", at);
    register.clouds.passed += delay_ms;
    let content = proposal("outage", "gcp", at);
    liar.vote(register, content.clone());
    content.key.id().parse().unwrap()
}

#[test]
fn a_vote_on_an_old_proposal_changes_nothing_even_in_a_backdated_block() {
    let day = tercet_core::time::DAY_MS;
    for (delay_ms, is_backdated) in [(LIFE_MS, false), (day, false), (day, true)] {
        let mut register = under_rules(register::RULES);
        let (mut liar, (number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        let id = late_vote(&mut register, &mut liar, delay_ms);
        if is_backdated {
            // Each correct cloud hears only the liar, and so expects no better block.
            liar.vote(&register, Block { changes: vec![id], ..block }.content(number));
            for _ in 0..30_000 / STEP_MS {
                liar.publish(&mut register);
                register.step(&PAIR);
            }
        }
        register.time_to_execute(&PAIR, &id, |register| liar.publish(register));
        assert_eq!(
            register.object("aws", "outage", "gcp").is_some(),
            delay_ms == LIFE_MS,
            "{delay_ms} ms, {is_backdated}"
        );
    }
}

#[test]
fn a_register_that_is_ahead_of_the_clocks_still_executes_proposals() {
    let mut register = under_rules(register::RULES);
    let now = register.wall_clock().0;
    register.clouds.passed += 3_600_000;
    register.add_account("aws");
    register.settle(&PAIR);
    PAIR.iter().for_each(|at| propose(&mut register, at, "outage", now));
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_proposal_that_is_final_at_the_leader_alone_stops_nothing() {
    let mut register = under_rules(register::RULES);
    let (mut liar, (number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
    let id = late_vote(&mut register, &mut liar, 0);
    liar.vote(&register, Block { height: 0, ..block }.content(number - 1 + register::MAX_JUMP));
    liar.show(&mut register, "azure");
    liar.audit(&register, "aws");
    liar.show(&mut register, "aws");
    liar.note.audits.iter_mut().for_each(|audit| audit.size = 1 << 40);
    PAIR.iter().for_each(|to| liar.show(&mut register, to));

    register.time_to_execute(&PAIR, &id, |_| ());
    let change = register.add_account("azure");
    register.time_to_execute(&PAIR, &change, |_| ());
}

#[test]
fn a_cloud_votes_for_a_listed_proposal_without_the_audit_that_made_it_final() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    let id = late_vote(&mut register, &mut liar, 0);
    liar.show(&mut register, "azure");
    liar.audit(&register, "aws");
    liar.show(&mut register, "aws");

    // Nothing of gcp is relayed, and no time passes for a fallback.
    for _ in 0..4 {
        register.step(&PAIR);
        register.clouds.send_log(&crate::clouds::id("aws"), "aws", "azure");
        register.clouds.send_log(&crate::clouds::id("azure"), "azure", "aws");
    }
    assert!(register.has_executed(&PAIR, &id));
}

#[test]
fn a_cloud_answers_a_proposal_from_the_future_under_its_own_date() {
    let mut register = under_rules(register::RULES);
    let answer = |register: &mut Register, at: &str, now: u64| {
        let (cloud, state) = &register.clouds.clouds[at];
        let date = wish("outage").unanswered(state, &cloud.records, state.now()).unwrap()?;
        let (now, wishes) = (WallMillis(now), vec![(date, wish("outage"))]);
        register.clouds.must(at, Command::Register(register::Command::Answer { at: now, wishes }));
        register.clouds.exchange(&PAIR);
        Some(date.0)
    };
    let now = register.wall_clock().0;
    let ahead = now + tercet_core::time::DAY_MS;

    // azure's clock is a day ahead. A liar could do the same, and keep aws's vote for that day.
    propose(&mut register, "azure", "outage", ahead);
    assert_eq!([(); 2].map(|()| answer(&mut register, "aws", now)), [Some(ahead), None]);
    assert_eq!(answer(&mut register, "azure", ahead), Some(now));
    propose(&mut register, "aws", "outage", now);
    assert!(register.object("aws", "outage", "gcp").is_some());
}

#[test]
fn a_proposal_that_a_liars_block_brought_into_force_becomes_final_without_the_liars_audit() {
    let mut register = under_rules(register::RULES);
    let (mut liar, (number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
    let id = late_vote(&mut register, &mut liar, 0);
    liar.vote(&register, Block { changes: vec![id], time: register.wall_clock(), ..block }.content(number));
    PAIR.iter().for_each(|to| liar.show(&mut register, to));
    register.time_to_execute(&PAIR, &id, |_| ());

    let (links, key) = (TenantId::new(register::LINKS).unwrap(), register::change::key(register::MOTIONS, &id));
    for at in PAIR {
        let (cloud, state) = &register.clouds.clouds[at];
        assert_eq!(state.level(&cloud.records, &links, &key), Ok(Some(Level::Final)), "{at}");
    }
}

#[test]
fn after_the_switch_a_block_of_older_rules_gets_no_vote_for_an_old_proposal() {
    let mut register = under_rules(11);
    let (mut liar, (number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
    let id = late_vote(&mut register, &mut liar, tercet_core::time::DAY_MS);
    PAIR.iter().for_each(|at| learn(&mut register, at, register::RULES));
    liar.vote(&register, Block { changes: vec![id], time: register.wall_clock(), ..block }.content(number + 100));

    // The liar is aws's only responsive peer, so aws expects no better block.
    register.add_account("aws");
    for _ in 0..30_000 / STEP_MS {
        liar.audit(&register, "aws");
        register.step(&["aws"]);
    }
    liar.show(&mut register, "aws");
    register.time_to_execute(&PAIR, &id, |register| liar.publish(register));
    assert_eq!(register.object("aws", "outage", "gcp"), None);
}
