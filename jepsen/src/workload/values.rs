//! The workload of values. Several clients read, write and delete the same value, and the history must be linearizable.
//!
//! The library's transport cannot run in the simulation, so the requests and retries are here. The decisions are the library's:
//! [`Agreed::among`] finds the quorum, and [`Write::plan`] compares versions and builds the change.

mod check;

pub use check::{Note, Outcome, Request, check};

use super::objects::{self, Listed, key, until};
use super::placements::{ACCOUNT, SECRET};
use crate::history::run::Invariant;
use crate::world::{Actor, End, POLL, Workload, World, pause};
use axum::http::Method;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tercet::agreed::Agreed;
use tercet::http::Call;
use tercet::values::Write;
use tercet_api::objects::Object;
use tercet_api::values::Values;
use tercet_core::certificate::TrustBundle;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, RequestId, TenantId};
use tercet_core::register::change::{Operation, secret_content};
use tercet_core::values::VALUE;
use tokio::time::{sleep, timeout};

pub const NAME: &str = "values";
pub(super) const TENANT: &str = "store";
const CONFLICT: &str = "change_conflict";
const CLIENTS: u64 = 3;
/// The mean pause between two operations of a client.
const PAUSE: Duration = Duration::from_secs(2);
/// The clients then move to the next value, because the checker's memory grows with the square of a value's history.
const OPERATIONS_PER_VALUE: u64 = 150;
/// How long a client waits for a quorum under faults, and after healing.
const TIMEOUT: Duration = Duration::from_secs(3);
const HEALED_TIMEOUT: Duration = Duration::from_secs(10);
/// A write that is abandoned this early usually takes effect later.
const SHORT_TIMEOUT: Duration = Duration::from_millis(20);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Clients::default())
}

#[derive(Default)]
struct Clients {
    operations: AtomicU64,
}

impl Workload for Clients {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        (0..CLIENTS).map(|number| self.clone().work(world.clone(), number).boxed()).collect()
    }

    /// The value can be written, and every honest cloud answers reads again.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            until(end, "the tenant of values cannot be declared", || declare(world, &world.clouds[0])).await?;
            let client = &Client { timeout: HEALED_TIMEOUT, ..Client::new(world, CLIENTS) };
            let name = &self.next_name();
            until(end, "no value can be written", || client.force(name, "last")).await?;
            for cloud in &world.clouds {
                let answers = || world.port.call(cloud, get(name)).map(|answer| answer.is_ok());
                until(end, &format!("{cloud} answers no read of a value"), answers).await?;
            }
            until(end, "no value can be read", || client.run(name, Request::Get).map(|it| it != Outcome::Failed)).await
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[("reads and writes of values are linearizable", check)]
    }
}

impl Clients {
    fn next_name(&self) -> String {
        format!("{}/sync", self.operations.fetch_add(1, Ordering::Relaxed) / OPERATIONS_PER_VALUE)
    }

    async fn work(self: Arc<Self>, world: Arc<World>, number: u64) {
        let mut random = world.random(NAME, number);
        while !world.is_over() && !declare(&world, random.choose::<String>(&world.clouds)).await {
            pause(&mut random, PAUSE).await;
        }
        let (mut client, mut seen) = (Client::new(&world, number), 0);
        while !world.is_over() {
            // There are few texts, so that some writes change nothing.
            let text = Some(random.below(4).to_string());
            let request = match random.below(16) {
                0..=2 => Request::Write { text, version: Some(seen), force: false },
                3 => Request::Write { text, version: None, force: random.below(2) == 0 },
                4 => Request::Write { text: None, version: Some(seen), force: false },
                5..=9 => Request::List,
                _ => Request::Get,
            };
            client.abandons_writes = random.below(6) == 0;
            let outcome = client.run(&self.next_name(), request).await;
            if let Outcome::Read { version, .. } | Outcome::Written { version, .. } = outcome {
                seen = version;
            }
            // A stale read is most likely right after a write.
            if !matches!(outcome, Outcome::Written { changed: true, .. }) {
                pause(&mut random, PAUSE).await;
            }
        }
    }
}

/// Declares the next missing object. Returns whether the tenant exists.
pub(crate) async fn declare(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    if listed.spec("account", ACCOUNT).is_none() {
        listed.make(vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))], &[]).await;
        return false;
    }
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 10, "unsigned": true, "secret": secret });
    listed.spec("tenant", TENANT).is_some() || listed.make(vec![listed.put("tenant", TENANT, &tenant)], &[SECRET]).await
}

fn get(name: &str) -> Call {
    Call::get(&["v1", "objects", VALUE, &format!("{TENANT}/{name}")])
}

/// The outcome of a read that found this object.
pub(crate) fn read_of(object: Option<&Object>) -> Outcome {
    let found = object.and_then(|it| Some((it.version, it.spec.as_ref()?["text"].as_str()?.to_owned())));
    let (version, text) = found.unzip();
    Outcome::Read { version: version.unwrap_or(0), text }
}

/// A client of the honest clouds. It runs one operation at a time.
pub(crate) struct Client<'a> {
    world: &'a World,
    number: u64,
    genesis: Genesis,
    changes: AtomicU64,
    timeout: Duration,
    abandons_writes: bool,
}

