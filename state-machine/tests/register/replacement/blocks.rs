//! The register and the audit log across root updates.

use super::*;
use crate::register::audit::{cut, cut_by, list};
use crate::register::cluster::learn;
use tercet_core::audit::{self, MAX_ADVANCE};
use tercet_core::register::roots::{ROOT_UPDATE, in_force};

/// The first block number after one renewal or replacement.
const FIRST: u64 = (1 << 32) + 1;

fn replace_in(register: &mut Register, label: &str) {
    register.clouds.replace(label);
    register.settle(&NAMES);
    assert_healthy(&register.clouds);
}

/// These clouds execute a change that the first of them receives. Returns the number of its block.
#[track_caller]
fn change(register: &mut Register, labels: &[&str], account: &str) -> u64 {
    let change = register.put(labels[0], "ann", "account", account, json!({}));
    register.settle(labels);
    labels.iter().for_each(|label| assert_eq!(register.refusal(label, &change), None));
    state(&register.clouds, labels[0]).register().head().place.number
}

#[track_caller]
fn assert_same_results(register: &mut Register) {
    register.settle(&NAMES);
    let results = NAMES.map(|label| state(&register.clouds, label).register().head().results);
    assert_eq!(results, [results[0]; 3]);
    assert_eq!(NAMES.map(|label| state(&register.clouds, label).register().stopped()), [None; 3]);
}

fn vote_on(register: &mut Register, numbers: std::ops::Range<u64>, shown_to: &[&str]) {
    let (clouds, links) = (&mut register.clouds, TenantId::new(register::LINKS).unwrap());
    let tag = |number| state(clouds, "gcp").tag(&links, &register::link::key(number)).unwrap();
    let chunk = extended(clouds, "gcp", numbers.map(tag).map(invented_vote));
    for label in shown_to {
        assert!(matches!(clouds.ingest(label, chunk.clone()), Some(ChunkOutcome::Extended { .. })));
    }
}

#[test]
fn one_clouds_vote_on_the_last_allowed_block_number_stops_the_register_only_before_rules_10() {
    for ahead in [256..257, 1..600] {
        let mut register = Register::under_rules(9);
        let tip = change(&mut register, &NAMES, "dan");
        vote_on(&mut register, tip + ahead.start..tip + ahead.end, &PEERS);
        let waiting = register.put("aws", "ann", "account", "eve", json!({}));
        for _ in 0..3 {
            PEERS.iter().for_each(|at| register.pass(at, 20_000));
            register.clouds.exchange(&PEERS);
        }
        assert!(state(&register.clouds, "aws").register().is_waiting(&waiting));
        PEERS.iter().for_each(|at| learn(&mut register, at, 10));
        register.settle(&PEERS);
        assert_eq!(register.refusal("azure", &waiting), None);
        change(&mut register, &PEERS, "fay");
    }
}

#[test]
fn the_successor_seals_and_stands_in_for_a_peer_although_its_predecessor_voted_on_all_its_numbers() {
    // Under rules 11 the successor is left out, and takes its predecessor's votes for blocks that it has missed.
    for rules in [11, register::RULES] {
        let mut register = Register::under_rules(rules);
        vote_on(&mut register, FIRST..FIRST + 2_000, &PEERS);
        register.clouds.replace("gcp");
        register.clouds.exchange(&NAMES);
        change(&mut register, &PEERS, "dan");
        register.clouds.exchange(&NAMES);

        NAMES.iter().for_each(|at| learn(&mut register, at, register::RULES));
        change(&mut register, &NAMES, "eve");
        register.seal();
        for (labels, account) in [(["aws", "gcp"], "fay"), (["gcp", "azure"], "gus")] {
            register.clouds.exchange(&NAMES);
            assert!((FIRST..FIRST + 2_000).contains(&change(&mut register, &labels, account)));
        }
        assert_same_results(&mut register);
        assert_healthy(&register.clouds);
    }
}

#[test]
fn the_peers_go_on_until_the_successor_starts() {
    let mut register = Register::default();
    register.clouds.renew("aws");
    register.settle(&NAMES);
    register.clouds.sign_update("gcp", Some(1));
    PEERS.iter().for_each(|peer| register.clouds.commit_updates(peer));
    change(&mut register, &PEERS, "eve");
    register.clouds.renew("gcp");
    change(&mut register, &PEERS, "fay");
    assert_same_results(&mut register);
}

#[test]
fn successors_execute_the_blocks_that_only_replaced_clouds_voted_for() {
    let mut register = Register::default();
    for (label, other) in [("gcp", "aws"), ("aws", "azure"), ("azure", "gcp")] {
        change(&mut register, &[label, other], &format!("before-{label}"));
        register.clouds.exchange(&NAMES);
        replace_in(&mut register, label);
        assert_same_results(&mut register);
    }
    change(&mut register, &NAMES, "eve");
    assert_eq!(table(&register, "azure"), table(&register, "gcp"));
}

