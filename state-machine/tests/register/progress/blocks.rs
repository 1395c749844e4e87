//! One way of interfering with blocks at a time.

use super::*;
use tercet_core::mirrors::MAX_CHUNK_LEAVES;
use tercet_core::time::DAY_MS;

const PAIR: [&str; 2] = ["aws", "azure"];

/// The pair executes the change, but under rules 10 only after it has learnt the newest rules.
fn assert_freed(mut register: Register, rules: u32, change: &Hash) {
    if rules == 10 {
        register.run_for(&PAIR, 60_000);
        assert!(!register.has_executed(&PAIR, change));
        PAIR.iter().for_each(|at| learn(&mut register, at, register::RULES));
    }
    assert!(register.time_to_execute(&PAIR, change, |_| ()) < 10_000);
}

/// Appends so many votes to a cloud's log that its next chunk ends before the checkpoint.
fn fill_a_chunk(register: &mut Register, at: &str) {
    let clouds = &mut register.clouds;
    let mut tenant = clouds.tenant("busy", tercet_core::tenants::Confirm::Auto);
    tenant.max_pending = 10_000;
    clouds.must(at, Command::Tenants(tercet_core::tenants::Command::Put(tenant)));
    let event =
        |number: usize| Submission { content: clouds.content("busy", &number.to_string(), "1"), signature: None };
    for items in Vec::from_iter((0..MAX_CHUNK_LEAVES).map(event)).chunks(256).map(<[_]>::to_vec) {
        clouds.must(at, Command::Events(events::Command::Submit { created_at: WallMillis(1), items }));
    }
}

#[test]
fn a_vote_in_an_unfinished_chunk_does_not_divide_the_other_clouds() {
    for (rules, chunks) in [(10, 1), (register::RULES, 1), (register::RULES, 2)] {
        let mut register = under_rules(rules);
        let [_, change] = ["gcp", "azure"].map(|at| register.add_account(at));
        ["gcp", "azure"].iter().for_each(|at| register.pass(at, 1_100));
        fill_a_chunk(&mut register, "gcp");
        for _ in 0..chunks {
            register.clouds.send_log(&id("gcp"), "gcp", "aws");
        }
        assert_freed(register, rules, &change);
    }
}

#[test]
fn a_cloud_goes_on_with_a_renewed_one_that_is_locked_by_a_vote_which_nobody_audited() {
    // Two rival blocks. The vote of gcp for the first reaches aws without its checkpoint.
    let mut register = under_rules(register::RULES);
    let [change, _] = PAIR.map(|at| register.add_account(at));
    PAIR.iter().for_each(|at| register.pass(at, 1_100));
    register.clouds.send_log(&id("aws"), "aws", "gcp");
    fill_a_chunk(&mut register, "gcp");
    register.clouds.send_log(&id("gcp"), "gcp", "aws");

    register.clouds.lose("gcp");
    register.clouds.reopen("gcp");
    NAMES.iter().for_each(|at| register.clouds.introduce_all(at));
    register.clouds.exchange(&NAMES);
    assert!(register.at("gcp").may_vote() && !register.has_executed(&["aws"], &change));

    register.time_to_execute(&["aws", "gcp"], &change, |_| ());
}