impl<'a> Client<'a> {
    pub fn new(world: &'a World, number: u64) -> Self {
        let trust: TrustBundle = serde_json::from_slice(&world.port.trust()).expect("a trust bundle");
        let changes = AtomicU64::default();
        Self { world, number, genesis: trust.genesis, changes, timeout: TIMEOUT, abandons_writes: false }
    }

    pub async fn run(&self, name: &str, request: Request) -> Outcome {
        let operation = match request.clone() {
            Request::Get => self.stored(name).map(|stored| Some(read_of(stored?.as_ref()))).boxed(),
            Request::List => self.list(name).boxed(),
            Request::Write { text, version, force } => {
                let tenant = TenantId::new(TENANT).expect("a valid name");
                let write = text.map_or_else(|| Write::delete(&tenant, name), |text| Write::put(&tenant, name, text));
                let write = version.into_iter().fold(write, Write::at_version);
                self.write(name, if force { write.forced() } else { write }).boxed()
            }
        };
        self.record(name, request, operation).await
    }

    /// Returns whether a forced write was acknowledged.
    pub async fn force(&self, name: &str, text: &str) -> bool {
        let request = Request::Write { text: Some(text.into()), version: None, force: true };
        matches!(self.run(name, request).await, Outcome::Written { .. })
    }

    /// Runs an operation, and adds its start and its end to the history.
    pub async fn record(&self, name: &str, request: Request, operation: BoxFuture<'_, Option<Outcome>>) -> Outcome {
        self.world.note(NAME, &Note::Invoked { client: self.number, name: name.into(), request });
        let outcome = operation.await.unwrap_or(Outcome::Failed);
        self.world.note(NAME, &Note::Returned { client: self.number, outcome: outcome.clone() });
        outcome
    }

    async fn stored(&self, name: &str) -> Option<Agreed<Option<Object>>> {
        let object = |answer: Result<Value, String>| match answer {
            Ok(object) => serde_json::from_value(object).ok(),
            Err(code) => (code == "not_found").then_some(None),
        };
        self.quorum(&get(name), self.timeout, object).await
    }

    async fn list(&self, name: &str) -> Option<Outcome> {
        let call = Call::get(&["v1", "tenants", TENANT, "values"]).query("prefix", name);
        let listed = self.quorum(&call, self.timeout, |it| serde_json::from_value::<Values>(it.ok()?).ok()).await?;
        let value = listed.values.first();
        Some(Outcome::Read { version: value.map_or(0, |it| it.version), text: value.map(|it| it.text.clone()) })
    }

    async fn write(&self, name: &str, write: Write) -> Option<Outcome> {
        loop {
            let stored = self.stored(name).await?.each().next();
            let replaces = stored.as_ref().map_or(0, |it| it.version);
            let (edit, written) = match write.plan(stored) {
                Err(error) if error.code() == Some(CONFLICT) => return Some(Outcome::Conflict),
                planned => planned.expect("the write is valid"),
            };
            let written = Outcome::Written { version: written.version, changed: written.changed };
            let Some(edit) = edit else { return Some(written) };
            let call = self.sign(edit.operation().expect("the write is valid")).await?;
            let height = |answer: Result<Value, String>| match answer {
                Ok(answer) => answer["height"].as_u64().filter(|_| answer["standing"] == "in-force").map(Ok),
                Err(code) => (code == CONFLICT).then_some(Err(code)),
            };
            let limit = if self.abandons_writes { SHORT_TIMEOUT } else { self.timeout };
            match self.quorum(&call, limit, height).await.map(Agreed::into_inner) {
                Some(Ok(_)) => return Some(written),
                Some(Err(_)) => {}
                None => return Some(Outcome::Unknown { replaces }),
            }
        }
    }

    async fn sign(&self, operation: Operation) -> Option<Call> {
        let page = Call::get(&["v1", "objects"]).query("limit", 1);
        let after = *self.quorum(&page, self.timeout, |page| page.ok()?["height"].as_u64()).await?;
        let nonce = (u128::from(self.number) << 64) | u128::from(self.changes.fetch_add(1, Ordering::Relaxed));
        let (_, request) = objects::request(self.world, after, RequestId(nonce.to_be_bytes()), vec![operation], &[])?;
        Some(Call::new(Method::POST, &["v1", "objects"]).query("timeoutMs", objects::WAIT_MS).json(&request))
    }

    /// Repeats a call at each cloud until a quorum has given the same `part` of an answer.
    async fn quorum<T: Clone + PartialEq>(
        &self,
        call: &Call,
        limit: Duration,
        part: fn(Result<Value, String>) -> Option<T>,
    ) -> Option<Agreed<T>> {
        let ask = |cloud: CloudId, delay: Duration| async move {
            sleep(delay).await;
            (self.world.port.call(cloud.as_str(), call.clone()).await, cloud)
        };
        let (mut asked, mut answers) = (FuturesUnordered::new(), Vec::new());
        for cloud in &self.world.clouds {
            asked.push(ask(cloud.parse().expect("a cloud's name"), Duration::ZERO));
        }
        let agreed = async {
            loop {
                let (answer, cloud) = asked.next().await?;
                answers.extend(part(answer).map(|part| (cloud.clone(), part)));
                let agreed = Agreed::among(&self.genesis, answers.iter().map(|(cloud, part)| (cloud, part.clone())));
                if agreed.is_some() {
                    return agreed;
                }
                asked.push(ask(cloud, POLL));
            }
        };
        timeout(limit, agreed).await.ok()?
    }
}
