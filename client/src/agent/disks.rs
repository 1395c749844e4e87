//! Tells the clouds while a file system of this device is nearly full: the engine's, the agent's own, or one that holds a volume.
//! A path that the agent cannot see, as from inside a container, is not watched.

use super::engine::Container;
use super::host::Host;
use super::socket::Call;
use nix::sys::statvfs::statvfs;
use reqwest::Method;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::services::DeviceNote;
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(10);
/// A file system is nearly full once less than a tenth of its bytes or inodes is free, and less than these.
const ENOUGH_BYTES: u64 = 2 << 30;
const ENOUGH_INODES: u64 = 10_000;

pub async fn run(host: Arc<Host>) {
    let (mut engine_root, mut volumes, mut reported) = (None, Vec::new(), BTreeSet::new());
    loop {
        // An engine whose disk is full may not answer, so the paths that it gave earlier stay in use.
        if engine_root.is_none() {
            engine_root = timeout(EVERY, root_of_engine(&host)).await.ok().flatten();
        }
        if let Ok(Some(listed)) = timeout(EVERY, mounted_volumes(&host)).await {
            volumes = listed;
        }
        let own = Vec::from_iter(engine_root.iter().chain([&host.shared.state_dir]).cloned());
        let volumes = volumes.clone();
        // A network file system can block for long.
        let Ok(notes) = tokio::task::spawn_blocking(move || notes(&own, &volumes)).await else { return };
        reported.difference(&notes).for_each(|key| host.publish(key, None));
        notes.iter().for_each(|key| host.publish(key, Some(DeviceNote::entry(&[]))));
        reported = notes;
        sleep(EVERY).await;
    }
}

async fn root_of_engine(host: &Host) -> Option<PathBuf> {
    let info = host.engine().socket.call(Call::new(Method::GET, &["info"])).await.ok()?;
    info["DockerRootDir"].as_str().map(PathBuf::from)
}

/// Each volume of this device's containers, as its service and its path on the device.
async fn mounted_volumes(host: &Host) -> Option<Vec<(String, PathBuf)>> {
    let mut volumes = Vec::new();
    for (id, service) in host.own_containers().await.ok()? {
        let container = host.engine().inspect::<Container>(&id).await.ok()?;
        let mounts = container.and_then(|container| container.mounts).into_iter().flatten();
        let named = mounts.filter(|mount| mount.name.as_ref().is_some_and(|name| !name.is_empty()));
        volumes.extend(named.map(|mount| (service.clone(), mount.source)));
    }
    Some(volumes)
}

/// The keys of the notes to report.
fn notes(own: &[PathBuf], volumes: &[(String, PathBuf)]) -> BTreeSet<String> {
    let low = volumes.iter().filter(|(_, path)| is_nearly_full(path));
    let mut notes = BTreeSet::from_iter(low.map(|(service, _)| DeviceNote::VolumeLow(service).key()));
    if !notes.is_empty() || own.iter().any(|path| is_nearly_full(path)) {
        notes.insert(DeviceNote::DiskLow.key());
    }
    notes
}

fn is_nearly_full(path: &Path) -> bool {
    statvfs(path).is_ok_and(|disk| {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        is_low(bytes(disk.blocks_available()), bytes(disk.blocks()), ENOUGH_BYTES)
            || is_low(disk.files_available(), disk.files(), ENOUGH_INODES)
    })
}

fn is_low(free: u64, total: u64, enough: u64) -> bool {
    free < (total / 10).min(enough)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_is_judged_by_its_share_and_a_large_one_by_its_free_bytes() {
        for (free_mib, total_mib, expected) in
            [(19, 200, true), (150, 200, false), (1 << 10, 252 << 10, true), (8 << 10, 252 << 10, false)]
        {
            assert_eq!(is_low(free_mib << 20, total_mib << 20, ENOUGH_BYTES), expected, "{free_mib} of {total_mib}");
        }
        assert!(!is_low(0, 0, ENOUGH_INODES), "btrfs counts no inodes");
    }
}
