//! Runs the scripts in `queues/`: three clouds and the queue `post/jobs`. Nothing travels unless a script says so.
//! `UPDATE_GOLDENFILES=1` rewrites the expected output.

use super::*;
use goldenscript::{Command as Line, Context};
use serde_json::Value;
use std::error::Error;
use tercet_core::canonical;
use tercet_core::queues::copies::Has;
use tercet_core::queues::message::Key;
use tercet_core::queues::route::Route;
use tercet_core::queues::{self, Done, Options, QueueName, Receipt, Request, Settlement, Shown, Step};
use tercet_core::state::State;
use tercet_core::time::Millis;

#[derive(Default)]
pub(super) struct Script {
    pub(super) register: Register,
    /// By `ID/DELIVERY@CLOUD`.
    receipts: BTreeMap<String, Receipt>,
    spec: serde_json::Map<String, Value>,
    /// How often all clouds were stopped, and for how long in total.
    stops: u64,
    stopped_ms: u64,
    /// How far each cloud's wall clock is off.
    skew_ms: BTreeMap<String, i64>,
    backup: Option<crate::clouds::Backup>,
    /// Whether requests are logged as they are from rules 11 on, which a script's first `merge` starts.
    is_fenced: bool,
    /// The options of the next request, beside `never_alone`.
    options: Options,
}

pub(super) fn jobs() -> QueueName {
    "post/jobs".parse().unwrap()
}

impl Script {
    /// A new leadership begins with each epoch of a cloud, and after each stop.
    pub(super) fn session(&self, at: &str) -> u64 {
        self.register.clouds.openings.iter().rposition(|it| it.cloud == id(at)).unwrap() as u64 + 1 + 100 * self.stops
    }

    /// The leader at `at` logs its own wall clock and those of `others`.
    fn compare(&mut self, at: &str, others: &[&str]) {
        let real = 1_700_000_000_000 + self.register.clouds.passed + self.stopped_ms;
        let wall = |cloud: &str| WallMillis(real.saturating_add_signed(self.skew_ms.get(cloud).copied().unwrap_or(0)));
        let readings = NAMES.map(|cloud| (cloud == at || others.contains(&cloud)).then(|| wall(cloud)));
        let asked = Millis(self.register.clouds.clouds[at].0.index + self.register.clouds.passed);
        self.step(at, Step::Clocks { asked, readings });
    }

    pub(super) fn retarget(&mut self, at: &str) {
        let (genesis, queues) = (&self.register.clouds.genesis, self.register.clouds.clouds[at].1.queues());
        let found = queues.with_removed_targets(genesis).pop();
        if let Some((step, _)) = found.and_then(|(name, last)| queues.retarget(genesis, &name, 0..=last)) {
            self.step(at, step);
        }
    }

    /// A replica that was restarted just before does the same.
    pub(super) fn step(&mut self, at: &str, step: Step) -> Reply {
        let command = Command::Queues(Box::new(queues::Command { session: self.session(at), step }));
        let clouds = &mut self.register.clouds;
        let (mut cloud, state) = clouds.clouds[at].clone();
        cloud.records.0.extend(state.hot_rows());
        let state = State::load(clouds.genesis.clone(), id(at), String::new(), &cloud.records).unwrap();
        clouds.clouds.insert("restarted".into(), (cloud, state));
        let replies = [at, "restarted"].map(|label| clouds.must(label, command.clone()));
        let rows = |label: &str| {
            Vec::from_iter(
                clouds.clouds[label].0.records.0.iter().filter(|(key, _)| b"QHBEIJKP@\x85\x90".contains(&key[0])),
            )
        };
        assert_eq!((&replies[0], rows(at)), (&replies[1], rows("restarted")));
        // Only the first has contents and tombstones in memory.
        let [from_memory, from_store] = [at, "restarted"].map(|label| {
            let (cloud, state) = &clouds.clouds[label];
            let nothing = Has { session: 0, read: Default::default() };
            state.queues().parcel(&cloud.records, state.queues().trimmed_pages(), &nothing, state.now()).unwrap()
        });
        assert_eq!(from_memory, from_store);
        clouds.clouds.remove("restarted");
        replies[0].clone()
    }

