//! Rollouts, drains and health-driven moves through three clouds, with devices that follow their assignments and a visitor whose
//! resolver caches each answer for the TTL.

mod advice;
mod placement;
mod releases;
mod stateful;
mod uptime;

use super::fixture::{CLOUDS, Clouds, TOKEN, json_request};
use super::rights::{make, put, signed};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_api::devices::DeviceDetails;
use tercet_core::agents::{AgentSecret, Report, Standing};
use tercet_core::ids::Hash;
use tercet_core::register::change::secret_content;
use tercet_core::services::{Assignment, DeviceNote, ReplicaStatus, Revision, volume_key};
use tercet_core::wire::sha256;

const ROLLOUT: &str = "/v1/tenants/shop/services/web/rollout";
const SERVICE: &str = "/v1/tenants/shop/services/web";
const SECRET: [u8; 32] = [3; 32];
const DEVICES: [&str; 4] = ["a", "b", "c", "d"];
const TTL_S: u64 = 3;
const WARM_UP_S: u64 = 2;
const RELEASE: &str = "shop/web:release";
const RELEASE_S: u64 = 8;

struct Shop {
    clouds: Clouds,
    /// The clouds that devices and the visitor use.
    reachable: Vec<&'static str>,
    second: u64,
    /// By device, with the second in which it started. The image `crash` exits, and `typo` cannot be pulled.
    containers: BTreeMap<&'static str, (Revision, u64)>,
    hanging: &'static str,
    /// The devices whose agents do not run, and those whose engines do not answer.
    silent: &'static str,
    without_engine: &'static str,
    /// Each run of a release command: its device and version, and the second in which it began. `fail` fails, and `hang` never ends.
    releases: Vec<(&'static str, u64, u64)>,
    /// By device: the last second in which it was in an answer.
    answered: BTreeMap<&'static str, u64>,
    /// Seconds in which a cached address, or an empty answer, failed the visitor.
    lost: u64,
    /// The volumes on the disks, each as its device and generation.
    disks: BTreeSet<(&'static str, u32)>,
    /// The replication positions that the devices report.
    positions: BTreeMap<&'static str, u64>,
    /// What device `a` reports beside its replica.
    notes: Vec<(DeviceNote<'static>, &'static str)>,
    /// The devices whose replicas fail their `sync_probe`.
    behind: &'static str,
    /// The address at which each container was started.
    addresses: BTreeMap<&'static str, Value>,
}

fn service(image: &str) -> Value {
    json!({ "tier": "own", "image": image, "ports": ["80:8080"], "minHealthyMs": 2_000 })
}

fn with(image: &str, fields: Value) -> Value {
    let mut spec = service(image);
    spec.as_object_mut().unwrap().extend(fields.as_object().cloned().unwrap());
    spec
}

fn device(at: usize) -> Value {
    json!({ "cloud": "gcp", "agent": format!("shop/{}", DEVICES[at]), "address": format!("192.0.2.{at}"), "costMilli": at })
}

impl Shop {
    /// Version 1 serves on the first of four devices.
    async fn open(replicas: usize) -> Self {
        let (clouds, secret) = (Clouds::administered().await, secret_content(&SECRET).key.id().to_owned());
        let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
        let mut all = vec![
            put("tenant", "shop", &tenant),
            put("tier", "own", &json!({ "like": "bronze", "replicas": replicas })),
            put("zone", "shop.example", &json!({ "ttlMs": TTL_S * 1_000 })),
            put("service", "shop/web", &service("v1")),
            put("route", "shop.example", &json!({ "service": "shop/web" })),
        ];
        for (at, name) in DEVICES.into_iter().enumerate() {
            all.push(put("agent", &format!("shop/{name}"), &json!({ "secret": secret, "staleMs": 20_000 })));
            all.push(put("device", name, &device(at)));
        }
        make(&clouds, 0, all, false, &[SECRET]).await;
        let (containers, answered, hanging, silent, without_engine, releases, second, lost) = Default::default();
        let (reachable, (disks, positions, behind, addresses)) = (CLOUDS.into(), Default::default());
        let mut shop = Self {
            clouds,
            reachable,
            second,
            containers,
            hanging,
            silent,
            without_engine,
            releases,
            answered,
            lost,
            disks,
            positions,
            notes: Vec::new(),
            behind,
            addresses,
        };
        shop.until("complete").await;
        assert_eq!(shop.clouds.answered("aws-1", "address").await.split_whitespace().count(), replicas);
        shop.play(2).await;
        shop.lost = 0;
        shop
    }

    async fn apply(&self, spec: Value) {
        self.clouds.declare("service", "shop/web", spec).await;
    }

    async fn get(&self, path: &str) -> Value {
        self.clouds.get(&format!("{}-1", self.reachable[0]), path).await.json()
    }

    async fn until(&mut self, state: &str) -> Value {
        for _ in 0..150 {
            self.play(1).await;
            let rollout = self.get(ROLLOUT).await;
            if rollout["state"] == state {
                return rollout;
            }
        }
        panic!("the rollout is not {state}: {}", self.get(ROLLOUT).await);
    }

    async fn play(&mut self, seconds: u64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.second += 1;
            for name in DEVICES {
                if !self.silent.contains(name) {
                    self.follow(name).await;
                }
            }
            let addresses = self.clouds.answered(&format!("{}-1", self.reachable[0]), "endpoint").await;
            let listed = DEVICES.into_iter().filter(|name| addresses.split(' ').any(|it| it.starts_with(name)));
            self.answered.extend(listed.map(|name| (name, self.second)));
            let mut cached = self.answered.iter().filter(|(_, at)| **at + TTL_S >= self.second);
            let fails = addresses.is_empty() || cached.any(|(name, _)| self.phase(name) != Some("healthy"));
            self.lost += u64::from(fails);
        }
    }

    async fn follow(&mut self, name: &'static str) {
        let mut details = self.get(&format!("/v1/devices/{name}")).await;
        let offer = serde_json::from_value::<DeviceDetails>(details.clone()).ok().map(DeviceDetails::into_offer);
        let mut assignments = details["assignments"].take();
        let (assigned, mut replicas) = (assignments["shop/web"].take(), json!({}));
        if let Some(Assignment { run, .. }) = serde_json::from_value(assignments[RELEASE].take()).unwrap() {
            replicas[RELEASE] = self.release(name, &run);
        }
        let mut assigned: Option<Assignment> = serde_json::from_value(assigned).unwrap();
        if let Some(volume) = assigned.as_ref().and_then(|it| it.volumes.get("data").copied()) {
            let on_disk = (name, volume.generation);
            match volume.admits(self.disks.contains(&on_disk)) {
                true => drop(self.disks.insert(on_disk)),
                false => assigned = None,
            }
            if let Some(report) = volume.report(self.disks.contains(&on_disk)) {
                replicas[volume_key("shop/web", "data")] = json!(report);
            }
        }
        if let Some(Assignment { run, prepare, former_address, .. }) = assigned {
            let address = json!(former_address.or(offer.and_then(|offer| offer.address)));
            let has_moved = self.addresses.insert(name, address.clone()) != Some(address);
            if has_moved || self.containers.get(name).is_none_or(|(running, _)| running.id() != run.id()) {
                self.containers.insert(name, (run.clone(), self.second));
            }
            let prepared = prepare.map(|it| {
                json!({ "revision": it.id(), "error": (image(&it) == "typo").then_some("cannot pull typo: manifest unknown") })
            });
            let exit_code = (image(&run) == "crash").then_some(1);
            replicas["shop/web"] =
                json!({ "revision": run.id(), "phase": self.phase(name), "exitCode": exit_code, "prepared": prepared });
            if self.behind.contains(name) {
                let mut status: ReplicaStatus = serde_json::from_value(replicas["shop/web"].take()).unwrap();
                status.mark_out_of_sync("it answers 503");
                replicas["shop/web"] = json!(status);
            }
        } else {
            self.containers.remove(name);
        }
        for (note, line) in self.notes.iter().filter(|_| name == "a") {
            replicas[note.key()] = json!(DeviceNote::entry(&[line]));
        }
        let (tenant, agent, sent_at) = ("shop".parse().unwrap(), name.parse().unwrap(), self.clouds.now());
        let (lease, ready) = ("shop-web".parse().unwrap(), self.phase(name) == Some("healthy"));
        let standing =
            Vec::from_iter(self.positions.get(name).map(|epoch| Standing { lease, epoch: *epoch, ready, owns: None }));
        let report = Report { tenant, agent, boot: 1, sequence: sent_at.0, sent_at, standing, mac: Hash([0; 32]) };
        let report = json!(report.sign(&self.clouds.directory.genesis.fed_id(), &AgentSecret(SECRET)));
        for cloud in &self.reachable {
            let error = self.without_engine.contains(name).then_some("connection refused");
            self.clouds.report_status(cloud, name, &json!({ "replicas": replicas, "engineError": error })).await;
            if self.second % 3 == 1 {
                self.clouds.post(&format!("{cloud}-1"), "/federation/consensus", &report).await.expect(200);
            }
        }
    }

    fn release(&mut self, name: &'static str, run: &Revision) -> Value {
        let known = self.releases.iter().find(|(device, version, _)| (*device, *version) == (name, run.version));
        let begun = known.map(|(.., begun)| *begun).unwrap_or_else(|| {
            self.releases.push((name, run.version, self.second));
            self.second
        });
        let (phase, code, error) = match run.definition.release[0].as_str() {
            command if command == "hang" || self.second < begun + RELEASE_S => ("starting", None, None),
            "fail" => ("failed", None, Some("it exited with code 3")),
            _ => ("healthy", Some(0), None),
        };
        json!({ "revision": run.id(), "version": run.version, "phase": phase, "exitCode": code, "error": error })
    }

    fn phase(&self, name: &str) -> Option<&'static str> {
        Some(match self.containers.get(name)? {
            (_, started) if self.second < started + WARM_UP_S => "starting",
            (revision, _) if image(revision) == "crash" || self.hanging.contains(name) => "unhealthy",
            _ => "healthy",
        })
    }

