//! Runs the ordering protocol between the clouds of the fixture.

use super::ordering::{self, Fetched};
use super::{Clouds, id};
use tercet_core::command::Command;
use tercet_core::events::PackedBody;
use tercet_core::ids::NodeId;
use tercet_core::mirrors;
use tercet_core::register::driver::{Input, Message, Wants};
use tercet_core::register::{self, RULES};
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;

impl Clouds {
    pub fn wall(&self) -> WallMillis {
        WallMillis(1_000_000 + self.passed)
    }

    pub fn order(&mut self, label: &str, input: Input) {
        self.must(label, Command::Register(register::Command::Order { at: self.wall(), input: Box::new(input) }));
    }

    pub fn nodes(&self, label: &str) -> [(NodeId, SigningKey); 1] {
        [(format!("{}-1", id(label)).parse().unwrap(), self.clouds[label].0.key.clone())]
    }

    /// Earlier rules order blocks as events, and their tests choose every tick.
    fn has_terms(&self, label: &str) -> bool {
        register::learnt_rules(&self.clouds[label].0.records) == Ok(RULES)
    }

    /// Takes the steps that are due, and signs what they decide. Returns whether there were any.
    pub fn work(&mut self, label: &str) -> bool {
        let before = self.clouds[label].0.index;
        while self.has_terms(label) {
            let (cloud, state) = &self.clouds[label];
            if let Some(signed) = ordering::signatures(state, &self.nodes(label)) {
                self.order(label, signed);
            } else if state.register().due().is_some_and(|due| due.0 <= cloud.index + self.passed) {
                self.must(label, Command::Register(register::Command::Go { at: self.wall() }));
            } else {
                break;
            }
            assert!(self.clouds[label].0.index < before + 1_000, "{label} never stops taking steps");
        }
        self.clouds[label].0.index > before
    }

    pub fn message(&self, label: &str) -> Message {
        let (cloud, state) = &self.clouds[label];
        state.register().message(state, &cloud.records).unwrap().unwrap_or_default()
    }

    /// Shows `to` a message as coming from `from`. Returns whether it had anything new.
    pub fn show_message(&mut self, from: &str, to: &str, message: &Message) -> bool {
        let report = ordering::report(&self.clouds[to].1, &id(from), message);
        report.map(|report| self.order(to, report)).is_some()
    }

    pub fn wants(&self, label: &str, from: &str, message: &Message) -> Wants {
        let (cloud, state) = &self.clouds[label];
        state.wants(&cloud.records, ordering::position(state, &id(from)), &message.announced()).unwrap()
    }

    /// Sends a cloud's message, and answers one round of the receiver's requests. Returns whether anything happened.
    pub fn send_message(&mut self, from: &str, to: &str) -> bool {
        if !self.has_terms(from) || !self.has_terms(to) {
            return false;
        }
        let mut news = self.work(from);
        let message = self.message(from);
        news |= self.show_message(from, to, &message);

        let wanted = self.wants(to, from, &message);
        let [receiver, sender] = [to, from].map(|label| &self.clouds[label]);
        let fetched = ordering::fetch((&receiver.1, &receiver.0.records), (&sender.1, &sender.0.records), &message);
        let Fetched { inputs, mut listed, mut announced } = fetched.unwrap();

        let is_sent = |body: &PackedBody| {
            let content = body.unpack().unwrap().content;
            sender.1.tag(&content.tenant, &content.key) != self.withheld
        };
        listed.retain(is_sent);
        announced.retain(is_sent);

        inputs.into_iter().for_each(|input| self.order(to, input));
        if !listed.is_empty() {
            self.order(to, Input::Listed(listed));
        }
        if !announced.is_empty() {
            self.must(to, Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies: announced }));
        }
        self.work(to) | news | (self.wants(to, from, &message) != wanted)
    }
}