    pub(super) fn ask(&mut self, at: &str, request: Request) -> String {
        let options = Options { never_alone: true, ..std::mem::take(&mut self.options) };
        let step = match self.is_fenced {
            true => Step::Serve { at: WallMillis(1), requests: vec![(jobs(), request, options)] },
            false => Step::Requests { at: WallMillis(1), requests: vec![(jobs(), request)] },
        };
        let Reply::Queued(mut answers) = self.step(at, step) else { unreachable!() };
        let said = answers.remove(0).and_then(|done| match done {
            Done::Published(mut results) => Ok(if results.remove(0)? { "" } else { "a repeat" }.to_owned()),
            Done::Settled(mut results) => results.remove(0).map(|()| String::new()),
            Done::Moved { count, .. } => Ok(format!("{count} of them")),
            Done::Received(receipts) if receipts.is_empty() => Ok(format!("nothing at {at}")),
            Done::Received(receipts) => {
                let names = receipts.into_iter().map(|receipt| {
                    let message = self.find(at, receipt.key).unwrap().message.unwrap().1;
                    let name = format!("{}/{}@{at}", message.key.id(), receipt.delivery);
                    self.receipts.insert(name.clone(), receipt);
                    name
                });
                Ok(names.collect::<Vec<_>>().join(" "))
            }
        });
        said.unwrap_or_else(|refused| format!("{}: {refused}", refused.code()))
    }

    pub(super) fn find(&self, at: &str, key: Key) -> Option<Shown> {
        let (cloud, state) = &self.register.clouds.clouds[at];
        state.queues().message(&cloud.records, &jobs(), key).unwrap()
    }

    fn show(&self, at: &str, message: &str) -> String {
        let clouds = &self.register.clouds;
        let (cloud, state) = &clouds.clouds[at];
        let mut said = format!("{message} at {at}: ");
        let found = self.find(at, Key::of(message));
        said += found.as_ref().map_or("unknown", |it| it.stage.as_str());
        if let Some(Shown { waits_for, reached, missing, .. }) = found {
            let names = |set| clouds.genesis.names(set).map(ToString::to_string).collect();
            let lists = [("for", waits_for), ("by", names(reached)), ("without", names(missing))];
            said.extend(
                lists
                    .iter()
                    .filter(|(_, all)| !all.is_empty())
                    .map(|(word, all)| format!(" {word} {}", all.join(", "))),
            );
        }
        let level =
            state.level(&cloud.records, &jobs().tenant, &EventKey::new(jobs().source(), message).unwrap()).unwrap();
        said.extend(level.map(|level| format!("; its event is {level:?}")));
        said
    }

    fn copy(&mut self, from: &str, to: &str) {
        loop {
            let clouds = &self.register.clouds;
            let ((cloud, state), has) = (&clouds.clouds[from], clouds.clouds[to].1.queues().has(self.session(to)));
            let pages = state
                .queues()
                .pages_upto(&cloud.records, &has.read[clouds.genesis.position(&id(from)).unwrap()])
                .unwrap();
            let now = Millis(cloud.index + clouds.passed);
            let Some(parcel) =
                state.queues().parcel_from(&id(from), &cloud.records, (pages, &has), now, false).unwrap()
            else {
                return;
            };
            self.step(to, Step::Copy { from: id(from), parcel });
        }
    }

    pub(super) fn trim(&mut self, at: &str) {
        loop {
            let (cloud, state) = &self.register.clouds.clouds[at];
            let Some(step) = state.queues().trim(&cloud.records, &id(at), state.queues().pages()).unwrap() else {
                return;
            };
            self.step(at, step);
        }
    }

    pub(super) fn declare(&mut self, clouds: &[&str], fields: serde_json::Map<String, Value>) {
        self.spec.extend(fields);
        let (register, secret) = (&mut self.register, secret_content(&[9; 32]));
        let tenant =
            json!({"confirm": "auto", "keys": [], "maxPending": 50, "secret": secret.key.id(), "unsigned": true});
        register.submit_content(clouds[0], "ann", secret);
        let change =
            register.change("ann", clouds[0], &[("queue", "post/jobs", json!(self.spec)), ("tenant", "post", tenant)]);
        let change = register.submit(clouds[0], "ann", &change);
        register.settle(clouds);
        assert_eq!(register.refusal(clouds[0], &change), None);
    }
}