    fn running(&self) -> String {
        let containers = self.containers.iter().map(|(name, (revision, _))| (name, image(revision)));
        let containers = containers.filter(|it| !it.1.is_empty()).map(|(name, image)| format!("{name}={image}"));
        containers.collect::<Vec<_>>().join(" ")
    }

    /// Whether an object of this kind has ever existed.
    async fn had(&self, kind: &str) -> bool {
        let listed = self.get("/v1/objects?deleted=true&limit=1000").await;
        listed["objects"].as_array().unwrap().iter().any(|object| object["kind"] == kind)
    }
}

fn image(revision: &Revision) -> &str {
    revision.definition.image.as_deref().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn an_update_and_a_drain_lose_no_request_and_raise_no_alert() {
    let mut shop = Shop::open(3).await;
    shop.apply(service("v2")).await;
    let device_a = shop.get("/v1/devices/a").await;
    assert_eq!(device_a["assignments"]["shop/web"]["run"]["definition"]["image"], "v1");
    assert_ne!(shop.get(ROLLOUT).await["state"], "complete");
    shop.until("complete").await;
    assert_eq!((shop.running().as_str(), shop.lost), ("a=v2 b=v2 c=v2", 0));

    let mut drained = device(0);
    drained["drained"] = json!(true);
    shop.clouds.declare("device", "a", drained).await;
    shop.play(20).await;
    assert_eq!((shop.running().as_str(), shop.lost), ("b=v2 c=v2 d=v2", 0));
    assert!(!shop.had("outage").await && !shop.had("alert").await);
}

#[tokio::test(start_paused = true)]
async fn a_mistyped_image_and_a_crash_revert_with_their_reasons_and_lose_no_request() {
    let mut shop = Shop::open(3).await;
    for (image, reason) in [("typo", "a: cannot pull typo: manifest unknown"), ("crash", "(exit code 1)")] {
        shop.apply(service(image)).await;
        let rollout = shop.until("reverted").await;
        assert!(rollout["reason"].as_str().unwrap().ends_with(reason), "{rollout}");
        shop.play(3).await;
        assert_eq!((shop.running().as_str(), shop.lost), ("a=v1 b=v1 c=v1", 0));
        let alerts = shop.get("/v1/alerts").await["alerts"].take();
        assert!(alerts[0]["says"].as_str().unwrap().ends_with(reason) && alerts[1].is_null(), "{alerts}");
    }
    shop.apply(service("v1")).await;
    // An alert that comes back within an hour takes a minute to resolve.
    shop.play(65).await;
    assert_eq!(shop.get(ROLLOUT).await["state"], "complete");
    assert_eq!(shop.clouds.alerts("aws-1").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_changed_secret_starts_a_rollout() {
    let mut shop = Shop::open(2).await;
    let mut with_secret = service("v1");
    with_secret["secrets"] = json!({ "DB_PASSWORD": "db" });
    super::secrets::set(&shop.clouds, TOKEN, "shop/db", "first").await.expect(200);
    shop.apply(with_secret).await;
    shop.until("complete").await;
    super::secrets::set(&shop.clouds, TOKEN, "shop/db", "second").await.expect(200);
    assert_eq!(shop.until("complete").await["wantedVersion"], 2);
    let versions: Vec<u64> = shop.containers.values().map(|(revision, _)| revision.secrets["db"]).collect();
    assert_eq!((versions, shop.lost), (vec![2, 2], 0));
}

#[tokio::test(start_paused = true)]
async fn a_rollout_pauses_with_an_alert_while_both_versions_fail() {
    let mut shop = Shop::open(2).await;
    shop.apply(with("v2", json!({ "minHealthyMs": 20_000 }))).await;
    shop.play(15).await;
    shop.hanging = "ab";
    shop.play(30).await;
    assert_eq!((shop.running().as_str(), &shop.get(ROLLOUT).await["isPaused"]), ("a=v2 b=v1", &json!(true)));
    assert!(shop.has_alert("shop/web.paused").await && !shop.has_alert("shop/web.rollout").await);
    shop.hanging = "";
    shop.until("complete").await;
    assert_eq!(shop.running(), "a=v2 b=v2");
}

#[tokio::test(start_paused = true)]
async fn new_addresses_reach_the_replicas_one_at_a_time_and_dns_follows_each() {
    let mut shop = Shop::open(3).await;
    for at in 0..3 {
        shop.change_device(at, json!({ "address": format!("198.51.100.{at}") })).await;
    }
    for _ in 0..90 {
        shop.play(1).await;
        assert!(shop.containers.keys().filter(|name| shop.phase(name) == Some("healthy")).count() >= 2);
        for address in shop.clouds.answered("aws-1", "address").await.split(' ') {
            assert!(shop.addresses.values().any(|it| it == address), "nothing listens on {address}");
        }
    }
    let answered = shop.clouds.answered("aws-1", "address").await;
    assert_eq!((answered.matches("198.51.100.").count(), shop.lost), (3, 0), "{answered}");
    assert_eq!(shop.get(ROLLOUT).await["state"], "complete");
}

#[tokio::test(start_paused = true)]
async fn a_rollout_ends_although_a_cloud_is_lost_in_the_middle() {
    let mut shop = Shop::open(3).await;
    shop.apply(service("v2")).await;
    shop.play(12).await;
    assert_eq!(shop.running(), "a=v2 b=v1 c=v1");
    shop.clouds.isolate("aws");
    shop.reachable.remove(0);
    shop.until("complete").await;
    assert_eq!((shop.running().as_str(), shop.lost), ("a=v2 b=v2 c=v2", 0));
}

#[tokio::test(start_paused = true)]
async fn a_single_replica_moves_to_a_spare_device_unless_it_has_a_volume() {
    let mut shop = Shop::open(1).await;
    shop.apply(service("crash")).await;
    shop.until("reverted").await;
    assert_eq!((shop.running().as_str(), shop.lost), ("a=v1", 0));
    shop.apply(service("v2")).await;
    shop.until("complete").await;
    shop.play(1).await;
    assert_eq!((shop.running().as_str(), shop.lost), ("b=v2", 0));

    let mut with_volume = service("v3");
    with_volume["volumes"] = json!(["data:/data"]);
    shop.apply(with_volume).await;
    shop.until("complete").await;
    assert_eq!((shop.running().as_str(), shop.lost), ("b=v3", WARM_UP_S), "the gap is the warm-up");
    assert!(!shop.had("outage").await);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_keeps_failing_is_moved_but_none_is_if_all_fail() {
    let mut shop = Shop::open(3).await;
    shop.hanging = "b";
    shop.play(50).await;
    assert_eq!(shop.running(), "a=v1 c=v1 d=v1");
    shop.hanging = "acd";
    let moves = shop.get("/v1/objects/move/shop%2Fweb").await["version"].take();
    shop.play(40).await;
    assert_eq!(shop.get("/v1/objects/move/shop%2Fweb").await["version"], moves);
    assert!(shop.clouds.alerts("aws-1").await.contains(&"shop/web.failing".into()));
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_deleted_and_created_again_never_gets_its_old_version() {
    let mut shop = Shop::open(3).await;
    shop.clouds.declare("route", "shop.example", Value::Null).await;
    shop.apply(Value::Null).await;
    shop.apply(json!({ "tier": "own", "image": "v2" })).await;
    let assigned = shop.get("/v1/devices/a").await["assignments"]["shop/web"].take();
    assert_ne!(assigned["run"]["definition"]["image"], "v1");

    shop.clouds.declare("route", "shop.example", json!({ "service": "shop/web" })).await;
    assert_eq!(shop.until("complete").await["stableVersion"], 3);
    // The old endpoints failed while the new containers warmed up, and those alerts take a few seconds to resolve.
    shop.play(15).await;
    assert_eq!(shop.clouds.alerts("aws-1").await, ["shop/web.no-port"]);
}

#[tokio::test(start_paused = true)]
async fn only_its_tenant_reads_a_rollout_and_no_person_writes_one() {
    let shop = Shop::open(1).await;
    let bank = shop.get("/v1/objects/tenant/shop").await["spec"].take();
    shop.clouds.declare("tenant", "bank", bank).await;
    let object = "/v1/objects/rollout/shop%2Fweb";
    for (name, rights, may_read) in
        [("ann", json!({ "shop": "viewer" }), true), ("bob", json!({ "bank": "tenant-admin" }), false)]
    {
        let account = json!({ "tokens": { "t": { "hash": sha256(name.as_bytes()) } }, "rights": rights });
        shop.clouds.declare("account", name, account).await;
        for path in [ROLLOUT, object] {
            let mut request = json_request("GET", path, &Value::Null);
            request.headers_mut().insert("authorization", format!("Bearer {name}").parse().unwrap());
            assert_eq!(shop.clouds.call("aws-1", request).await.status.is_success(), may_read, "{name} {path}");
        }
    }
    let there = shop.get(object).await;
    let mut operation = put("rollout", "shop/web", &there["spec"]);
    operation.replaces = there["hash"].as_str().unwrap().parse().ok();
    let change = signed(&shop.clouds, 0, vec![operation], false, &[]);
    shop.clouds.post("aws-1", "/v1/objects", &change).await.expect(403);
}
