//! The rollout workload. An operator keeps changing a routed service of three replicas, sometimes to a version that crashes or cannot
//! be pulled, and drains its devices. In a third of the runs it has a volume (`stateful.rs`), and in another third a release command. The devices are simulated (`devices.rs`), and a Byzantine cloud lies to them (`liar.rs`).
//! An observer records the DNS answers, and `check.rs`
//! compares them with what the containers did.

mod check;
mod devices;
mod liar;
mod stateful;

use super::objects::{Listed, key, until};
use super::placements::{ACCOUNT, SECRET};
use crate::history::run::Invariant;
use crate::world::{Actor, End, POLL, Workload, World, pause};
use check::Note;
use devices::{DEVICES, Devices};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use stateful::{LEASE_MS, PRIMARY_HOST, ROLE};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_core::agents::REPORT_WINDOW_MS;
use tercet_core::register::change::secret_content;
use tercet_core::services::VolumeState;

const NAME: &str = "rollouts";
const TENANT: &str = "store";
const SERVICE: &str = "store/web";
const ROLE_NAME: &str = "store/db";
const ZONE: &str = "store.example";
const LAST_IMAGE: &str = "good:last";
const REPLICAS: usize = 3;
const TTL_MS: u64 = 5_000;
/// Between two changes. An undisturbed rollout takes a little longer, so many are overtaken.
const PAUSE: Duration = Duration::from_secs(30);
/// Between two failures of a container, in the runs that have them.
const HANG_PAUSE: Duration = Duration::from_secs(40);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Rollouts::default())
}

#[derive(Default)]
struct Rollouts {
    devices: Devices,
}

impl Workload for Rollouts {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        if !has_rollouts(world) || world.clouds.is_empty() {
            return Vec::new();
        }
        let world = world.clone();
        let work = async move {
            tokio::select! {
                biased;
                () = self.background(&world, 1) => {}
                () = stateful::lose_disks(&world, &self.devices) => {}
                () = stateful::fall_behind(&world, &self.devices) => {}
                () = hang(&world, &self.devices) => {}
                () = operate(&world) => {}
            }
        };
        vec![work.boxed()]
    }

    /// The latest rollout ends. Then everything is deleted, so that the logs come to rest.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Some(first) = world.clouds.first().filter(|_| has_rollouts(world)) else { return Ok(()) };
            self.devices.heal();
            self.devices.set_behind(world, None);
            let mut finished = self.finish(world, end, first, 2).await;
            // Clock steps add up and outlast the faults, and a node refuses the reports of devices whose time is far from its own.
            // The clocks are corrected only now, so that most runs settle with wrong ones.
            let correct = |now| world.port.correct_clocks(now, REPORT_WINDOW_MS);
            if finished.is_err() && self.devices.now().is_some_and(correct) {
                finished = self.finish(world, &end.anew(), first, 3).await;
            }
            let cleared = until(&end.anew(), "the rollout outlasts its service", || clear(world, first)).await;
            finished.and(cleared)
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[
            ("a rollout never stops the last healthy replica", check::last_replica),
            ("no healthy replica stops while it is in DNS, or within the TTL", check::ttl),
            ("a rollout ends with one working version everywhere", check::one_version),
            ("no replica with a volume moves unasked", check::volumes),
            ("no replica starts on an empty volume in place of a lost one, unasked", check::lost_volumes),
            ("a route to the primary leads to one replica that has held the role", check::primary_route),
            ("a replicated service stops a replica only while a majority is healthy", check::majority),
            ("an update stops the primary after its standbys", check::primary_last),
            ("a release command runs at most once for each version, and before its replicas", check::releases),
            ("one cloud neither misleads a device nor speaks for it", check::one_cloud),
        ]
    }
}