impl goldenscript::Runner for Script {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = line.consume_args();
        let words: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let field = |name: &str, text: &str| match name {
            "after" | "targets" => json!(text.split_whitespace().collect::<Vec<_>>()),
            _ => serde_json::from_str(text).unwrap_or_else(|_| json!(text)),
        };
        let mut fields: serde_json::Map<_, _> =
            std::iter::from_fn(|| args.next_key()).map(|(key, text)| (key.to_owned(), field(key, text))).collect();
        let ms = fields.get("ms").and_then(Value::as_u64);
        let mut said = String::new();
        match (line.name.as_str(), &words[..]) {
            ("weights", [aws, azure, gcp, "quorum", quorum]) => {
                self.register =
                    Register::of(Clouds::new([aws.parse()?, azure.parse()?, gcp.parse()?], quorum.parse()?));
            }
            // Fields of the queue, which only these clouds hear of if some are named.
            ("declare", clouds) => self.declare(if clouds.is_empty() { &NAMES } else { clouds }, fields),
            ("publish", [at, id]) => {
                fields.insert("id".into(), json!(id));
                if let Some(bytes) = fields.remove("bytes").and_then(|bytes| bytes.as_u64()) {
                    fields.insert("payload".into(), json!("x".repeat(bytes as usize)));
                }
                let aliases =
                    fields.remove("aliases").and_then(|it| Some(("tercetaliases".into(), it.as_str()?.into())));
                let mut message = jobs().read(canonical::parse(json!(fields).to_string().as_bytes())?, String::new)?;
                message.attributes.extend(aliases);
                let messages = vec![jobs().adopt(message)?];
                said = self.ask(at, Request::Publish { messages, signature: None, timeout_ms: None });
            }
            ("receive", [at]) => said = self.ask(at, Request::Receive { max: 10, lease_ms: ms }),
            (verb @ ("acknowledge" | "give-back" | "extend"), [at, delivery]) => {
                let settlement = match verb {
                    "acknowledge" => Settlement::Acknowledge,
                    "give-back" => Settlement::GiveBack { delay_ms: ms.unwrap_or(0) },
                    _ => Settlement::Extend { lease_ms: ms },
                };
                said = self.ask(at, Request::Settle { receipts: vec![self.receipts[*delivery]], settlement });
            }
            // The next receive has this attempt ID.
            ("attempt", [number]) => self.options.attempt = Some(number.parse()?),
            // The next publish may be answered without a copy.
            ("no-wait", []) => self.options.no_wait = true,
            // These clouds record a failover to the first.
            ("fail-over", clouds @ [to, ..]) => {
                let id = tercet_core::declared::ObjectId::new("home", "post/jobs");
                let spec = Some(json!({ "cloud": to }).to_string().into_bytes());
                let wish =
                    register::motion::DesiredState { id, replaces: None, spec, why: String::new(), fresh_ms: 5_000 };
                for at in clouds {
                    let command = register::Command::Move { at: WallMillis(1), wishes: vec![wish.clone()] };
                    self.register.clouds.must(at, Command::Register(command));
                    self.register.clouds.exchange(clouds);
                }
                self.register.settle(clouds);
            }
            ("delete", clouds) => {
                self.register.put(clouds[0], "ann", "queue", "post/jobs", Value::Null);
                self.register.settle(clouds);
            }
            ("redrive", [at]) => said = self.ask(at, Request::Redrive { keys: None }),
            ("purge", [at, dead @ ..]) => said = self.ask(at, Request::Purge { dead: !dead.is_empty() }),
            ("purge-redriven", [at]) => {
                let (cloud, state) = &self.register.clouds.clouds[*at];
                for step in state.queues().purge_redriven(&cloud.records, &jobs())? {
                    self.step(at, step);
                }
            }
            ("rules", [rules]) => self.register = Register::under_rules(rules.parse()?),
            // Milliseconds pass, and these clouds notice it.
            ("pass", [ms, clouds @ ..]) => {
                self.register.clouds.passed += ms.parse::<u64>()?;
                clouds.iter().for_each(|at| drop(self.step(at, Step::Tick)));
            }
            // Without this, entries are applied as an older program wrote them.
            ("upgrade", []) => NAMES.iter().for_each(|at| drop(self.step(at, Step::Upgrade))),
            // All clouds are down: wall clocks advance, logged time does not.
            ("stop", [ms]) => (self.stops, self.stopped_ms) = (self.stops + 1, self.stopped_ms + ms.parse::<u64>()?),
            ("skew", [cloud, ms]) => drop(self.skew_ms.insert((*cloud).into(), ms.parse()?)),
            ("compare", [at, others @ ..]) => self.compare(at, others),
            ("retarget", clouds) => clouds.iter().for_each(|at| self.retarget(at)),
            // Votes, audits and evidence; no copies.
            ("exchange", clouds) => self.register.clouds.exchange(clouds),
            ("copy", [from, to]) => self.copy(from, to),
            ("merge", [at, from]) => {
                self.copy(from, at);
                self.is_fenced = true;
                self.step(at, Step::Merged { token: self.register.clouds.clouds[*at].1.queues().token(&jobs()) });
            }
            // Whether a cloud takes the other's whole journal.
            ("offer", [from, to]) => {
                let ((cloud, state), nothing) =
                    (&self.register.clouds.clouds[*from], Has { session: 0, read: Default::default() });
                let parcel = state.queues().parcel_from(&id(from), &cloud.records, (0, &nothing), state.now(), true)?;
                let step = Step::Copy { from: id(from), parcel: parcel.ok_or("the journal is empty")? };
                let command = Command::Queues(Box::new(queues::Command { session: self.session(to), step }));
                said = self
                    .register
                    .clouds
                    .apply(to, command)
                    .0
                    .map_or_else(|refused| refused.to_string(), |_| "stored".into());
            }
            ("must-recover", [at]) => {
                let state = &self.register.clouds.clouds[*at].1;
                said = state.queues().must_recover(state).to_string();
            }
            ("trim", clouds) => clouds.iter().for_each(|at| self.trim(at)),
            // The queue gets a `queue-retention`.
            ("remember", [ms]) => {
                self.register.put("aws", "ann", "queue-retention", "post/jobs", json!({ "idsMs": ms.parse::<u64>()? }));
                self.register.settle(&NAMES);
            }
            ("sweep", [at]) => {
                let sweep = tercet_core::erasure::Command::ForgetIds { queue: jobs(), after: None };
                self.register.clouds.must(at, Command::Erasure(sweep));
            }
            // Orders the events of these messages to be erased, and lets every cloud erase what is due.
            ("erase", messages) => {
                for message in messages {
                    let key = EventKey::new(jobs().source(), *message)?;
                    let tag = self.register.clouds.clouds["aws"].1.tag(&jobs().tenant, &key).ok_or("no tenant")?;
                    self.register.put("aws", "ann", "erasure", &format!("post/{tag}"), json!({}));
                }
                crate::register::erasure::work_everywhere(&mut self.register);
            }
            // The serial up to which a cloud's nodes must scrub their files before the tenant's payloads are gone.
            ("scrubs", [at]) => {
                let ((cloud, state), tenant) = (&self.register.clouds.clouds[*at], jobs().tenant);
                let serial = tercet_core::erasure::summary((state, state.queues()), &cloud.records, &tenant)?.serial;
                said = format!("{at}: scrub {serial}");
                said.extend(state.queues().holds_erased(&tenant).then_some(", and a queue holds an erased payload"));
            }
            // How many rows of message metadata, payloads, journal pages and tombstones a cloud stores.
            ("rows", [at]) => {
                let keys = || self.register.clouds.clouds[*at].0.records.0.keys();
                let [held, payloads, pages, ended] = b"HBJE".map(|table| keys().filter(|key| key[0] == table).count());
                said = format!("{at}: {held} held, {payloads} payloads, {pages} pages, {ended} tombstones");
            }
            ("show", [at, id]) => said = self.show(at, id),
            ("time", [at]) => {
                said = format!(
                    "{} s for a quorum",
                    self.register.clouds.clouds[*at].1.queues().stats(&jobs(), Millis(0)).timeout_ms / 1_000
                );
            }
            ("convicted", [at]) => {
                let state = &self.register.clouds.clouds[*at].1;
                said = format!(
                    "{at} convicts {:?}",
                    Vec::from_iter(NAMES.into_iter().filter(|it| state.is_flagged(&id(it))))
                );
            }
            ("twin", [cloud]) => self.register.clouds.twin(cloud),
            // It loses all its state, and is renewed.
            ("lose", [cloud]) => {
                self.register.clouds.lose(cloud);
                self.register.clouds.reopen(cloud);
                NAMES.iter().for_each(|at| self.register.clouds.introduce_all(at));
                self.register.settle(&NAMES);
            }
            ("back-up", [cloud]) => self.backup = Some(self.register.clouds.back_up(cloud)),
            // Logged time passes at this cloud alone, so a restore takes it back.
            ("pass-alone", [ms, at]) => {
                self.register.clouds.clouds.get_mut(*at).ok_or("there is no such cloud")?.0.index +=
                    ms.parse::<u64>()?;
                self.step(at, Step::Tick);
            }
            // The backup's cloud is lost, and renewed from it.
            ("restore", []) => {
                self.register.clouds.restore(self.backup.as_ref().ok_or("there is no backup")?);
                NAMES.iter().for_each(|at| self.register.clouds.introduce_all(at));
                self.register.settle(&NAMES);
            }
            // A request with so many hops goes where each cloud takes the home to be.
            ("route", [from, hops]) => {
                let (mut route, mut at, all) = (Route::new(hops.parse()?), id(from), NAMES.map(id));
                let mut go = || loop {
                    route.arrive(&at)?;
                    let state = &self.register.clouds.clouds[at.as_str()].1;
                    let goal = state.queues().goal(state, &jobs(), None)?;
                    if *goal == at {
                        return Ok(format!("{:?}", route.path));
                    }
                    at = route.leave(goal, &all)?.clone();
                };
                said = go().unwrap_or_else(|refused: Rejection| format!("{}: {refused}", refused.code()));
            }
            _ => return Err(format!("unknown command {line:?}").into()),
        }
        Ok(said)
    }
}

