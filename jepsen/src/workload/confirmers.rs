//! The confirmers workload. A client submits events, each cloud's confirmer decides them, and outsiders try to decide first. An
//! administrator replaces confirmers and orders erasures. Each decision is written down before it is sent.

mod check;

use super::objects::{Listed, key, until, until_ok};
use super::placements::{ACCOUNT, SECRET};
use super::queues::ask;
use crate::history::run::Invariant;
use crate::lock;
use crate::world::{Actor, End, Workload, World, patiently, pause};
use axum::http::Method;
pub(crate) use check::Note;
use check::{Ended, Shown, Signer};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::events::{Draft, Payload};
use tercet::http::Call;
use tercet_api::confirmers::{DecisionsAnswer, DecisionsRequest, EventAnswer, WaitingEvents};
use tercet_api::events::{Event, EventPage, MAX_PAGE, is_final};
use tercet_core::certificate::TrustBundle;
use tercet_core::confirmers::{CONFIRMERS, Decision, SOURCE, SignedDecision, Verdict};
use tercet_core::erasure::ERASURE;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, FedId, TenantId};
use tercet_core::register::change::{Operation, secret_content};
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;

pub(crate) const NAME: &str = "confirmers";
pub(crate) const TENANT: &str = "payments";
/// The account that has the tenant's key.
const SUBMITTER: &str = "checkout";
/// The event that is submitted after healing, and that every confirmer confirms.
const LAST: &str = "last";
/// With their decisions, all events fit into one page.
const MAX_EVENTS: usize = 60;
/// Each confirmer is an object, and the other workloads read all objects in one page.
const MAX_REPLACEMENTS: usize = 30;
const PAUSE: Duration = Duration::from_secs(3);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Confirmers::default())
}

#[derive(Default)]
struct Confirmers {
    /// The confirmers' decisions that their clouds acknowledged.
    accepted: Mutex<Vec<SignedDecision>>,
    /// The tags of the events for which an order to erase was sent.
    ordered: Mutex<BTreeSet<String>>,
}

impl Workload for Confirmers {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let review = |(number, at): (u64, &String)| self.clone().review(world.clone(), at.clone(), number).boxed();
        let others = [self.clone().administer(world.clone()).boxed(), submit_many(world.clone()).boxed()];
        (2..).zip(&world.clouds).map(review).chain(others).filter(|_| has_confirmers(world.seed)).collect()
    }

    /// Outsiders try a last event at every cloud. Then the confirmers decide whatever is listed as waiting.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Some(first) = world.clouds.first().filter(|_| has_confirmers(world.seed)) else { return Ok(()) };
            let declared = || declare(world, first).map(|is| is.then_some(()).ok_or_else(String::new));
            patiently(declared).await.map_err(|_| "the tenant with confirmers cannot be declared")?;
            until(end, "no confirmer can be replaced", || replace(world, first, first)).await?;
            until(end, "no event for confirmers is accepted", || submit(world, first, LAST, 0)).await?;
            for at in &world.clouds {
                let tried = || async {
                    let Some((confirmer, events)) = waiting(world, at).await else { return false };
                    let Some(last) = events.iter().find(|event| event.id == LAST) else { return false };
                    intrude(world, at, confirmer, last).await
                };
                until(end, &format!("{at} does not list a new event as waiting"), tried).await?;
            }
            let ordered = if nobody_lies(world) { lock(&self.ordered).clone() } else { BTreeSet::new() };
            for tag in &ordered {
                until(end, "no erasure can be ordered", || order(world, first, tag)).await?;
            }
            for at in &world.clouds {
                let settled = || async {
                    for cloud in &world.clouds {
                        self.decide_all(world, cloud).await;
                    }
                    self.ended(world, at).await?.check()
                };
                // The checker tells what is still missing.
                drop(until_ok(end, settled).await);
                world.note(NAME, &Note::Ended(patiently(|| self.ended(world, at)).await?));
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[
            ("only a cloud's own confirmer makes it vote, and FINAL needs a quorum of them", check::votes_are_signed),
            ("an honest cloud stores no forged decision", check::none_is_forged),
            ("after healing every event is decided, and its decisions are shown or erased with it", check::all_settles),
        ]
    }
}

