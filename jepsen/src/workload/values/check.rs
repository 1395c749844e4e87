//! The sequential specification of a value. Stateright's linearizability tester checks each value's history against it.

use super::NAME;
use crate::history::run::Run;
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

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

/// `invoked` and `returned` are positions among the notes.
#[derive(Debug)]
struct Operation<'a> {
    client: u64,
    invoked: usize,
    returned: usize,
    time_ms: u64,
    request: &'a Request,
    outcome: &'a Outcome,
}

impl Operation<'_> {
    fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown { .. })
    }
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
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

/// A state of the tester's search.
#[derive(Clone)]
struct Search<'a> {
    operations: &'a [Operation<'a>],
    is_applied: Vec<bool>,
    value: Value,
    /// The tester has no cache, and would take exponential time. Refusing a repeated state cannot make it accept a bad history.
    visited: &'a RefCell<BTreeSet<(Vec<bool>, Value)>>,
}

impl SequentialSpec for Search<'_> {
    /// An index into `operations`.
    type Op = usize;
    type Ret = Outcome;

    fn invoke(&mut self, index: &usize) -> Outcome {
        self.is_applied[*index] = true;
        self.value.apply(self.operations[*index].request)
    }

    fn is_valid_step(&mut self, index: &usize, outcome: &Outcome) -> bool {
        let (before, expected) = (self.value.versions, self.invoke(index));
        let is_valid = match outcome {
            // A write that never took effect is ordered after all operations with a known outcome.
            Outcome::Unknown { replaces } => {
                *replaces == before || first_left(self.operations, &self.is_applied).is_none()
            }
            known => *known == expected,
        };
        is_valid && self.visited.borrow_mut().insert((self.is_applied.clone(), self.value.clone()))
    }
}

/// The first operation with a known outcome that is not applied.
fn first_left(operations: &[Operation<'_>], is_applied: &[bool]) -> Option<usize> {
    operations.iter().zip(is_applied).position(|(operation, is_applied)| !is_applied && !operation.is_unknown())
}

/// Checks one value's operations. The error names the first one that no order explains.
fn linearize(operations: &[Operation<'_>]) -> Result<(), String> {
    let mut events = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        // A write with an unknown outcome runs on a thread of its own, until the end of the history.
        let thread = (operation.is_unknown().then_some(index), operation.client);
        let returned = if operation.is_unknown() { usize::MAX } else { operation.returned };
        events.extend([(operation.invoked, index, thread), (returned, index, thread)]);
    }
    events.sort_unstable();
    let (visited, is_applied) = (&RefCell::default(), vec![false; operations.len()]);
    let mut tester = LinearizabilityTester::new(Search { operations, is_applied, value: Value::default(), visited });
    for (position, index, thread) in events {
        if position == operations[index].invoked {
            tester.on_invoke(thread, index)?;
        } else {
            tester.on_return(thread, operations[index].outcome.clone())?;
        }
    }
    if tester.is_consistent() {
        return Ok(());
    }
    let furthest = visited.borrow().iter().filter_map(|(is_applied, _)| first_left(operations, is_applied)).max();
    let Operation { client, time_ms, request, outcome, .. } = &operations[furthest.unwrap_or(0)];
    Err(format!("no order explains that client {client} got {outcome:?} for {request:?} at {time_ms} ms"))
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
                let (client, time_ms) = (*client, record.time_ms());
                let operation = Operation { client, invoked, returned: position, time_ms, request, outcome };
                values.entry(name).or_default().extend((*outcome != Outcome::Failed).then_some(operation));
            }
        }
    }
    if let Some(client) = pending.keys().next() {
        return Verdict::Unknown(format!("the history ends during an operation of client {client}"));
    }
    for (name, operations) in &values {
        match linearize(operations) {
            Ok(()) => {}
            Err(why) if run.convictions().is_empty() => return Verdict::Broken(format!("value {name}: {why}")),
            Err(why) => return Verdict::NotExercised(format!("a fork may have rolled back value {name}: {why}")),
        }
    }
    let has_read = values.values().flatten().any(|it| matches!(it.outcome, Outcome::Read { version: 1.., .. }));
    Verdict::Holds.if_exercised(has_read, "no written value was read")
}