#[test]
fn a_queue_that_an_older_program_refused_is_refused_alike_when_its_log_is_applied_again() {
    let mut register = Register::under_rules(2);
    let change = register.put("aws", "ann", "queue", "post/jobs", json!({ "home": "gcp" }));
    register.settle(&NAMES);
    assert!(register.refusal("gcp", &change).unwrap().to_string().contains("no kind of objects"));
}

#[test]
fn targets_of_a_quorum_queue_are_refused_in_a_link_of_older_rules() {
    let mut register = Register::under_rules(4);
    let spec = json!({ "home": "gcp", "guarantee": "global-quorum", "targets": ["aws"] });
    register.put("aws", "ann", "queue", "post/plain", json!({ "home": "gcp" }));
    register.settle(&NAMES);
    let change = register.put("aws", "ann", "queue", "post/jobs", spec);
    register.settle(&NAMES);
    let refused = register.refusal("gcp", &change).unwrap();
    assert_eq!(refused.code().as_str(), "invalid_request");
    assert!(refused.to_string().contains("upgrade"), "{refused}");
}

#[test]
fn copies_of_a_batch_have_their_own_payloads_in_consecutive_and_in_reused_slots() {
    let mut script = Script::default();
    script.declare(&NAMES, json!({ "home": "gcp" }).as_object().unwrap().clone());
    let message = |n: usize| {
        let text = json!({ "id": n.to_string(), "payload": n }).to_string();
        jobs().read(canonical::parse(text.as_bytes()).unwrap(), String::new).unwrap()
    };
    let publish = |ids: std::ops::Range<usize>| Request::Publish {
        messages: ids.map(message).collect(),
        signature: None,
        timeout_ms: None,
    };
    script.ask("gcp", publish(0..300));
    script.ask("gcp", Request::Receive { max: 100, lease_ms: None });
    let is_acknowledged = |n: &usize| (10..60).contains(n) || (*n < 100 && n.is_multiple_of(7));
    let receipts = (0..100).filter(is_acknowledged).map(|n| script.receipts[&format!("{n}/1@gcp")]).collect();
    script.ask("gcp", Request::Settle { receipts, settlement: Settlement::Acknowledge });
    script.ask("gcp", publish(300..500));
    script.copy("gcp", "aws");
    for n in 0..500 {
        let copy = script.find("aws", Key::of(&n.to_string())).unwrap().message.map(|(_, content)| content);
        assert_eq!(copy, (!is_acknowledged(&n)).then(|| message(n)), "message {n}");
    }
}