/// In one run of three, and in half of these beside all other workloads.
pub(crate) fn has_confirmers(seed: u64) -> bool {
    matches!(seed % 6, 3 | 4)
}

fn nobody_lies(world: &World) -> bool {
    world.clouds.len() == world.port.clouds().len()
}

pub(crate) fn tenant() -> TenantId {
    TenantId::new(TENANT).expect("a name of letters")
}

/// A cloud has one confirmer at a time, and they are numbered from 0.
pub(crate) fn confirmer(cloud: &str, number: usize) -> String {
    format!("confirms-{cloud}-{number}")
}

pub(crate) fn number_of(confirmer: &str) -> Option<usize> {
    confirmer.rsplit_once('-')?.1.parse().ok()
}

pub(crate) fn key_of(account: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(account.as_bytes()).0)
}

/// Signs with the key of the account that the decision names.
pub(crate) fn sign(fed: &FedId, decision: Decision) -> SignedDecision {
    let key = key_of(&decision.account);
    decision.sign(fed, &tenant(), &key).expect("its reason and its account are short")
}

fn fed(world: &World) -> FedId {
    serde_json::from_slice::<TrustBundle>(&world.port.trust()).expect("a trust bundle").genesis.fed_id()
}

pub(crate) fn draft(id: &str, version: usize) -> Draft {
    let (key, payload) = (EventKey::new("", id).expect("a plain id"), format!("{id}, version {version}"));
    Draft { key, content_type: "text/plain".into(), payload: Payload::Bytes(payload.into_bytes()), supersedes: None }
}

impl Confirmers {
    async fn administer(self: Arc<Self>, world: Arc<World>) {
        let (mut random, mut replaced) = (world.random(NAME, 0), 0);
        while !world.is_over() {
            let at = random.choose::<String>(&world.clouds);
            // A liar's fork can roll the tenant back.
            if !declare(&world, at).await {
                pause(&mut random, PAUSE / 4).await;
                continue;
            }
            pause(&mut random, PAUSE * 2).await;
            if random.below(2) == 0 {
                self.erase_one(&world, at).await;
            } else if replaced < MAX_REPLACEMENTS {
                replaced += 1;
                replace(&world, at, random.choose::<String>(&world.port.clouds())).await;
            }
        }
    }

    /// Orders the erasure of the newest SEALED event, on which a decision may still be on its way.
    async fn erase_one(&self, world: &World, at: &str) {
        let events = list(world, at).await.map(|page| page.events).unwrap_or_default();
        let Some(event) = events.iter().rfind(|it| it.source != SOURCE && it.level == Level::Sealed) else { return };
        lock(&self.ordered).insert(event.tag.clone());
        order(world, at, &event.tag).await;
    }

    /// A cloud's confirmer, and the outsiders who get there before it.
    async fn review(self: Arc<Self>, world: Arc<World>, at: String, number: u64) {
        let mut random = world.random(NAME, number);
        while !world.is_over() {
            pause(&mut random, PAUSE).await;
            if random.below(3) == 0
                && let Some((confirmer, events)) = waiting(&world, &at).await
                && let Some(event) = events.last()
            {
                intrude(&world, &at, confirmer, event).await;
            }
            if let Some(id) = self.decide_all(&world, &at).await
                && let Ok(shown) = show(&world, random.choose::<String>(&world.clouds), &id).await
            {
                world.note(NAME, &Note::Shown(shown));
            }
        }
    }

    /// Returns the id of the first waiting event.
    async fn decide_all(&self, world: &World, at: &str) -> Option<String> {
        let (number, events) = waiting(world, at).await?;
        let (id, fed) = (events.first()?.id.clone(), fed(world));
        let decide = |event: &Event| {
            // A repeated decision says the same.
            let rejects = event.id != LAST && sha256(format!("{at} {}", event.id).as_bytes()).0[0] < 64;
            let verdict = if rejects { Verdict::Reject } else { Verdict::Confirm };
            (Signer::Confirmer, sign(&fed, Decision { verdict, ..decision(event, at, confirmer(at, number)) }))
        };
        let accepted = send(world, at, events.iter().map(decide).collect()).await?;
        lock(&self.accepted).extend(accepted);
        Some(id)
    }

