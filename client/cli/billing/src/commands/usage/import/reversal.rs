//! Takes back an imported row for `--replace`, by an event with the opposite quantities.
//!
//! A reversal's ID comes from its row's ID, so no row is reversed twice. A reversed row that is imported again needs a new ID, which also
//! comes from the old one. Neither derivation may ever change, or replaced rows would count again.

use super::ids::{derived_id, fingerprint, hash, is_derived};
use crate::sheet::numbers::{self, Mark};
use serde_json::{Value, json};
use std::collections::HashSet;
use tercet::import::Prepared;
use tercet_core::billing::MeterSpec;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::EventKey;

const PREFIX: &str = "reversal-";

/// The rows that have been taken back.
#[derive(Debug, Clone, Default)]
pub struct Reversed {
    /// The hashes of their reversals' keys.
    reversals: HashSet<u64>,
    /// The hashes of the keys that belong to other rows than the file's, and are skipped like reversed ones.
    reserved: HashSet<u64>,
}

impl Reversed {
    /// Remembers the event if it is a reversal, and returns whether it is one.
    pub fn add(&mut self, key: &EventKey) -> bool {
        let is_reversal = key.id().strip_prefix(PREFIX).is_some_and(is_derived);
        self.reversals.extend(is_reversal.then(|| hash(&(key.source(), key.id()))));
        is_reversal
    }

    pub fn is_empty(&self) -> bool {
        self.reversals.is_empty() && self.reserved.is_empty()
    }

    pub fn reserve(&mut self, key: &EventKey) {
        self.reserved.insert(hash(&(key.source(), key.id())));
    }

    fn is_reserved(&self, source: &str, id: &str) -> bool {
        self.reserved.contains(&hash(&(source, id)))
    }

    pub fn has(&self, key: &EventKey) -> bool {
        self.contains(key.source(), key.id())
    }

    fn contains(&self, source: &str, id: &str) -> bool {
        !self.is_empty() && self.reversals.contains(&hash(&(source, reversal_id(id))))
    }

    /// The ID under which a row counts now: its own, or the first successor that is neither reversed nor reserved.
    pub fn current_id(&self, source: &str, mut id: String) -> String {
        while self.contains(source, &id) || self.is_reserved(source, &id) {
            id = successor(&id);
        }
        id
    }
}

fn successor(id: &str) -> String {
    let next = derived_id(fingerprint(&json!(["replacement", id])), 1);
    if is_derived(id) { next } else { format!("replacement-{next}") }
}

fn reversal_id(id: &str) -> String {
    format!("{PREFIX}{}", derived_id(fingerprint(&json!(["reversal", id])), 1))
}

/// The event that takes back `row`, which `line` of the file replaces. `None` if some meter would not return to zero.
pub fn reversal(row: &Content, line: u64, meters: &[MeterSpec]) -> Option<(Prepared, Content)> {
    let mut event: Value = serde_json::from_slice(&cloudevents::to_structured(row)?).ok()?;
    let meters = Vec::from_iter(meters.iter().filter(|meter| event["type"] == meter.event_type));
    (event["id"], event["reverses"]) = (reversal_id(row.key.id()).into(), row.key.id().into());
    // Numbers that no meter reads are negated too, because a later meter may sum them.
    for (name, value) in event["data"].as_object_mut()? {
        if !meters.iter().flat_map(|meter| &meter.by).any(|by| by.eq_ignore_ascii_case(name)) {
            negate(value);
        }
    }
    let text = event.to_string();
    let content = cloudevents::from_structured(&row.tenant, text.as_bytes()).ok()?;
    let cancels = |meter: &&MeterSpec| {
        let read = |event, sign: i128| meter.read(event).ok()?.map(|it| (it.dimensions, sign * it.quantity.0));
        read(row, -1) == read(&content, 1)
    };
    Prepared::new(&row.tenant, line, &text)
        .ok()
        .filter(|_| meters.iter().all(cancels))
        .map(|prepared| (prepared, content))
}

fn negate(value: &mut Value) {
    let is_number = |text: &&str| numbers::value(text, Some(Mark::Point)).is_ok_and(|number| number == *text);
    if let Some(whole) = value.as_i64() {
        *value = whole.saturating_neg().into();
    } else if let Some(text) = value.as_str().filter(is_number) {
        *value = text.strip_prefix('-').map_or_else(|| format!("-{text}"), str::to_owned).into();
    }
}
