//! The audit workload. It requests cuts and snapshots, while a consumer at each cloud follows the audit
//! log of the event workload's tenant.

mod check;

use super::objects::{Listed, retry};
use super::queues::ask;
use crate::history::run::Invariant;
use crate::port::{AUTO_TENANT, MANUAL_TENANT, is_plain};
use crate::world::{Actor, End, POLL, Workload, World, patiently, pause};
use axum::http::Method;
use check::{Entry, Note};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::audit_log::AuditLogPage;
use tercet_api::snapshots::SnapshotList;
use tercet_core::audit::snapshot::{SINGLETON, SNAPSHOT_REQUEST};
use tercet_core::tenants::Confirm;
use tokio::time::{Instant, sleep};

const NAME: &str = "audit";
/// Between two requests for a cut or a snapshot.
const PAUSE: Duration = Duration::from_secs(5);
const READ_PAUSE: Duration = Duration::from_secs(2);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Audit)
}

struct Audit;

impl Workload for Audit {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let consumers = (1..).zip(&world.clouds).map(|(number, at)| consume(world.clone(), at.clone(), number).boxed());
        consumers.chain([request(world.clone()).boxed()]).filter(|_| has_audit(world)).collect()
    }

    /// Takes a last snapshot, and records each cloud's log between two readings of its confirmed events.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Some(first) = world.clouds.first().filter(|_| has_audit(world)) else { return Ok(()) };
            let owed = patiently(|| owed(world, first)).await?;
            let size = take_snapshot(world, end, first).await?;
            world.note(NAME, &Note::Owed(owed));
            for at in &world.clouds {
                let ended = loop {
                    let ended = ended(world, at, size).await;
                    if ended.as_ref().is_some_and(Note::is_confirmed) || Instant::now() > end.deadline() {
                        break ended;
                    }
                    sleep(POLL).await;
                };
                world.note(NAME, &ended.ok_or_else(|| format!("{at} does not reach the last snapshot"))?);
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[
            ("honest clouds have the same audit log and snapshots, and neither is rewritten", check::one_order),
            ("the audit log lists each confirmed event once, and no other", check::each_once),
        ]
    }
}

/// In every second run: alone with billing, beside queues, or beside everything.
fn has_audit(world: &World) -> bool {
    matches!(world.seed % 6, 3..=5)
}

async fn request(world: Arc<World>) {
    let mut random = world.random(NAME, 0);
    while !world.is_over() {
        pause(&mut random, PAUSE).await;
        let at = random.choose::<String>(&world.clouds);
        if random.below(3) == 0 {
            request_snapshot(&world, at).await;
        } else {
            drop(world.port.call(at, Call::new(Method::POST, &["v1", "audit", "cuts"])).await);
        }
    }
}

/// Returns the request's serial number, which is also its version, once it is in force.
async fn request_snapshot(world: &World, at: &str) -> Option<u64> {
    let listed = Listed::at(world, at).await?;
    let serial = listed.spec(SNAPSHOT_REQUEST, SINGLETON).and_then(|spec| spec["serial"].as_u64()).unwrap_or(0) + 1;
    let request = listed.put(SNAPSHOT_REQUEST, SINGLETON, &json!({ "serial": serial }));
    listed.make(vec![request], &[]).await.then_some(serial)
}

async fn snapshots(world: &World, at: &str) -> Option<SnapshotList> {
    ask(world, at, Call::get(&["v1", "audit", "snapshots"]).query("after", 0).query("limit", 1_000)).await
}

/// Returns the size of the audit log in a snapshot that was requested now.
pub(crate) async fn take_snapshot(world: &World, end: &End<'_>, at: &str) -> Result<u64, String> {
    let serial = retry(end, "no snapshot can be requested", || request_snapshot(world, at)).await?;
    let answered = || async {
        let list = snapshots(world, at).await.filter(|list| list.answered_request >= serial)?;
        Some(list.snapshots.last()?.snapshot.log_size)
    };
    retry(end, "the clouds agree on no snapshot", answered).await
}

pub(crate) async fn page(world: &World, at: &str, tenant: &str, from: u64) -> Option<AuditLogPage> {
    ask(world, at, Call::get(&["v1", "tenants", tenant, "audit", "log"]).query("from", from)).await
}

async fn consume(world: Arc<World>, at: String, number: u64) {
    let (mut random, mut from) = (world.random(NAME, number), 0);
    while !world.is_over() {
        pause(&mut random, READ_PAUSE).await;
        let Some(page) = page(&world, &at, AUTO_TENANT, from).await else { continue };
        from = page.next;
        // Only a lying cloud can move a provisional entry.
        let is_lasting = |provisional: bool| !provisional || nobody_lies(&world);
        let entries = Vec::from_iter(page.entries.into_iter().filter(|it| is_lasting(it.provisional)).map(Entry::from));
        if !entries.is_empty() {
            world.note(NAME, &Note::Read { at: at.clone(), entries });
        }
    }
}

/// A tenant's entries below a position; `None` if the cloud has not listed that far.
pub(super) async fn entries(world: &World, at: &str, tenant: &str, size: u64) -> Option<Vec<Entry>> {
    let (mut entries, mut from) = (Vec::new(), 0);
    while from < size {
        let page = page(world, at, tenant, from).await.filter(|page| page.next > from)?;
        from = page.next;
        entries.extend(page.entries.into_iter().filter(|entry| entry.position < size).map(Entry::from));
    }
    Some(entries)
}

/// The ids of those entries.
pub(crate) async fn ids(world: &World, at: &str, tenant: &str, size: u64) -> Option<Vec<String>> {
    Some(entries(world, at, tenant, size).await?.into_iter().map(|entry| entry.id).collect())
}

fn nobody_lies(world: &World) -> bool {
    world.clouds.len() == world.port.clouds().len()
}

/// The contents of the FINAL events of both tenants, by id.
async fn confirmed(world: &World, at: &str) -> Result<BTreeMap<String, String>, String> {
    let mut events = world.port.list(at, Confirm::Auto).await?;
    events.extend(world.port.list(at, Confirm::Manual).await?);
    let finals = events.into_iter().filter(|(_, seen)| seen.is_final());
    Ok(finals.map(|(id, seen)| (id, seen.content.unwrap_or_default())).collect())
}

/// The events that the next cut must list. One that may be FINAL only by a lying cloud's vote can be left out.
async fn owed(world: &World, at: &str) -> Result<Vec<String>, String> {
    let is_owed = |id: &String| nobody_lies(world) || is_plain(id);
    Ok(confirmed(world, at).await?.into_keys().filter(is_owed).collect())
}

async fn ended(world: &World, at: &str, size: u64) -> Option<Note> {
    let views = snapshots(world, at).await?.snapshots;
    let last = views.iter().position(|view| view.snapshot.log_size == size)?;
    let digests = views[..=last].iter().map(|view| view.digest).collect();
    let mut listed = entries(world, at, AUTO_TENANT, size).await?;
    listed.extend(entries(world, at, MANUAL_TENANT, size).await?);
    // A lying cloud's votes stop counting for levels once it is convicted, but what was listed before stays.
    let confirmed = match nobody_lies(world) {
        true => Some(confirmed(world, at).await.ok()?),
        false => None,
    };
    Some(Note::Ended { at: at.to_owned(), entries: listed, digests, confirmed })
}
