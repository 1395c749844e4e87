//! The workload of statuses. Under faults, a candidate publishes to one cloud at a time, so that the clouds' lists differ. After healing,
//! its newest status must win although only one cloud has it, and must then expire without an older one coming back.

use super::objects::{Listed, until};
use super::values::{self, TENANT};
use crate::history::run::Invariant;
use crate::world::{Actor, End, Workload, World, pause};
use axum::http::Method;
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tercet::http::Call;
use tercet_api::statuses::StatusEntries;
use tercet_core::certificate::TrustBundle;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::leases::Scope;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::statuses::{Entry, Update, merge};

pub const NAME: &str = "statuses";
const ROLE: &str = "members";
const ACCOUNT: &str = "publisher";
const PAUSE: Duration = Duration::from_secs(3);
const LONG_TTL_MS: u32 = 3_600_000;
const SHORT_TTL_MS: u32 = 1_000;

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Publisher::default())
}

#[derive(Default)]
struct Publisher {
    version: AtomicU64,
}

impl Workload for Publisher {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        vec![self.work(world.clone()).boxed()]
    }

    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            until(end, "the role of statuses cannot be declared", || declare(world, &world.clouds[0])).await?;
            for (cloud, ttl_ms) in world.clouds.iter().zip([LONG_TTL_MS, SHORT_TTL_MS]) {
                let update = &self.next(world, ttl_ms);
                until(end, &format!("{cloud} stores no status"), || publish(world, cloud, update)).await?;
                let wanted = Some(vec![Entry { update: update.clone(), expired: ttl_ms == SHORT_TTL_MS }]);
                until(end, &format!("the statuses are not {wanted:?}"), || read(world).map(|it| it == wanted)).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[]
    }
}

impl Publisher {
    async fn work(self: Arc<Self>, world: Arc<World>) {
        let (mut random, mut is_declared) = (world.random(NAME, 0), false);
        while !world.is_over() {
            let cloud = random.choose::<String>(&world.clouds);
            if is_declared {
                publish(&world, cloud, &self.next(&world, LONG_TTL_MS)).await;
            } else {
                is_declared = declare(&world, cloud).await;
            }
            pause(&mut random, PAUSE).await;
        }
    }

    fn next(&self, world: &World, ttl_ms: u32) -> Update {
        let version = self.version.fetch_add(1, Relaxed) + 1;
        let update = Update {
            candidate: Some("pg_1".into()),
            version,
            status: Some(version.to_string()),
            ttl_ms,
            fencing_token: None,
            key: key().public(),
            signature: Signature([0; 64]),
        };
        let (tenant, role) = (TENANT.parse().expect("a valid name"), ROLE.parse().expect("a valid name"));
        Update { signature: key().sign(&update.message(&genesis(world).fed_id(), &tenant, &role)), ..update }
    }
}

/// Declares the next missing objects. Returns whether the role and its account exist.
async fn declare(world: &World, at: &str) -> bool {
    if !values::declare(world, at).await {
        return false;
    }
    let Some(listed) = Listed::at(world, at).await else { return false };
    let role = listed.put("role", &format!("{TENANT}/{ROLE}"), &json!({ "leaseMs": 10_000, "scope": Scope::Global }));
    let account = listed.put("account", ACCOUNT, &json!({ "keys": [key().public()], "rights": { "*": "operator" } }));
    listed.spec("account", ACCOUNT).is_some() || listed.make(vec![account, role], &[]).await
}

async fn publish(world: &World, cloud: &str, update: &Update) -> bool {
    let entry = Entry { update: update.clone(), expired: false };
    world.port.call(cloud, call(Method::POST).json(&entry)).await.is_ok()
}

/// The merged lists of all honest clouds.
async fn read(world: &World) -> Option<Vec<Entry>> {
    let answers = Vec::from_iter(world.clouds.iter().map(|cloud| world.port.call(cloud, call(Method::GET))));
    let answers = try_join_all(answers).await.ok()?;
    let mut lists = Vec::new();
    for (cloud, answer) in world.clouds.iter().zip(answers) {
        lists.push((cloud.parse::<CloudId>().ok()?, serde_json::from_value::<StatusEntries>(answer).ok()?.entries));
    }
    let genesis = genesis(world);
    Some(merge(&lists, |clouds| genesis.is_quorum(genesis.set(clouds))))
}

fn call(method: Method) -> Call {
    Call::new(method, &["v1", "tenants", TENANT, "roles", ROLE, "statuses"])
}

fn genesis(world: &World) -> Genesis {
    serde_json::from_slice::<TrustBundle>(&world.port.trust()).expect("a trust bundle").genesis
}

fn key() -> SigningKey {
    SigningKey::from_seed(&[77; 32])
}