    async fn ended(&self, world: &World, at: &str) -> Result<Ended, String> {
        let listed = list(world, at).await.ok_or_else(|| format!("{at} does not list the events of {TENANT}"))?.events;
        let (decisions, decided): (Vec<_>, Vec<_>) = listed.into_iter().partition(|event| event.source == SOURCE);
        let mut events = Vec::new();
        for event in &decided {
            events.push(show(world, at, &event.id).await?);
        }
        Ok(Ended {
            at: at.to_owned(),
            honest: world.clouds.clone(),
            events,
            decisions: decisions.into_iter().map(|decision| decision.id).collect(),
            accepted: lock(&self.accepted).iter().map(|signed| signed.decision.clone()).collect(),
            ordered: lock(&self.ordered).clone(),
        })
    }
}

/// Declares the next missing part. Returns whether all is in force.
async fn declare(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    if listed.spec("account", ACCOUNT).is_none() {
        listed.make(vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))], &[]).await;
        return false;
    }
    if listed.spec("tenant", TENANT).is_some() {
        return true;
    }
    let (secret, keys) = (secret_content(&SECRET).key.id().to_owned(), [key_of(SUBMITTER).public()]);
    let tenant = json!({ "confirm": "manual", "keys": keys, "maxPending": 1_000, "unsigned": false, "secret": secret });
    let mut operations = vec![listed.put("tenant", TENANT, &tenant), account(&listed, SUBMITTER, "operator")];
    operations.extend(world.port.clouds().iter().flat_map(|cloud| name(&listed, cloud, 0)));
    listed.make(operations, &[SECRET]).await
}

fn account(listed: &Listed<'_>, name: &str, right: &str) -> Operation {
    listed.put("account", name, &json!({ "keys": [key_of(name).public()], "rights": { TENANT: right } }))
}

/// Makes this confirmer the only one of its cloud. The earlier ones keep their accounts.
fn name(listed: &Listed<'_>, cloud: &str, number: usize) -> [Operation; 2] {
    let name = confirmer(cloud, number);
    let list = listed.put(CONFIRMERS, &format!("{TENANT}/{cloud}"), &json!({ "accounts": [name] }));
    [account(listed, &name, "viewer"), list]
}

async fn replace(world: &World, at: &str, cloud: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    let named = listed.spec(CONFIRMERS, &format!("{TENANT}/{cloud}")).and_then(|spec| spec["accounts"][0].as_str());
    let Some(number) = named.and_then(number_of) else { return false };
    listed.make(name(&listed, cloud, number + 1).into(), &[]).await
}

/// Returns whether the order is known to be in force.
async fn order(world: &World, at: &str, tag: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    let name = format!("{TENANT}/{tag}");
    listed.spec(ERASURE, &name).is_some() || listed.make(vec![listed.put(ERASURE, &name, &json!({}))], &[]).await
}

/// Some events get a second content, which may reach another cloud first.
async fn submit_many(world: Arc<World>) {
    let (mut random, mut count) = (world.random(NAME, 1), 0);
    while !world.is_over() && count < MAX_EVENTS {
        pause(&mut random, PAUSE).await;
        let (id, versions) = (format!("pay-{count}"), if random.below(5) == 0 { 2 } else { 1 });
        let each = (0..versions).map(|version| submit(&world, random.choose::<String>(&world.clouds), &id, version));
        count += usize::from(futures::future::join_all(each).await.contains(&true));
    }
}

/// Returns whether the cloud has an event with this id.
async fn submit(world: &World, at: &str, id: &str, version: usize) -> bool {
    let draft = draft(id, version);
    let hash = draft.content(&tenant()).expect("a valid draft").hash();
    let body = draft.json(Some(TenantSignature::sign(&fed(world), &hash, &key_of(SUBMITTER))));
    let answer = world.port.call(at, Call::new(Method::POST, &["v1", "tenants", TENANT, "events"]).json(&body)).await;
    answer.err().is_none_or(|code| code == "id_reuse")
}

async fn list(world: &World, at: &str) -> Option<EventPage> {
    ask(world, at, Call::get(&["v1", "tenants", TENANT, "events"]).query("limit", MAX_PAGE)).await
}

/// The number of the cloud's confirmer, by the last change that it has executed, and the events that wait.
async fn waiting(world: &World, at: &str) -> Option<(usize, Vec<Event>)> {
    let page: WaitingEvents = ask(world, at, Call::get(&["v1", "tenants", TENANT, "waiting"])).await?;
    Some((number_of(page.confirmers?.first()?.as_str())?, page.events))
}

