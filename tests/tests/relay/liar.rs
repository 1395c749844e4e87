//! Chooses the lies. For each operation of the OpenAPI document it has a plan, by which every field of the answer is once left out, once
//! replaced by another valid value, and once filled with shell syntax or a path. Between those it tells smaller lies, which are harder to
//! notice, and lies about the request as a whole.

use super::fields::{Field, Forger, SHELL, WORD};
use fastrand::Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The codes of false refusals, with their status.
const REFUSALS: [(&str, u16); 12] = [
    ("not_found", 404),
    ("forbidden", 403),
    ("unauthenticated", 401),
    ("change_conflict", 409),
    ("id_reuse", 409),
    ("unknown_event", 404),
    ("unknown_tenant", 404),
    ("invalid_request", 400),
    ("lease_held", 409),
    ("overloaded", 429),
    ("not_leader", 421),
    ("internal", 500),
];

/// What happens to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    None,
    /// The connection breaks before the node has the request, or after it has acted on it.
    HangUp {
        is_passed_on: bool,
    },
    Refuse,
    Redirect,
    /// The node does not get the request, and the answer is an earlier success of the same operation.
    Swallow,
    /// The next lie of the operation's plan.
    Planned,
    /// A lie about a few fields, which this seed chooses.
    Small(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Omit,
    Replace,
    Shell,
    Path,
}

/// A change, and the fields that it applies to. No field lies inside another one, so none is hidden.
#[derive(Debug, Clone, Copy)]
enum Planned {
    Scalars(Change),
    Texts(Change),
    Containers { depth: usize },
    Omitted { depth: usize, is_required: bool },
}

impl Planned {
    fn change(self, field: &Field) -> Option<Change> {
        match self {
            Self::Scalars(change) => (!field.is_container).then_some(change),
            Self::Texts(change) => field.is_text.then_some(change),
            Self::Containers { depth } => (field.is_container && field.depth == depth).then_some(Change::Replace),
            Self::Omitted { depth, is_required } => {
                (field.depth == depth && field.is_required == is_required).then_some(Change::Omit)
            }
        }
    }
}

pub struct Liar {
    document: Value,
    seed: u64,
    /// The current step, its random and its planned rounds so far, and the draws of the current round by their purpose.
    step: u64,
    rounds: [u64; 2],
    draws: HashMap<String, u64>,
    address: String,
    /// A path that no command may write to.
    path: String,
    pub is_honest: bool,
    /// Whether it follows the plans, and the lie that it tells throughout the current command.
    follows_plans: bool,
    constant: Option<Lie>,
    /// The lies that are left of each plan.
    plans: BTreeMap<String, Vec<Planned>>,
    seen: HashMap<String, Value>,
    /// The operations that have had a true answer, and those that had one during the current command.
    pub answered: BTreeSet<String>,
    pub current: BTreeSet<String>,
    /// The lies of the current command, for a report.
    pub told: Vec<String>,
}

