//! A cloud that is far behind replays the register through a bounded window.

use super::*;
use std::cell::Cell;
use tercet_core::command::Entry;
use tercet_core::mirrors;
use tercet_core::records::{Fatal, MemoryRecords, Prefix, Records, RecordsMut, Row};
use tercet_core::time::Millis;

/// More blocks than a cloud watches.
const FAR: u64 = 1_100;
const PAIR: [&str; 2] = ["aws", "azure"];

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
    fn height(&self, at: &str) -> u64 {
        self.at(at).register().head().results.height
    }

    /// Lets two clouds execute this many more blocks.
    fn grow(&mut self, [writer, voter]: [&str; 2], blocks: u64) {
        let end = self.height(writer) + blocks;
        while self.height(writer) < end {
            self.put(writer, "ann", "account", &format!("a{}", self.at(writer).own_size()), json!({}));
            self.clouds.send_log(&id(writer), writer, voter);
            self.clouds.send_log(&id(voter), voter, writer);
            self.step(&[writer]);
        }
        self.settle(&[writer, voter]);
    }

    /// The next chunk of a log that gcp lacks.
    fn chunk_for_gcp(&self, of: &str) -> Option<LogChunk> {
        let ((cloud, state), note) = (&self.clouds.clouds[of], self.clouds.note(of).unwrap());
        let held = self.at("gcp").log_size(&cloud.id, &note.body.origin.epoch).unwrap();
        state.log_chunk(&cloud.records, &cloud.id, held, &note).unwrap().filter(|chunk| !chunk.leaves.is_empty())
    }

    fn assert_level(&self) {
        let [aws, gcp] = ["aws", "gcp"].map(|at| self.at(at).register());
        assert_eq!((gcp.head(), gcp.waiting(), gcp.is_far_behind()), (aws.head(), 0, false));
        let is_left = |(key, value): (&Vec<u8>, &Vec<u8>)| {
            !value.is_empty() && [Prefix::ReplayPages as u8, Prefix::DeferredChanges as u8].contains(&key[0])
        };
        assert!(!self.clouds.clouds["gcp"].0.records.0.iter().any(is_left));
    }
}

/// Lets gcp catch up. Returns the rows that it reads in all and for one command, and its largest state in memory.
fn cost_of_catching_up(register: &mut Register) -> [usize; 3] {
    let [mut all, mut most, mut bytes] = [0; 3];
    for _ in 0..100 {
        let chunks = PAIR.into_iter().filter_map(|of| register.chunk_for_gcp(of)).collect();
        let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks, bodies: Vec::new() });
        for command in [ingest, Command::Register(register::Command::Go { at: register.wall_clock() })] {
            let (cloud, state) = register.clouds.clouds.get_mut("gcp").unwrap();
            cloud.index += 1;
            let entry = Entry { at: Millis(cloud.index + register.clouds.passed), request_id: None, command };
            let mut counted = Counted(&mut cloud.records, Cell::new(0));
            state.apply(cloud.index, &entry, &mut counted).unwrap();
            (all, most) = (all + counted.1.get(), most.max(counted.1.get()));
            bytes = bytes.max(state.hot_rows().iter().map(|(_, row)| row.len()).sum());
        }
    }
    register.assert_level();
    [all, most, bytes]
}

#[test]
fn four_times_the_blocks_cost_four_times_the_rows_and_no_more_at_once() {
    const BLOCKS: u64 = 2_000;
    let mut register = under_rules(register::RULES);
    let away = register.clouds.clouds["gcp"].clone();
    let [short, long] = [BLOCKS, 3 * BLOCKS].map(|more| {
        register.grow(PAIR, more);
        register.clouds.clouds.insert("gcp".into(), away.clone());
        cost_of_catching_up(&mut register)
    });
    eprintln!("rows in all, rows of one command and bytes in memory: {short:?}, then {long:?}");
    assert!(long[0] <= 5 * short[0] && long[1] <= 2 * short[1] && long[2] <= short[2] * 5 / 4, "{short:?} {long:?}");
}

