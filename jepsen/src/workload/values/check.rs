//! The sequential specification of a value. [`wgl`] checks each value's history against it.

use super::NAME;
use crate::history::run::Run;
use crate::verdict::Verdict;
use crate::wgl::{self, Linearizable, Model, Operation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long all values of a history may take together.
const TIME_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    Invoked { client: u64, name: String, request: Request },
    Returned { client: u64, outcome: Outcome },
}

/// A write without a text is a deletion. Here and in [`Outcome`], version 0 means that the value is absent.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    Get,
    List,
    Write { text: Option<String>, version: Option<u64>, force: bool },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Read {
        version: u64,
        text: Option<String>,
    },
    Written {
        version: u64,
        changed: bool,
    },
    Conflict,
    /// The write may take effect at any later time, but only directly after the stored version that it names.
    Unknown {
        replaces: u64,
    },
    /// There was no quorum, and no change is pending.
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Value {
    /// Counts deletions too.
    versions: u64,
    text: Option<String>,
}

impl Value {
    fn version(&self) -> u64 {
        if self.text.is_some() { self.versions } else { 0 }
    }

    fn apply(&mut self, request: &Request) -> Outcome {
        let Request::Write { text, version, force } = request else {
            return Outcome::Read { version: self.version(), text: self.text.clone() };
        };
        if version.is_some_and(|version| version != self.version()) {
            return Outcome::Conflict;
        }
        let changed = *force || *text != self.text;
        *self = Self { versions: self.versions + u64::from(changed), text: text.clone() };
        Outcome::Written { version: self.version(), changed }
    }
}

struct Specification;

impl Model for Specification {
    /// The first part names the client and the time, for the explanation of a failure.
    type Operation = (String, Request, Outcome);
    type State = Value;

    fn initial(&self) -> Value {
        Value::default()
    }

    fn step(&self, before: &Value, (_, request, outcome): &Self::Operation) -> Option<Value> {
        let mut after = before.clone();
        let expected = after.apply(request);
        let is_valid = match outcome {
            // A write that changes nothing is the same as one that never takes effect, which the search tries anyway.
            Outcome::Unknown { replaces } => *replaces == before.versions && after != *before,
            known => *known == expected,
        };
        is_valid.then_some(after)
    }
}

pub fn check(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let (mut pending, mut values) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (position, (record, note)) in notes.iter().enumerate() {
        match note {
            Note::Invoked { client, name, request } => {
                pending.insert(client, (position, name, request));
            }
            Note::Returned { client, outcome } => {
                let Some((invoked, name, request)) = pending.remove(client) else {
                    return Verdict::Unknown(format!("client {client} has an outcome without a request"));
                };
                let what = (format!("client {client} at {} ms", record.time_ms()), request.clone(), outcome.clone());
                let returned = (!matches!(outcome, Outcome::Unknown { .. })).then_some(position);
                let operation = Operation { what, invoked, returned };
                values.entry(name).or_default().extend((*outcome != Outcome::Failed).then_some(operation));
            }
        }
    }
    if let Some(client) = pending.keys().next() {
        return Verdict::Unknown(format!("the history ends during an operation of client {client}"));
    }
    let has_read = values.values().flatten().any(|it| matches!(it.what, (.., Outcome::Read { version: 1.., .. })));
    let deadline = Instant::now() + TIME_LIMIT;
    for (name, operations) in values {
        return match wgl::check(&Specification, operations, deadline) {
            Linearizable::Yes => continue,
            Linearizable::No(why) if run.convictions().is_empty() => Verdict::Broken(format!("value {name}: {why}")),
            Linearizable::No(why) => Verdict::NotExercised(format!("a fork may have rolled back value {name}: {why}")),
            Linearizable::Unknown => Verdict::Unknown(format!("value {name} took too much time or memory")),
        };
    }
    Verdict::Holds.if_exercised(has_read, "no written value was read")
}
