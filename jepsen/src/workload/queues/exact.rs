//! A queue that forbids serving alone, with FIFO groups, purges and a dead-letter queue. Its clients retry at any cloud, also at a
//! former home. A liar could break what they check, so they run only without one.

use super::{ACKNOWLEDGE, MOVE_PAUSE, PAUSE, ZONE, ask, post};
use crate::history::run::Run;
use crate::random::Random;
use crate::verdict::Verdict;
use crate::workload::objects::{Listed, until};
use crate::world::{Actor, End, POLL, World, pause};
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tercet::http::Call;
use tercet_api::queues::{ANY_RECEIPT, Messages, OPTIONS_HEADER};
use tokio::time::sleep;

const NAME: &str = "exact-queue";
const JOBS: &str = "post/exact";
const FAILED: &str = "post/failed";
pub const QUEUES: [&str; 2] = [JOBS, FAILED];
/// It outlasts a failover.
const LEASE_MS: u64 = 12_000;
/// A message's group is its id modulo this. Each group has a publisher, and there are as many consumers.
const GROUPS: u64 = 3;
/// Consumers give back the messages whose id is a multiple of this.
const POISON: u64 = 7;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Note {
    Sending(u64),
    Sent(u64),
    Asking(u64),
    Got {
        consumer: u64,
        id: u64,
    },
    GivingBack(u64),
    Deleting(u64),
    Deleted(u64),
    /// Before the dry run of a purge, after it, and after the purge.
    Counting,
    Counted,
    Purged,
    /// The queue is empty, and these are in its dead-letter queue.
    Dead(Vec<u64>),
}

fn has_no_liar(world: &World) -> bool {
    world.clouds.len() == world.port.clouds().len()
}

pub fn actors(world: &Arc<World>) -> Vec<Actor> {
    let clients = (0..GROUPS).flat_map(|n| [publisher(world.clone(), n).boxed(), consumer(world.clone(), n).boxed()]);
    clients.chain([operator(world.clone()).boxed()]).filter(|_| has_no_liar(world)).collect()
}

/// Sends a call until a cloud answers it, or the run is over.
async fn retry(world: &World, random: &mut Random, call: Call) -> Option<Value> {
    loop {
        let answer = ask(world, random.choose::<String>(&world.clouds), call.clone()).await;
        if answer.is_some() || world.is_over() {
            return answer;
        }
        sleep(POLL).await;
    }
}

async fn publisher(world: Arc<World>, group: u64) {
    let mut random = world.random(NAME, group);
    for id in (0..).map(|n| n * GROUPS + group).take_while(|_| !world.is_over()) {
        world.note(NAME, &Note::Sending(id));
        let message = json!({ "id": id.to_string(), "payload": id, "group": group.to_string() });
        if retry(&world, &mut random, post(JOBS, "messages", &message)).await.is_some() {
            world.note(NAME, &Note::Sent(id));
        }
        pause(&mut random, PAUSE / 2).await;
    }
}

async fn consumer(world: Arc<World>, number: u64) {
    let mut random = world.random(NAME, GROUPS + number);
    while !world.is_over() {
        consume(&world, &mut random, number).await;
    }
}

async fn consume(world: &World, random: &mut Random, consumer: u64) -> Option<()> {
    let mut receive = post(JOBS, "messages:receive", &json!({ "waitMs": 500 }));
    receive.headers.push(("idempotency-key", random.below(usize::MAX).to_string()));
    world.note(NAME, &Note::Asking(consumer));
    let message = &retry(world, random, receive).await?["messages"][0];
    let (id, receipts) = (message["payload"].as_u64()?, json!({ "receipts": [message["receipt"]] }));
    world.note(NAME, &Note::Got { consumer, id });
    if !world.is_over() {
        pause(random, PAUSE / 2).await;
    }
    if id.is_multiple_of(POISON) {
        world.note(NAME, &Note::GivingBack(id));
        let call = post(JOBS, "messages:give-back", &receipts);
        return ask::<Value>(world, random.choose::<String>(&world.clouds), call).await.map(drop);
    }
    let mut delete = post(JOBS, ACKNOWLEDGE, &receipts);
    delete.headers.push((OPTIONS_HEADER, ANY_RECEIPT.into()));
    world.note(NAME, &Note::Deleting(id));
    retry(world, random, delete).await.map(|_| world.note(NAME, &Note::Deleted(id)))
}