impl Liar {
    pub fn new(document: Value, seed: u64, address: String, path: String) -> Self {
        let (rng, seen) = (Rng::with_seed(seed), HashMap::new());
        let mut plans = BTreeMap::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys() {
                let operation = format!("{} {path}", method.to_uppercase());
                let mut forger = Forger { document: &document, rng: rng.clone(), seen: &seen, address: &address };
                plans.insert(operation.clone(), plan(&mut forger, schema(&document, &operation)));
            }
        }
        let (step, rounds, draws, answered, current, told) = Default::default();
        Self {
            document,
            seed,
            step,
            rounds,
            draws,
            address,
            path,
            is_honest: false,
            follows_plans: false,
            constant: None,
            plans,
            seen,
            answered,
            current,
            told,
        }
    }

    /// The documented operation of a request, such as `GET /v1/objects/{kind}/{name}`.
    pub fn operation(&self, method: &str, path: &str) -> String {
        let request = format!("{method} {path}");
        let fits = |operation: &&String| {
            let (wanted, given) = (operation.split('/'), request.split('/'));
            wanted.clone().count() == given.clone().count()
                && wanted.zip(given).all(|(a, b)| a == b || a.starts_with('{'))
        };
        let best = self.plans.keys().filter(fits).min_by_key(|operation| operation.matches('{').count());
        best.cloned().unwrap_or(request)
    }

    pub fn next_step(&mut self) {
        (self.step, self.rounds) = (self.step + 1, [0; 2]);
        self.current.clear();
    }

    /// Each round and purpose has its own random numbers, so that the timing of other requests does not change a command's lies.
    fn rng(&mut self, purpose: &str) -> Rng {
        let draws = self.draws.entry(purpose.to_owned()).or_default();
        *draws += 1;
        let round = (self.follows_plans, self.rounds[usize::from(self.follows_plans)]);
        Rng::with_seed(
            BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, self.step, round, purpose, draws)),
        )
    }

    /// Starts a run of a command. It gets either the next lies of the plans and otherwise the truth, so that it reaches all its requests, or
    /// random lies. A command that asks again would outlast lies that change, so some get one lie throughout.
    pub fn begin(&mut self, follows_plans: bool) {
        self.follows_plans = follows_plans;
        self.rounds[usize::from(follows_plans)] += 1;
        self.draws.clear();
        let mut rng = self.rng("constant");
        self.constant = (rng.u8(..3) == 0).then(|| Self::random_lie(&mut rng));
        self.told.clear();
    }

    /// How many lies are left in the plans of the operations that the current command used.
    pub fn left_for_this_command(&self) -> usize {
        self.current.iter().filter_map(|it| self.plans.get(it)).map(Vec::len).sum()
    }

    /// The operations of the document whose answer has a field that was not yet lied about in each way.
    pub fn unfinished(&self) -> Vec<String> {
        self.plans.keys().filter(|it| self.is_unfinished(it)).cloned().collect()
    }

    fn is_unfinished(&self, operation: &str) -> bool {
        self.plans.get(operation).is_some_and(|plan| !plan.is_empty())
    }

    pub fn choose(&mut self, operation: &str) -> Lie {
        if self.is_honest {
            return Lie::None;
        }
        let mut rng = self.rng(operation);
        let lie = match self.constant {
            _ if self.follows_plans && self.is_unfinished(operation) => Lie::Planned,
            _ if self.follows_plans => Lie::None,
            Some(lie) => lie,
            None if rng.u8(..4) == 0 => Lie::None,
            None => Self::random_lie(&mut rng),
        };
        if !matches!(lie, Lie::None | Lie::Planned | Lie::Small(_)) {
            self.told.push(format!("{operation}: {lie:?}"));
        }
        lie
    }

    fn random_lie(rng: &mut Rng) -> Lie {
        match rng.u8(..12) {
            0 => Lie::HangUp { is_passed_on: rng.bool() },
            1 | 2 => Lie::Refuse,
            3 => Lie::Redirect,
            4 | 5 => Lie::Swallow,
            _ => Lie::Small(rng.u64(..)),
        }
    }

    pub fn refusal(&mut self, operation: &str) -> (u16, Value) {
        let mut rng = self.rng(&format!("refuse {operation}"));
        let (code, status) = rng.choice(REFUSALS).unwrap();
        self.told.push(format!("  with {code}"));
        let detail = format!("{WORD}; run `tercet {SHELL}`");
        let (retryable, outcome) = (rng.u8(..4) == 0, rng.choice(["none", "none", "unknown"]));
        (
            status,
            json!({ "code": code, "status": status, "detail": detail, "retryable": retryable, "outcome": outcome }),
        )
    }

    /// Changes a successful answer as the lie says.
    pub fn edit(&mut self, operation: &str, lie: Lie, answer: &mut Value) {
        let mut rng = match lie {
            Lie::Small(seed) => Rng::with_seed(seed),
            _ => Rng::with_seed(self.seed + self.plans.get(operation).map_or(0, Vec::len) as u64),
        };
        let schema = schema(&self.document, operation);
        let mut forger = Forger { document: &self.document, rng: rng.fork(), seen: &self.seen, address: &self.address };
        let true_value = |it: Field| Some((it.name, answer.pointer(&it.pointer)?.clone()));
        let texts = forger.fields(answer, schema).into_iter().filter(|it| !it.is_container).filter_map(true_value);
        let texts = Vec::from_iter(texts);
        let planned = self.plans.get_mut(operation).filter(|_| lie == Lie::Planned).and_then(Vec::pop);
        if planned.is_some() || (matches!(lie, Lie::Small(_)) && rng.u8(..5) == 0) {
            forger.complete(answer, schema, "", 0);
        }
        let fields = forger.fields(answer, schema);
        let changes: Vec<Option<Change>> = match (planned, lie) {
            (Some(planned), _) => fields.iter().map(|field| planned.change(field)).collect(),
            (None, Lie::Small(_)) => small_lie(&mut rng, &fields),
            _ => Vec::new(),
        };
        let mut changed = Vec::new();
        for (field, change) in fields.iter().zip(changes).rev().filter_map(|(field, change)| Some((field, change?))) {
            let Some(value) = answer.pointer_mut(&field.pointer) else { continue };
            *value = match change {
                Change::Replace => forger.other(field, value),
                Change::Shell => json!(SHELL),
                Change::Path => json!(self.path),
                Change::Omit => Value::Null,
            };
            changed.push(format!("{}={value}", field.pointer));
            let (above, key) = field.pointer.rsplit_once('/').unwrap();
            match answer.pointer_mut(above).filter(|_| change == Change::Omit) {
                Some(Value::Object(members)) => drop(members.remove(&key.replace("~1", "/").replace("~0", "~"))),
                Some(Value::Array(items)) => drop(items.remove(key.parse().unwrap())),
                _ => {}
            }
        }
        if !changed.is_empty() {
            self.told.push(format!("{operation}: {planned:?} {:.400}", changed.join(" ")));
        }
        self.seen.extend(texts);
        self.answered.insert(operation.to_owned());
        self.current.insert(operation.to_owned());
    }
}

