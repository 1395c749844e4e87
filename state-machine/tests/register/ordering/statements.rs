//! Which statements count: those of a convicted cloud, under retired keys, and of an old copy.

use super::*;
use crate::clouds::ordering::sign;
use tercet_core::ordering::{self, Header, Report, Statement};
use tercet_core::register::driver::{self, Message};
use tercet_core::register::waits::Wait;

impl Register {
    /// The message with which `leader` offers and accepts a child of the last block that `to` has executed.
    pub(super) fn offer(&self, leader: &str, to: &str, items: Vec<Hash>) -> Message {
        let (cloud, state) = &self.clouds.clouds[to];
        let parent = state.register().executed_id(&cloud.records).unwrap();
        let before = driver::ancestors(&cloud.records, &parent, 0, 1).unwrap()[0].header();
        let (height, results) = (before.height + 1, state.register().head().results);
        let header = Header { height, time: self.clouds.wall(), results, ..before };
        let term = state.register().term().unwrap();
        let block = ordering::Block { term, parent, rules: register::RULES, header, items };

        let own = self.at(leader);
        let (epoch, signers) = (own.opening(own.me()).unwrap().id(&self.clouds.fed), own.signer_set().unwrap());
        let statements = [Statement::Offer(block.id()), Statement::Accept(block.id())]
            .map(|statement| sign(own, statement, (epoch, &signers), &self.clouds.nodes(leader)));
        Message { report: Report { statements: statements.into(), offer: Some(block) }, waiting: Vec::new() }
    }

    /// A change that both followers hold, and that their leader aws has not heard of.
    fn change_of_followers(&mut self) -> Hash {
        let change = self.add_account("azure");
        self.clouds.exchange(&FOLLOWERS);
        change
    }

    fn deliver(&mut self, from: &str, to: &str, message: &Message) {
        self.clouds.show_message(from, to, message);
        self.clouds.work(to);
    }
}

const FOLLOWERS: [&str; 2] = ["azure", "gcp"];

#[test]
fn a_leader_that_offers_two_blocks_is_convicted_and_the_others_seal_without_it() {
    let mut register = under_rules(register::RULES);
    let changes = [(); 2].map(|()| register.change_of_followers());
    for (to, change) in FOLLOWERS.into_iter().zip(changes) {
        let offer = register.offer("aws", to, vec![change]);
        register.deliver("aws", to, &offer);
        assert!(register.has_executed(&[to], &change));
    }

    register.settle(&FOLLOWERS);
    register.run_for(&FOLLOWERS, 2_000);
    assert_eq!(table(&register, "azure"), table(&register, "gcp"));
    for at in FOLLOWERS {
        let (cloud, state) = &register.clouds.clouds[at];
        let evidence = state.evidence(&cloud.records).unwrap().remove(0);
        assert_eq!((evidence.kind(), evidence.cloud.as_str()), ("double-block", "aws"));
        assert!(changes.iter().all(|change| matches!(register.prove(at, change), Ok((_, 2)))));
    }
}

#[test]
fn node_keys_that_a_cloud_has_retired_order_nothing() {
    let mut register = under_rules(register::RULES);
    register.clouds.twin("aws");
    register.clouds.rekey("aws", true).unwrap();
    FOLLOWERS.iter().for_each(|at| register.clouds.learn_signers(at));
    register.clouds.submit("aws", "shop", "rotated", "1").unwrap();
    register.clouds.exchange(&NAMES);

    let change = register.change_of_followers();
    for (by, counts) in [("aws-twin", false), ("aws", true)] {
        let offer = register.offer(by, "azure", vec![change]);
        register.deliver(by, "azure", &offer);
        assert_eq!(register.has_executed(&["azure"], &change), counts, "{by}");
    }
}

#[test]
fn a_block_that_was_offered_before_a_rotation_is_signed_again() {
    let mut register = under_rules(register::RULES);
    let change = register.add_account("aws");
    register.clouds.work("aws");
    register.clouds.rekey("aws", true).unwrap();
    FOLLOWERS.iter().for_each(|at| register.clouds.learn_signers(at));

    register.clouds.exchange(&NAMES);
    assert_eq!(register.prove("gcp", &change), Ok((register.height("gcp"), 3)));
}

#[test]
fn a_cloud_follows_two_complaints_whose_signers_have_both_rotated_their_keys() {
    let mut register = under_rules(register::RULES);
    register.change_of_followers();
    register.clouds.passed += 1_000;
    for from in FOLLOWERS {
        register.clouds.work(from);
        register.deliver(from, "aws", &register.clouds.message(from));
    }

    FOLLOWERS.iter().for_each(|at| drop(register.clouds.rekey(at, true).unwrap()));
    register.clouds.learn_signers("azure");
    register.clouds.send_log(&id("gcp"), "gcp", "azure");
    register.clouds.show_message("aws", "azure", &register.clouds.message("aws"));
    assert_eq!(register.at("azure").register().term().map(|term| term.number), Some(1));
}

#[test]
fn a_peer_shows_an_old_copy_the_statements_that_it_has_forgotten() {
    let mut register = under_rules(register::RULES);
    register.clouds.twin("gcp");

    register.add_account("azure");
    register.settle(&FOLLOWERS);

    let azure = register.at("azure");
    let shown = azure.register().statements_of(azure, &id("gcp"));
    let has_forgotten = |at| shown.iter().any(|it| register.at(at).register().has_forgotten(register.at(at), it));
    assert_eq!(["gcp", "gcp-twin"].map(has_forgotten), [false, true]);
}

#[test]
fn a_cloud_says_that_it_refuses_a_block_for_its_time() {
    let mut register = under_rules(register::RULES);
    let change = register.change_of_followers();
    register.clouds.passed += 400_000;
    let offer = register.offer("aws", "azure", vec![change]);
    register.clouds.passed -= 400_000;
    register.deliver("aws", "azure", &offer);

    let (cloud, state) = &register.clouds.clouds["azure"];
    assert_eq!(state.register().wait(state, &cloud.records, register.clouds.wall()), Ok(Wait::Clock));
    register.time_to_execute(&FOLLOWERS, &change, |_| ());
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
