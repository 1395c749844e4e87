//! Simulated devices. Each decides by the real device's rule (`Heights::agree`), and sends signed reports to every cloud.
//! An image whose name starts with `crash` exits, and one that starts with `typo` cannot be pulled, so its release command fails.

use super::check::Note;
use super::liar::Liar;
use super::{NAME, SERVICE, TENANT, has_volume, is_replicated};
use crate::lock;
use crate::world::World;
use axum::http::Method;
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::devices::DeviceDetails;
use tercet_core::agents::{Report, Request, RequestSignature};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::services::agreement::{Heights, Offer};
use tercet_core::services::rollout::release_key;
use tercet_core::services::{Assignment, ReplicaStatus, Revision, RevisionId, VolumeIdentity, VolumeState, volume_key};
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tokio::time::{Instant, sleep};

pub const DEVICES: [&str; 4] = ["r0", "r1", "r2", "r3"];
const POLL: Duration = Duration::from_secs(1);
const HEARTBEAT: Duration = Duration::from_secs(4);
const WARM_UP: Duration = Duration::from_secs(1);
/// The clouds know a role's holder this long after its grant.
pub const SHOWN: Duration = Duration::from_secs(2);
const VOLUME: &str = "data";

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
    /// Whether its replica fails the `sync_probe`, which a new container does not change.
    is_behind: bool,
    /// As it was last noted in the history.
    is_healthy: bool,
    sequence: u64,
    /// The generations of the service's volume that are on its disk.
    disk: BTreeSet<u32>,
    /// Since when its container has held the service's role without a break.
    primary_since: Option<Instant>,
    /// The revision that it has fetched in advance, and when it was told to.
    prepared: Option<(RevisionId, Instant)>,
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

    pub fn is_in_sync(&self, at: usize) -> bool {
        let device = lock(&self.all[at]);
        device.is_healthy && !device.is_behind
    }

    /// Puts one standby that has a `sync_probe` out of sync, and all others in sync. Returns whether one is behind now.
    pub fn set_behind(&self, world: &World, behind: Option<usize>) -> bool {
        let mut found = None;
        for (at, name) in DEVICES.into_iter().enumerate() {
            let mut device = lock(&self.all[at]);
            let has_probe = device.container.as_ref().is_some_and(|(it, _)| it.definition.sync_probe.is_some());
            device.is_behind = behind == Some(at) && has_probe && device.primary_since.is_none();
            found = found.or(device.is_behind.then(|| name.to_owned()));
        }
        if is_replicated(world) {
            world.note(NAME, &Note::Behind { device: found.clone() });
        }
        found.is_some()
    }

    pub fn primaries(&self) -> BTreeSet<String> {
        let holding = DEVICES.iter().zip(&self.all).filter(|(_, device)| lock(device).primary_since.is_some());
        holding.map(|(name, _)| (*name).to_owned()).collect()
    }

    pub fn set_primary(&self, world: &World, at: usize, holds: bool) {
        let mut device = lock(&self.all[at]);
        if holds && device.primary_since.is_none() {
            world.note(NAME, &Note::Elected { device: DEVICES[at].into() });
        }
        device.primary_since = holds.then(|| device.primary_since.unwrap_or_else(Instant::now));
    }

    /// The device loses its container and its volume, provided that the clouds have recorded that volume.
    pub fn reinstall(&self, world: &World, at: usize) {
        let mut device = lock(&self.all[at]);
        let present =
            device.volume().filter(|it| it.state == VolumeState::Present && device.disk.contains(&it.generation));
        if let Some(VolumeIdentity { generation, .. }) = present {
            (device.container, device.disk, device.is_healthy) = Default::default();
            world.note(NAME, &Note::Hung { device: DEVICES[at].into() });
            world.note(NAME, &Note::VolumeLost { device: DEVICES[at].into(), generation });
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
                if let Some(liar) = &mut liar {
                    offer = liar.answer(world, offer, &device.offers);
                }
                device.offers.push((id.clone(), offer));
                device.agree(world, genesis, name);
                device.sequence += 1;
                let mut status = device.reconcile(world, name);
                if let Some(report) = device.volume().and_then(|it| it.report(device.disk.contains(&it.generation))) {
                    status["replicas"][volume_key(SERVICE, VOLUME)] = json!(report);
                }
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
        let changed = witnesses.filter_map(|offer| offer.changed.get(SERVICE).copied()).min();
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

    fn volume(&self) -> Option<VolumeIdentity> {
        self.assignment.as_ref()?.volumes.get(VOLUME).copied()
    }

    /// Creates the volume if the record allows it. Returns whether a container may run.
    fn mount(&mut self, world: &World, name: &str) -> bool {
        let volume = self.volume().unwrap_or_default();
        let may_run = volume.admits(self.disk.contains(&volume.generation));
        if may_run && self.disk.insert(volume.generation) {
            // A Byzantine cloud can make the register roll back to before the volume was recorded.
            let is_excused = volume.state == VolumeState::New && world.clouds.len() < world.port.clouds().len();
            world.note(NAME, &Note::VolumeCreated { device: name.into(), generation: volume.generation, is_excused });
        }
        may_run
    }

    /// Notes the stop of a replica of a replicated service. An update is decided only after the device has fetched the
    /// new revision, so the clouds knew a primary that was elected before that.
    fn note_replaced(&self, world: &World, name: &str, next: Option<&Revision>) {
        let fetched = self.prepared.filter(|(id, _)| Some(*id) == next.map(Revision::id));
        let was_primary = fetched.zip(self.primary_since).is_some_and(|((_, fetched), since)| since + SHOWN <= fetched);
        let image = next.map(|next| image(next).to_owned());
        world.note(NAME, &Note::Replaced { device: name.into(), image, was_primary: was_primary && self.is_healthy });
    }

    /// Follows the assignment, and returns the status.
    fn reconcile(&mut self, world: &World, name: &str) -> Value {
        let may_run = !has_volume(world) || self.assignment.is_none() || self.mount(world, name);
        let run = self.assignment.as_ref().map(|assignment| &assignment.run);
        if let Some(run) = run.filter(|_| !may_run) {
            return json!({ "replicas": { SERVICE: { "revision": run.id(), "phase": "failed" } } });
        }
        if run.map(Revision::id) != self.container.as_ref().map(|(revision, _)| revision.id()) {
            if is_replicated(world) {
                self.note_replaced(world, name, run);
            }
            if self.container.is_some() {
                world.note(NAME, &Note::Stopped { device: name.into() });
            }
            // A drain stops the replica of a replicated service, and leaves it its volume.
            if has_volume(world) && (run.is_some() || !is_replicated(world)) {
                world.note(NAME, &Note::Volume { device: name.into(), is_mounted: run.is_some() });
            }
            if let Some(run) = run.filter(|run| !run.definition.release.is_empty()) {
                world.note(NAME, &Note::Started { image: image(run).into() });
            }
            (self.container, self.hangs, self.is_healthy) =
                (run.map(|run| (run.clone(), Instant::now())), false, false);
        }
        let next = self.assignment.as_ref().and_then(|it| it.prepare.as_ref()).map(Revision::id);
        self.prepared = self.prepared.filter(|(id, _)| Some(*id) == next).or(next.map(|id| (id, Instant::now())));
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
        let status = json!({ "revision": revision.id(), "phase": phase, "prepared": prepared });
        let mut status: ReplicaStatus = serde_json::from_value(status).expect("a replica's status");
        if self.is_behind {
            status.mark_out_of_sync("it answers 503");
        }
        json!({ "replicas": { SERVICE: status } })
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