/// Moves both queues, and sometimes purges one, with a late retry.
async fn operator(world: Arc<World>) {
    let mut random = world.random(NAME, 2 * GROUPS);
    while !world.is_over() {
        let is_declared = declare(&world, &mut random).await;
        pause(&mut random, if is_declared { MOVE_PAUSE / 3 } else { POLL }).await;
        if !is_declared || random.below(4) > 0 {
            continue;
        }
        world.note(NAME, &Note::Counting);
        let purge = |body: Value| post(JOBS, "messages:purge", &body);
        let Some(counted) = retry(&world, &mut random, purge(json!({ "dryRun": true }))).await else { return };
        world.note(NAME, &Note::Counted);
        for _ in 0..2 {
            if retry(&world, &mut random, purge(json!({ "upto": counted["upto"] }))).await.is_some() {
                world.note(NAME, &Note::Purged);
            }
            pause(&mut random, PAUSE).await;
        }
    }
}

async fn declare(world: &World, random: &mut Random) -> bool {
    let listed = Listed::at(world, random.choose::<String>(&world.clouds)).await;
    let Some(listed) = listed.filter(|it| it.spec("zone", ZONE).is_some()) else { return false };
    let policy = json!({ "serveAlone": false, "deadLetterQueue": "failed" });
    let mut operations = vec![listed.put("queue-policy", JOBS, &policy)];
    for name in QUEUES {
        let spec = json!({ "home": random.choose(&world.clouds), "leaseMs": LEASE_MS, "maxDeliveries": 2 });
        operations.push(listed.put("queue", name, &spec));
    }
    listed.make(operations, &[]).await
}

/// Empties the queue, notes its dead letters, and deletes both queues.
pub async fn settle(world: &World, end: &End<'_>) -> Result<(), String> {
    let Some(at) = world.clouds.first().filter(|_| has_no_liar(world)) else { return Ok(()) };
    until(end, "the exact queue is not declared", || async { declare(world, &mut world.random(NAME, 100)).await })
        .await?;
    let peek = Call::get(&["v1", "queues", "post", "failed", "messages"]).query("limit", 1_024);
    // Unlike a peek, it is answered only by a home that has merged.
    let count = |queue, dead: bool| {
        let answer = ask::<Value>(world, at, post(queue, "messages:purge", &json!({ "dryRun": true, "dead": dead })));
        answer.map(|answer| answer.filter(|it| it["alone"].is_null())?["left"].as_u64())
    };
    let mut random = world.random(NAME, 101);
    let dead = loop {
        if consume(world, &mut random, GROUPS).await.is_some() {
            continue;
        }
        if [count(JOBS, false).await, count(JOBS, true).await] == [Some(0); 2]
            && count(FAILED, false).await.is_some()
            && let Some(Messages { messages }) = ask(world, at, peek.clone()).await
        {
            break messages;
        }
        if tokio::time::Instant::now() > end.deadline() {
            return Err(format!("{JOBS} does not become empty"));
        }
        sleep(POLL).await;
    };
    world.note(NAME, &Note::Dead(dead.iter().filter_map(|it| it.payload.as_ref()?.get().parse().ok()).collect()));
    let delete = || async {
        let Some(listed) = Listed::at(world, at).await else { return false };
        let objects = [("queue-policy", JOBS), ("queue", JOBS), ("queue", FAILED)];
        listed.spec("queue", JOBS).is_none()
            || listed.make(objects.map(|(kind, name)| listed.put(kind, name, &Value::Null)).into(), &[]).await
    };
    until(end, "the exact queue cannot be deleted", delete).await
}