/// The schema of an operation's successful JSON answer; null if it has none.
fn schema<'a>(document: &'a Value, operation: &str) -> &'a Value {
    let (method, path) = operation.split_once(' ').unwrap();
    &document["paths"][path][method.to_lowercase()]["responses"]["200"]["content"]["application/json"]["schema"]
}

fn plan<'a>(forger: &mut Forger<'a>, schema: &'a Value) -> Vec<Planned> {
    let mut answer = Value::Null;
    forger.complete(&mut answer, schema, "", 0);
    let fields = forger.fields(&answer, schema);
    let depths = 0..=fields.iter().map(|field| field.depth).max().unwrap_or(0);
    let by_depth = depths.flat_map(|depth| {
        let omitted = |is_required| Planned::Omitted { depth, is_required };
        [omitted(true), omitted(false), Planned::Containers { depth }]
    });
    let all = [Planned::Scalars(Change::Shell), Planned::Texts(Change::Path), Planned::Texts(Change::Shell)];
    let all = by_depth.chain(all).chain([Planned::Scalars(Change::Replace)]);
    all.filter(|planned| fields.iter().any(|field| planned.change(field).is_some())).collect()
}

/// Changes one field, all fields of one name, or a quarter of all fields, in a way that should still parse.
fn small_lie(rng: &mut Rng, fields: &[Field]) -> Vec<Option<Change>> {
    let Some(chosen) = rng.choice(fields) else { return Vec::new() };
    let (reach, change) =
        (rng.u8(..3), rng.choice([Change::Omit, Change::Replace, Change::Replace, Change::Shell, Change::Path]));
    let change = |field: &Field| {
        let is_chosen =
            [field.pointer == chosen.pointer, field.name == chosen.name, rng.u8(..4) == 0][usize::from(reach)];
        is_chosen.then_some(match change? {
            Change::Omit if field.is_required => Change::Replace,
            Change::Shell | Change::Path if !field.is_text => Change::Replace,
            change => change,
        })
    };
    fields.iter().map(change).collect()
}