impl Rollouts {
    /// Runs the devices until the rollout has ended at this cloud.
    async fn finish(&self, world: &Arc<World>, end: &End<'_>, at: &str, phase: u64) -> Result<(), String> {
        let finish = async {
            until(end, "the service is never declared", || declare(world, at)).await?;
            until(end, "a drain cannot be undone", || undrain(world, at)).await?;
            until(end, "the rollout does not end", || rollout(world, at).map(is_over)).await?;
            // A device learns within a second that it is to stop.
            let _ = until(end, "", || std::future::ready(self.devices.images().len() == REPLICAS)).await;
            world.note(NAME, &Note::Ended { images: self.devices.images() });
            for cloud in world.clouds.iter().filter(|_| is_replicated(world)) {
                let follows = || {
                    stateful::answered(world, cloud)
                        .map(|it| it.is_some_and(|it| it.len() == 1 && it == self.devices.primaries()))
                };
                until(&end.anew(), "the route does not lead to the primary", follows).await?;
            }
            // During the faults of a short run, an update hardly ever gets as far as the primary.
            if is_replicated(world) {
                tokio::time::sleep(devices::SHOWN).await;
                until(&end.anew(), "an update without faults does not end", || self.update(world, at)).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            () = self.background(world, phase) => Ok(()),
            finished = finish => finished,
        }
    }

    /// Declares the last version, if that is still to do. Returns whether every replica runs it.
    async fn update(&self, world: &World, at: &str) -> bool {
        if let Some(listed) = Listed::at(world, at).await
            && listed.spec("service", SERVICE).is_some_and(|it| it["image"] != LAST_IMAGE)
        {
            listed.make(vec![listed.put("service", SERVICE, &service(world, LAST_IMAGE, REPLICAS))], &[]).await;
        }
        self.devices.images() == [LAST_IMAGE; REPLICAS]
    }

    /// Never returns.
    async fn background(&self, world: &Arc<World>, phase: u64) {
        tokio::join!(self.devices.run(world), observe(world), stateful::run(world, &self.devices, phase));
    }
}

/// In one run of three, beside queues, and in half of these beside DNS failover as well.
fn has_rollouts(world: &World) -> bool {
    matches!(world.seed % 6, 1 | 3)
}

fn has_volume(world: &World) -> bool {
    world.seed / 6 % 3 == 1
}

/// In two of three runs with a volume.
fn is_replicated(world: &World) -> bool {
    has_volume(world) && world.seed / 18 % 3 != 2
}

fn has_release(world: &World) -> bool {
    world.seed / 6 % 3 == 2
}

async fn operate(world: &World) {
    let mut random = world.random(NAME, 0);
    // A bad version needs a good one to revert to.
    while !world.is_over() {
        let at = random.choose(&world.clouds);
        if declare(world, at).await && !rollout(world, at).await["stableVersion"].is_null() {
            break;
        }
        pause(&mut random, 4 * POLL).await;
    }
    for number in 1.. {
        if world.is_over() {
            return;
        }
        let at = random.choose(&world.clouds);
        if let Some(listed) = Listed::at(world, at).await {
            let operations = match *random.choose(&["good", "good", "good", "crash", "typo", "drain"]) {
                "drain" => {
                    // A drain holds up the updates of a replicated service, so half of them only undo the one before.
                    let drained = random.below(DEVICES.len() * if is_replicated(world) { 2 } else { 1 });
                    (0..DEVICES.len()).map(|at| listed.put("device", DEVICES[at], &device(at, at == drained))).collect()
                }
                kind => {
                    vec![listed.put(
                        "service",
                        SERVICE,
                        &service(world, &format!("{kind}:{number}"), 1 + random.below(3)),
                    )]
                }
            };
            listed.make(operations, &[]).await;
        }
        let next = tokio::time::Instant::now() + random.between(PAUSE / 4, 2 * PAUSE);
        while !world.is_over() && tokio::time::Instant::now() < next {
            tokio::time::sleep(POLL).await;
        }
    }
}

/// In every other run, one container at a time fails its probe for a while. Never returns.
async fn hang(world: &World, devices: &Devices) {
    let mut random = world.random(NAME, 1);
    if random.below(2) == 0 {
        return std::future::pending().await;
    }
    loop {
        pause(&mut random, HANG_PAUSE).await;
        devices.heal();
        devices.hang(world, random.below(DEVICES.len()));
    }
}

/// Notes the devices that every cloud answers with. One cloud alone may be cut off, and stale answers are a documented limit.
async fn observe(world: &World) {
    loop {
        let asked = tokio::time::Instant::now();
        let asking: Vec<_> = world.port.clouds().into_iter().map(|cloud| answered(world, cloud)).collect();
        let answers = join_all(asking).await;
        let devices = answers.into_iter().reduce(|all, one| &all & &one).unwrap_or_default();
        if !devices.is_empty() {
            world.note(NAME, &Note::Answered { devices, took_ms: asked.elapsed().as_millis() as u64 });
        }
        tokio::time::sleep(2 * POLL).await;
    }
}

async fn answered(world: &World, cloud: String) -> BTreeSet<String> {
    let routes = world.port.call(&cloud, Call::get(&["v1", "routes"]).query("host", ZONE)).await.unwrap_or_default();
    let shares = routes["hosts"][0]["shares"].as_array().into_iter().flatten().filter(|it| it["permille"] != 0);
    shares.filter_map(|it| Some(it["endpoint"].as_str()?.split_once('-')?.0.to_owned())).collect()
}

/// The label keeps it off other workloads' devices. Its only port is UDP, so real nodes do not probe these addresses.
fn service(world: &World, image: &str, parallel: usize) -> Value {
    let mut service = json!({ "tier": "triple", "image": image, "ports": ["53/udp"], "complianceRequirements": ["STORE"],
        "parallel": parallel, "minHealthyMs": 1_000 });
    if has_volume(world) {
        service["volumes"] = json!(["data:/data"]);
        if is_replicated(world) {
            (service["role"], service["campaign"]) = (json!(ROLE), json!("program"));
            service["syncProbe"] = json!("http://:8008/readiness");
        }
    } else if has_release(world) && image != "good:0" {
        // A fault can fail any release command, and the run needs one version that works.
        service["release"] = json!(["migrate"]);
    }
    service
}

fn device(at: usize, drained: bool) -> Value {
    json!({ "cloud": "aws", "agent": format!("{TENANT}/{}", DEVICES[at]), "address": format!("192.0.2.{at}"),
        "declared": { "compliance": ["STORE"] }, "drained": drained })
}

/// Declares what is missing. Returns whether all was there.
async fn declare(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    if listed.spec("account", ACCOUNT).is_none() {
        listed.make(vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))], &[]).await;
        return false;
    }
    if listed.spec("service", SERVICE).is_some() {
        return true;
    }
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 10, "unsigned": true, "secret": secret });
    let zone = json!({ "port": 0, "downAfterMs": 2_000, "returnAfterMs": 1_000, "ttlMs": TTL_MS });
    let mut operations = vec![
        listed.put("tenant", TENANT, &tenant),
        listed.put("tier", "triple", &json!({ "like": "bronze", "replicas": REPLICAS })),
        listed.put("service", SERVICE, &service(world, "good:0", 1)),
        listed.put("zone", ZONE, &zone),
        listed.put("route", ZONE, &json!({ "service": SERVICE })),
    ];
    if is_replicated(world) {
        operations.push(listed.put("role", ROLE_NAME, &json!({ "leaseMs": LEASE_MS, "scope": "global" })));
        operations.push(listed.put("route", PRIMARY_HOST, &json!({ "service": SERVICE, "primary": true })));
    }
    for (at, name) in DEVICES.into_iter().enumerate() {
        operations.push(listed.put(
            "agent",
            &format!("{TENANT}/{name}"),
            &json!({ "secret": secret, "staleMs": 20_000, "key": devices::key(at).public() }),
        ));
        operations.push(listed.put("device", name, &device(at, false)));
    }
    listed.make(operations, &[SECRET]).await;
    false
}

