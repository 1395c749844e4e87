//! The part of the rollout workload that has data. Devices lose their disks, and an operator accepts each loss. In a
//! replicated service, the containers also campaign for a role, a second host leads to its holder, and standbys fall behind.

use super::check::Note;
use super::devices::{DEVICES, Devices};
use super::{NAME, SERVICE, TENANT, has_volume, is_replicated};
use crate::workload::leases::candidate::{Stand, campaign_as};
use crate::workload::objects::Listed;
use crate::world::{POLL, World, pause};
use futures::future::join_all;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_core::leases::{Scope, Spec};
use tercet_core::services::{VolumeSpec, VolumeState};

pub const ROLE: &str = "db";
pub const LEASE_MS: u32 = 6_000;
pub const PRIMARY_HOST: &str = "db.store.example";
/// Between two lost disks, in the runs that have them.
const LOSS_PAUSE: Duration = Duration::from_secs(50);
/// How long one standby stays out of sync, in the runs in which they do.
const BEHIND: Duration = Duration::from_secs(100);
/// Between two looks of the operator for a missing volume.
const REPAIR_PAUSE: Duration = Duration::from_secs(8);

/// Runs the containers' campaigns and the operator who accepts lost volumes. `phase` tells the calls in one run apart.
pub async fn run(world: &Arc<World>, devices: &Devices, phase: u64) {
    if is_replicated(world) {
        let (tenant, lease) = (TENANT.parse().expect("a plain name"), ROLE.parse().expect("a plain name"));
        let spec = Spec { tenant, lease, scope: Scope::Global, duration_ms: LEASE_MS, preferred: None, frozen: false };
        let stand = &Stand::new(world, spec);
        let campaign = |at: usize| async move {
            let (name, random) =
                (DEVICES[at].parse().expect("a plain name"), world.random(NAME, 100 * phase + at as u64));
            let holds = |holds| devices.set_primary(world, at, holds);
            campaign_as(world, stand, &name, random, || devices.is_in_sync(at), holds).await;
        };
        tokio::join!(biased; join_all((0..DEVICES.len()).map(campaign)), observe(world), accept_losses(world));
    } else if has_volume(world) {
        accept_losses(world).await;
    }
}

/// In every other run with a volume, one device at a time loses its disk. Never returns.
pub async fn lose_disks(world: &World, devices: &Devices) {
    let mut random = world.random(NAME, 10);
    if !has_volume(world) || random.below(2) == 0 {
        return std::future::pending().await;
    }
    loop {
        pause(&mut random, LOSS_PAUSE / 2).await;
        devices.reinstall(world, random.below(DEVICES.len()));
        pause(&mut random, LOSS_PAUSE / 2).await;
    }
}

/// In every other run with a replicated service, one standby at a time is out of sync. Never returns.
pub async fn fall_behind(world: &World, devices: &Devices) {
    let mut random = world.random(NAME, 11);
    if !is_replicated(world) || random.below(2) == 0 {
        return std::future::pending().await;
    }
    loop {
        pause(&mut random, BEHIND / 4).await;
        if devices.set_behind(world, Some(random.below(DEVICES.len()))) {
            tokio::time::sleep(BEHIND).await;
            devices.set_behind(world, None);
        }
    }
}

/// The record of the service's volumes.
pub fn recorded(listed: &Listed<'_>) -> VolumeSpec {
    listed.spec("volume", SERVICE).and_then(|spec| serde_json::from_value(spec.clone()).ok()).unwrap_or_default()
}

/// The devices with which a cloud answers for the primary's host; `None` if it does not answer.
pub async fn answered(world: &World, cloud: &str) -> Option<BTreeSet<String>> {
    let routes = world.port.call(cloud, Call::get(&["v1", "routes"]).query("host", PRIMARY_HOST)).await.ok()?;
    let shares = routes["hosts"][0]["shares"].as_array().into_iter().flatten().filter(|it| it["permille"] != 0);
    Some(shares.filter_map(|it| Some(format!("r{}", it["address"].as_str()?.rsplit('.').next()?))).collect())
}

async fn observe(world: &World) {
    let mut noted = BTreeSet::new();
    for cloud in world.clouds.iter().cycle() {
        if let Some(devices) = answered(world, cloud).await.filter(|devices| noted.insert(devices.clone())) {
            world.note(NAME, &Note::PrimaryAnswered { devices });
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn accept_losses(world: &World) {
    for cloud in world.clouds.iter().cycle() {
        tokio::time::sleep(REPAIR_PAUSE).await;
        let Some(listed) = Listed::at(world, cloud).await else { continue };
        let mut record = recorded(&listed);
        let volumes = record.devices.values_mut().flat_map(|volumes| volumes.values_mut());
        let missing: Vec<_> = volumes.filter(|volume| volume.state == VolumeState::Missing).collect();
        if !missing.is_empty() {
            missing.into_iter().for_each(|volume| *volume = volume.given_up());
            listed.make(vec![listed.put("volume", SERVICE, &json!(record))], &[]).await;
        }
    }
}