#[test]
fn copies_are_packed_from_memory_until_the_store_may_delete_them() {
    let mut script = Script::default();
    script.declare(&NAMES, json!({ "home": "gcp" }).as_object().unwrap().clone());
    let message = |id: &str| jobs().read(canonical::parse(br#"{"payload":1}"#).unwrap(), || id.into()).unwrap();
    script.ask("gcp", Request::publish(vec![message("ended"), message("held")], None, None));
    script.ask("gcp", Request::Receive { max: 1, lease_ms: None });
    let receipts = vec![script.receipts["ended/1@gcp"]];
    script.ask("gcp", Request::Settle { receipts, settlement: Settlement::Acknowledge });
    let packed_without = |script: &Script, tables: &[u8]| {
        let (mut cloud, state) = script.register.clouds.clouds["gcp"].clone();
        cloud.records.0.retain(|key, _| !tables.contains(&key[0]));
        state.queues().parcel(&cloud.records, 0, &state.queues().has(0), state.now()).unwrap().unwrap()
    };
    assert_eq!(packed_without(&script, b"BE"), packed_without(&script, b""));
    script.register.put("aws", "ann", "queue-retention", "post/jobs", json!({ "idsMs": 1_000 }));
    script.register.settle(&NAMES);
    assert_ne!(packed_without(&script, b"E"), packed_without(&script, b""));
}

#[test]
fn a_catch_up_of_many_parcels_keeps_the_order_and_misses_no_change() {
    let mut script = Script::default();
    script.declare(&NAMES, json!({ "home": "gcp" }).as_object().unwrap().clone());
    let message = |n: usize| {
        jobs()
            .read(
                canonical::parse(json!({ "id": n.to_string(), "payload": n }).to_string().as_bytes()).unwrap(),
                String::new,
            )
            .unwrap()
    };
    let publish = |script: &mut Script, ids: std::ops::Range<usize>| {
        script.ask("gcp", Request::Publish { messages: ids.map(message).collect(), signature: None, timeout_ms: None })
    };
    for batch in 0..5 {
        publish(&mut script, batch * 1000..(batch + 1) * 1000);
    }
    for _ in 0..2 {
        script.ask("gcp", Request::Purge { dead: false });
    }
    script.trim("gcp");
    // aws has read nothing. After its first parcel, messages end on both sides of the scan position, and new ones arrive.
    let clouds = &script.register.clouds;
    let ((cloud, state), has) = (&clouds.clouds["gcp"], clouds.clouds["aws"].1.queues().has(script.session("aws")));
    let parcel = state.queues().parcel(&cloud.records, 0, &has, Millis(0)).unwrap().unwrap();
    assert_eq!(state.queues().pages_upto(&cloud.records, &parcel.upto), Ok(0), "it does not count as a copy yet");
    script.step("aws", Step::Copy { from: id("gcp"), parcel });
    for _ in 0..2 {
        script.ask("gcp", Request::Purge { dead: false });
    }
    for batch in 5..7 {
        publish(&mut script, batch * 1000..(batch + 1) * 1000);
    }
    script.copy("gcp", "aws");
    let (cloud, state) = &script.register.clouds.clouds["aws"];
    assert_eq!(state.queues().stats(&jobs(), Millis(0)).totals.purged, 4096);
    let place = |n: usize| {
        let shown = state.queues().message(&cloud.records, &jobs(), Key::of(&n.to_string())).unwrap();
        shown.unwrap().message.map(|(seq, _)| seq)
    };
    assert!((0..4096).all(|n| place(n).is_none()));
    assert!((4096..7000).map(|n| place(n).unwrap()).is_sorted());
}

#[test]
fn a_dead_letter_queue_must_be_another_at_least_once_queue() {
    let mut script = Script::default();
    script.declare(&NAMES, json!({ "home": "gcp" }).as_object().unwrap().clone());
    let register = &mut script.register;
    register.put("aws", "ann", "queue", "post/news", json!({ "home": "gcp", "guarantee": "broadcast" }));
    register.settle(&NAMES);
    for (name, target, why) in [
        ("post/jobs", "jobs", "its own"),
        ("post/jobs", "typo", "does not exist"),
        ("post/jobs", "news", "is broadcast"),
        ("post/news", "jobs", "is broadcast"),
    ] {
        let change = register.put("aws", "ann", "queue-policy", name, json!({ "deadLetterQueue": target }));
        register.settle(&NAMES);
        let refused = register.refusal("gcp", &change).unwrap().to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            let path = concat!("tests/register/queues/", stringify!($name), ".script");
            goldenscript::run(&mut Script::default(), path).expect("the script runs as written");
        })*

        #[test]
        fn every_script_is_run() {
            assert_eq!(std::fs::read_dir("tests/register/queues").unwrap().count(), [$(stringify!($name)),*].len());
        }
    };
}