#[test]
fn a_renewed_cloud_replays_alike_across_restarts_and_then_stands_in_for_another() {
    let mut register = under_rules(register::RULES);
    register.want(&PAIR, "outage", "gcp", &json!({ "health": "down" }));
    register.grow(["aws", "gcp"], FAR);
    register.seal();
    register.want(&PAIR, "outage", "gcp", &json!(null));
    register.clouds.lose("gcp");
    register.clouds.reopen("gcp");
    PAIR.iter().for_each(|at| register.clouds.introduce_all(at));
    register.clouds.exchange(&NAMES);
    assert!(register.at("gcp").may_vote() && register.at("gcp").register().is_far_behind());
    register.grow(PAIR, 3);
    // Each command is now also applied to a state that was just loaded.
    register.clouds.buffers = true;
    for of in PAIR {
        register.step(&["gcp"]);
        register.clouds.send_log(&id(of), of, "gcp");
    }
    (0..6).for_each(|_| register.step(&["gcp"]));
    register.clouds.buffers = false;
    register.assert_level();
    let change = register.add_account("gcp");
    register.time_to_execute(&["azure", "gcp"], &change, |_| {});
    register.seal();
}

#[test]
fn a_replay_names_the_block_change_and_secret_that_it_lacks() {
    let mut register = under_rules(register::RULES);
    register.grow(PAIR, 300);
    let secret = secret_content(&[9; 32]);
    register.submit_content("aws", "ann", secret.clone());
    let change = register.change("ann", "aws", &[("tenant", "books", cluster::tenant())]);
    register.submit("aws", "ann", &change);
    register.grow(PAIR, FAR);
    let withheld = [register.blocks_numbered("aws", 100).remove(0), change.content(), secret];
    for of in PAIR {
        while let Some(mut chunk) = register.chunk_for_gcp(of) {
            chunk.bodies.retain(|body| !withheld.contains(&body.unpack().unwrap().content));
            register.clouds.ingest("gcp", chunk);
        }
    }
    for content in withheld {
        (0..4).for_each(|_| register.step(&["gcp"]));
        let [(gcp, behind), (aws, state)] = ["gcp", "aws"].map(|at| &register.clouds.clouds[at]);
        let needed = Vec::from_iter(behind.bodies_for_replay(&gcp.records).unwrap());
        assert_eq!(needed, [state.tag(&content.tenant, &content.key).unwrap()]);
        assert_eq!(behind.register().agreed_height(behind, &gcp.records), Ok(register.height("aws")));
        let bodies = state.bodies(&aws.records, &needed).unwrap();
        register.clouds.must("gcp", Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies }));
    }
    (0..6).for_each(|_| register.step(&["gcp"]));
    register.assert_level();
}

#[test]
fn one_clouds_votes_make_no_other_abstain_or_look_behind() {
    let mut register = under_rules(register::RULES);
    let mut liar = Liar::new(&register, "gcp");
    let (first, mut block) = register.next_block("aws");
    for number in first..first + FAR {
        block.results.height = block.height;
        let content = block.content(number);
        (block.parent, block.height) = (Place { number, link: content.hash() }, block.height + 1);
        liar.vote(&register, content);
    }
    liar.publish(&mut register);
    let (cloud, state) = &register.clouds.clouds["aws"];
    assert!(!state.register().is_far_behind());
    assert_eq!(state.register().agreed_height(state, &cloud.records), Ok(register.height("aws")));
    let change = register.add_account("aws");
    register.time_to_execute(&PAIR, &change, |_| {});
}

#[test]
fn a_cloud_that_is_far_behind_votes_while_a_liar_keeps_every_block_out_of_force() {
    let mut register = under_rules(register::RULES);
    let (_, mut low) = register.next_block("gcp");
    register.grow(PAIR, FAR);
    // By this vote, azure passes over all of those blocks.
    let mut liar = Liar::new(&register, "azure");
    low.changes = vec![register.add_account("gcp")];
    liar.vote(&register, low.content(register.next_block("aws").0));
    liar.show(&mut register, "aws");
    register.clouds.exchange(&["aws", "gcp"]);
    assert!(register.at("gcp").register().is_far_behind());
    register.time_to_execute(&["aws", "gcp"], &low.changes[0], |_| {});
    register.settle(&["aws", "gcp"]);
    register.assert_level();
}

#[test]
fn a_replay_rolls_back_the_losing_branch_of_a_fork() {
    let mut register = under_rules(register::RULES);
    register.clouds.twin("azure");
    let change = register.put("gcp", "ann", "account", "forked", json!({}));
    register.settle(&["azure-twin", "gcp"]);
    register.grow(PAIR, FAR);
    register.run_for(&["aws", "gcp"], 30_000);
    register.assert_level();
    let Some(Progress::Done(outcome)) = register.progress("gcp", &change) else { panic!("the change is lost") };
    assert!(outcome.height > FAR);
}
