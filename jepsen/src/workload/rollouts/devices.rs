//! Simulated devices. Each decides by the real device's rule (`Heights::agree`), and sends signed reports to every cloud.
//! An image whose name starts with `crash` exits, and one that starts with `typo` cannot be pulled, so its release command fails.

use super::check::Note;
use super::liar::Liar;
use super::{NAME, SERVICE, TENANT, has_volume};
use crate::lock;
use crate::world::World;
use axum::http::Method;
use futures::future::join_all;
use serde_json::{Value, json};
use std::sync::Mutex;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::devices::DeviceDetails;
use tercet_core::agents::{Report, Request, RequestSignature};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::services::agreement::{Heights, Offer};
use tercet_core::services::rollout::release_key;
use tercet_core::services::{Assignment, Revision};
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tokio::time::{Instant, sleep};

pub const DEVICES: [&str; 4] = ["r0", "r1", "r2", "r3"];
const POLL: Duration = Duration::from_secs(1);
const HEARTBEAT: Duration = Duration::from_secs(4);
const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Devices {
    all: [Mutex<Device>; DEVICES.len()],
    /// A wall time of the clouds, and when it was read. Heartbeats must carry a time within minutes of theirs.
    clock: Mutex<Option<(u64, Instant)>>,
}

#[derive(Default)]
struct Device {
    heights: Heights,
    /// The latest answer of each cloud that answers.
    offers: Vec<(CloudId, Offer)>,
    /// The highest change of an assignment that it followed, as an honest cloud named it.
    changed: u64,
    assignment: Option<Assignment>,
    container: Option<(Revision, Instant)>,
    /// The release command that it is assigned, and when that began. Unlike a real device, it forgets those that have ended.
    release: Option<(Revision, Instant)>,
    hangs: bool,
    /// As it was last noted in the history.
    is_healthy: bool,
    sequence: u64,
}

impl Devices {
    /// Never returns.
    pub async fn run(&self, world: &World) {
        let trust: Value = serde_json::from_slice(&world.port.trust()).expect("a trust bundle is JSON");
        let genesis: Genesis = serde_json::from_value(trust["genesis"].clone()).expect("it has a genesis");
        let (clouds, mut talks) = (world.port.clouds(), Vec::new());
        for at in 0..DEVICES.len() {
            talks.extend(clouds.iter().map(|cloud| self.talk(world, &genesis, at, cloud)));
        }
        join_all(talks).await;
    }

    /// Of the containers that exist.
    pub fn images(&self) -> Vec<String> {
        self.all.iter().filter_map(|device| Some(image(&lock(device).container.as_ref()?.0).to_owned())).collect()
    }

    pub fn hang(&self, world: &World, at: usize) {
        let mut device = lock(&self.all[at]);
        if device.is_healthy {
            (device.hangs, device.is_healthy) = (true, false);
            world.note(NAME, &Note::Hung { device: DEVICES[at].into() });
        }
    }

    pub fn heal(&self) {
        self.all.iter().for_each(|device| lock(device).hangs = false);
    }

    /// One device and one cloud, so that a cloud that hangs delays no other.
    async fn talk(&self, world: &World, genesis: &Genesis, at: usize, cloud: &str) {
        let (name, mut told, mut heartbeat) = (DEVICES[at], Value::Null, Instant::now());
        let (fed, id) = (genesis.fed_id(), CloudId::new(cloud).expect("a cloud's name"));
        let mut liar = (!is_honest(world, &id)).then(|| Liar::new(world, at));
        loop {
            sleep(POLL).await;
            let removed = format!("{SERVICE},{}", release_key(SERVICE));
            let details = world.port.call(cloud, Call::get(&["v1", "devices", name]).query("removed", removed)).await;
            let offer = details.ok().and_then(|it| serde_json::from_value(it).ok()).map(DeviceDetails::into_offer);
            let (status, sequence) = {
                let mut device = lock(&self.all[at]);
                device.offers.retain(|(other, _)| *other != id);
                let Some(mut offer) = offer else { continue };
                // These devices restart nothing, and a cloud that poses as an older node can withhold the turn.
                offer.assignments.values_mut().for_each(|assignment| assignment.turn = None);
                if let Some(liar) = &mut liar {
                    offer = liar.answer(world, offer, &device.offers);
                }
                device.offers.push((id.clone(), offer));
                device.agree(world, genesis, name);
                device.sequence += 1;
                let mut status = device.reconcile(world, name);
                if let Some(release) = device.release(world) {
                    status["replicas"][release_key(SERVICE)] = release;
                }
                (status, device.sequence)
            };
            let is_due = Instant::now() >= heartbeat;
            if !is_due && status == told {
                continue;
            }
            let Some(sent_at) = self.wall_time(world, cloud).await else { continue };
            let signed = |path: &[&str], body: Value| {
                let mut call = Call::new(Method::POST, path).json(&body);
                let (path, body) = (format!("/{}", path.join("/")), body.to_string());
                let request = Request { fed: &fed, cloud: &id, path: &path, body: body.as_bytes() };
                call.headers.push((RequestSignature::HEADER, request.sign(&key(at), sent_at).to_string()));
                call
            };
            // A cloud may have lost its state, so the status is repeated with each heartbeat.
            let call = signed(
                &["v1", "devices", name, "status"],
                json!({ "boot": 1, "sequence": sequence, "status": status }),
            );
            if world.port.call(cloud, call.clone()).await.is_err() {
                continue;
            }
            told = status;
            if is_due {
                let (tenant, agent) = (TENANT.parse().expect("a plain name"), name.parse().expect("a plain name"));
                let report = Report { tenant, agent, boot: 1, sequence, sent_at, standing: vec![], mac: Hash([0; 32]) };
                let _ = world.port.call(cloud, signed(&["federation", "consensus"], json!(report))).await;
                heartbeat = Instant::now() + HEARTBEAT;
                if let Some(liar) = &mut liar {
                    liar.impersonate(world, &fed, report, call).await;
                }
            }
        }
    }

