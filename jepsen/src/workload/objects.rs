//! The register workload. A client at each cloud changes the same few objects, authorised by the root keys. A change
//! reported as in force must stay in force, and all clouds must end with the same objects.

use crate::history::run::{Invariant, Run};
use crate::history::{Record, What};
use crate::lock;
use crate::random::Random;
use crate::verdict::Verdict;
use crate::world::{Actor, End, POLL, Workload, World, patiently, pause};
use axum::http::Method;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::http::Call;
use tercet_core::content::TenantSecret;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, Hash, RequestId};
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::roots::RootSignature;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tokio::time::Instant;

/// Two correct clouds "execute a change within 75 s, whatever the third sends" (guarantees.md, "Configuration").
const PROGRESS: std::time::Duration = std::time::Duration::from_secs(75);
const NAME: &str = "objects";
/// How many objects all change.
const OBJECTS: usize = 3;
/// Between two changes at one cloud.
const PAUSE: Duration = Duration::from_secs(4);
/// How long one request waits until its change is in force.
pub(super) const WAIT_MS: u64 = 1_000;
const SENDS_AFTER_HEALING: usize = 5;

/// What somebody learnt of a change.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Note {
    /// A cloud said that it is in force.
    Told { change: Hash, at: String },
    /// In the end a cloud said what became of it: the code of the refusal, if it was refused.
    Ended { change: Hash, at: String, refused: Option<String> },
    /// How many objects there are in the end, and a hash over all.
    Table { at: String, objects: usize, hash: Hash },
}

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Objects::default())
}

#[derive(Default)]
struct Objects {
    /// Changes of which somebody was told that they are in force.
    told: Mutex<BTreeSet<Hash>>,
}

impl Workload for Objects {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let clouds = world.clouds.iter().cloned().enumerate();
        clouds.map(|(number, cloud)| self.clone().work(world.clone(), cloud, number as u64).boxed()).collect()
    }

    /// Each cloud brings another change into force, and then all show the same table.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let mut random = world.random(NAME, 100);
            for cloud in &world.clouds {
                let deadline = Instant::now() + PROGRESS;
                while !self.change(world, cloud, &mut random).await {
                    if Instant::now() > deadline {
                        return Err(format!("no change comes into force at {cloud} within {} s", PROGRESS.as_secs()));
                    }
                    tokio::time::sleep(POLL).await;
                }
            }
            until_ok(&end.anew(), || same_table(world)).await?;
            self.tell_ends(world).await
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[("a change that somebody was told is in force stays so, and all clouds have one table", check)]
    }
}

impl Objects {
    async fn work(self: Arc<Self>, world: Arc<World>, cloud: String, number: u64) {
        let mut random = world.random(NAME, number);
        while !world.is_over() {
            pause(&mut random, PAUSE).await;
            self.change(&world, &cloud, &mut random).await;
        }
    }

    /// Changes one object as it stands at this cloud. Whether that is known to be in force.
    async fn change(&self, world: &World, cloud: &str, random: &mut Random) -> bool {
        let Some((id, request)) = draft(world, cloud, random).await else { return false };
        let is_told = send(world, cloud, &request).await;
        if is_told {
            world.note(NAME, &Note::Told { change: id, at: cloud.to_owned() });
            lock(&self.told).insert(id);
        }
        is_told
    }

    /// Asks each cloud what became of every change that somebody was told of.
    async fn tell_ends(&self, world: &World) -> Result<(), String> {
        let told = lock(&self.told).clone();
        for cloud in &world.clouds {
            for change in &told {
                let refused = patiently(|| became(world, cloud, *change)).await?;
                world.note(NAME, &Note::Ended { change: *change, at: cloud.clone(), refused });
            }
        }
        Ok(())
    }
}

/// The code with which a change was refused at its place, if it was.
async fn became(world: &World, cloud: &str, change: Hash) -> Result<Option<String>, String> {
    let call = Call::get(&["v1", "changes", &change.to_string()]).query("timeoutMs", WAIT_MS);
    match world.port.call(cloud, call).await {
        Ok(answer) if answer["standing"] == "in-force" => Ok(None),
        Ok(answer) => Err(format!("{cloud} still says of change {change}: {answer}")),
        Err(code) if REFUSALS.contains(&code.as_str()) => Ok(Some(code)),
        Err(code) => Err(format!("{cloud} does not say what became of change {change}: {code}")),
    }
}