#[test]
fn after_a_fork_of_the_register_the_successor_has_the_same_objects_as_its_peers() {
    let mut register = Register::default();
    register.clouds.twin("gcp");
    change(&mut register, &["gcp", "aws"], "left");
    change(&mut register, &["gcp-twin", "azure"], "right");
    register.settle(&PEERS);
    assert_eq!(convicted(&register.clouds), [true, true, false]);
    replace_in(&mut register, "gcp");
    change(&mut register, &["gcp", "aws"], "eve");
    assert_same_results(&mut register);
    assert!(["left", "right"].iter().all(|account| register.object("gcp", "account", account).is_some()));
}

#[test]
fn a_renewed_cloud_writes_no_block_until_it_has_the_predecessors_log() {
    let mut register = Register::default();
    change(&mut register, &["aws", "gcp"], "eve");
    register.clouds.replace("gcp");
    register.clouds.renew("azure");
    // The checkpoint of a successor that has not opened yet is enough for azure to open its own epoch.
    let clouds = &mut register.clouds;
    clouds.send_log(&id("gcp"), "gcp", "azure");
    clouds.exchange(&PEERS);
    assert!(state(clouds, "azure").may_vote() && !state(clouds, "gcp").may_vote());
    assert_eq!(state(clouds, "azure").lacks_history(&clouds.clouds["azure"].0.records), Ok(true));
    assert_same_results(&mut register);
    change(&mut register, &["azure", "gcp"], "fay");
}

#[test]
fn a_change_that_root_keys_signed_is_executed_under_the_keys_at_its_height() {
    let mut register = Register::default();
    let old = register.clouds.roots.clone();
    let is_accepted = |register: &mut Register, roots: &BTreeMap<_, SigningKey>, account: &str| {
        let mut change = register.change("stranger", "aws", &[("account", account, json!({}))]);
        let message = change.root_message(&register.clouds.fed);
        change.roots =
            PEERS.map(id).map(|cloud| RootSignature { signature: roots[&cloud].sign(&message), cloud }).into();
        register.submit("aws", "stranger", &change);
        register.clouds.exchange(&NAMES);

        // No block lists a change that nobody may sign, so that one expires.
        register.pass("aws", register::MAX_WAIT_MS);
        register.settle(&NAMES);
        register.object("gcp", "account", account).is_some()
    };
    register.clouds.replace_root_key("aws");
    let (new, update) = (register.clouds.roots.clone(), json!(register.clouds.chain.updates()[0]));
    assert!(is_accepted(&mut register, &old, "a") && !is_accepted(&mut register, &new, "b"));
    let declared = register.put("aws", "ann", ROOT_UPDATE, "1", update.clone());
    register.settle(&NAMES);
    assert!(register.refusal("aws", &declared).is_some(), "only the clouds enter an update");
    register.want(&PEERS, ROOT_UPDATE, "1", &update);
    let (clouds, records) = (&register.clouds, &register.clouds.clouds["gcp"].0.records);
    assert_eq!(in_force(records, &clouds.genesis).as_ref(), Ok(&clouds.chain));
    assert!(!is_accepted(&mut register, &old, "c") && is_accepted(&mut register, &new, "d"));

    register.clouds.replace("gcp");
    register.clouds.exchange(&NAMES);
    register.pass("gcp", register::MAX_WAIT_MS);
    assert_healthy(&register.clouds);
    assert_same_results(&mut register);

    // Expiry is no refusal: the successor waits for "b" again, whose keys are in force by now.
    let height = |kind, name| register.object("gcp", kind, name).map(|object| object.height);
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| height("account", name));
    assert!(a.is_some() && [a, height(ROOT_UPDATE, "1"), d, b].is_sorted_by(|earlier, later| earlier < later));
    assert_eq!(c, None);
}

#[test]
fn cuts_include_the_successors_log_with_and_without_a_conviction() {
    for is_convicted in [false, true] {
        let mut register = Register::default();
        cut(&mut register);
        if is_convicted {
            fork(&mut register.clouds);
        } else {
            register.clouds.submit("gcp", "shop", "left", "A").unwrap();
            register.clouds.exchange(&["gcp", "aws"]);
        }
        let old = state(&register.clouds, "gcp").head(&id("gcp")).unwrap().epoch;
        replace_in(&mut register, "gcp");
        let clouds = &mut register.clouds;
        clouds.submit("gcp", "bank", "after", "A").unwrap();
        clouds.exchange(&NAMES);
        for label in ["gcp", "azure"] {
            clouds.decide(label, "after", "A", Verdict::Confirm).unwrap();
        }
        let head = state(clouds, "gcp").head(&id("gcp")).unwrap();
        let tags = [tag(clouds, "shop", "left"), tag(clouds, "bank", "after")];
        register.settle(&NAMES);
        list(&mut register, "gcp", &PEERS);
        let cut = cut_by(&mut register, &["gcp", "azure", "aws"], MAX_ADVANCE);
        assert_eq!((cut.size_of(&head.epoch), cut.convicted.contains(&old)), (head.size, is_convicted));
        for label in NAMES {
            let records = &register.clouds.clouds[label].0.records;
            assert!(tags.iter().all(|tag| audit::position(records, tag).unwrap().is_some()), "{label}");
        }
    }
}
