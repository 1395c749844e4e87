//! The queue workload: one queue per guarantee, and one with manual confirmation, so that the history knows when there
//! was no quorum. Each cloud has a publisher and a consumer that sometimes drops deliveries. Homes move by failover and
//! by declaration.

mod check;
mod exact;

pub use check::deliveries;

use super::objects::{Listed, key, until, until_ok};
use super::placements::{ACCOUNT, SECRET};
use crate::history::run::Invariant;
use crate::lock;
use crate::random::Random;
use crate::world::{Actor, End, POLL, Workload, World, pause};
use axum::http::Method;
use check::{Note, Sent};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::http::Call;
use tercet_api::queues::{Messages, Published, Queues};
use tercet_core::register::change::secret_content;
use tokio::time::{Instant, sleep};

const NAME: &str = "queues";
pub(crate) const JOBS: &str = "post/jobs";
const NEWS: &str = "post/news";
const ORDERS: &str = "post/orders";
const BY_HAND: &str = "desk/orders";
/// Each with its guarantee, and how many messages are published at once.
const QUEUES: [(&str, &str, usize); 4] =
    [(JOBS, "at-least-once", 64), (NEWS, "broadcast", 8), (ORDERS, "global-quorum", 4), (BY_HAND, "global-quorum", 1)];
/// It makes clouds return, and homes with them, within seconds.
const ZONE: &str = "queues.example";
pub(crate) const ACKNOWLEDGE: &str = "messages:acknowledge";
const PAUSE: Duration = Duration::from_secs(2);
const MOVE_PAUSE: Duration = Duration::from_secs(15);
/// When nothing was delivered for so long after healing, what is owed is published again: if it is new then, it was lost.
const STUCK: Duration = Duration::from_secs(20);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Post::default())
}

#[derive(Default)]
struct Post(Mutex<BTreeMap<&'static str, Book>>);

/// What the clients of one queue share. A message's id is its place in `sent`.
#[derive(Default)]
struct Book {
    sent: Vec<Sent>,
    /// Those that others may come after: none that one home may have timed out.
    causes: Vec<usize>,
    unanswered: BTreeSet<usize>,
    /// Not acknowledged yet: anywhere, or at the named cloud.
    owed: BTreeSet<(usize, Option<String>)>,
}

/// Of six seeds, two have queues, one has traffic and one has both. One has neither nor an audit log, since some bugs need an idle cluster.
pub(super) fn has_queues(world: &World) -> bool {
    matches!(world.seed % 6, 1 | 3 | 4)
}

impl Workload for Post {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let mut actors = vec![operator(world.clone()).boxed()];
        for (at, (queue, _, batch)) in world.clouds.iter().flat_map(|at| QUEUES.map(|queue| (at, queue))) {
            let [one, other] = [0, 1].map(|next| world.random(NAME, actors.len() as u64 + next));
            actors.push(self.clone().publisher(world.clone(), (at.clone(), queue), batch, one).boxed());
            actors.push(self.clone().consumer(world.clone(), (at.clone(), queue), other).boxed());
        }
        actors.extend(exact::actors(world));
        if has_queues(world) { actors } else { Vec::new() }
    }

    /// Everything is delivered. Then the queues go, so that the logs come to rest.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Some(first) = world.clouds.first().filter(|_| has_queues(world)) else { return Ok(()) };
            until(end, "no queue comes into force", || declare(world, first, 0)).await?;
            let end = &end.anew();
            let drained = join_all(QUEUES.map(|(queue, ..)| self.drain(world, end, queue)));
            let (drained, exact) = futures::future::join(drained, exact::settle(world, end)).await;
            drained.into_iter().chain([exact]).collect::<Result<(), _>>()?;
            until_ok(&end.anew(), || clear(world, first)).await
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[
            ("every message that a queue accepted is delivered, a broadcast at every cloud", check::none_is_lost),
            ("no message is delivered before its causes, or before its turn in its group", check::causes_come_first),
            ("no message is handed out before its quorum, or after its timeout", check::quorums_come_first),
            ("no request to a queue passes a cloud twice", check::no_loops),
            ("a queue that never serves alone repeats, reorders and loses nothing", exact::check),
        ]
    }
}