#[test]
fn a_cloud_does_not_take_blocks_for_its_own_because_their_envelopes_say_so() {
    for rules in [10, register::RULES] {
        let mut register = under_rules(rules);
        let (mut liar, (next, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        (next..next + 4).for_each(|number| liar.vote(&register, Block { height: 0, ..block.clone() }.content(number)));
        liar.publish(&mut register);
        let change = register.add_account("aws");
        assert_freed(register, rules, &change);
    }
}

#[test]
fn a_stream_of_unacceptable_blocks_delays_a_change_and_after_a_conviction_not_at_all() {
    for (name, is_convicted) in NAMES.into_iter().flat_map(|name| [(name, false), (name, true)]) {
        let mut register = under_rules(register::RULES);
        let (mut liar, (mut number, block)) = (Liar::new(&register, name), register.next_block("aws"));
        let (pair, block) = (liar.others(), Block { rules: register::RULES + 1, ..block });
        liar.vote(&register, block.content(number));
        liar.publish(&mut register);
        if is_convicted {
            liar.vote(&register, Block { height: 0, ..block.clone() }.content(number));
            liar.publish(&mut register);
        }
        let change = register.add_account(pair[0]);
        let waited = register.time_to_execute(&pair, &change, |register| {
            number += 1;
            [number, number + 1_000_000].into_iter().for_each(|number| liar.vote(register, block.content(number)));
            liar.publish(register);
        });
        assert!(!is_convicted || waited <= 500, "{name}: {waited} ms");
    }
}

#[test]
fn votes_that_always_come_one_block_late_do_not_stop_changes() {
    for name in NAMES {
        let mut register = under_rules(register::RULES);
        let (mut liar, mut next) = (Liar::new(&register, name), register.next_block("aws").0);
        let pair = liar.others();
        let change = register.add_account(pair[0]);
        register.run_for(&pair[..1], 3_000);
        register.time_to_execute(&pair, &change, |register| {
            let written = |number| pair.iter().find_map(|at| register.blocks_numbered(at, number).pop());
            if let Some(passed_over) = written(next + 1).and(written(next)) {
                liar.vote(register, passed_over);
                next += 1;
            }
            liar.publish(register);
        });
    }
}

#[test]
fn a_writer_can_neither_backdate_a_change_nor_get_its_administrator_refused() {
    let edits: [fn(&mut Block); 4] = [|_| (), |it| it.sealed = 0, |it| it.sealed -= 1, |it| it.time.0 -= 40 * DAY_MS];
    for (case, edit) in edits.into_iter().enumerate() {
        let mut register = under_rules(register::RULES);
        register.put("aws", "ann", "administrators", "cluster", json!({"accounts": ["ann", "bob"]}));
        register.settle(&NAMES);
        register.clouds.passed += 40 * DAY_MS;
        let (mut liar, (number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        let (change, time) = (register.put("azure", "bob", "account", "eve", json!({})), register.wall_clock());
        register.clouds.exchange(&PAIR);
        let mut block = Block { changes: vec![change], time, sealed: block.height - 1, ..block };
        edit(&mut block);
        liar.vote(&register, block.content(number));
        register.time_to_execute(&PAIR, &change, |register| liar.publish(register));
        assert!(register.object("aws", "account", "eve").is_some_and(|eve| eve.time >= time), "case {case}");
        assert_eq!(register.at("aws").register().head().place.number == number, case == 0);
    }
}

#[test]
fn a_cloud_gets_only_a_few_votes_for_blocks_without_a_new_change() {
    for repeats in [false, true] {
        let mut register = under_rules(register::RULES);
        let executed = register.object("aws", "account", "ann").unwrap().change;
        let (mut liar, (first, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        for number in first..first + 40 {
            let changes = Vec::from_iter(repeats.then_some(executed));
            liar.vote(&register, Block { changes, ..register.next_block("aws").1 }.content(number));
            liar.publish(&mut register);
            register.run_for(&PAIR, 500);
        }
        assert_eq!(register.next_block("aws").1.height - block.height, 8);
        let change = register.add_account("azure");
        register.time_to_execute(&PAIR, &change, |_| ());
    }
}

#[test]
fn one_clouds_votes_do_not_extend_the_watched_numbers() {
    let memory = |votes: u64| {
        let mut register = under_rules(register::RULES);
        let (mut liar, (next, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        (1..=votes).for_each(|vote| liar.vote(&register, block.content(next - 1 + vote * register::MAX_JUMP)));
        liar.publish(&mut register);
        format!("{:?}", register.at("aws").register()).len()
    };
    assert_eq!(memory(40), memory(4));
}

#[test]
fn a_renewed_cloud_catches_up_over_several_windows_of_numbers() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    for _ in 0..4 {
        let (next, block) = register.next_block("aws");
        liar.vote(&register, block.content(next + 250));
        liar.publish(&mut register);
        register.clouds.exchange(&PAIR);
    }
    register.clouds.lose("gcp");
    register.clouds.reopen("gcp");
    NAMES.iter().for_each(|at| register.clouds.introduce_all(at));
    register.clouds.exchange(&NAMES);
    assert!(register.at("gcp").register().head().place.number > 1_000);
}

#[test]
fn a_dead_cloud_delays_changes_no_more_than_under_rules_10() {
    for (dead, apart_ms) in NAMES.into_iter().flat_map(|dead| [0, 1_250, 6_000, 40_000].map(|ms| (dead, ms))) {
        let [old, new] = [10, register::RULES].map(|rules| {
            let (mut register, pair) = (under_rules(rules), Vec::from_iter(NAMES.into_iter().filter(|it| *it != dead)));
            let changes = [pair[0], pair[1]].map(|at| register.add_account(at));
            (0..apart_ms / STEP_MS).for_each(|_| register.step(&pair));
            changes.iter().map(|change| register.time_to_execute(&pair, change, |_| ())).sum::<u64>()
        });
        assert!(new <= old, "without {dead}, after {apart_ms} ms apart: {new} ms instead of {old}");
    }
}

#[test]
fn two_clouds_go_on_while_only_one_of_them_has_learnt_the_newest_rules() {
    for upgraded in PAIR {
        let mut register = under_rules(10);
        learn(&mut register, upgraded, register::RULES);
        let change = register.add_account(upgraded);
        register.run_for(&[upgraded], 20_000);
        register.time_to_execute(&PAIR, &change, |_| ());
    }
}

#[test]
fn a_block_or_change_with_a_number_beyond_canonical_json_is_unreadable() {
    let enlarge = |content: Content| {
        let text = String::from_utf8(content.payload).unwrap().replace("7777777777", &u64::MAX.to_string());
        Content { payload: text.into_bytes(), ..content }
    };
    let mut register = Register::default();
    let block = Block { height: 7_777_777_777, ..register.next_block("aws").1 };
    assert_eq!(Block::read(&enlarge(block.content(9))), None);
    let change = Change { after: 7_777_777_777, ..register.change("ann", "aws", &[("account", "eve", json!({}))]) };
    let mut content = enlarge(change.content());
    content.key = register::change::key(register::CHANGES, &tercet_core::wire::sha256(&content.payload));
    assert!(Change::read(&content).unwrap_err().contains("2^53"));
}

#[test]
fn a_change_that_only_the_leader_has_admitted_holds_up_no_other() {
    let mut register = under_rules(register::RULES);
    let (mut liar, (mut number, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
    let key = register::change::key(register::CHANGES, &register.add_account("aws"));
    register.clouds.withheld = register.at("aws").tag(&TenantId::new(register::SYSTEM).unwrap(), &key);
    let change = register.add_account("aws");
    register.time_to_execute(&PAIR, &change, |register| {
        number += 1;
        liar.vote(register, Block { height: 0, ..block.clone() }.content(number));
        liar.publish(register);
    });
}

#[test]
fn a_vote_that_only_the_other_branch_of_a_fork_has_does_not_divide_the_other_clouds() {
    // azure has only the block's tag when it convicts gcp, or has by then too many other events to ask about.
    for is_crowded in [false, true] {
        let mut register = under_rules(register::RULES);
        let (mut liar, (next, block)) = (Liar::new(&register, "gcp"), register.next_block("aws"));
        let mut twin = liar.clone();
        liar.vote(&register, block.content(1 << 50));
        liar.show(&mut register, "aws");
        for number in 0..if is_crowded { tercet_core::state::MAX_TESTIMONY as u64 } else { 1 } {
            twin.vote(&register, block.content(1 << 40 | number));
            twin.show(&mut register, "azure");
        }
        if is_crowded {
            register.clouds.send("aws", "azure");
        }
        register.add_account("aws");
        let written = register.blocks_numbered("aws", next).remove(0);
        liar.vote(&register, written.clone());
        liar.audit(&register, "aws");
        liar.show(&mut register, "aws");
        assert_eq!(register.at("aws").register().head().place.number, next);

        // A node takes a block that is dated ahead of its clock only once it knows a quorum for it.
        register.clouds.withheld = register.at("aws").tag(&written.tenant, &written.key);
        let admit = |register: &mut Register| {
            let (cloud, state) = &register.clouds.clouds["azure"];
            if register::is_agreed(state, &cloud.records, &written).unwrap() {
                register.clouds.withheld = None;
            }
        };
        register.clouds.send_log(&id("aws"), "aws", "azure");
        twin.audit(&register, "aws");
        twin.show(&mut register, "azure");
        assert_eq!(register.at("azure").is_flagged(&id("gcp")), is_crowded);
        let change = register.add_account("azure");
        assert!(register.time_to_execute(&PAIR, &change, admit) < 20_000);
    }
}

#[test]
fn a_change_that_only_the_leader_and_the_liar_hold_and_far_votes_hold_up_no_other() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    let change = register.change("ann", "aws", &[("account", "hidden", json!({}))]);
    register.submit("aws", "ann", &change);
    register.clouds.withheld = register.at("aws").tag(&change.content().tenant, &change.content().key);
    liar.vote(&register, change.content());

    let change = register.add_account("aws");
    register.time_to_execute(&PAIR, &change, |register| {
        let (next, block) = register.next_block("aws");
        let far = Block { height: 0, ..block }.content(next - 1 + register::MAX_JUMP);
        if !liar.has_voted(&far.key) {
            liar.vote(register, far);
        }
        liar.publish(register);
    });
}

#[test]
fn a_cloud_writes_no_leaves_for_a_liars_proposals() {
    let mut register = under_rules(register::RULES);
    let (mut liar, size) = (Liar::new(&register, "gcp"), register.at("aws").own_size());
    for at in 0..20 {
        let operation = Operation { kind: "x".into(), name: at.to_string(), replaces: None, spec: None };
        let junk = register::motion::Motion { at: WallMillis(1), operation, why: String::new() };
        liar.vote(&register, junk.content().unwrap());
    }
    let accepted = register.at("aws").last_seq();
    liar.show(&mut register, "aws");
    assert_eq!((register.at("aws").last_seq(), register.at("aws").own_size()), (accepted + 20, size));
}

#[test]
fn a_change_whose_key_is_unknown_is_asked_for_and_admitted_once_a_quorum_has_voted_for_its_block() {
    let mut register = under_rules(register::RULES);
    let key = register::change::key(register::CHANGES, &register.add_account("azure"));
    let tag = register.at("aws").tag(&TenantId::new(register::SYSTEM).unwrap(), &key).unwrap();
    let is_admitted = |register: &Register| {
        let (cloud, state) = &register.clouds.clouds["aws"];
        state.bodies_of_agreed_blocks(&cloud.records).unwrap().contains(&tag)
    };
    register.clouds.withheld = Some(tag);
    register.run_for(&PAIR, 1_500);
    assert!(!is_admitted(&register), "only azure has voted for the block");

    let (mut liar, number) = (Liar::new(&register, "gcp"), register.next_block("aws").0);
    liar.vote(&register, register.blocks_numbered("azure", number).remove(0));
    liar.publish(&mut register);
    assert!(is_admitted(&register));
}
