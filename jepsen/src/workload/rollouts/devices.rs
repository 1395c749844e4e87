//! Simulated devices. Each follows the assignments of the cloud that is furthest, and reports to every cloud, as the real agent does.
//! An image whose name starts with `crash` exits, and one that starts with `typo` cannot be pulled.

use super::check::Note;
use super::{NAME, SERVICE, TENANT};
use crate::workload::placements::SECRET;
use crate::world::World;
use axum::http::Method;
use futures::future::join_all;
use serde_json::{Value, json};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tercet::http::Call;
use tercet_core::agents::{AgentSecret, Report};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{FedId, Hash};
use tercet_core::services::{Assignment, Revision};
use tercet_core::time::WallMillis;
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
    height: u64,
    assignment: Option<Assignment>,
    container: Option<(Revision, Instant)>,
    hangs: bool,
    /// As it was last noted in the history.
    is_healthy: bool,
    sequence: u64,
}

impl Devices {
    /// Never returns.
    pub async fn run(&self, world: &World) {
        let trust: Value = serde_json::from_slice(&world.port.trust()).expect("a trust bundle is JSON");
        let fed = serde_json::from_value::<Genesis>(trust["genesis"].clone()).expect("it has a genesis").fed_id();
        let (clouds, mut talks) = (world.port.clouds(), Vec::new());
        for at in 0..DEVICES.len() {
            talks.extend(clouds.iter().map(|cloud| self.talk(world, &fed, at, cloud)));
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

    /// Also forgets the heights, which a Byzantine cloud may have rolled back.
    pub fn heal(&self, world: &World) {
        for mut device in self.all.iter().map(lock) {
            device.hangs = false;
            if world.is_over() && world.clouds.len() < world.port.clouds().len() {
                device.height = 0;
            }
        }
    }

    /// One device and one cloud, so that a cloud that hangs delays no other.
    async fn talk(&self, world: &World, fed: &FedId, at: usize, cloud: &str) {
        let (name, mut told, mut heartbeat) = (DEVICES[at], Value::Null, Instant::now());
        loop {
            sleep(POLL).await;
            let Ok(details) = world.port.call(cloud, Call::get(&["v1", "devices", name])).await else { continue };
            let (status, sequence) = {
                let mut device = lock(&self.all[at]);
                let height = details["height"].as_u64().unwrap_or(0);
                if height >= device.height && world.clouds.iter().any(|honest| honest == cloud) {
                    device.height = height;
                    device.assignment = serde_json::from_value(details["assignments"][SERVICE].clone()).ok();
                }
                device.sequence += 1;
                (device.reconcile(world, name), device.sequence)
            };
            let is_due = Instant::now() >= heartbeat;
            // A cloud may have lost its state, so the status is repeated with each heartbeat.
            let body = json!({ "boot": 1, "sequence": sequence, "status": status });
            if (is_due || status != told) && !post(world, cloud, &["v1", "devices", name, "status"], body).await {
                continue;
            }
            told = status;
            if is_due && let Some(sent_at) = self.wall_time(world, cloud).await {
                let (tenant, agent) = (TENANT.parse().expect("a plain name"), name.parse().expect("a plain name"));
                let report = Report { tenant, agent, boot: 1, sequence, sent_at, standing: vec![], mac: Hash([0; 32]) };
                post(world, cloud, &["federation", "consensus"], json!(report.sign(fed, &AgentSecret(SECRET)))).await;
                heartbeat = Instant::now() + HEARTBEAT;
            }
        }
    }

    /// Counts on from the time at which the tenant was declared.
    async fn wall_time(&self, world: &World, cloud: &str) -> Option<WallMillis> {
        if lock(&self.clock).is_none() {
            let tenant = world.port.call(cloud, Call::get(&["v1", "objects", "tenant", TENANT])).await.ok()?;
            lock(&self.clock).get_or_insert((tenant["time"].as_u64()?, Instant::now()));
        }
        lock(&self.clock).map(|(time, read)| WallMillis(time + read.elapsed().as_millis() as u64))
    }
}

impl Device {
    /// Follows the assignment, and returns the status.
    fn reconcile(&mut self, world: &World, name: &str) -> Value {
        let run = self.assignment.as_ref().map(|assignment| &assignment.run);
        if run.map(Revision::id) != self.container.as_ref().map(|(revision, _)| revision.id()) {
            if self.container.is_some() {
                world.note(NAME, &Note::Stopped { device: name.into() });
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

async fn post(world: &World, cloud: &str, path: &[&str], body: Value) -> bool {
    world.port.call(cloud, Call::new(Method::POST, path).json(&body)).await.is_ok()
}

fn image(revision: &Revision) -> &str {
    revision.definition.image.as_deref().unwrap_or_default()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