impl Post {
    fn book<T>(&self, queue: &'static str, with: impl FnOnce(&mut Book) -> T) -> T {
        let mut books = lock(&self.0);
        with(books.entry(queue).or_default())
    }

    async fn publisher(
        self: Arc<Self>,
        world: Arc<World>,
        (at, queue): (String, &'static str),
        batch: usize,
        mut random: Random,
    ) {
        let mut open = Vec::new();
        while !world.is_over() {
            pause(&mut random, PAUSE).await;
            let Some(home) = home(&world, &at, queue).await else { continue };
            let first_home = open.is_empty().then(|| home.clone());
            if open.is_empty() {
                open = self.write(&world, queue, batch, &mut random);
            }
            if !world.clouds.contains(&home) {
                world.note(NAME, &(queue, Note::LiarIsHome));
            }
            let publishing = self.publish(&world, (&at, queue), &open, first_home, random.below(2) == 0);
            tokio::join!(publishing, confirm(&world, (queue == BY_HAND).then(|| open[0]), &mut random));
            self.book(queue, |book| open.retain(|id| book.unanswered.contains(id)));
        }
    }

    /// Of every four messages the first comes after the second, that one after two of any publisher, and the others are a group.
    fn write(&self, world: &World, queue: &'static str, count: usize, random: &mut Random) -> Vec<usize> {
        self.book(queue, |book| {
            let ids = book.sent.len()..book.sent.len() + count;
            let (cannot_time_out, recent) =
                ([JOBS, NEWS].contains(&queue), &book.causes[book.causes.len().saturating_sub(4 * count)..]);
            book.sent.extend(ids.clone().map(|id| match id % 4 {
                0 if cannot_time_out => Sent { after: vec![id + 1], group: None },
                1 if !recent.is_empty() => {
                    Sent { after: vec![*random.choose(recent), *random.choose(recent)], group: None }
                }
                2 | 3 if cannot_time_out => Sent { after: Vec::new(), group: Some(id / 4) },
                _ => Sent::default(),
            }));
            book.causes.extend(ids.clone().filter(|_| cannot_time_out));
            book.unanswered.extend(ids.clone());
            book.owed.extend(ids.clone().flat_map(|id| world.clouds.iter().map(move |at| (id, place(queue, at)))));
            world.note(NAME, &(queue, Note::Written(book.sent[ids.clone()].to_vec())));
            ids.collect()
        })
    }

    /// `first_home` is where the queue lived just before, if these were never sent.
    async fn publish(
        &self,
        world: &World,
        (at, queue): (&str, &'static str),
        ids: &[usize],
        first_home: Option<String>,
        copied: bool,
    ) {
        let message = |id: &usize| {
            let Sent { after, group } = self.book(queue, |book| book.sent[*id].clone());
            let after: Vec<String> = after.iter().map(ToString::to_string).collect();
            json!({ "id": id.to_string(), "payload": id, "after": after, "group": group.map(|it| it.to_string()) })
        };
        let call = post(queue, "messages", &ids.iter().map(message).collect::<Vec<_>>()).query("copied", copied);
        let Some(Published { results, path, held_by, .. }) = ask(world, at, call).await else { return };
        let at_one_home = path.last().map(ToString::to_string) == first_home;
        let (mut accepted, mut timed_out) = (Vec::new(), Vec::new());
        self.book(queue, |book| {
            for (id, result) in ids.iter().zip(results) {
                match result.error {
                    None => {
                        accepted.push((*id, result.new));
                        book.causes.extend((at_one_home && queue == ORDERS).then_some(id));
                    }
                    Some(problem) if problem.code == "timeout_exceeded" => {
                        timed_out.extend(at_one_home.then_some(*id));
                        book.owed.remove(&(*id, None));
                    }
                    Some(_) => continue,
                }
                book.unanswered.remove(id);
            }
        });
        world.note(NAME, &(queue, Note::Answered { accepted, timed_out, path, held_by, copied }));
    }

    async fn consumer(self: Arc<Self>, world: Arc<World>, (at, queue): (String, &'static str), mut random: Random) {
        while !world.is_over() {
            pause(&mut random, PAUSE / 4).await;
            let then = ["messages:give-back", ""].get(random.below(12)).copied().unwrap_or(ACKNOWLEDGE);
            self.consume(&world, (&at, queue), then).await;
        }
    }

    /// `then` is what it asks for the deliveries; empty if it forgets them.
    async fn consume(&self, world: &World, (at, queue): (&str, &'static str), then: &str) {
        let received = ask(world, at, post(queue, "messages:receive", &json!({ "max": 256, "waitMs": 500 }))).await;
        let Some(Messages { messages }) = received.filter(|it: &Messages| !it.messages.is_empty()) else { return };
        // What has another payload than its id was never written.
        let whole =
            messages.iter().map(|it| it.payload.as_ref().filter(|json| json.get() == it.id)?.get().parse().ok());
        let ids: Vec<usize> = whole.map(|id| id.unwrap_or(usize::MAX)).collect();
        let (place, done) = (place(queue, at), then == ACKNOWLEDGE);
        for id in ids.iter().filter(|_| done) {
            self.book(queue, |book| book.owed.remove(&(*id, place.clone())));
        }
        world.note(NAME, &(queue, Note::Delivered { ids, place, done }));
        if !then.is_empty() {
            let receipts: Vec<&String> = messages.iter().map(|it| &it.receipt).collect();
            ask::<Value>(world, at, post(queue, then, &json!({ "receipts": receipts }))).await;
        }
    }

    async fn drain(&self, world: &World, end: &End<'_>, queue: &'static str) -> Result<(), String> {
        // It works again: one more is taken.
        self.write(world, queue, 4, &mut world.random(NAME, 100));
        let (mut least, mut moved) = (usize::MAX, Instant::now());
        for at in world.clouds.iter().cycle() {
            let (owed, mut again) = self.book(queue, |book| (book.owed.clone(), book.unanswered.clone()));
            let Some(first) = owed.first() else { break };
            if Instant::now() > end.deadline() {
                return Err(format!("{} messages of {queue} are not delivered, such as {first:?}", owed.len()));
            }
            if moved.elapsed() > STUCK {
                // With all their causes: a cloud may have lost one together with its acknowledgement.
                let mut open: Vec<usize> = owed.iter().map(|(id, _)| *id).chain(std::mem::take(&mut again)).collect();
                while let Some(id) = open.pop() {
                    if again.insert(id) {
                        open.extend(self.book(queue, |book| book.sent[id].after.clone()));
                    }
                }
            }
            if owed.len() < least || moved.elapsed() > STUCK {
                (least, moved) = (owed.len(), Instant::now());
            }
            for ids in Vec::from_iter(again).chunks(1_024) {
                self.publish(world, (at, queue), ids, None, false).await;
            }
            self.consume(world, (at, queue), ACKNOWLEDGE).await;
            sleep(POLL / 10).await;
        }
        Ok(())
    }
}

/// Where it matters at which cloud a message is delivered.
fn place(queue: &str, at: &str) -> Option<String> {
    (queue == NEWS).then(|| at.to_owned())
}

pub(crate) fn post(queue: &str, end: &str, body: &impl Serialize) -> Call {
    let (tenant, name) = queue.split_once('/').expect("it is named with its tenant");
    Call::new(Method::POST, &["v1", "queues", tenant, name, end]).json(body)
}

pub(crate) async fn ask<T: DeserializeOwned>(world: &World, at: &str, call: Call) -> Option<T> {
    let answer = world.port.call(at, call).await.ok()?;
    Some(serde_json::from_value(answer).expect("nodes answer with the types of the API"))
}

pub(crate) async fn home(world: &World, at: &str, queue: &str) -> Option<String> {
    let Queues { queues, .. } = ask(world, at, Call::get(&["v1", "queues"])).await?;
    queues.into_iter().find(|it| it.name == queue).map(|it| it.home.to_string())
}

/// The operators of some clouds confirm a message, in time or not.
async fn confirm(world: &World, id: Option<usize>, random: &mut Random) {
    let Some(id) = id else { return };
    for at in &world.clouds {
        pause(random, Duration::from_millis(300)).await;
        if random.below(4) > 0 {
            world.note(NAME, &(BY_HAND, Note::Confirming { id, at: at.clone() }));
            let call = Call::new(Method::POST, &["v1", "tenants", "desk", "events", &id.to_string(), "decision"]);
            ask::<Value>(world, at, call.query("source", "/queues/orders").json(&json!({ "verdict": "confirm" })))
                .await;
        }
    }
}

async fn operator(world: Arc<World>) {
    let mut random = world.random(NAME, 0);
    while !world.is_over() {
        let is_declared = declare(&world, random.choose::<String>(&world.clouds), random.below(3)).await;
        let next = Instant::now() + if is_declared { MOVE_PAUSE } else { Duration::ZERO };
        sleep(POLL).await;
        while Instant::now() < next && !world.is_over() {
            sleep(POLL).await;
        }
    }
}

/// With homes from the cloud of this number on, liars among them. Whether that is in force.
pub(crate) async fn declare(world: &World, at: &str, turn: usize) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    if listed.spec("account", ACCOUNT).is_none() {
        listed.make(vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))], &[]).await;
        return false;
    }
    let mut operations =
        vec![listed.put("zone", ZONE, &json!({ "port": 0, "downAfterMs": 2_000, "returnAfterMs": 1_000 }))];
    for (name, confirm) in [("post", "auto"), ("desk", "manual")] {
        let secret = secret_content(&SECRET).key.id().to_owned();
        let tenant =
            json!({ "confirm": confirm, "keys": [], "maxPending": 100_000, "unsigned": true, "secret": secret });
        operations.push(listed.put("tenant", name, &tenant));
    }
    // A liar that is not found out can hold up a queue that lives there: in the end they move away by hand.
    let homes = if world.is_over() { world.clouds.clone() } else { world.port.clouds() };
    for ((name, guarantee, _), home) in QUEUES.into_iter().zip(homes.iter().cycle().skip(turn)) {
        let timeout_ms = (guarantee == "global-quorum").then_some(1_200);
        let spec = json!({ "home": home, "guarantee": guarantee, "leaseMs": 2_000, "maxDeliveries": 10_000, "timeoutMs": timeout_ms });
        operations.push(listed.put("queue", name, &spec));
        operations.push(listed.put("queue-policy", name, &json!({ "serveAlone": world.seed % 2 == 1 })));
    }
    listed.make(operations, &[SECRET]).await
}

