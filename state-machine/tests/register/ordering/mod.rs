//! The ordering protocol on the register's tables. `kernel/tests/ordering/` has the tests of its rules.

mod catching_up;
mod handover;
mod proposals;
mod sealing;
mod seed;
mod statements;

use super::*;
use tercet_core::content::{Content, Envelope};
use tercet_core::events::{Body, PackedBody};
use tercet_core::mirrors::LogChunk;
use tercet_core::register::link::Block;
use tercet_core::state::State;
use tercet_core::transparency::{self, Audit, Frontier, Leaf, NoteBody, SignedNote, Verdict, leaf_hash};

const PAIR: [&str; 2] = ["aws", "azure"];
const STEP_MS: u64 = 250;
/// The promised bound on a change's wait.
const BOUND_MS: u64 = 75_000;

fn under_rules(rules: u32) -> Register {
    let mut register = Register::under_rules(rules);
    register.add_account("aws");
    register.settle(&NAMES);
    register
}

impl Register {
    fn at(&self, label: &str) -> &State {
        &self.clouds.clouds[label].1
    }

    fn add_account(&mut self, at: &str) -> Hash {
        self.put(at, "ann", "account", &format!("a{}", self.written), json!({}))
    }

    fn has_executed(&self, labels: &[&str], change: &Hash) -> bool {
        labels.iter().all(|at| matches!(self.progress(at, change), Some(Progress::Done(_))))
    }

    /// Lets time pass. Like a node, a cloud gets a tick only if it asked for one.
    fn step(&mut self, labels: &[&str]) {
        self.clouds.passed += STEP_MS;
        for label in labels {
            let now = self.clouds.clouds[*label].0.index + self.clouds.passed;
            if self.at(label).register().due().is_some_and(|due| due.0 <= now) {
                self.clouds.must(label, Command::Register(register::Command::Go { at: self.clouds.wall() }));
            }
        }
    }

    fn run_for(&mut self, labels: &[&str], ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.step(labels);
            self.clouds.exchange(labels);
        }
    }

    /// How long these clouds take to execute a change. `interfere` runs between their timers and their messages.
    #[track_caller]
    fn time_to_execute(&mut self, labels: &[&str], change: &Hash, mut interfere: impl FnMut(&mut Self)) -> u64 {
        for steps in 0..BOUND_MS / STEP_MS {
            interfere(self);
            self.clouds.exchange(labels);
            if self.has_executed(labels, change) {
                return steps * STEP_MS;
            }
            self.step(labels);
        }
        panic!("the change still waits at one of {labels:?}");
    }

    fn height(&self, at: &str) -> u64 {
        self.at(at).register().head().results.height
    }

    /// A legacy block that is an empty child of a cloud's last executed block, and the next number.
    fn next_block(&self, at: &str) -> (u64, Block) {
        let (cloud, state) = &self.clouds.clouds[at];
        let parent = state.register().head().place;
        let last = state.register().last_link(&cloud.records).unwrap().unwrap();
        (parent.number + 1, Block { changes: Vec::new(), height: last.height + 1, parent, ..last })
    }
}

/// A log under a cloud's key, with any votes. A clone is a fork.
#[derive(Clone)]
struct Liar {
    name: &'static str,
    leaves: Vec<(Leaf, Option<Content>)>,
    frontier: Frontier,
    note: NoteBody,
}

impl Liar {
    fn new(register: &Register, name: &'static str) -> Self {
        let note = register.at(name).note_body().unwrap();
        let mut liar = Self { name, leaves: Vec::new(), frontier: Frontier::default(), note };
        (0..liar.note.size).for_each(|index| liar.append(register.clouds.leaf(name, &id(name), index), None));
        liar
    }

    fn others(&self) -> Vec<&'static str> {
        NAMES.into_iter().filter(|name| *name != self.name).collect()
    }

    fn append(&mut self, leaf: Leaf, content: Option<Content>) {
        self.frontier.append_to(leaf_hash(&leaf.bytes()), |_, _, _| ());
        self.leaves.push((leaf, content));
    }

    fn vote(&mut self, register: &Register, content: Content) {
        let state = register.at(self.name);
        let tag = state.tag(&content.tenant, &content.key).unwrap();
        let salted = state.tenant(&content.tenant).unwrap().secret.salted_content(&content.hash());
        let vote = transparency::Vote { config: 0, tag, verdict: Verdict::Confirm, content: salted, envelope: salted };
        self.append(Leaf::Vote(vote), Some(content));
    }

    fn audit(&mut self, register: &Register, of: &str) {
        let NoteBody { origin, size, root, .. } = register.at(of).note_body().unwrap();
        let audit = self.note.audits.iter_mut().find(|audit| audit.cloud == origin.cloud).unwrap();
        *audit = Audit { cloud: origin.cloud, epoch: origin.epoch, size, root };
    }

    /// Sends the new leaves to one cloud. Every envelope names that cloud as the writer.
    fn show(&self, register: &mut Register, to: &str) {
        let (cloud, epoch) = (id(self.name), self.note.origin.epoch);
        let first_index = register.at(to).log_size(&cloud, &epoch).unwrap();
        let new = self.leaves.iter().skip(first_index as usize).cloned();
        let (leaves, contents): (Vec<_>, Vec<_>) = new.unzip();
        let envelope =
            Envelope { origin_cloud: id(to), logical_clock: 1, region: String::new(), created_at: WallMillis(1) };
        let pack = |content| PackedBody::of(&Body { envelope: envelope.clone(), content, signature: None });
        let bodies = contents.into_iter().flatten().map(pack).collect();
        let body = NoteBody { size: self.frontier.size(), root: self.frontier.root(), ..self.note.clone() };
        let signature = body.sign(&format!("{cloud}-1").parse().unwrap(), &register.clouds.clouds[self.name].0.key);
        let note = SignedNote { body, signatures: vec![signature] };
        register
            .clouds
            .ingest(to, LogChunk { cloud, epoch, first_index, leaves, note, consistency: Vec::new(), bodies });
    }

    /// Audits both other clouds, so that it looks healthy, and sends them its log.
    fn publish(&mut self, register: &mut Register) {
        self.others().iter().for_each(|of| self.audit(register, of));
        self.others().iter().for_each(|to| self.show(register, to));
    }
}