scripts!(
    a_first_vote_accuses_nobody,
    a_queue_forgets_ids_that_every_cloud_has_read_of,
    two_answers_of_one_voter_convict_it,
    a_weighted_quorum_counts_exactly_at_its_limit,
    a_quorum_that_comes_late_is_shown_and_no_more,
    the_time_for_a_quorum_follows_what_is_measured,
    a_new_home_looks_at_the_quorum_itself,
    a_broadcast_tells_which_cloud_is_missing,
    effects_wait_for_their_causes,
    a_group_goes_in_order_and_one_at_a_time,
    a_late_acknowledgement_is_refused,
    a_publish_that_arrives_after_its_retry_is_a_duplicate,
    limits_refuse_by_name,
    a_message_of_an_erased_event_causes_another_scrub,
    a_new_home_goes_on_from_its_copies,
    leases_outlive_the_switch_and_receipts_differ_after_a_restore,
    a_new_home_keeps_leases_and_overrules_the_former_one,
    a_former_homes_unconfirmed_message_is_dropped_everywhere,
    a_former_homes_message_stays_if_it_may_have_been_answered,
    a_message_of_a_home_that_missed_two_moves_joins_the_end_of_its_group,
    an_expiry_neither_hides_a_late_message_nor_moves_an_earlier_one,
    an_expiry_that_no_home_records_keeps_the_order,
    an_unconfirmed_message_does_not_return_under_a_reused_id,
    an_unconfirmed_message_does_not_outlive_its_queue,
    a_repeated_receive_never_shortens_a_lease,
    only_the_home_expires_a_message,
    a_copied_lease_does_not_backdate_a_ttl,
    rules_11_keep_unconfirmed_messages_and_expire_copies,
    a_renewed_home_gets_its_messages_back,
    a_renewed_home_recovers_from_trimmed_journals,
    a_restored_home_does_not_decide_a_quorum_again,
    a_request_that_goes_round_is_stopped,
    downtime_counts_for_delays_and_ttls_but_not_for_leases,
    one_clock_alone_expires_nothing,
    downtime_does_not_count_for_later_messages,
    a_backoff_survives_a_move_of_the_home,
    a_message_that_can_never_fit_is_not_retryable,
    a_removed_target_leaves_no_backlog,
    a_purge_leaves_each_target_only_its_dead_letters,
    a_dead_letter_outlives_what_other_targets_do_after_a_purge,
    a_purge_under_rules_9_is_replayed_as_it_was,
    each_target_delivers_once_the_quorum_is_reached,
);