pub fn check(run: &Run<'_>) -> Verdict {
    // Two clouds that lose their state together take both copies.
    let losses = Vec::from_iter(run.clouds.iter().flat_map(|cloud| run.losses(cloud)).map(|fault| fault.number));
    if BTreeSet::from_iter(&losses).len() < losses.len() {
        return Verdict::Holds.if_exercised(false, "two clouds lost their state at once");
    }
    match run.notes(NAME).map(|notes| deliveries(notes.into_iter().map(|(record, note)| (record.time_ms(), note)))) {
        Ok(Ok(count)) => {
            Verdict::Holds.if_exercised(count > 0, "the queue that forbids serving alone delivered nothing")
        }
        Ok(Err(why)) => Verdict::Broken(why),
        Err(why) => Verdict::Unknown(why),
    }
}

/// Returns the number of delivered messages, or the first violation.
fn deliveries(notes: impl Iterator<Item = (u64, Note)>) -> Result<usize, String> {
    let [mut begun, mut sent, mut counted, mut may_end]: [BTreeSet<u64>; 4] = Default::default();
    // Times: of each consumer's request, and of each message's lease, first delivery and end.
    let [mut asked, mut leased, mut got, mut ended]: [BTreeMap<u64, u64>; 4] = Default::default();
    for (now, note) in notes {
        match note {
            Note::Sending(id) => _ = begun.insert(id),
            Note::Sent(id) => _ = sent.insert(id),
            Note::Asking(consumer) => _ = asked.insert(consumer, now),
            Note::Got { consumer, id } => {
                let asked = *asked.get(&consumer).ok_or("a consumer got a message without asking")?;
                // A cloud's clock may run fast.
                if leased.insert(id, asked).is_some_and(|first| now < first.min(asked) + LEASE_MS * 9 / 10) {
                    return Err(format!("{id} was delivered again during its lease, at {now} ms"));
                }
                if ended.get(&id).is_some_and(|at| *at < asked) {
                    return Err(format!("{id} was delivered after its deletion or purge, at {now} ms"));
                }
                if got.range(id + 1..).any(|(later, at)| later % GROUPS == id % GROUPS && *at < asked) {
                    return Err(format!("{id} was delivered after a later message of its group, at {now} ms"));
                }
                got.entry(id).or_insert(now);
            }
            Note::GivingBack(id) => _ = leased.remove(&id),
            Note::Deleting(id) => _ = may_end.insert(id),
            Note::Deleted(id) => _ = ended.entry(id).or_insert(now),
            Note::Counting => counted.clone_from(&sent),
            Note::Counted => may_end.extend(&begun),
            Note::Purged => counted.iter().for_each(|id| _ = ended.entry(*id).or_insert(now)),
            Note::Dead(ids) => {
                if BTreeSet::from_iter(&ids).len() < ids.len() {
                    return Err(format!("the dead-letter queue has a message twice: {ids:?}"));
                }
                if let Some(id) = sent.iter().find(|id| !may_end.contains(id) && !ids.contains(id)) {
                    return Err(format!("{id} was neither deleted, purged nor moved to the dead-letter queue"));
                }
            }
        }
    }
    Ok(got.len())
}

#[cfg(test)]
#[test]
fn a_repeated_reordered_or_lost_message_is_a_violation() {
    use Note::*;
    let got = |id| Got { consumer: 0, id };
    for (notes, expected) in [
        (vec![GivingBack(3), Asking(0), got(3), Dead(vec![3])], "Ok(1)"),
        (vec![Asking(0), got(3)], "during its lease"),
        (vec![GivingBack(3), Deleted(3), Asking(0), got(3)], "after its deletion"),
        (vec![GivingBack(3), Counting, Counted, Purged, Asking(0), got(3)], "after its deletion"),
        (vec![Asking(0), got(0)], "after a later message"),
        (vec![Counting, Counted, Sending(4), Sent(4), Purged, Dead(vec![])], "4 was neither"),
        (vec![Dead(vec![3, 3])], "twice"),
    ] {
        let found = deliveries((0..).zip([Sending(3), Sent(3), Asking(0), got(3)].into_iter().chain(notes)));
        assert!(format!("{found:?}").contains(expected), "{found:?}");
    }
}
