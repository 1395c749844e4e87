//! A cloud that is far behind fetches and executes the blocks in bounded steps.

use super::*;
use crate::clouds::ordering;
use std::cell::Cell;
use tercet_core::command::Entry;
use tercet_core::records::{Fatal, MemoryRecords, Prefix, Records, RecordsMut, Row};
use tercet_core::register::driver::Input;
use tercet_core::time::Millis;

/// A cloud that lacks so many blocks is far behind.
const FAR: u64 = 1_100;

struct Counted<'a>(&'a mut MemoryRecords, Cell<usize>);

impl Records for Counted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.1.update(|rows| rows + 1);
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        self.0.scan(from, to, limit).inspect(|found| self.1.update(|rows| rows + found.len()))
    }
}

impl RecordsMut for Counted<'_> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.0.put(key, value);
    }
}

impl Register {
    /// Lets aws, which leads, and one follower execute this many more blocks.
    fn grow(&mut self, follower: &str, blocks: u64) {
        let end = self.height("aws") + blocks;
        while self.height("aws") < end {
            self.put("aws", "ann", "account", &format!("a{}", self.at("aws").own_size()), json!({}));
            for (from, to) in [("aws", follower), (follower, "aws")] {
                self.clouds.send_log(&id(from), from, to);
                self.clouds.send_message(from, to);
            }
        }
        self.settle(&["aws", follower]);
    }

    fn assert_level(&self) {
        let [aws, gcp] = ["aws", "gcp"].map(|at| self.at(at).register());
        assert_eq!((gcp.head(), gcp.waiting(), gcp.is_far_behind()), (aws.head(), 0, false));
        let is_left = |(key, value): (&Vec<u8>, &Vec<u8>)| {
            !value.is_empty() && [Prefix::FetchedPages as u8, Prefix::DeferredChanges as u8].contains(&key[0])
        };
        assert!(!self.clouds.clouds["gcp"].0.records.0.iter().any(is_left));
    }
}

/// Lets gcp catch up. Returns the rows that it reads in all and for one command, and its largest state in memory.
fn cost_of_catching_up(register: &mut Register) -> [usize; 3] {
    let [mut all, mut most, mut bytes] = [0; 3];
    let message = register.clouds.message("aws");
    for _ in 0..1_000 {
        let [(gcp, behind), (aws, state)] = ["gcp", "aws"].map(|at| &register.clouds.clouds[at]);
        let fetched = ordering::fetch((behind, &gcp.records), (state, &aws.records), &message).unwrap();
        let inputs = ordering::report(behind, &aws.id, &message).into_iter().chain(fetched.inputs);
        for input in Vec::from_iter(inputs.chain([Input::Listed(fetched.listed)])) {
            let command =
                Command::Register(register::Command::Order { at: register.clouds.wall(), input: input.into() });
            let (cloud, state) = register.clouds.clouds.get_mut("gcp").unwrap();
            cloud.index += 1;
            let entry = Entry { at: Millis(cloud.index + register.clouds.passed), request_id: None, command };
            let mut counted = Counted(&mut cloud.records, Cell::new(0));
            state.apply(cloud.index, &entry, &mut counted).unwrap();
            (all, most) = (all + counted.1.get(), most.max(counted.1.get()));
            bytes = bytes.max(state.hot_rows().iter().map(|(_, row)| row.len()).sum());
        }
        if register.height("gcp") == register.height("aws") {
            break;
        }
    }
    register.assert_level();
    [all, most, bytes]
}

#[test]
fn four_times_the_blocks_cost_four_times_the_rows_and_no_more_at_once() {
    const BLOCKS: u64 = 2_500;
    let mut register = under_rules(register::RULES);
    let away = register.clouds.clouds["gcp"].clone();
    let [short, long] = [BLOCKS, 3 * BLOCKS].map(|more| {
        register.grow("azure", more);
        register.clouds.clouds.insert("gcp".into(), away.clone());
        cost_of_catching_up(&mut register)
    });
    eprintln!("rows in all, rows of one command and bytes in memory: {short:?}, then {long:?}");
    assert!(long[0] <= 5 * short[0] && long[1] <= 2 * short[1] && long[2] <= short[2] * 5 / 4, "{short:?} {long:?}");
}

#[test]
fn a_renewed_cloud_catches_up_alike_across_restarts_and_then_stands_in_for_another() {
    let mut register = under_rules(register::RULES);
    register.want(&PAIR, "outage", "gcp", &json!({ "health": "down" }));
    register.grow("gcp", FAR);
    register.seal();
    register.want(&PAIR, "outage", "gcp", &json!(null));
    register.clouds.renew("gcp");
    register.clouds.exchange(&PAIR);

    // Each command is now also applied to a state that was just loaded.
    register.clouds.buffers = true;
    register.clouds.send_message("aws", "gcp");
    assert!(register.at("gcp").register().is_far_behind() && register.at("gcp").register().may_be_behind());
    while register.clouds.send_message("aws", "gcp") {}
    register.clouds.buffers = false;
    register.clouds.exchange(&NAMES);
    register.assert_level();

    let change = register.add_account("gcp");
    register.time_to_execute(&["azure", "gcp"], &change, |_| {});
    register.seal();
}

#[test]
fn a_cloud_asks_for_the_block_the_change_and_the_secret_that_it_lacks() {
    let mut register = under_rules(register::RULES);
    let secret = secret_content(&[9; 32]);
    register.submit_content("aws", "ann", secret.clone());
    let change = register.change("ann", "aws", &[("tenant", "books", cluster::tenant())]);
    register.submit("aws", "ann", &change);
    register.settle(&PAIR);

    let message = register.clouds.message("aws");
    register.clouds.show_message("aws", "gcp", &message);
    assert!(register.clouds.wants("gcp", "aws", &message).block.is_some());
    for content in [change.content(), secret] {
        let tag = register.at("gcp").tag(&content.tenant, &content.key).unwrap();
        register.clouds.withheld = Some(tag);
        while register.clouds.send_message("aws", "gcp") {}
        assert!(register.clouds.wants("gcp", "aws", &message).listed.contains(&tag));
        assert!(register.at("gcp").register().may_be_behind());
    }
    register.clouds.withheld = None;
    register.clouds.send_message("aws", "gcp");
    register.assert_level();
}

#[test]
fn a_cloud_that_is_far_behind_rolls_back_the_losing_branch_of_a_fork() {
    let mut register = under_rules(register::RULES);
    register.clouds.twin("aws");
    let change = register.put("gcp", "ann", "account", "forked", json!({}));
    register.settle(&["aws-twin", "gcp"]);
    register.grow("azure", FAR);

    register.run_for(&["azure", "gcp"], 30_000);
    assert_eq!(table(&register, "gcp"), table(&register, "azure"));
    let Some(Progress::Done(outcome)) = register.progress("gcp", &change) else { panic!("the change is lost") };
    assert!(outcome.height > FAR);
}
