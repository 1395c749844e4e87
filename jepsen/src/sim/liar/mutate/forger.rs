//! Decides which messages the liar changes, signs the checkpoints and statements in them again, and counts the changes.

use super::super::tamper::Hands;
use super::fields::change;
use super::formats::{from_json, to_json};
use crate::random::Random;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use tercet_core::ordering::{Block, Report, Statement};
use tercet_core::register::driver::Message;
use tercet_core::transparency::SignedNote;

/// One message of a type in so many is changed. Each seed draws a rate for each type, or leaves the type alone.
const RATES: [usize; 3] = [2, 4, 16];
/// The most attempts to find a change that the message's type can hold.
const MAX_ATTEMPTS: usize = 12;
/// The most checkpoints that are signed in one message.
const MAX_SIGNED: usize = 8;

pub struct Forger {
    pub hands: Hands,
    /// Whether the liar signs nothing that could convict it.
    pub is_careful: bool,
    pub changed: BTreeMap<String, usize>,
    rates: BTreeMap<String, Option<usize>>,
}

impl Forger {
    pub fn new(mut hands: Hands) -> Self {
        Self { is_careful: hands.once_in(2), hands, changed: BTreeMap::new(), rates: BTreeMap::new() }
    }

    /// Whether to take this opportunity for a kind of lie.
    pub fn wants(&mut self, kind: &str) -> bool {
        let random = &mut self.hands.random;
        let draw = || (random.below(2) == 0).then(|| *random.choose(&RATES));
        let rate = *self.rates.entry(kind.to_owned()).or_insert_with(draw);
        rate.is_some_and(|rate| self.hands.once_in(rate))
    }

    pub fn count(&mut self, kind: &str) {
        self.hands.cluster.trace.note(|| format!("{} lies: {kind}", self.hands.cloud));
        *self.changed.entry(kind.to_owned()).or_default() += 1;
    }

    /// A new random stream. Its copies make the same change to several messages.
    pub fn stream(&mut self) -> Random {
        Random::new(self.hands.random.number(), 0)
    }

    /// Changes one or two fields of a message for the cloud `to`, in a way that `write` accepts.
    pub fn change_json<T>(
        &self,
        message: &Value,
        mut random: Random,
        to: &str,
        write: impl Fn(&Value) -> Option<T>,
    ) -> Option<T> {
        (0..MAX_ATTEMPTS).find_map(|_| {
            let mut changed = message.clone();
            for _ in 0..=random.below(3) / 2 {
                change(&mut changed, &mut random, self.hands.cloud.as_str(), to);
            }
            if changed == *message {
                return None;
            }
            if !self.is_careful {
                self.sign(&mut changed);
            }
            write(&changed)
        })
    }

    pub fn change<T: Serialize + DeserializeOwned>(&mut self, kind: &str, value: &T, to: &str) -> Option<T> {
        let random = self.stream();
        self.change_json(&to_json(value)?, random, to, from_json).inspect(|_| self.count(kind))
    }

    pub fn maybe_change<T: Serialize + DeserializeOwned>(&mut self, kind: &str, value: T, to: &str) -> T {
        if self.wants(kind) { self.change(kind, &value, to).unwrap_or(value) } else { value }
    }

    /// Replaces the signatures of the liar's checkpoints and statements. Changes to the list of signers stay.
    fn sign(&self, message: &mut Value) {
        if let Some(json) = message.get_mut("Register")
            && let Some(mut orders) = from_json::<Message>(json)
        {
            self.sign_statements(&mut orders.report);
            *json = to_json(&orders).unwrap_or_default();
        }

        for json in notes(message, self.hands.cloud.as_str()).into_iter().take(MAX_SIGNED) {
            let Some(mut note) = from_json::<SignedNote>(json) else { continue };
            for signed in note.signatures.iter_mut().take(MAX_SIGNED) {
                signed.signature = note.body.sign(&signed.node, &self.hands.key(&signed.node)).signature;
            }
            json["signatures"] = to_json(&note.signatures).unwrap_or_default();
        }
    }

    /// Signs the liar's own statements again, and makes those about its offer name the changed block.
    fn sign_statements(&self, report: &mut Report) {
        let hands = &self.hands;
        let offer = report.offer.as_ref().map(Block::id);
        for signed in report.statements.iter_mut().filter(|it| it.signers.cloud == hands.cloud).take(MAX_SIGNED) {
            if let Statement::Offer(block) | Statement::Accept(block) = &mut signed.statement {
                *block = offer.filter(|offer| offer.rank == block.rank).unwrap_or(*block);
            }

            let message = signed.statement.bytes(&hands.fed, &hands.cloud, &signed.epoch);
            for (node, signature) in signed.signatures.iter_mut().take(MAX_SIGNED) {
                *signature = hands.key(node).sign(&message);
            }
        }
    }
}

/// The signed checkpoints of a cloud, wherever they are in a message.
pub fn notes<'a>(message: &'a mut Value, of: &str) -> Vec<&'a mut Value> {
    if message.get("body").is_some_and(|body| body["origin"]["cloud"] == of) {
        return vec![message];
    }
    match message {
        Value::Array(items) => items.iter_mut().flat_map(|item| notes(item, of)).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(|field| notes(field, of)).collect(),
        _ => Vec::new(),
    }
}