/// Undoes the drains of a replicated service, which stop its replicas. Returns whether there was none.
async fn undrain(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    let is_drained = |at: &usize| {
        is_replicated(world) && listed.spec("device", DEVICES[*at]).is_some_and(|it| it["drained"] == true)
    };
    let undo: Vec<_> =
        (0..DEVICES.len()).filter(is_drained).map(|at| listed.put("device", DEVICES[at], &device(at, false))).collect();
    undo.is_empty() || {
        listed.make(undo, &[]).await;
        false
    }
}

/// `null` if the cloud does not answer.
async fn rollout(world: &World, at: &str) -> Value {
    world.port.call(at, Call::get(&["v1", "tenants", TENANT, "services", "web", "rollout"])).await.unwrap_or_default()
}

/// A rollout ends without dead devices, and they were all silent while the other workloads settled. So they must be back first.
fn is_over(rollout: Value) -> bool {
    let mut replicas = rollout["replicas"].as_array().into_iter().flatten();
    (rollout["state"] == "complete" || rollout["state"] == "reverted") && replicas.all(|it| it["state"] != "dead")
}

/// Deletes the service, and its devices and zone once the clouds have deleted what refers to them. Returns whether all is gone.
async fn clear(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    let there = |ids: Vec<(&'static str, &'static str)>| -> Vec<_> {
        let ids = ids.into_iter().filter(|(kind, name)| listed.spec(kind, name).is_some());
        ids.map(|(kind, name)| listed.put(kind, name, &Value::Null)).collect()
    };
    let mut operations =
        there(vec![("route", ZONE), ("route", PRIMARY_HOST), ("service", SERVICE), ("role", ROLE_NAME)]);
    // The clouds keep the placement of a deleted service that has volumes.
    if operations.is_empty() && has_volume(world) {
        operations = there(vec![("placement", SERVICE)]);
    }
    if operations.is_empty() {
        let mut recorded = stateful::recorded(&listed).devices.into_values().flat_map(BTreeMap::into_values);
        let keeps_volumes = recorded.any(|volume| volume.state != VolumeState::New);
        if keeps_volumes || !there(["rollout", "placement", "move"].map(|kind| (kind, SERVICE)).into()).is_empty() {
            return false;
        }
        operations = there(DEVICES.into_iter().map(|name| ("device", name)).chain([("zone", ZONE)]).collect());
    }
    operations.is_empty() || {
        listed.make(operations, &[]).await;
        false
    }
}