/// What one cloud lists, and changes of that.
pub(crate) struct Listed<'a> {
    world: &'a World,
    cloud: &'a str,
    all: Value,
}

impl<'a> Listed<'a> {
    pub async fn at(world: &'a World, cloud: &'a str) -> Option<Self> {
        Some(Self { world, cloud, all: objects(world, cloud).await.ok()? })
    }

    pub fn spec(&self, kind: &str, name: &str) -> Option<&Value> {
        self.object(kind, name)?.get("spec")
    }

    /// `null` deletes it.
    pub fn put(&self, kind: &str, name: &str, spec: &Value) -> Operation {
        let replaces = self.object(kind, name).and_then(|object| object["hash"].as_str()?.parse().ok());
        let spec = (!spec.is_null()).then(|| to_raw_value(spec).expect("it has string keys"));
        Operation { kind: kind.into(), name: name.into(), replaces, spec }
    }

    /// Whether it is known to be in force. The same again, while the list stands still, is the same change.
    pub async fn make(&self, operations: Vec<Operation>, secrets: &[[u8; 32]]) -> bool {
        let after = self.all["height"].as_u64().unwrap_or(0);
        let Some((_, request)) = request(self.world, after, RequestId([0; 16]), operations, secrets) else {
            return false;
        };
        send(self.world, self.cloud, &request).await
    }

    fn object(&self, kind: &str, name: &str) -> Option<&Value> {
        self.all["objects"].as_array()?.iter().find(|object| object["kind"] == kind && object["name"] == name)
    }
}

/// On slow disks a change takes longer than one request waits. After healing it is sent again, instead of giving way to a new one that
/// would fare the same.
async fn send(world: &World, cloud: &str, request: &Value) -> bool {
    for _ in 0..SENDS_AFTER_HEALING {
        let call = Call::new(Method::POST, &["v1", "objects"]).query("timeoutMs", WAIT_MS).json(request);
        match world.port.call(cloud, call).await {
            Ok(answer) if answer["standing"] == "in-force" => return true,
            Ok(answer) if answer["standing"] == "waiting" && world.is_over() => {}
            _ => break,
        }
    }
    false
}

/// Tries until it holds, or time is over.
pub(crate) async fn until<F: Future<Output = bool>>(
    end: &End<'_>,
    otherwise: &str,
    holds: impl Fn() -> F,
) -> Result<(), String> {
    retry(end, otherwise, || holds().map(|holds| holds.then_some(()))).await
}

/// Tries until there is a result, or time is over.
pub(crate) async fn retry<T, F: Future<Output = Option<T>>>(
    end: &End<'_>,
    otherwise: &str,
    attempt: impl Fn() -> F,
) -> Result<T, String> {
    until_ok(end, || attempt().map(|result| result.ok_or_else(|| otherwise.into()))).await
}