/// Deletes the queues and their zone. The error names an object that is still there.
async fn clear(world: &World, at: &str) -> Result<(), String> {
    let listed = Listed::at(world, at).await.ok_or_else(|| format!("{at} lists no objects"))?;
    if listed.spec("zone", ZONE).is_some() {
        let [policies, queues] =
            ["queue-policy", "queue"].map(|kind| QUEUES.map(|(name, ..)| listed.put(kind, name, &Value::Null)));
        listed.make([&policies[..], &queues, &[listed.put("zone", ZONE, &Value::Null)]].concat(), &[]).await;
        return Err("the queues cannot be deleted".into());
    }
    let homes =
        QUEUES.map(|(name, ..)| name).into_iter().chain(exact::QUEUES).map(|name| ("home", name.to_owned(), "away"));
    let outages = world.port.clouds().into_iter().map(|cloud| ("outage", cloud, "down"));
    let objects = homes.chain(outages);
    let mut objects =
        objects.flat_map(|(kind, name, alert)| [(kind, name.clone()), ("alert", format!("{name}.{alert}"))]);
    match objects.find(|(kind, name)| listed.spec(kind, name).is_some()) {
        Some((kind, name)) => Err(format!("{kind} {name} outlasts the queues")),
        None => Ok(()),
    }
}