async fn show(world: &World, at: &str, id: &str) -> Result<Shown, String> {
    let answer = world.port.call(at, Call::get(&["v1", "tenants", TENANT, "events", id])).await;
    let answer = answer.map_err(|why| format!("{at} does not show {id}: {why}"))?.to_string();
    let EventAnswer { event, confirmation, .. } = EventAnswer::parse(answer.as_bytes()).expect("a type of the API");
    Ok(Shown {
        at: at.to_owned(),
        id: event.id,
        tag: event.tag,
        is_pending: event.level == Level::Pending,
        confirmed: event.content_hash.filter(|_| is_final(event.level)),
        votes: event.votes,
        decisions: confirmation.map(|it| it.decisions).unwrap_or_default(),
    })
}

/// A confirmation of the content that the cloud saw first.
fn decision(event: &Event, cloud: &str, account: String) -> Decision {
    Decision {
        event: EventKey::new("", event.id.clone()).expect("a plain id"),
        tag: event.tag.parse().expect("a tag"),
        content_hash: event.contents[0].content_hash,
        cloud: CloudId::new(cloud).expect("a cloud's name"),
        verdict: Verdict::Confirm,
        reason: String::new(),
        account,
        at: WallMillis(0),
    }
}

/// Everybody but the cloud's confirmer tries to confirm a waiting event. Returns whether the cloud answered.
async fn intrude(world: &World, at: &str, number: usize, event: &Event) -> bool {
    let fed = fed(world);
    let by = |account: String, cloud: &str| sign(&fed, decision(event, cloud, account));
    let mut tries = Vec::from_iter(number.checked_sub(1).map(|old| (Signer::Removed, by(confirmer(at, old), at))));
    tries.push((Signer::Submitter, by(SUBMITTER.into(), at)));
    let other = world.port.clouds().into_iter().find(|cloud| cloud != at).expect("there are three clouds");
    // Without an answer from there, it is that cloud's first confirmer.
    let theirs = if world.clouds.contains(&other) { waiting(world, &other).await } else { None };
    let theirs = confirmer(&other, theirs.map_or(0, |(number, _)| number));
    tries.extend([at, &other].map(|cloud| (Signer::OtherCloud, by(theirs.clone(), cloud))));
    // The confirmer's signature for other content, as it is and on this content.
    let wanted = decision(event, at, confirmer(at, number));
    let replayed = sign(&fed, Decision { content_hash: sha256(&wanted.content_hash.0), ..wanted.clone() });
    tries.push((Signer::Replay, SignedDecision { decision: wanted.clone(), ..replayed }));
    tries.push((Signer::Replay, replayed));
    let is_answered = send(world, at, tries).await.is_some();
    let unsigned = Call::new(Method::POST, &["v1", "tenants", TENANT, "events", &event.id, "decision"]);
    let unsigned = unsigned.json(&json!({ "verdict": "confirm", "contentHash": wanted.content_hash }));
    let is_accepted = world.port.call(at, unsigned).await.is_ok();
    world.note(NAME, &Note::Answered { at: at.to_owned(), by: Signer::Unsigned, id: event.id.clone(), is_accepted });
    is_answered
}

/// Returns the decisions that the cloud accepted, if it answered.
async fn send(world: &World, at: &str, tries: Vec<(Signer, SignedDecision)>) -> Option<Vec<SignedDecision>> {
    tries.iter().for_each(|(by, signed)| world.note(NAME, &Note::Signed { by: *by, signed: signed.clone().into() }));
    let request = DecisionsRequest { decisions: tries.iter().map(|(_, signed)| signed.clone()).collect() };
    let call = Call::new(Method::POST, &["v1", "tenants", TENANT, "decisions"]).json(&request);
    let DecisionsAnswer { refusals } = ask(world, at, call).await?;
    let mut accepted = Vec::new();
    for ((by, signed), refusal) in tries.into_iter().zip(refusals) {
        let (id, is_accepted) = (signed.decision.event.id().to_owned(), refusal.is_none());
        world.note(NAME, &Note::Answered { at: at.to_owned(), by, id, is_accepted });
        accepted.extend(is_accepted.then_some(signed));
    }
    Some(accepted)
}