/// Tries until an attempt succeeds. When time is over, returns the last attempt's error.
pub(crate) async fn until_ok<T, F: Future<Output = Result<T, String>>>(
    end: &End<'_>,
    attempt: impl Fn() -> F,
) -> Result<T, String> {
    loop {
        match attempt().await {
            Err(_) if Instant::now() <= end.deadline() => {}
            result => return result,
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn objects(world: &World, cloud: &str) -> Result<Value, String> {
    world.port.call(cloud, Call::get(&["v1", "objects"]).query("limit", 1_000).query("deleted", true)).await
}

/// Another version of some object as it stands at this cloud.
async fn draft(world: &World, cloud: &str, random: &mut Random) -> Option<(Hash, Value)> {
    let listed = objects(world, cloud).await.ok()?;
    let name = format!("o{}", random.below(OBJECTS));
    let known = listed["objects"].as_array().into_iter().flatten().find(|object| object["name"] == name.as_str());
    let replaces = known.and_then(|object| object["hash"].as_str()?.parse().ok());
    let exists = known.is_some_and(|object| !object["spec"].is_null());
    // Deleted now and then.
    let spec = (!exists || random.below(5) > 0).then(|| {
        let right = ["viewer", "operator", "tenant-admin"][random.below(3)];
        to_raw_value(&json!({ "rights": { "*": right } })).expect("it has string keys")
    });
    let nonce = RequestId(*random.seed().first_chunk().expect("a seed is longer"));
    let operation = Operation { kind: "account".into(), name, replaces, spec };
    request(world, listed["height"].as_u64()?, nonce, vec![operation], &[])
}

/// The key that signs all changes.
pub(crate) fn key() -> SigningKey {
    SigningKey::from_seed(&[1; 32])
}

/// A change that the root keys of all clouds want, with secrets that it names.
pub(super) fn request(
    world: &World,
    after: u64,
    nonce: RequestId,
    operations: Vec<Operation>,
    secrets: &[[u8; 32]],
) -> Option<(Hash, Value)> {
    let trust: Value = serde_json::from_slice(&world.port.trust()).ok()?;
    let genesis: Genesis = serde_json::from_value(trust["genesis"].clone()).ok()?;
    let (key, fed) = (key(), genesis.fed_id());
    let mut change = Change { after, key: key.public(), nonce, operations, roots: Vec::new(), why: String::new() };
    let message = change.root_message(&fed);
    let sign = |cloud: &CloudId| {
        let signature = world.port.root_key(cloud.as_str())?.sign(&message);
        Some(RootSignature { cloud: cloud.clone(), signature })
    };
    change.roots = genesis.clouds().filter_map(sign).collect();
    let content = change.content();
    let signature = TenantSignature::sign(&fed, &content.hash(), &key);
    let secret = |secret: &[u8; 32]| {
        let signature = TenantSignature::sign(&fed, &secret_content(secret).hash(), &key);
        json!({ "secret": TenantSecret(*secret), "signature": signature })
    };
    let secrets: Vec<Value> = secrets.iter().map(secret).collect();
    let change = serde_json::to_value(&change).ok()?;
    Some((content.key.id().parse().ok()?, json!({ "change": change, "signature": signature, "secrets": secrets })))
}

/// Writes down each cloud's table, or says how they differ.
async fn same_table(world: &World) -> Result<(), String> {
    let mut tables = Vec::new();
    for cloud in &world.clouds {
        let listed = objects(world, cloud).await.map_err(|why| format!("{cloud} does not list its objects: {why}"))?;
        let hash = tercet_core::wire::sha256(listed["objects"].to_string().as_bytes());
        tables.push((cloud, listed["objects"].as_array().map_or(0, Vec::len), hash));
    }
    if let Some(pair) = tables.windows(2).find(|pair| pair[0].2 != pair[1].2) {
        return Err(format!("{} and {} have different objects", pair[0].0, pair[1].0));
    }
    for (at, objects, hash) in tables {
        world.note(NAME, &Note::Table { at: at.clone(), objects, hash });
    }
    Ok(())
}

/// How many changes somebody was told are in force.
pub fn told(history: &[Record]) -> usize {
    let is_told = |record: &&Record| match &record.what {
        What::Noted { workload, note } => workload == NAME && note.get("told").is_some(),
        _ => false,
    };
    history.iter().filter(is_told).count()
}

/// What a change may be refused with at its place.
const REFUSALS: [&str; 4] = ["change_conflict", "change_void", "forbidden", "not_found"];

fn check(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    if notes.is_empty() {
        return Verdict::NotExercised("nobody declared anything".into());
    }
    let told = notes.iter().filter(|(_, note)| matches!(note, Note::Told { .. })).count();
    let mut tables = BTreeSet::new();
    for (_, note) in &notes {
        match note {
            // With a lying cloud two changes may both have been in force; then one of them counts.
            Note::Ended { change, at, refused: Some(code) } if run.liars.is_empty() => {
                return Verdict::Broken(format!(
                    "somebody was told that change {change} is in force, and {at} says {code}"
                ));
            }
            Note::Table { hash, .. } => drop(tables.insert(hash)),
            _ => {}
        }
    }
    if tables.len() > 1 {
        return Verdict::Broken("clouds that told each other everything have different objects".into());
    }
    match run.healing {
        Some(_) if told == 0 => Verdict::Rejected("no change came into force".into()),
        _ => Verdict::Holds.if_exercised(!tables.is_empty(), "the clouds' objects were not compared"),
    }
}