    /// Counts on from the time at which the tenant was declared.
    async fn wall_time(&self, world: &World, cloud: &str) -> Option<WallMillis> {
        if lock(&self.clock).is_none() {
            let tenant = world.port.call(cloud, Call::get(&["v1", "objects", "tenant", TENANT])).await.ok()?;
            lock(&self.clock).get_or_insert((tenant["time"].as_u64()?, Instant::now()));
        }
        self.now()
    }

    /// The time by the devices' clock, once they have one.
    pub fn now(&self) -> Option<WallMillis> {
        lock(&self.clock).map(|(time, read)| WallMillis(time + read.elapsed().as_millis() as u64))
    }
}

impl Device {
    /// Takes the agreed assignment. Unlike a real device it knows which clouds are honest, and notes if it was deceived.
    fn agree(&mut self, world: &World, genesis: &Genesis, name: &str) {
        let held = self.heights.assigned().cloned().collect();
        let mut decided = self.heights.agree(genesis, &self.offers, &held).decided;
        if let Some(release) = decided.remove(&release_key(SERVICE)).map(|it| it.map(|it| it.assignment.run))
            && release.as_ref() != self.release.as_ref().map(|(run, _)| run)
        {
            release
                .iter()
                .for_each(|run| world.note(NAME, &Note::Releasing { device: name.into(), image: image(run).into() }));
            self.release = release.map(|run| (run, Instant::now()));
        }
        let Some(agreed) = decided.remove(SERVICE) else { return };
        let agreed = agreed.map(|it| it.assignment);
        let honest = self.offers.iter().filter(|(cloud, _)| is_honest(world, cloud)).map(|(_, offer)| offer);
        let witnesses =
            honest.filter(|offer| offer.assignments.get(SERVICE) == agreed.as_ref() && offer.height >= self.changed);
        let changed = witnesses.filter_map(|offer| offer.changed.as_ref()?.get(SERVICE).copied()).min();
        let run = |assignment: &Option<Assignment>| assignment.as_ref().map(|it| it.run.id());
        match changed {
            _ if agreed == self.assignment => {}
            None => {
                let what =
                    format!("{name} took {agreed:?}, which no honest cloud gave at height {} or above", self.changed);
                world.note(NAME, &Note::Deceived { what });
            }
            Some(changed)
                if changed <= self.changed && self.container.is_some() && run(&agreed) != run(&self.assignment) =>
            {
                world.note(NAME, &Note::RolledBack { device: name.into() });
            }
            Some(_) => {}
        }
        if agreed != self.assignment {
            (self.assignment, self.changed) = (agreed, changed.unwrap_or(0).max(self.changed));
        }
    }

    fn release(&self, world: &World) -> Option<Value> {
        let (run, begun) = self.release.as_ref()?;
        let (phase, code) = match image(run) {
            _ if begun.elapsed() < WARM_UP => ("starting", None),
            image if image.starts_with("typo") => ("failed", None),
            image => {
                world.note(NAME, &Note::Released { image: image.into() });
                ("healthy", Some(0))
            }
        };
        Some(json!({ "revision": run.id(), "version": run.version, "phase": phase, "exitCode": code }))
    }

    /// Follows the assignment, and returns the status.
    fn reconcile(&mut self, world: &World, name: &str) -> Value {
        let run = self.assignment.as_ref().map(|assignment| &assignment.run);
        if run.map(Revision::id) != self.container.as_ref().map(|(revision, _)| revision.id()) {
            if self.container.is_some() {
                world.note(NAME, &Note::Stopped { device: name.into() });
            }
            if has_volume(world) {
                world.note(NAME, &Note::Volume { device: name.into(), is_mounted: run.is_some() });
            }
            if let Some(run) = run.filter(|run| !run.definition.release.is_empty()) {
                world.note(NAME, &Note::Started { image: image(run).into() });
            }
            (self.container, self.hangs, self.is_healthy) =
                (run.map(|run| (run.clone(), Instant::now())), false, false);
        }
        let Some((revision, started)) = &self.container else { return json!({}) };
        let phase = match image(revision) {
            image if image.starts_with("typo") => "failed",
            _ if started.elapsed() < WARM_UP => "starting",
            image if image.starts_with("crash") || self.hangs => "unhealthy",
            _ => "healthy",
        };
        if phase == "healthy" && !std::mem::replace(&mut self.is_healthy, true) {
            world.note(NAME, &Note::Healthy { device: name.into() });
        }
        let prepared = self.assignment.as_ref().and_then(|assignment| assignment.prepare.as_ref()).map(|next| {
            json!({ "revision": next.id(), "error": image(next).starts_with("typo").then_some("manifest unknown") })
        });
        json!({ "replicas": { SERVICE: { "revision": revision.id(), "phase": phase, "prepared": prepared } } })
    }
}

pub fn key(at: usize) -> SigningKey {
    SigningKey::from_seed(&sha256(DEVICES[at].as_bytes()).0)
}

fn is_honest(world: &World, cloud: &CloudId) -> bool {
    world.clouds.iter().any(|honest| honest == cloud.as_str())
}

fn image(revision: &Revision) -> &str {
    revision.definition.image.as_deref().unwrap_or_default()
}
